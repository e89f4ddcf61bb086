"""Play many random histories in parallel, and print the violations.

In `make test-all`, each batch of seeds counts as one test, so a stopped run continues.
"""

from __future__ import annotations

import argparse
import collections
import functools
import multiprocessing
import time
from typing import TYPE_CHECKING

from journal import Journal

if TYPE_CHECKING:
    from collections.abc import Callable

type Broken = list[tuple[int, str]]
"""The seed of each history that broke a rule, and the violation."""
type Player = Callable[[range], Broken]

_BATCHES = 100
_MIN_BATCH = 20  # seeds; each batch sets up the simulation again
_PRINTED = 20


def build_parser(description: str | None) -> argparse.ArgumentParser:
    """Return a parser with the options that every simulation has."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--histories", type=int, default=100_000)
    parser.add_argument("--first", type=int, default=0, help="first seed")
    parser.add_argument("--workers", type=int, default=multiprocessing.cpu_count())
    parser.add_argument("--show", type=int, help="print the history of this seed and stop")
    return parser


def play(subject: str, player: Player, options: argparse.Namespace) -> int:
    """Play the batches that have not passed. Return 1 if a history broke a rule, or else 0."""
    batches = _split(subject, range(options.first, options.first + options.histories))
    if journal := Journal.from_environment():
        passed = journal.read().select("passed")
        batches = {name: seeds for name, seeds in batches.items() if name not in passed}
        journal.plan(batches)
    began, broken = time.monotonic(), []
    with multiprocessing.Pool(options.workers) as pool:
        for name, found in pool.imap_unordered(functools.partial(_run, player), batches.items()):
            lines = [f"seed {seed}: {why[:300]}" for seed, why in found]
            for line in lines[: max(_PRINTED - len(broken), 0)]:
                print(line, flush=True)
            broken += found
            if journal:
                journal.record(name, "failed" if found else "passed")
                if found:
                    journal.save_failure(name, "\n".join(lines))
    count, seconds = sum(map(len, batches.values())), time.monotonic() - began
    print(f"{count} histories of {subject} in {seconds:.0f} s, {len(broken)} broken")
    kinds = collections.defaultdict(list)
    for seed, why in sorted(broken):
        kinds[why.partition(":")[0][:60]].append(seed)
    for kind, seeds in kinds.items():
        print(f"  {len(seeds)} {kind}, such as {seeds[:5]}")
    return 1 if broken else 0


def _split(subject: str, seeds: range) -> dict[str, range]:
    size = max(len(seeds) // _BATCHES, _MIN_BATCH)
    batches = (seeds[at : at + size] for at in range(0, len(seeds), size))
    return {f"{subject} {each[0]}-{each[-1]}": each for each in batches}


def _run(player: Player, batch: tuple[str, range]) -> tuple[str, Broken]:
    name, seeds = batch
    return name, player(seeds)
