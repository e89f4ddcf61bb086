"""How long a replaced CA stays trusted, so that clients have time to switch to the new one."""

from __future__ import annotations

import dataclasses


@dataclasses.dataclass(frozen=True)
class Overlap:
    """The operator's settings for the overlap.

    Attributes:
        lasts: the `authority-overlap` option, in seconds.
        ended: when `finish-rotation` last ran, in Unix seconds; 0 for never.
    """

    lasts: float = 86400.0
    ended: float = 0.0

    def is_over(self, since: float, now: float) -> bool:
        """Return whether a CA that was replaced at `since` may be dropped. Times are Unix seconds.

        `finish-rotation` ends only the overlaps that had begun when it ran.
        """
        return now >= since + self.lasts or since <= self.ended
