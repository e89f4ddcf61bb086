"""Choose the kill points and faults that the slow suites try.

`SEED` determines the choice. Its default is derived from the source, so a resumed run chooses the
same cases, and the next change tries other cases. `EXHAUSTIVE=1` chooses all cases.
"""

import os
import pathlib
import random
from collections.abc import Sequence

import checkout

ROOT = pathlib.Path(__file__).resolve().parent.parent


def is_exhaustive() -> bool:
    """Return whether all cases must run."""
    return os.environ.get("EXHAUSTIVE", "") not in ("", "0")


def read_seed(root: pathlib.Path = ROOT) -> int:
    """Return the value of `SEED`, or else the source's seed. Exit if `SEED` is not a number."""
    given = os.environ.get("SEED")
    if not given:
        return int(checkout.hash_source(root), 16) % 1_000_000
    if not given.isdecimal():
        raise SystemExit(f"ERROR SEED must be a whole number, not {given!r}.")
    return int(given)


def describe(seed: int) -> str:
    """Return a line that says how to repeat the choice."""
    return "all faults (EXHAUSTIVE=1)" if is_exhaustive() else f"a sample of faults (SEED={seed})"


def choose[CaseT](subject: str, cases: Sequence[CaseT], count: int = 1) -> list[CaseT]:
    """Return `count` of the cases, in their order. Each subject gets an independent choice."""
    if is_exhaustive():
        return list(cases)
    chosen = random.Random(f"{read_seed()} {subject}").sample(range(len(cases)), count)
    return [cases[index] for index in sorted(chosen)]
