"""Records etcd's crashes for the status, `health` and the metrics."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

from etcd.faults import crashes
from etcd.server import service

if TYPE_CHECKING:
    from collections.abc import Callable

    from backup.keeper_files import Inputs

INTERVAL = 5.0  # seconds between polls


class CrashWatch:
    """Reads the journal whenever etcd has stopped or started, and writes `crashes.FILE`.

    The file outlives a reboot, which the journal may not.
    """

    def __init__(self, trigger_hook: Callable[[], object]) -> None:
        self._trigger_hook = trigger_hook
        self._checked_start: int | None = None

    def poll(self, _: Inputs) -> None:
        """Record new crashes, forget old ones, and trigger a hook if that changed anything."""
        now = time.time()
        started = _read_start_time()
        stored = crashes.FILE.read()
        recent = crashes.select_recent(stored, now)
        if started != self._checked_start:
            since = recent[-1].at if recent else now - crashes.PERIOD
            recent = crashes.select_recent([*recent, *crashes.find(since)], now)
        if tuple(recent) != stored:
            crashes.FILE.write(tuple(recent))
            self._trigger_hook()
        self._checked_start = started


def _read_start_time() -> int:
    """Return a value that changes with each start of etcd, or 0 while it is stopped."""
    with contextlib.suppress(OSError):
        return service.STARTED.stat().st_mtime_ns
    return 0
