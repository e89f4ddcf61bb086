"""Resolves the point in time of an undelete, and provides a server that can read it."""

from __future__ import annotations

import contextlib
import functools
import time
from collections.abc import Callable, Generator, Iterable
from typing import NamedTuple

import errors
import progress
from backup.admin import diff, restore_target
from backup.admin.operations import Operations
from backup.admin.undelete import kubernetes
from backup.admin.undelete.selection import Selection
from backup.pitr.archive import Segment
from backup.pitr.history import SegmentChanges
from errors import BackupError
from etcd.client.api import Client
from machine.waiting import wait_until

_SEARCH_PERIOD = 24 * 3600.0  # seconds of the archive that are searched for a deletion
_ARCHIVE_DELAY = 120.0  # seconds by which a working archive may be behind, even on an idle cluster
_POLL_INTERVAL = 2.0  # seconds
_SEGMENTS_PER_SECOND = 5000  # Each poll lists the archive, so a larger one is polled less often.


class UndeletePoint(NamedTuple):
    """The point in time to undelete from.

    Attributes:
        replaced_at: the point's Unix time if the point lies in the history of a cluster that has
            since been replaced, otherwise None. The revision alone does not identify such a point,
            because the running cluster may have used the same number for other data.
    """

    revision: int
    replaced_at: float | None = None


class ClusterHistory:
    """The history of a cluster: in the cluster itself, and in its backups and archive.

    Every method can raise `BackupError` if the point in time cannot be reached, `RemoteError`, and
    `errors.EtcdError`.
    """

    def __init__(self, client: Client, open_backups: Callable[[], Operations]) -> None:
        """Prepare to read the history.

        `open_backups` is called only if the cluster's own history is not enough, so a recent
        deletion can be undone without a remote.
        """
        self._client = client
        self._open_backups = open_backups
        self._backups: Operations | None = None
        self._opened_at = 0.0

    def open_backups(self) -> Operations:
        """Return the backups. They are listed again only while this waits for the archive."""
        if self._backups is None:
            self._backups = self._open_backups().listing_once()
            self._opened_at = time.time()
        return self._backups

    def resolve(self, revision: int, time_text: str, selection: Selection) -> UndeletePoint:
        """Return the point in time that the operator gave.

        If only a namespace was given, return the last revision before its deletion began.
        """
        if selection.namespace and not revision and not time_text:
            return UndeletePoint(self._find_deletion(selection) - 1)
        at = restore_target.parse_point(revision, time_text)
        if at is None:
            return UndeletePoint(revision)
        backups = self._await_archive(lambda segment: segment.ended >= at)
        found = restore_target.point_at(backups, at)
        return UndeletePoint(found.revision, None if found.cluster_id == self.cluster_id else at)

    def is_in_cluster(self, point: UndeletePoint) -> bool:
        """Return whether the running cluster still has the history for a point in time."""
        return self._is_own(point) and self._client.has_revision(point.revision)

    def serve(self, point: UndeletePoint) -> contextlib.AbstractContextManager[tuple[Client, str]]:
        """Return `rebuild`, or the cluster itself and "" if it still has the point."""
        if self.is_in_cluster(point):
            return contextlib.nullcontext((self._client, ""))
        return self.rebuild(point)

    @contextlib.contextmanager
    def rebuild(self, point: UndeletePoint) -> Generator[tuple[Client, str]]:
        """Yield a client of a temporary etcd with a point's data, and that data's source."""
        with contextlib.ExitStack() as stack:
            try:
                if self._is_own(point):
                    self._await_archive(lambda segment: segment.last >= point.revision)
                served = diff.serve_point(self.open_backups(), point.revision, point.replaced_at)
                client, target = stack.enter_context(served)
            except BackupError as error:
                raise BackupError(
                    f"Revision {point.revision} is not in the cluster's history, and no backup "
                    f"can be used: {error}"
                ) from error
            yield client, "; ".join(filter(None, (target.plan.description, target.fallback)))

    @contextlib.contextmanager
    def read_archive(
        self, until: int, selects: Callable[[bytes], bool]
    ) -> Generator[Iterable[SegmentChanges]]:
        """Yield the last day's segments up to a revision, newest first. Without a remote, none."""
        if self.open_backups().is_local_only:
            yield ()
            return
        backups = self._await_archive(lambda segment: segment.last >= until)
        with restore_target.open_history(backups) as history:
            yield history.iter_backwards(
                self.cluster_id, time.time() - _SEARCH_PERIOD, selects, until
            )

    def list_segments(self, until: int) -> Iterable[Segment]:
        """Return the running cluster's segments, after waiting for them to reach a revision."""
        if self.open_backups().is_local_only:
            return ()
        self._await_archive(lambda segment: segment.last >= until)
        return self._read_segments()

    def _read_segments(self) -> list[Segment]:
        return self.open_backups().recovery_points().timelines.get(self.cluster_id, [])

    def _is_own(self, point: UndeletePoint) -> bool:
        return point.replaced_at is None and point.revision <= self._client.revision()

    def _find_deletion(self, selection: Selection) -> int:
        """Return the revision at which the latest deletion of the namespace began."""
        key = selection.namespace_key
        with progress.phase("Searching for the deletion of the namespace"):
            began = kubernetes.find_in_cluster(self._client, key) or self._find_in_archive(key)
        if not began:
            raise BackupError(
                f"Found no deletion of the namespace {selection.namespace.decode()} in the "
                "cluster's history, or in the last 24 hours of the archive. Check the name, or "
                "give a time or a revision at which the objects existed, such as the revision of "
                "a backup or a local snapshot in list-backups. Nothing was changed"
            )
        return began

    def _find_in_archive(self, key: bytes) -> int:
        try:
            self.open_backups().require_remote()
        except BackupError:
            return 0
        with self.read_archive(self._client.revision(), key.__eq__) as segments:
            return kubernetes.find_in_archive(segments)

    def _await_archive(self, is_enough: Callable[[Segment], bool]) -> Operations:
        """Return the backups, once the archive has a segment that `is_enough` accepts.

        An operator may start an undelete before the deletion has been uploaded to the archive.
        Stop waiting if the archive appears to have stalled. Do not wait if it has no segment,
        because it may be turned off.
        """

        def has_arrived_or_stalled() -> bool:
            segments = self._read_segments()
            ended = max((segment.ended for segment in segments), default=0.0)
            if self._opened_at - ended > _ARCHIVE_DELAY or any(map(is_enough, reversed(segments))):
                return True
            self._backups = None  # The next poll lists the store again.
            return False

        with progress.phase("Waiting for the archive"), contextlib.suppress(errors.Error):
            # Errors are suppressed here, because the caller reads the archive next and reports any
            # error then.
            interval = max(_POLL_INTERVAL, len(self._read_segments()) / _SEGMENTS_PER_SECOND)
            wait_until(has_arrived_or_stalled, _ARCHIVE_DELAY, interval)
        return self.open_backups()

    @functools.cached_property
    def cluster_id(self) -> int:
        """The running cluster's ID."""
        return self._client.status().cluster_id
