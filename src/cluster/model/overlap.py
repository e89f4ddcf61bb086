"""How long a replaced CA stays trusted, so that clients have time to switch to the new one."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    from collections.abc import Iterable


class Overlap(msgspec.Struct, frozen=True):
    """What decides when an overlap ends.

    Attributes:
        lasts: the `authority-overlap` option, in seconds.
        ended: when `finish-rotation` last ran, in Unix seconds; 0 for never.
        unconfirmed: the IDs of the cross-model `etcd-client` relations whose application has not
            confirmed the charm's latest answer. Time alone does not end an overlap that such an
            application may depend on.
    """

    lasts: float = 86400.0
    ended: float = 0.0
    unconfirmed: tuple[int, ...] = ()

    def is_over(self, since: float, now: float) -> bool:
        """Return whether a CA that was replaced at `since` may be dropped. Times are Unix seconds.

        `finish-rotation` ends only the overlaps that had begun when it ran.
        """
        return now >= since + self.lasts or since <= self.ended

    def awaits_confirmation(self, since: float) -> bool:
        """Return whether an application holds up the overlap that began at the time `since`."""
        return bool(self.unconfirmed) and since > self.ended


def describe_unconfirmed(relations: Iterable[int], change: str, finish_command: str) -> str:
    """Return the status note that names the relations that have not confirmed a change."""
    names = ", ".join(f"etcd-client:{each}" for each in relations)
    return (
        f"waiting for the application on {names}, in another model, to confirm {change}. "
        f"To stop waiting, run {finish_command}"
    )
