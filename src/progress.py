"""Report the progress of a long operation: its phase, the amount done and the time left.

This works like `logging`. Code that does the work names its phase, and need not know who listens:

    with progress.phase("Downloading the backup", total=size) as current:
        current.update(received)

A front end, such as an action or `etcd-admin`, wraps the whole operation in `reporting`. A thread
then polls the current phase. Polling has three benefits: an update is only an assignment, a child
process can be followed by the size of its output file, and an operation that ends before the first
poll reports nothing.
"""

from __future__ import annotations

import collections
import contextlib
import math
import os
import threading
import time
from collections.abc import Callable, Generator, Iterable, Iterator

import msgspec

import background
from values import durations

BYTES = "bytes"
_RATE_WINDOW = 30.0  # seconds of recent progress from which the time left is estimated
_MIN_WINDOW = 1.0  # seconds of progress before the first estimate


class PhaseReport(msgspec.Struct, frozen=True):
    """The state of a phase at one time.

    Attributes:
        phase: what is being done, such as `Downloading the backup`.
        done: the amount done, or None if the phase cannot be measured.
        total: the expected amount, or 0 if it is unknown.
        unit: `BYTES`, or a plural noun such as `keys`.
        elapsed: seconds since the phase began.
        left: estimated seconds until the phase ends, or None if there is no estimate.
    """

    phase: str
    done: int | None = None
    total: int = 0
    unit: str = BYTES
    elapsed: float = 0.0
    left: float | None = None

    @property
    def fraction(self) -> float | None:
        """The share that is done, from 0 to 1, or None if it is unknown."""
        return None if self.done is None or not self.total else min(self.done / self.total, 1.0)

    @property
    def figures(self) -> str:
        """The amounts and the time, such as `410 of 1,024 MiB (40%), about 12s left`."""
        parts: list[str] = []
        if self.done is not None:
            done = min(self.done, self.total or self.done)
            share = "" if self.fraction is None else f" ({int(self.fraction * 100)}%)"
            parts.append(format_amounts(done, self.total, self.unit) + share)
        if self.left is None:
            parts.append(f"{_format_time(self.elapsed)} so far")
        else:
            parts.append(f"about {_format_time(self.left)} left")
        return ", ".join(parts)

    def __str__(self) -> str:
        """Return one line for a log or a status."""
        return f"{self.phase}: {self.figures}"


def format_amounts(done: int, total: int = 0, unit: str = BYTES) -> str:
    """Return a text such as `410 of 1,024 MiB`, or `410 MiB` if the total is 0 (unknown).

    Bytes are shown in a unit that is small enough for the amount not to appear as 0.
    """
    scale = (total or done) if unit == BYTES else 0
    shift, unit = (20, "MiB") if scale >> 20 else (10, "KiB") if scale >> 10 else (0, unit)
    of = f" of {total >> shift:,}" if total else ""
    return f"{done >> shift:,}{of} {unit}"


def _format_time(seconds: float) -> str:
    """Format a duration, to the minute if it is long."""
    rounded = math.ceil(seconds) if seconds < 600 else round(seconds / 60) * 60
    return durations.format_seconds(max(rounded, 1))


class Phase:
    """One phase of an operation. See `phase` for the arguments."""

    def __init__(
        self,
        name: str,
        total: int = 0,
        unit: str = BYTES,
        measure: Callable[[], int] | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._name = name
        self._total = total
        self._unit = unit
        self._measure = measure
        self._clock = clock
        self._done: int | None = None
        self._began = clock()
        self._samples = collections.deque([(self._began, 0)])

    def update(self, done: int) -> None:
        """Record the amount that is done so far."""
        self._done = done

    def track[T](self, items: Iterable[T]) -> Iterator[T]:
        """Yield the items, and count each as done when the next is requested."""
        for done, item in enumerate(items):
            self._done = done
            yield item

    def report(self) -> PhaseReport:
        """Return the current state."""
        now = self._clock()
        if self._measure:
            with contextlib.suppress(OSError):  # the file does not exist yet, or was renamed
                self._done = self._measure()
        done = self._done
        left = None if done is None else self._estimate(now, done)
        return PhaseReport(self._name, done, self._total, self._unit, now - self._began, left)

    def _estimate(self, now: float, done: int) -> float | None:
        """Return the seconds left at the recent rate, or None if nothing has been done lately."""
        samples = self._samples
        samples.append((now, done))
        while samples[1][0] <= now - _RATE_WINDOW:
            samples.popleft()
        then, before = samples[0]
        if now - then < _MIN_WINDOW or not before < done < self._total:
            return None
        return (self._total - done) * (now - then) / (done - before)


_sources: list[Callable[[], PhaseReport | None]] = []  # the open phases, the innermost last
# Held during a report, so that no report is delivered after its phase has ended.
_sources_lock = threading.Lock()
_reporter_lock = threading.Lock()  # held by the outermost `reporting`


@contextlib.contextmanager
def phase(
    name: str, total: int = 0, unit: str = BYTES, measure: Callable[[], int] | None = None
) -> Generator[Phase]:
    """Make this the current phase until the block exits. A nested phase hides the outer one.

    Args:
        name: what is being done, starting with a capital letter: `Downloading the backup`.
        total: the expected amount, or 0 if it is unknown.
        unit: `BYTES`, or a plural noun such as `keys`.
        measure: returns the amount done, instead of calls to `Phase.update`. It is called from
            another thread, and may raise OSError.
    """
    current = Phase(name, total, unit, measure)
    with relay(current.report):
        yield current


def file_phase(
    name: str, path: os.PathLike[str] | str, total: int
) -> contextlib.AbstractContextManager[Phase]:
    """Return a `phase` in which the file at `path` grows to `total` bytes."""
    return phase(name, total, measure=lambda: os.lstat(path).st_size)


@contextlib.contextmanager
def relay(source: Callable[[], PhaseReport | None]) -> Generator[None]:
    """Report the progress that `source` returns, until the block exits.

    This can pass on another process's progress. While `source` returns None, the outer phase is
    reported.
    """
    with _sources_lock:
        _sources.append(source)
    try:
        yield
    finally:
        with _sources_lock:
            _sources.remove(source)


@contextlib.contextmanager
def reporting(show: Callable[[PhaseReport], None], interval: float) -> Generator[None]:
    """Call `show` from another thread every `interval` seconds, whenever a phase is open.

    This does nothing within another `reporting` block. An error in `show` ends the reports, but
    never the operation.
    """
    if not _reporter_lock.acquire(blocking=False):
        yield
        return
    try:
        with background.repeating("progress", lambda: _poll(show), interval, retry=False):
            yield
    finally:
        _reporter_lock.release()


def _poll(show: Callable[[PhaseReport], None]) -> None:
    with _sources_lock:
        if report := next(filter(None, (each() for each in reversed(_sources))), None):
            show(report)


def throttle(show: Callable[[PhaseReport], None], seconds: float) -> Callable[[PhaseReport], None]:
    """Return a wrapper of `show` that limits how often a phase is reported.

    It passes on the first report of each phase, and then at most one report every `seconds`.
    """
    name = ""
    due = 0.0

    def throttled(report: PhaseReport) -> None:
        nonlocal name, due
        if report.phase != name or time.monotonic() >= due:
            name = report.phase
            due = time.monotonic() + seconds
            show(report)

    return throttled
