"""Queries on the change archive: the revision at a point in time, and the changes around it."""

from __future__ import annotations

import collections
import dataclasses
import itertools
from typing import TYPE_CHECKING

from backup.catalog import manifest
from backup.pitr import archive
from backup.pitr.recovery_points import MomentError, Moments
from etcd.changelog import segment
from values import times
from values.invalid import InvalidValueError, quote

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable, Iterator


_AT_ONCE = 50  # segments downloaded at a time


@dataclasses.dataclass(frozen=True)
class Found:
    """A recovery point: the newest revision at a given time, or a revision given by number.

    Attributes:
        revision: the revision. A time is matched against when each change reached the archiver.
        cluster_id: the cluster whose history it is in, or None for the newest one that has it.
        error: the uncertainty in seconds. A write this close to the time may be on either side.
    """

    revision: int
    cluster_id: int | None = None
    error: float = 0.0


@dataclasses.dataclass(frozen=True)
class Change:
    """A change to one key.

    Attributes:
        revision: the revision of the write.
        at: the Unix time at which it reached the archiver.
        deleted: True for a delete, False for a put.
        key: the key.
    """

    revision: int
    at: float
    deleted: bool
    key: bytes


def time_of(text: str, now: float) -> float:
    """Return the Unix time that an operator names, in any form that `values.times` accepts.

    Raises:
        RecoveryPointError: the text is not a time, is ambiguous, or is in the future.
    """
    try:
        at = times.parse(text, now)
    except InvalidValueError as error:
        raise MomentError(f"Cannot read the time {quote(text)}. {error}") from error
    if at > now:
        raise MomentError(
            f"The time {quote(text)} is in the future. It is now {manifest.stamp(now)}"
        )
    return at


class Records:
    """Reads the segments of an archive to answer queries.

    Every method can raise `errors.ArchiveError` if a segment is damaged, and
    `RemoteError` if it cannot be downloaded.
    """

    def __init__(self, found: Moments, place: archive.Archive, folder: pathlib.Path):
        """Prepare to read an archive.

        Args:
            found: the backups and segments on the remote.
            place: the archive to download segments from.
            folder: a private directory for the downloads.
        """
        self.found = found
        self._place = place
        self._folder = folder

    def at(self, time: float) -> Found:
        """Return the newest revision at a Unix time.

        Raises:
            RecoveryPointError: the archive does not cover that time.
        """
        held = self.found.recorded_at(time)
        (path,) = self._place.get([held], self._folder)
        with path.open("rb") as file:
            looks = segment.read_header(file).moments
        then = int(time * 1e9)
        known = [look for look in looks if look.answered <= then]
        revision = max([held.first - 1, *(look.revision for look in known)])
        for record in segment.read(path):
            if record.at > then:
                break
            if record.changes:
                revision = max(revision, record.changes[-1].revision)
        since = max((look.answered / 1e9 for look in known), default=held.began)
        until = min((look.asked / 1e9 for look in looks if look.asked >= then), default=held.ended)
        return Found(revision, held.cluster_id, max(until - since, 0.0))

    def leave_out_damaged(self, moment: Found) -> None:
        """Drop the segment that holds a recovery point from `found` if it is damaged.

        The revision may still be restorable from a later backup.
        """
        held = self._holding(moment)
        damaged = {*held} - {*self._place.get_sound(held, self._folder)}
        left = tuple(segment for segment in self.found.segments if segment not in damaged)
        self.found = dataclasses.replace(self.found, segments=left)

    def auth_revision(self, moment: Found) -> int:
        """Return etcd's auth revision at a recovery point, or 0 if the archive lacks it."""
        for path in self._place.get(self._holding(moment), self._folder):
            with path.open("rb") as file:
                return segment.read_header(file).auth_revision
        return 0

    def around(self, moment: Found, count: int) -> tuple[Change, ...]:
        """Return the last `count` changes up to a recovery point, and the next `count`.

        Raises:
            RecoveryPointError: the archive does not cover the recovery point.
        """
        before: collections.deque[Change] = collections.deque(maxlen=count)
        after: list[Change] = []
        chosen = self.found.around(moment.revision, count, moment.cluster_id)
        for change in self._changes(chosen):
            if change.revision <= moment.revision:
                before.append(change)
            elif len(after) < count:
                after.append(change)
            else:
                break
        return (*before, *after)

    def history(self, prefix: bytes, since: float, count: int) -> tuple[Change, ...]:
        """Return the most recent changes, oldest first.

        Args:
            prefix: include only keys with this prefix.
            since: include only changes from this Unix time on.
            count: the most changes to return.
        """
        chosen = [s for own in self.found.timelines.values() for s in own if s.ended >= since]
        changes = (
            change
            for change in self._changes(chosen)
            if change.key.startswith(prefix) and change.at >= since
        )
        return tuple(collections.deque(changes, maxlen=count))

    def _holding(self, moment: Found) -> tuple[archive.Segment, ...]:
        """Return the segment that holds a recovery point, or () if the archive lacks it."""
        try:
            return self.found.around(moment.revision, 0, moment.cluster_id)[-1:]
        except MomentError:
            return ()

    def _changes(self, chosen: Iterable[archive.Segment]) -> Iterator[Change]:
        """Yield each change once, although segments may overlap. Download them in batches."""
        for _, own in itertools.groupby(chosen, key=lambda segment: segment.cluster_id):
            last = 0
            while some := list(itertools.islice(own, _AT_ONCE)):
                for path in self._place.get(some, self._folder):
                    for record in segment.read(path):
                        at = record.at / 1e9
                        for change in record.changes:
                            if change.revision > last:
                                yield Change(change.revision, at, change.deleted, change.key)
                        last = max([last, *(change.revision for change in record.changes[-1:])])
                    path.unlink()
