"""Queries on the change archive: the revision at a point in time, and the changes around it."""

from __future__ import annotations

import collections
import itertools
import math
import pathlib
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

import msgspec

from backup.catalog import manifest
from backup.pitr import archive
from backup.pitr.recovery_points import RecoveryPointError, RecoveryPoints
from etcd.changelog import events, segment
from values import times
from values.invalid import InvalidValueError, quote

_BATCH_SEGMENTS = 500  # the most that one download has
_BATCH_BYTES = 64 << 20  # a download takes no further segment once it has this size
_GROWTH = 8  # each download covers this many times the revisions of the previous one
_FIRST_SEARCH = 200  # revisions in the first download of `iter_backwards`
# For a time in a gap of the archive, the revision is estimated from the archiver's polls of the
# cluster's revision. The polls before and after that time may be at most this many seconds apart.
_MAX_UNCERTAINTY = 120.0


class RecoveryPoint(msgspec.Struct, frozen=True):
    """A recovery point: the newest revision at a given time, or a revision given by number.

    Attributes:
        revision: the revision. A time is matched against when each change reached the archiver.
        cluster_id: the ID of the cluster that the revision belongs to, or None for the newest
            cluster that has the revision.
        uncertainty: the possible error of the time, in seconds. A write this close to the
            requested time may or may not be included.
    """

    revision: int
    cluster_id: int | None = None
    uncertainty: float = 0.0


class ArchivedChange(msgspec.Struct, frozen=True):
    """A change to one key.

    Attributes:
        revision: the revision of the write.
        at: the Unix time at which the archiver first knew of it.
        deleted: True for a delete, False for a put.
        key: the key.
        delay: the most seconds by which the write can have been earlier than `at`. It is long if
            no archiver was running at the time.
    """

    revision: int
    at: float
    deleted: bool
    key: bytes
    delay: float = 0.0


class SegmentChanges(NamedTuple):
    """A segment, and some of its changes in order."""

    segment: archive.Segment
    changes: list[events.KeyChange]


def parse_time(text: str, now: float) -> float:
    """Return the Unix time that an operator names, in any form that `values.times` accepts.

    Raises:
        RecoveryPointError: the text is not a time, is ambiguous, or is in the future.
    """
    try:
        at = times.parse(text, now)
    except InvalidValueError as error:
        raise RecoveryPointError(f"Cannot read the time {quote(text)}. {error}") from error
    if at > now:
        raise RecoveryPointError(
            f"The time {quote(text)} is in the future. It is now {manifest.format_time(now)}"
        )
    return at


class HistoryReader:
    """Reads the segments of an archive to answer queries.

    Every method can raise `errors.ArchiveError` if a segment is damaged, and
    `RemoteError` if it cannot be downloaded.
    """

    def __init__(self, points: RecoveryPoints, source: archive.Archive, folder: pathlib.Path):
        """Prepare to read an archive. `folder` is a private directory for the downloads."""
        self.points = points
        self._source = source
        self._folder = folder

    def point_at(self, time: float) -> RecoveryPoint:
        """Return the newest revision at a Unix time.

        Raises:
            RecoveryPointError: the archive does not cover that time, and no backup has it.
        """
        try:
            held = self.points.segment_at(time)
        except RecoveryPointError:
            backup = self.points.backup_at(time)
            return RecoveryPoint(backup.revision, backup.cluster_id, backup.duration)
        (path,) = self._source.download([held], self._folder)
        polls = segment.read_header_at(path).revision_readings
        then = int(time * 1e9)
        known = [poll for poll in polls if poll.ended <= then]
        revision = max([held.first - 1, *(poll.revision for poll in known)])
        for record in segment.read(path):
            if record.at > then:
                break
            if record.changes:
                revision = max(revision, record.changes[-1].revision)
        since = max((poll.ended / 1e9 for poll in known), default=held.began)
        until = min((poll.began / 1e9 for poll in polls if poll.began >= then), default=held.ended)
        return RecoveryPoint(revision, held.cluster_id, max(until - since, 0.0))

    def point_in_gap(self, time: float) -> RecoveryPoint | None:
        """Return the revision at a Unix time that falls in a gap of the archive, if it is known.

        The archiver polls the cluster's revision regularly. After a gap, it stores the polls from
        the gap in the next segment. This returns the last revision that was polled before `time`.
        The archive cannot rebuild that revision, but the running cluster may still have it.
        """
        following = min(
            (s for s in self.points.segments if s.began > time),
            key=lambda s: s.began,
            default=None,
        )
        if following is None:
            return None
        (path,) = self._source.download([following], self._folder)
        for before, after in itertools.pairwise(segment.read_header_at(path).revision_readings):
            if before.ended <= time * 1e9 < after.ended:
                uncertainty = (after.ended - before.began) / 1e9
                if uncertainty <= _MAX_UNCERTAINTY:
                    return RecoveryPoint(before.revision, following.cluster_id, uncertainty)
        return None

    def changes_around(self, point: RecoveryPoint, count: int) -> tuple[ArchivedChange, ...]:
        """Return the last `count` key changes up to a recovery point, and `count` after it.

        Raises:
            RecoveryPointError: the archive does not cover the recovery point.
        """
        before: collections.deque[ArchivedChange] = collections.deque(maxlen=count)
        after: list[ArchivedChange] = []
        chosen = self.points.segments_around(point.revision, count, point.cluster_id)
        for change in self._changes(chosen, 2 * count + 1):
            if change.revision <= point.revision:
                before.append(change)
            elif len(after) < count:
                after.append(change)
            else:
                break
        return (*before, *after)

    def recent_changes(
        self, prefix: bytes, since: float, count: int
    ) -> tuple[ArchivedChange, ...]:
        """Return the last `count` changes under `prefix` since a Unix time, oldest first."""
        found = collections.deque[ArchivedChange]()
        for cluster_id in reversed(self.points.timelines):
            for each, path, until in self._read_backwards(cluster_id, since, math.inf, count):
                changes = (
                    change
                    for change in _date_changes(each, path)
                    if change.revision <= until
                    and change.key.startswith(prefix)
                    and change.at >= since
                )
                found.extendleft(reversed(collections.deque(changes, count - len(found))))
                if len(found) == count:
                    return tuple(found)
        return tuple(found)

    def iter_backwards(
        self,
        cluster_id: int,
        since: float,
        selects: Callable[[bytes], bool],
        until: float = math.inf,
    ) -> Iterator[SegmentChanges]:
        """Yield a cluster's segments, newest first, each with its changes to the selected keys.

        Segments that ended before the Unix time `since`, and revisions after `until`, are left
        out. No change is repeated, although segments may overlap.
        """
        for each, path, last in self._read_backwards(cluster_id, since, until, _FIRST_SEARCH):
            changes = [
                change
                for record in segment.read(path)
                for change in record.changes
                if change.revision <= last and selects(change.key)
            ]
            yield SegmentChanges(each, changes)

    def _read_backwards(
        self, cluster_id: int, since: float, until: float, revisions: int
    ) -> Iterator[tuple[archive.Segment, pathlib.Path, float]]:
        """Yield segments as `iter_backwards` does, with the file and the last new revision."""
        own = reversed(self.points.timelines.get(cluster_id, []))
        left = (s for s in own if s.ended >= since and s.first <= min(s.last, until))
        for each, path in self._download(left, revisions):
            yield each, path, until
            until = min(until, each.first - 1)

    def _changes(self, chosen: Iterable[archive.Segment], count: int) -> Iterator[ArchivedChange]:
        """Yield each change once, although segments may overlap. About `count` will be read."""
        last = 0
        for each, path in self._download(iter(chosen), count):
            yield from (c for c in _date_changes(each, path) if c.revision > last)
            last = max(last, each.last)

    def _download(
        self, segments: Iterator[archive.Segment], revisions: int
    ) -> Iterator[tuple[archive.Segment, pathlib.Path]]:
        """Yield one cluster's segments with their files, each of which lasts until the next.

        The first download covers `revisions`, and each later one several times more. So a short
        answer downloads little, and a long search starts rclone only a few times.
        """
        while batch := _take_batch(segments, revisions):
            for each, path in zip(batch, self._source.download(batch, self._folder), strict=True):
                yield each, path
                path.unlink()
            revisions *= _GROWTH


def _take_batch(segments: Iterator[archive.Segment], revisions: int) -> list[archive.Segment]:
    batch: list[archive.Segment] = []
    size = 0
    for each in segments:
        batch.append(each)
        size += each.size
        revisions -= each.last - each.first + 1
        if revisions <= 0 or size >= _BATCH_BYTES or len(batch) == _BATCH_SEGMENTS:
            break
    return batch


def _date_changes(stored: archive.Segment, path: pathlib.Path) -> Iterator[ArchivedChange]:
    """Yield a segment's changes, each at the first time for which `point_at` includes it.

    If the watch lags, a poll shows a revision before its changes arrive.
    """
    polls = collections.deque(segment.read_header_at(path).revision_readings)
    absent_at = stored.began
    for record in segment.read(path):
        for change in record.changes:
            while polls and polls[0].revision < change.revision:
                absent_at = max(absent_at, polls.popleft().began / 1e9)
            polled = max(polls[0].ended / 1e9, stored.began) if polls else math.inf
            at = min(record.at / 1e9, polled)
            delay = max(at - absent_at, 0.0)
            yield ArchivedChange(change.revision, at, change.deleted, change.key, delay)
