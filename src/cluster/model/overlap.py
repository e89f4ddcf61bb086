"""How long an authority that was replaced stays believed: clients have to learn the new one."""

from __future__ import annotations

import dataclasses


@dataclasses.dataclass(frozen=True)
class Overlap:
    """The operator's word on it.

    Attributes:
        lasts: the option `authority-overlap`, seconds.
        ended: when `finish-rotation` last said that it is over, Unix seconds, 0 for never.
    """

    lasts: float = 86400.0
    ended: float = 0.0

    def is_over(self, since: float, now: float) -> bool:
        """Whether the authority may go that was replaced at `since`, both Unix seconds.

        `finish-rotation` ends what had begun by then, and nothing that begins later.
        """
        return now >= since + self.lasts or since <= self.ended
