"""Play many histories of backups, and print the violations."""

from __future__ import annotations

import argparse
import collections
import multiprocessing
import sys
import time

from simulation.backups import history, seams
from simulation.backups.world import Violation

_BLOCK = 100
_PRINTED = 20


def _show(seed: int) -> None:
    with seams.installed() as root:
        played = history.History(root, seed)
        played.world.trace = []
        try:
            played.run()
        except Violation as violation:
            played.world.log(f"VIOLATION {violation}")
        finally:
            print(*played.world.trace, sep="\n")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--histories", type=int, default=100_000)
    parser.add_argument("--first", type=int, default=0, help="first seed")
    parser.add_argument("--workers", type=int, default=multiprocessing.cpu_count())
    parser.add_argument("--show", type=int, help="print the history of this seed and stop")
    options = parser.parse_args()
    if options.show is not None:
        _show(options.show)
        return 0
    began, broken = time.monotonic(), []
    seeds = range(options.first, options.first + options.histories)
    blocks = [seeds[at : at + _BLOCK] for at in range(0, len(seeds), _BLOCK)]
    with multiprocessing.Pool(options.workers) as pool:
        for found in pool.imap_unordered(history.play_block, blocks):
            for seed, why in found[: max(_PRINTED - len(broken), 0)]:
                print(f"seed {seed}: {why[:300]}", flush=True)
            broken += found
    seconds = time.monotonic() - began
    print(f"{len(seeds)} histories of backups in {seconds:.0f} s, {len(broken)} broken")
    kinds = collections.defaultdict(list)
    for seed, why in sorted(broken):
        kinds[why.partition(":")[0]].append(seed)
    for kind, found in kinds.items():
        print(f"  {len(found)} {kind}, such as {found[:5]}")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
