"""The scheduler's timers, and the jumps of the clock that make them wrong."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import structs

from keeper.backups.policy import Timers

if TYPE_CHECKING:
    from keeper.host import Clock


class Timekeeper:
    """Records when this keeper process last did or tried something.

    Attributes:
        timers: the recorded times, for `keeper.backups.policy`.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._started_at = clock.time()
        self._offset = clock.time() - clock.monotonic()
        self.timers = Timers()

    @property
    def uptime(self) -> float:
        """The seconds since the scheduler was created."""
        return abs(self._clock.time() - self._started_at)

    def set(self, **times: float) -> None:
        """Change some of the timers."""
        self.timers = structs.replace(self.timers, **times)

    def clear(self) -> None:
        """Reset all timers."""
        self.timers = Timers()

    def take_jump(self) -> float:
        """Return the seconds by which the clock was set forward since the last call."""
        before = self._offset
        self._offset = self._clock.time() - self._clock.monotonic()
        return self._offset - before
