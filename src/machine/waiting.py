"""Polling with a timeout, time limits, and the pauses between repeated attempts."""

from __future__ import annotations

import contextlib
import signal
import time
from collections.abc import Callable, Generator

_MAX_DOUBLINGS = 64  # A float overflows after about a thousand.


def wait_until[T](condition: Callable[[], T], timeout: float, interval: float = 0.2) -> T:
    """Call `condition` until it returns a true value or the time is up; return its last result.

    It is called at least once, even if `timeout` is zero or negative. Exceptions propagate.
    `timeout` and `interval`, the pause between calls, are in seconds.
    """
    deadline = time.monotonic() + timeout
    while not (result := condition()) and time.monotonic() < deadline:
        time.sleep(interval)
    return result


def raise_after(seconds: float, error: Exception) -> Callable[[], None]:
    """Return a function that raises `error` if it is called more than `seconds` from now."""
    deadline = time.monotonic() + seconds

    def check() -> None:
        if time.monotonic() > deadline:
            raise error

    return check


class TimeLimitReached(BaseException):
    """Raised by `time_limit`. It is no `Exception`, so the interrupted code does not handle it."""


@contextlib.contextmanager
def time_limit(seconds: float) -> Generator[None]:
    """Interrupt the block with `TimeLimitReached` after `seconds`. Use it on the main thread only.

    The block is unwound as after Ctrl-C, so it stops its child processes and deletes its files.
    """

    def interrupt(*_: object) -> None:
        raise TimeLimitReached

    previous = signal.signal(signal.SIGALRM, interrupt)
    try:
        signal.setitimer(signal.ITIMER_REAL, max(seconds, 0.001))  # 0 would mean no limit.
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous)


class Backoff:
    """A delay in seconds that starts at `first`, and doubles with each failure up to `maximum`."""

    def __init__(self, first: float, maximum: float) -> None:
        self.first = first
        self.maximum = maximum
        self._failures = 0

    def delay_after(self, failures: int) -> float:
        """Return the delay after this many consecutive failures, for a caller that counts them."""
        return min(self.first * 2.0 ** min(failures - 1, _MAX_DOUBLINGS), self.maximum)

    def next_delay(self) -> float:
        """Count a failure, and return the delay before the next attempt."""
        self._failures += 1
        return self.delay_after(self._failures)

    def reset(self) -> None:
        """Start again from the first delay."""
        self._failures = 0


class DutyCycle:
    """Limits work that is slow in every round to half of the time.

    One slow round, as when a remote hangs, causes no rest, because that would double the delay.
    """

    def __init__(self) -> None:
        self._previous = 0.0

    def rest_after(self, seconds: float) -> float:
        """Count a round that took `seconds`, and return the seconds to rest."""
        rest, self._previous = min(seconds, self._previous), seconds
        return rest
