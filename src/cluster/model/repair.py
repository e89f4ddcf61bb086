"""The record of an automatic repair. It is stored, so its field names are storage keys."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

KEPT_PER_KIND = 6
"""How many records of each kind are kept, so that frequent repairs do not push out rare ones."""
REQUESTED = "restore"
"""The kind of a restore or a recovery that an operator asked for."""


class Repair(msgspec.Struct, frozen=True, order=True):
    """Something that the charm repaired without being asked, or a completed restore.

    Attributes:
        at: when the repair was made, as a Unix time.
        kind: `data`, `recovery`, `authentication`, `rollback`, `restart`, `member`, `alarm`,
            `nospace`, `history`, `options`, `release` or `REQUESTED`. This is not an enum,
            because a later charm revision may add kinds.
        summary: what the charm did, in lower case.
        cause: why, or "" if the summary says so.
    """

    at: int
    kind: str
    summary: str
    cause: str = ""

    @property
    def is_notable(self) -> bool:
        """Whether the status mentions the repair, because data may have been lost or exposed."""
        return self.kind in ("data", "recovery", "history", "authentication")


def replacement_summary(unit: str) -> str:
    """Return the summary for replacing a unit's data. `join_limits` finds the records by it."""
    return f"replaced the data of {unit}"


def keep_newest(repairs: Iterable[Repair]) -> tuple[Repair, ...]:
    """Return the newest distinct repairs of each kind, newest first."""
    kept: list[Repair] = []
    for repair in sorted(set(repairs), reverse=True):
        if sum(each.kind == repair.kind for each in kept) < KEPT_PER_KIND:
            kept.append(repair)
    return tuple(kept)
