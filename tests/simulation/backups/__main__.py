"""Play many histories of backups, and print the violations."""

from __future__ import annotations

import sys

from simulation import batches
from simulation.backups import history, seams
from simulation.backups.world import Violation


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
    options = batches.build_parser(__doc__).parse_args()
    if options.show is not None:
        _show(options.show)
        return 0
    return batches.play("backups", history.play_block, options)


if __name__ == "__main__":
    sys.exit(main())
