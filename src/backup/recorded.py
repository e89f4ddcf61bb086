"""What the archive tells of one moment: which revision it was, and the changes around it."""

from __future__ import annotations

import collections
import dataclasses
import datetime
import itertools
import re
from typing import TYPE_CHECKING

import frozen
from backup import manifest as manifests
from backup import moments
from etcd import segment as segments

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable, Iterator

    from backup import archive

_AGO = re.compile(r"([0-9]{1,9})\s*([smhd])(?:\s+ago)?")
_AT_ONCE = 50  # segments on the disk
_UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86400}


@frozen.dataclass
class Found:
    """A revision: the newest at a time, or one that was named.

    Attributes:
        revision: that, by when its changes came to the archive.
        cluster_id: its timeline; None for the newest that has it.
        error: seconds before and after in which a write may have been on the other side.
    """

    revision: int
    cluster_id: int | None = None
    error: float = 0.0


@frozen.dataclass
class Change:
    """One key's change.

    Attributes:
        revision: the write that it belongs to.
        at: when it came to the archive, seconds since the epoch.
        deleted: the key was deleted; otherwise it was put.
        key: the key.
    """

    revision: int
    at: float
    deleted: bool
    key: bytes


def time_of(text: str, now: float) -> float:
    """A time that an operator names: `2026-12-18T19:00:00Z`, with any zone, or `10m` ago.

    Args:
        text: what was named.
        now: seconds since the epoch.

    Raises:
        moments.MomentError: it is no time, or lies in the future.
    """
    text = text.strip()
    if match := _AGO.fullmatch(text):
        return max(now - int(match[1]) * _UNITS[match[2]], 0.0)
    try:
        named = datetime.datetime.fromisoformat(re.sub("[Zz]$", "+00:00", text))
    except ValueError:
        named = None
    if named is None or named.tzinfo is None:
        raise moments.MomentError(
            f"{text[:40]!r} is no time with a zone: name it as {manifests.stamp(now)}, as "
            "2026-12-18T20:00:00+01:00, or as 10m for ten minutes ago"
        )
    if named.timestamp() > now:
        raise moments.MomentError(f"{text[:40]} is still to come")
    return max(named.timestamp(), 0.0)


class Records:
    """What an archive tells of its moments.

    Each method may raise `errors.ArchiveError`, where what was recorded cannot be read, and
    `rclone_errors.RemoteError`, where it cannot be had.
    """

    def __init__(self, found: moments.Moments, place: archive.Archive, folder: pathlib.Path):
        """Remember where to look.

        Args:
            found: what there is.
            place: where it is.
            folder: to work in, where nobody else can enter.
        """
        self.found = found
        self._place = place
        self._folder = folder

    def at(self, time: float) -> Found:
        """The newest revision at a time, seconds since the epoch.

        Raises:
            moments.MomentError: nothing was recorded then.
        """
        held = self.found.recorded_at(time)
        (path,) = self._place.get([held], self._folder)
        with path.open("rb") as file:
            looks = segments.read_header(file).moments
        then = int(time * 1e9)
        known = [look for look in looks if look.answered <= then]
        revision = max([held.first - 1, *(look.revision for look in known)])
        for record in segments.read(path):
            if record.at > then:
                break
            if record.changes:
                revision = max(revision, record.changes[-1].revision)
        since = max((look.answered / 1e9 for look in known), default=held.began)
        until = min((look.asked / 1e9 for look in looks if look.asked >= then), default=held.ended)
        return Found(revision, held.cluster_id, max(until - since, 0.0))

    def leave_out_damaged(self, moment: Found) -> None:
        """Forget the segment of a moment where that one is damaged.

        A later backup may have the revision all the same.
        """
        held = self._holding(moment)
        damaged = {*held} - {*self._place.get_sound(held, self._folder)}
        left = tuple(segment for segment in self.found.segments if segment not in damaged)
        self.found = dataclasses.replace(self.found, segments=left)

    def auth_revision(self, moment: Found) -> int:
        """Etcd's count of changes of users and roles by then, 0 where the archive has it not."""
        for path in self._place.get(self._holding(moment), self._folder):
            with path.open("rb") as file:
                return segments.read_header(file).auth_revision
        return 0

    def around(self, moment: Found, count: int) -> tuple[Change, ...]:
        """The last changes up to a moment and the first ones after it, so many of each.

        Raises:
            moments.MomentError: the archive does not have it.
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
        """The last changes of keys, in the order in which they came.

        Args:
            prefix: of the keys.
            since: seconds since the epoch.
            count: how many.
        """
        chosen = [s for own in self.found.timelines.values() for s in own if s.ended >= since]
        changes = (
            change
            for change in self._changes(chosen)
            if change.key.startswith(prefix) and change.at >= since
        )
        return tuple(collections.deque(changes, maxlen=count))

    def _holding(self, moment: Found) -> tuple[archive.Segment, ...]:
        """The segment that tells of a moment, nothing where the archive has it not."""
        try:
            return self.found.around(moment.revision, 0, moment.cluster_id)[-1:]
        except moments.MomentError:
            return ()

    def _changes(self, chosen: Iterable[archive.Segment]) -> Iterator[Change]:
        """Each change once, from segments that may overlap; a few lie on the disk at a time."""
        for _, own in itertools.groupby(chosen, key=lambda segment: segment.cluster_id):
            last = 0
            while some := list(itertools.islice(own, _AT_ONCE)):
                for path in self._place.get(some, self._folder):
                    for record in segments.read(path):
                        at = record.at / 1e9
                        for change in record.changes:
                            if change.revision > last:
                                yield Change(change.revision, at, change.deleted, change.key)
                        last = max([last, *(change.revision for change in record.changes[-1:])])
                    path.unlink()
