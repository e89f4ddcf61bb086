"""Tracks whether this unit's member is an unchecked copy. `cluster.rules.alarms` explains that."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from etcd.client import metrics

if TYPE_CHECKING:
    from collections.abc import Callable

    from etcd.datadir.root import DataRoot


class CopyTracker:
    """Marks the member's data as a copy, or as checked, and has a hook publish the change."""

    def __init__(self, trigger_hook: Callable[[], object]) -> None:
        self._trigger_hook = trigger_hook
        self._received = (0.0, 0.0)  # etcd's start time, and the databases that it has received

    def notice_transfer(self, root: DataRoot, page: str) -> None:
        """Mark the data if the metrics show that the raft leader has sent its database again."""
        count = metrics.total(page, "etcd_network_snapshot_receive_success")
        received = (metrics.total(page, "process_start_time_seconds"), count)
        if count and received != self._received:
            self.mark(root, unchecked=True)
        self._received = received

    def mark(self, root: DataRoot, *, unchecked: bool) -> None:
        """Record whether the data is an unchecked copy."""
        if root.is_unchecked_copy() != unchecked:
            with contextlib.suppress(OSError):  # A full disk must not stop the checks.
                root.set_unchecked_copy(unchecked)
                self._trigger_hook()
