"""Run work in the background, so that it cannot stop unnoticed.

This is the only module that starts threads, apart from pools whose caller waits for the results.
A `Task` catches and logs every error of its work, and a repeated task then runs again. `failures`
lists the tasks that keep failing, for the keeper's metrics and the unit's status.

The work should handle the errors that it expects and that are reported elsewhere, such as an etcd
that does not respond. Any error that it raises counts as a failure of the task.
"""

from __future__ import annotations

import contextlib
import logging
import math
import threading
import time
from collections.abc import Callable, Generator

import errors

log = logging.getLogger(__name__)

# A task keeps failing once it has failed this many times in a row, over at least this many
# seconds.
_MIN_FAILURES = 3
_MIN_FAILING_TIME = 60.0

_tasks: dict[str, Task] = {}


class Task:
    """A named piece of background work, which has at most one thread at a time.

    Args:
        name: identifies the task in the log, the metrics and the unit's status.
        timeout: seconds after which work that has not returned is reported as hung.

    Attributes:
        error: why the work failed the last time, or "" if it succeeded.
    """

    def __init__(self, name: str, timeout: float = math.inf) -> None:
        self._name = name
        self._timeout = timeout
        self._thread: threading.Thread | None = None
        self._stopping = threading.Event()
        self._deadline = math.inf
        self._failures = 0
        self._first_failure = 0.0
        self._last_failure = 0.0
        self.error = ""
        _tasks[name] = self

    @property
    def running(self) -> bool:
        """Whether the task's thread is alive."""
        return self._thread is not None and self._thread.is_alive()

    @property
    def problem(self) -> str:
        """Why the task is hung or keeps failing, or "" if it is neither."""
        if time.monotonic() > self._deadline:
            return f"it has been busy for more than {self._timeout:.0f} s"
        lasting = self._last_failure - self._first_failure >= _MIN_FAILING_TIME
        return self.error if lasting and self._failures >= _MIN_FAILURES else ""

    def start(
        self, work: Callable[[], object], on_error: Callable[[str], object] = lambda _: None
    ) -> None:
        """Call `work` once, in a thread. The owner of the task decides when to start it again.

        If the work fails, or the thread cannot start, `on_error` is called with the reason.
        """

        def call_once() -> None:
            self._call(work)
            if self.error:
                on_error(self.error)

        try:
            self._spawn(call_once)
        except RuntimeError as error:  # the service has reached its limit of threads
            self.record_failure(describe(error))
            on_error(self.error)

    def repeat(self, step: Callable[[], object], interval: float, retry: float | None) -> None:
        """Call `run` in a thread."""
        self._stopping.clear()
        self._spawn(lambda: self.run(step, interval, retry))

    def run(self, step: Callable[[], object], interval: float, retry: float | None) -> None:
        """Call `step` repeatedly in this thread, until `stop` is called.

        Args:
            step: the work. It may return a float, which is the seconds until its next call.
            interval: seconds before the first call, and between calls otherwise.
            retry: seconds before the next call after an error. With None, there is no next call.
        """
        pause: float | None = interval
        while not self._stopping.wait(pause):
            result = self._call(step)
            pause = retry if self.error else result if isinstance(result, float) else interval

    def wait(self, timeout: float | None = None) -> None:
        """Wait for the task's thread to end, for at most `timeout` seconds."""
        if self._thread is not None:
            self._thread.join(timeout)

    def stop(self, timeout: float | None = None) -> None:
        """Stop repeating, `wait` for the work in progress, and stop reporting earlier failures."""
        self._stopping.set()
        self.wait(timeout)
        self.record_success()

    def record_success(self) -> None:
        """End a series of failures."""
        self._failures = 0
        self.error = ""

    def record_failure(self, message: str, cause: BaseException | None = None) -> None:
        """Count and log a failure. Call this directly for work that runs in a child process."""
        now = time.monotonic()
        changed = message != self.error
        if not self._failures:
            self._first_failure = now
        self._failures = self._failures + 1
        self._last_failure = now
        self.error = message
        # A task may fail every few seconds for weeks, so log the same error less and less often.
        if changed or self._failures.bit_count() == 1:
            text = "The background task %s failed (attempt %d): %s"
            log.error(text, self._name, self._failures, message, exc_info=cause)

    def _spawn(self, target: Callable[[], None]) -> None:
        thread = threading.Thread(target=target, name=self._name, daemon=True)
        thread.start()
        self._thread = thread

    def _call(self, work: Callable[[], object]) -> object:
        self._deadline = time.monotonic() + self._timeout
        try:
            result = work()
        except BaseException as error:
            # `sys.exit` exits the process from the main thread, but silently stops any other.
            in_main = threading.current_thread() is threading.main_thread()
            if in_main and not isinstance(error, Exception):
                raise
            self.record_failure(describe(error), error)
            return None
        finally:
            self._deadline = math.inf
        self.record_success()
        return result


@contextlib.contextmanager
def repeating(
    name: str, work: Callable[[], object], interval: float, *, retry: bool = True
) -> Generator[None]:
    """Call `work` in a thread every `interval` seconds, while the block runs.

    If `retry` is false, the first error ends the calls. The block itself is never interrupted.
    """
    task = Task(name)
    task.repeat(work, interval, interval if retry else None)
    try:
        yield
    finally:
        task.stop()


def failures() -> dict[str, str]:
    """Return `Task.problem` for every task of this process, by name."""
    return {name: task.problem for name, task in sorted(_tasks.copy().items())}


def describe(error: BaseException) -> str:
    """Return a task's error as text for the operator."""
    expected = isinstance(error, errors.Error | OSError) and str(error)
    return expected or f"unexpected error {error!r}"
