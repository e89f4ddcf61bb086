"""Finds the revision to undelete from, if the operator selected keys but gave no point in time.

The cluster's history is searched first, and then the archive. Both show the last value of each
key. Snapshots are the last resort, because they lack the writes between them and the deletion.
"""

from __future__ import annotations

import bisect
import contextlib
import itertools
import math
import pathlib
import time
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec

import errors
import progress
from backup import create
from backup.admin.undelete import grouping, scans
from backup.admin.undelete.grouping import Deletes, Period
from backup.admin.undelete.past import ClusterHistory, UndeletePoint
from backup.admin.undelete.scans import ServerScan
from backup.admin.undelete.selection import Selection
from backup.pitr.archive import Segment
from backup.pitr.history import SegmentChanges
from backup.pitr.recovery_points import RecoveryPoints
from errors import BackupError
from etcd.changelog import segment
from etcd.client import bulk
from etcd.client.api import Client
from etcd.usage import trend

_MAX_SNAPSHOTS = 5  # each has to be restored into a temporary etcd
MAX_EARLIER = 5  # earlier deletions that a search lists


class RevisionClock:
    """The times of the running cluster's revisions.

    Both sources are timed readings of the cluster's revision. The archiver takes a reading every
    second, and stores it in the header of a segment. The keeper takes one every minute, which is
    enough to tell deletions apart that are minutes apart on a cluster without an archive.

    The archive is read only when it is needed. If it cannot be read, the times are less precise.
    """

    def __init__(self, past: ClusterHistory, trend_file: pathlib.Path) -> None:
        self._past = past
        self._readings = trend.read_revisions(past.cluster_id, time.time(), trend_file)
        self._unread: list[Segment] = []  # in the order of their last revisions
        self._listed_until: float = 0  # the revision up to which `_unread` is complete

    def locate(self, revision: int) -> Period:
        """Return when a revision was written."""
        self._read_archive(revision)
        index = bisect.bisect_left(self._readings, (revision, -math.inf))
        return Period(
            self._readings[index - 1][1] if index else -math.inf,
            self._readings[index][1] if index < len(self._readings) else math.inf,
        )

    def _read_archive(self, revision: int) -> None:
        """Add the readings of the segment that has a revision, unless they were added before."""
        try:
            if revision > self._listed_until:
                listed = (
                    each for each in self._past.list_segments(revision) if each.first <= each.last
                )
                self._unread = sorted(listed, key=lambda each: each.last)
                self._listed_until = revision
            index = bisect.bisect_left(self._unread, revision, key=lambda each: each.last)
            if index < len(self._unread) and self._unread[index].first <= revision:
                self._read_segment(self._unread.pop(index))
        except errors.Error:  # Wait for a failing remote only once.
            self._unread = []
            self._listed_until = math.inf

    def _read_segment(self, held: Segment) -> None:
        backups = self._past.open_backups()
        with create.work_directory(backups.workdir) as folder:
            (path,) = backups.archive().download([held], folder)
            polls = segment.read_header_at(path).revision_readings
        self._readings += [(held.first - 1, held.began), (held.last, held.ended)]
        self._readings += [(poll.revision, poll.ended / 1e9) for poll in polls]
        self._readings.sort()


class Deletion(NamedTuple):
    """The deletes that belong together, and the Unix time of the first, or 0 if it is unknown."""

    deletes: Deletes
    at: float


class FoundDeletion(msgspec.Struct, frozen=True):
    """The most recent deletion of selected keys.

    Attributes:
        revision: the last revision before the deletion, or the closest that a snapshot has.
        latest: the deletion, or None if only a snapshot shows that keys are missing.
        earlier: the deletions shortly before that, newest first.
        unrestorable: a lock or a key with an expired lease that vanished later, or b"". Its
            deletion may be the mistake that the operator has in mind.
        may_be_stale: the keys may have been written between `revision` and their deletion.
        warnings: what could not be searched, and could have changed the result.
    """

    revision: int
    latest: Deletion | None = None
    earlier: tuple[Deletion, ...] = ()
    unrestorable: bytes = b""
    may_be_stale: bool = False
    warnings: tuple[str, ...] = ()


class Search:
    """One search, from a revision backwards. Its methods raise the errors of `ClusterHistory`."""

    def __init__(
        self,
        client: Client,
        past: ClusterHistory,
        selection: Selection,
        newest: int,
        trend_file: pathlib.Path,
    ) -> None:
        self._client = client
        self._past = past
        self._selection = selection
        self._clock = RevisionClock(past, trend_file)
        self._leases = bulk.lease_ids(client.transport)
        self._unrestorable = b""
        self._compacted = 0  # the start of the cluster's history, once the search has got there
        self._reached = newest  # every delete after this revision has been looked for
        self._warnings: list[str] = []

    def find(self) -> FoundDeletion:
        """Return the most recent deletion. Raise `BackupError` if there is none."""
        with progress.phase("Searching for the deletion"):
            return self._group(self._iter_deletes()) or self._find_in_snapshots()

    def list_deletions(self) -> tuple[Deletion, ...]:
        """Return the most recent deletions in the cluster's history or the archive."""
        with progress.phase("Searching for earlier deletions"):
            return self._list(self._iter_deletes(), MAX_EARLIER)

    def _list(self, deletes: Iterable[Deletes], count: int) -> tuple[Deletion, ...]:
        deletions = grouping.iter_deletions(self._only_restorable(deletes), self._clock.locate)
        found = list(itertools.islice(deletions, count))
        # A lone delete needs no time, and so does not wait for the archive.
        if len(found) == 1 and found[0].requests == 1:
            return (Deletion(found[0], 0.0),)
        periods = [self._clock.locate(each.first) for each in found]
        return tuple(
            Deletion(each, period.before if period.is_precise else 0.0)
            for each, period in zip(found, periods, strict=True)
        )

    def _only_restorable(self, deletes: Iterable[Deletes]) -> Iterator[Deletes]:
        """Pass on the deletes that can be undone. Record any other key that vanished later."""
        is_newest = True
        for each in deletes:
            if each.keys:
                is_newest = False
                yield each
            elif is_newest:
                self._unrestorable = self._unrestorable or each.example

    def _group(self, deletes: Iterable[Deletes]) -> FoundDeletion | None:
        if not (found := self._list(deletes, 1 + MAX_EARLIER)):
            return None
        latest, *earlier = found
        # Trouble beyond an earlier deletion cannot affect the most recent one.
        is_certain = bool(earlier) and earlier[0].deletes.last > self._compacted
        warnings = () if is_certain else tuple(self._warnings)
        revision = latest.deletes.first - 1
        return FoundDeletion(
            revision, latest, tuple(earlier), self._unrestorable, warnings=warnings
        )

    def _iter_deletes(self) -> Iterator[Deletes]:
        """Yield the deletes in the cluster's history and then in the archive, newest first."""
        earliest: Deletes | None = None
        for each in self._iter_cluster_deletes():
            if each.keys:
                earliest = each
            yield each
        self._compacted = self._reached
        if self._compacted == 1:  # etcd has its whole history.
            return
        if earliest is None:
            yield from self._iter_archived_deletes(after=0)
        elif earliest.may_begin_before(self._compacted):
            yield from self._iter_archived_deletes(after=earliest.first - scans.HORIZON)
            if self._reached == self._compacted:  # The archive did not help.
                self._warnings.append(
                    "More keys may have been deleted just before, because etcd's history begins "
                    f"at revision {self._compacted}. To check, preview the revision of an earlier "
                    "backup from list-backups"
                )

    def _iter_cluster_deletes(self) -> Iterator[Deletes]:
        """Yield the deletes in etcd's history, and move `_reached` back to where that begins."""
        scan = ServerScan(self._client, self._selection, self._leases)
        while (oldest := scan.find_oldest_revision(self._reached)) < self._reached:
            # After a compaction, continue with the history that is left.
            with contextlib.suppress(errors.CompactedError):
                for each in scan.iter_deletes(oldest, self._reached):
                    if each.keys:
                        self._reached = each.first - 1
                    yield each
                self._reached = oldest

    def _iter_archived_deletes(self, after: int) -> Iterator[Deletes]:
        """Yield the archive's deletes from `_reached` back to about the revision `after`."""
        try:
            with self._past.read_archive(self._reached, self._selection.restores) as segments:
                tracked = self._track_gaps(segments)
                recent = itertools.takewhile(lambda each: each.segment.last > after, tracked)
                yield from scans.iter_archived_deletes(recent, self._leases)
        except errors.Error as error:
            self._warnings.append(f"The archive could not be searched: {error}")

    def _track_gaps(self, segments: Iterable[SegmentChanges]) -> Iterator[SegmentChanges]:
        """Pass the segments on. Move `_reached` back as far as the first gap, and warn of it."""
        has_gap = False
        for each in segments:
            if each.segment.last >= self._reached:
                self._reached = min(self._reached, each.segment.first - 1)
            elif not has_gap:
                has_gap = True
                self._warnings.append(
                    f"The archive lacks revisions {each.segment.last + 1} to {self._reached}, so "
                    "a deletion among them is not seen. To check, preview "
                    f"revision={each.segment.last}"
                )
            yield each

    def _find_in_snapshots(self) -> FoundDeletion:
        revisions = self._list_snapshot_revisions() if self._reached > 1 else []
        unsearched = (revision for revision in revisions if revision <= self._reached)
        for revision in itertools.islice(unsearched, _MAX_SNAPSHOTS):
            with self._past.rebuild(UndeletePoint(revision)) as (source, _):
                scan = ServerScan(source, self._selection, self._leases)
                if found := self._search_snapshot(scan, revision):
                    return found
        raise BackupError(self._describe_failure())

    def _search_snapshot(self, scan: ServerScan, revision: int) -> FoundDeletion | None:
        missing = scan.compare(revision, self._client, 0)
        if missing.keys and revision < self._reached - 1:
            warnings = (*self._warnings, *self._describe_other_units(revision))
            return FoundDeletion(revision, may_be_stale=True, warnings=warnings)
        # If keys are missing, the very next revision deleted them. The snapshot also holds the
        # history that had not been compacted when it was taken.
        latest = [missing.at(revision + 1)] if missing.keys or missing.unrestorable else []
        self._reached = scan.find_oldest_revision(revision)
        return self._group(itertools.chain(latest, scan.iter_deletes(self._reached, revision)))

    def _list_snapshot_revisions(self) -> list[int]:
        """Return the unsearched revisions that this unit can rebuild, newest first."""
        sources: list[RecoveryPoints] = []
        try:
            backups = self._past.open_backups()
            sources.append(RecoveryPoints(backups.local.read_own()))
            if not backups.is_local_only:
                sources.append(backups.recovery_points())
        except errors.Error as error:
            if not any(str(error) in warning for warning in self._warnings):
                self._warnings.append(f"The backups could not be searched: {error}")
        cluster_id = self._past.cluster_id
        limit = self._reached - 1
        revisions: set[int] = set()
        for each in sources:
            own = [w for w in each.windows if w.cluster_id == cluster_id and w.first <= limit]
            revisions.update(min(window.last, limit) for window in own)
            taken = (m.revision for m in each.listing.sound if m.cluster_id == cluster_id)
            revisions.update(revision for revision in taken if revision <= limit)
        return sorted(revisions, reverse=True)

    def _describe_other_units(self, after: int) -> list[str]:
        """Return advice if other units have snapshots between `after` and the searched history."""
        with contextlib.suppress(errors.Error):
            local = self._past.open_backups().local
            listing = local.read().without(local.read_own().local)
            units = {
                listing.local[each.id].unit
                for each in listing.manifests
                if each.cluster_id == self._past.cluster_id
                and after < each.revision
                and each.oldest_revision < self._reached
            }
            if units:
                return [
                    "Other snapshots may be closer to the deletion. To search them, run the same "
                    f"preview on {' or '.join(sorted(units))}"
                ]
        return []

    def _describe_failure(self) -> str:
        extent = f"since revision {self._reached}" if self._reached > 1 else "in etcd's history"
        return ". ".join([
            f"Found no deletion of the selected keys {extent}",
            *self._warnings,
            *self._describe_other_units(0),
            "Locks and keys whose lease has expired cannot be restored",
            "Check the selection. If the keys existed only briefly or were deleted earlier, give "
            "a time or a revision at which they existed",
            "If they were overwritten, give a time or a revision at which they were right, and "
            "add overwrite",
            "Nothing was changed",
        ])  # fmt: skip
