"""Tracks whether this unit's member is an unchecked copy. `cluster.rules.alarms` explains that."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from msgspec import structs

from etcd.client import metrics
from etcd.datadir import inspection
from etcd.server import hiding

if TYPE_CHECKING:
    from collections.abc import Callable

    from etcd.datadir.root import DataRoot


class CopyTracker:
    """Marks the member's data as a copy, or as checked, and has a hook publish the change.

    A failure to write is ignored, because a full disk must not stop the checks.
    """

    def __init__(self, trigger_hook: Callable[[], object]) -> None:
        self._trigger_hook = trigger_hook
        self._transfers = ""  # at the last poll

    def notice_transfer(self, root: DataRoot, page: str) -> None:
        """Mark the data if the raft leader may have sent its database since the last check.

        `page` has the member's metrics.
        """
        self._transfers = metrics.describe_transfers(page)
        record = inspection.COPIES_FILE.inside(root.current)
        before = record.read()
        started = metrics.start_time(page)
        inode = inspection.database_inode(root.etcd_dir)
        # A restart resets etcd's count. Only a hidden defragmentation explains a new file then.
        restarted = started != before.started and not hiding.was_used()
        replaced = restarted and before.inode not in (0, inode)
        with contextlib.suppress(OSError):
            if replaced or self._transfers not in ("", before.checked):
                self._mark(root, unchecked=True)
            now = structs.replace(before, started=started, inode=inode)
            record.write(now)

    def confirm(self, root: DataRoot) -> None:
        """Record that all voters were equal, in a comparison that began after the last poll."""
        record = inspection.COPIES_FILE.inside(root.current)
        with contextlib.suppress(OSError):
            now = structs.replace(record.read(), checked=self._transfers)
            record.write(now)
            self._mark(root, unchecked=False)

    def _mark(self, root: DataRoot, *, unchecked: bool) -> None:
        if root.is_unchecked_copy() != unchecked:
            root.set_unchecked_copy(unchecked)
            self._trigger_hook()
