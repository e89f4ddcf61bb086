"""Keeps and publishes the archiver's status."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import structs

if TYPE_CHECKING:
    from collections.abc import Callable

    from backup.archiver_status import ArchiverStatus
    from keeper.archiver.spool import Spool


class Reporter:
    """Works out how far the remote is behind the watch.

    Attributes:
        status: the last status.
        error: why archiving is stuck, or "".
        open_since: the Unix time at which the open segment's first change arrived, or 0.
    """

    def __init__(
        self, status: ArchiverStatus, spool: Spool, publish: Callable[[ArchiverStatus], object]
    ) -> None:
        self.status = status
        self.error = ""
        self.open_since = 0.0
        self._spool = spool
        self._publish = publish
        self._arrivals: dict[int, float] = {}  # `open_since` of each spooled segment, by its end

    def record_segment(self, last: int) -> None:
        """Record that the open segment, which ends at the revision `last`, is in the spool."""
        if self.open_since:
            self._arrivals[last] = self.open_since
        self.open_since = 0.0

    def publish(self, now: float, last: int, head: int, **changes: object) -> None:
        """Publish the status. `last` is the last spooled revision, and `head` the cluster's."""
        spool = self._spool
        status = structs.replace(self.status, **changes)
        waiting = spool.waiting()
        stored = (spool.uploaded_revision or status.stored) if waiting else last
        self._arrivals = {end: at for end, at in self._arrivals.items() if end > stored}
        self.status = structs.replace(
            status,
            at=now,
            # `wanted` is the time at which the archiver asked for a backup. Only a backup taken
            # after that time satisfies the request, so do not let the time lie in the future.
            wanted=min(status.wanted, now),
            head=head,
            stored=stored,
            waiting_since=min(self._arrivals.values(), default=self.open_since),
            pending=len(waiting),
            error=self.error or spool.error,
        )
        self._publish(self.status)
