"""Which moments of a cluster can be restored, and how: a function of what a remote holds.

A revision is reached in one of two ways. A backup that was taken later still has its history, down
to the last compaction before it: it is cut back. Or one that was taken earlier is rolled forward
through the archive's segments. A timeline is a cluster by its ID, which each restore changes; its
revisions go on above all that were ever seen. Those of a new deployment in the same folder do not.
"""

from __future__ import annotations

import bisect
import dataclasses
import functools
import itertools
import math
import time
from typing import TYPE_CHECKING

from backup.catalog import manifest
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.pitr import archive, auth_history

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator


MOST = 120_000
"""Segments that an archive keeps: so many can be listed, with those of some hours more."""
_FAR = 20_000  # segments on the way from a backup, after which another one stays as well
_SLOWNESS = 4  # how many times as long a byte of changes takes as a byte of a snapshot


class MomentError(LookupError):
    """There is no way to that moment; the text is one sentence."""


@dataclasses.dataclass(frozen=True)
class Way:
    """How a revision is reached.

    Attributes:
        revision: which one.
        base: the backup to start from.
        segments: what it is rolled forward through; none where it is cut back, or as it is.
    """

    revision: int
    base: Manifest
    segments: tuple[archive.Segment, ...] = ()

    @property
    def words(self) -> str:
        """The way for people."""
        if self.segments:
            return f"{self.base.id}, rolled forward through {len(self.segments)} segments"
        cut = self.base.revision > self.revision
        return f"{self.base.id}, cut back from {self.base.revision}" if cut else self.base.id

    @property
    def cost(self) -> int:
        """Grows with the time that it takes."""
        return self.base.size + _SLOWNESS * sum(segment.size for segment in self.segments)


@dataclasses.dataclass(frozen=True)
class Window:
    """Revisions of one timeline that can all be restored.

    Attributes:
        cluster_id: the timeline.
        first: the first.
        last: the last.
        began: the earliest time that is known of one of them, seconds since the epoch.
        ended: the latest.
    """

    cluster_id: int
    first: int
    last: int
    began: float
    ended: float


@dataclasses.dataclass(frozen=True)
class Moments:
    """What can be restored from one folder.

    Attributes:
        listing: the backups.
        segments: of the archive, in any order.
    """

    listing: Listing
    segments: tuple[archive.Segment, ...] = ()

    @functools.cached_property
    def timelines(self) -> dict[int, list[archive.Segment]]:
        """The segments of each timeline, by revision; the timeline that began last comes last."""
        found: dict[int, list[archive.Segment]] = {}
        for segment in sorted(self.segments, key=lambda s: s.order):
            found.setdefault(segment.cluster_id, []).append(segment)
        return dict(sorted(found.items(), key=lambda item: item[1][0].began))

    @functools.cached_property
    def windows(self) -> tuple[Window, ...]:
        """All that can be restored, the oldest first."""
        parts = sorted(map(self._reach, self.listing.manifests), key=lambda w: w.first)
        found: dict[int, list[Window]] = {}
        for part in parts:
            own = found.setdefault(part.cluster_id, [])
            if own and part.first <= own[-1].last + 1:
                own[-1] = dataclasses.replace(
                    own[-1],
                    last=max(own[-1].last, part.last),
                    began=min(own[-1].began, part.began),
                    ended=max(own[-1].ended, part.ended),
                )
            else:
                own.append(part)
        every = (window for own in found.values() for window in own)
        return tuple(sorted(every, key=lambda w: (w.ended, w.last)))

    def _reach(self, base: Manifest) -> Window:
        """What one backup makes possible."""
        own, at = self.timelines.get(base.cluster_id, []), self.listing.at(base)
        held = (s.began for s in own if base.first <= s.first and s.last <= base.revision)
        last, ended = base.revision, at
        for segment in own:
            if segment.first > last + 1:
                break
            if segment.last >= last:
                last, ended = segment.last, max(ended, segment.ended)
        return Window(base.cluster_id, base.first, last, min(at, next(held, at)), ended)

    def way(
        self, revision: int, cluster_id: int | None = None, auth: auth_history.Target | None = None
    ) -> Way:
        """The cheapest way to a revision; from a backup that this application sealed, if any can.

        Args:
            revision: which one.
            cluster_id: its timeline, None for the newest that has it.
            auth: the auth state to restore. Matching it takes priority over cost.

        Raises:
            MomentError: there is none, and what there is instead.
        """
        sealed, mismatch = self.listing.authentic, (auth or auth_history.Target()).mismatch
        newest = sorted(self.listing.manifests, key=lambda m: m.id not in sealed)
        for timeline in dict.fromkeys(m.cluster_id for m in newest):
            if cluster_id in (None, timeline) and (ways := self._ways(revision, timeline)):
                return min(ways, key=lambda w: (w.base.id not in sealed, mismatch(w.base), w.cost))
        raise MomentError(f"revision {revision} cannot be restored: {self.words}")

    def _ways(self, revision: int, cluster_id: int) -> list[Way]:
        """Return the ways from the previous backup and from the next backup of each auth state."""
        later: dict[tuple[int, bool], Way] = {}
        for base in itertools.chain(*self._choices(cluster_id)):
            if base.first <= revision <= base.revision:
                later.setdefault(auth_history.state_of(base), Way(revision, base))
        ways = list(later.values())
        forward = self.forward(revision, cluster_id)
        return [*ways, forward] if forward else ways

    def forward(self, revision: int, cluster_id: int) -> Way | None:
        """The way from the backup before a revision, None where the archive has a gap there."""
        for bases in self._choices(cluster_id):
            for base in [base for base in bases if base.revision < revision][-1:]:
                way = chain(self.timelines.get(cluster_id, ()), base.revision, revision)
                if way and way[-1].last >= revision:
                    return Way(revision, base, way)
        return None

    def recorded_at(self, at: float) -> archive.Segment:
        """The segment that tells which revision was the newest at a time.

        Args:
            at: seconds since the epoch.

        Raises:
            MomentError: nothing was recorded then.
        """
        begun = [own for own in self.timelines.values() if any(s.began <= at for s in own)]
        if begun:  # the newest by revision: what was recorded by a clock that was ahead is not it
            own = begun[-1]
            found = max((s for s in own if s.began <= at), key=lambda s: (s.first, s.began))
            if at > found.ended:  # another unit may have archived for longer
                there = [segment for segment in own if segment.began <= at <= segment.ended]
                found = max(there, key=lambda s: (s.first, s.began), default=found)
            later = any(s.began > at and s.first <= found.last + 1 for s in own)
            same = (m for m in self._bases(found.cluster_id) if m.revision == found.last)
            if at <= found.ended or later or any(self.listing.at(m) >= at for m in same):
                return found
        instead = self._suggestion(at)
        raise MomentError(f"nothing was archived at {manifest.stamp(at)}{instead}: {self.words}")

    def _suggestion(self, at: float) -> str:
        """Return a clause that names the newest restorable point before a time, "" if none."""
        points = [(self.listing.at(m), m.revision) for m in self.listing.manifests]
        points += [
            (s.ended, s.last)
            for s in self.segments
            if any(
                w.cluster_id == s.cluster_id and w.first <= s.last <= w.last for w in self.windows
            )
        ]
        earlier = [point for point in points if point[0] <= at]
        if not earlier:
            return ""
        when, revision = max(earlier)
        return (
            f"; restore, diff-backup and undelete take revision {revision} instead, the newest "
            f"restorable point before that time, from {manifest.stamp(when)}"
        )

    def leading_to(
        self, revision: int, cluster_id: int, at: float | None
    ) -> list[archive.Segment]:
        """Return the segment that holds a recovery point, preceded by the segment before it.

        Args:
            revision: the revision of the recovery point.
            cluster_id: its timeline.
            at: its time in seconds since the epoch, None if it was given as a revision.
        """
        own = self.timelines.get(cluster_id, [])
        if at is None:
            holding = [s for s in own if s.first <= revision <= s.last]
        else:
            holding = [s for s in own if s.first - 1 <= revision <= s.last and s.began <= at]
        if not holding:
            return []
        index = own.index(holding[-1])
        return own[max(index - 1, 0) : index + 1]

    def around(
        self, revision: int, count: int, cluster_id: int | None = None
    ) -> tuple[archive.Segment, ...]:
        """The segments with a revision and `count` of its neighbours on both sides.

        Args:
            revision: which one.
            count: how many.
            cluster_id: its timeline, None for the newest that has it.

        Raises:
            MomentError: the archive does not have it.
        """
        for timeline, own in reversed(self.timelines.items()):
            if cluster_id not in (None, timeline):
                continue
            # Where the archive begins, the revision before is known, and has changes after it.
            if any(segment.first - 1 <= revision <= segment.last for segment in own):
                first, last = revision - count, revision + count
                return tuple(s for s in own if max(s.first, first) <= min(s.last, last))
        raise MomentError(f"the archive does not have revision {revision}: {self.words}")

    def kept_since(self, retention: float) -> float:
        """From when on every moment stays, seconds since the epoch.

        The store's clock decides where it is behind: nothing goes because this unit's is ahead.

        Args:
            retention: seconds, as `archive-retention` says; 0 for ever.
        """
        now = time.time()
        clock = max((segment.stored for segment in self.segments), default=0.0)
        return min(now, max(clock, self.listing.clock) or now) - retention if retention else 0.0

    def needed(self, since: float) -> tuple[frozenset[str], tuple[archive.Segment, ...]]:
        """What every moment since a time takes, as far as it can be restored at all.

        Of more than `MOST` segments, the oldest go whatever the time.

        Args:
            since: seconds since the epoch.

        Returns:
            The ids of backups that stay for it, and the segments that may go.
        """
        if len(self.segments) > MOST:
            since = max(since, sorted(segment.ended for segment in self.segments)[-MOST])
        bases: set[str] = set()
        kept: set[archive.Segment] = set()
        for own in self.timelines.values():
            for stretch in _stretches([segment for segment in own if segment.ended >= since]):
                base, way = self._beginning(own, stretch)
                kept.update(stretch, way)
                if base:
                    bases.update((base.id, *self._steps(base, (*way, *stretch))))
        return frozenset(bases), tuple(s for s in self.segments if s not in kept)

    def unbroken_since(self, without: Iterable[archive.Segment] = ()) -> float:
        """From when on any time is restored once these are gone; since the epoch, 0 for none."""
        gone = set(without)
        left = Moments(self.listing, tuple(s for s in self.segments if s not in gone))
        if not left.windows:
            return 0.0
        newest = left.windows[-1]
        stretches = _stretches(left.timelines.get(newest.cluster_id, ()))
        return max(newest.began, stretches[-1][0].began) if stretches else newest.ended

    def lost_without(self, base: Manifest) -> str:
        """The revisions that only this backup makes possible, for people; "" for none."""
        others = tuple(m for m in self.listing.manifests if m.id != base.id)
        left = dataclasses.replace(
            self, listing=dataclasses.replace(self.listing, manifests=others)
        )
        reach = self._reach(base)
        found, first = list[str](), reach.first
        for window in (*left.windows, None):
            if window and (window.cluster_id != base.cluster_id or window.last < first):
                continue
            last = min(window.first - 1, reach.last) if window else reach.last
            if first <= last:
                found.append(f"{first} to {last}" if first < last else f"{first}")
            first = max(first, window.last + 1) if window else first
        return ", ".join(found)

    def _beginning(
        self, own: list[archive.Segment], stretch: list[archive.Segment]
    ) -> tuple[Manifest | None, tuple[archive.Segment, ...]]:
        """The backup from which a stretch of the archive is reached, and the segments between.

        Behind a gap that is the first one taken since that has some of it, None without one yet.
        """
        first, last = stretch[0].first, max(segment.last for segment in stretch)
        choices = self._choices(stretch[0].cluster_id)
        for bases in choices:
            for base in [base for base in bases if base.revision < first][-1:]:
                way = chain(own, base.revision, first - 1)
                if (way[-1].last if way else base.revision) >= first - 1:
                    return base, way
        every = itertools.chain(*choices)
        return next((b for b in every if first <= b.revision and b.first <= last), None), ()

    def _steps(self, base: Manifest, way: Iterable[archive.Segment]) -> Iterator[str]:
        """The ids of backups on the way from one, with which it can begin later.

        Where retention left none, all segments since the first backup would be needed for ever.
        """
        starts = [segment.first for segment in way]
        sealed, every = self._choices(base.cluster_id)
        reached = bisect.bisect_right(starts, base.revision)
        for each, after in itertools.pairwise(
            b for b in sealed or every if b.revision > base.revision
        ):
            if bisect.bisect_right(starts, after.revision) - reached > _FAR:
                yield each.id
                reached = bisect.bisect_right(starts, each.revision)

    @property
    def words(self) -> str:
        """What can be restored, for people."""
        if not self.windows:
            return "no moment can be restored"
        first, last = self.windows[0], self.windows[-1]
        count = len(self.windows) - 1
        gaps = {0: "no gap", 1: "1 gap"}.get(count, f"{count} gaps")
        began = manifest.stamp(math.ceil(first.began))  # in its second there is none before
        return (
            f"recoverable from {began} (revision {first.first}) to "
            f"{manifest.stamp(last.ended)} (revision {last.last}), {gaps}"
        )

    @property
    def gaps(self) -> tuple[str, ...]:
        """A sentence for each stretch between two windows."""
        return tuple(map(_gap, self.windows, self.windows[1:]))

    def trusted_backups(self, cluster_id: int) -> list[Manifest]:
        """Return a cluster's backups that this application signed, or all if it signed none."""
        signed, every = self._choices(cluster_id)
        return signed or every

    def _choices(self, cluster_id: int) -> tuple[list[Manifest], ...]:
        """By revision: the backups of a cluster that this application sealed, and then all.

        Others may have laid theirs beside them, nearer to each moment.
        """
        every = sorted(
            self._bases(cluster_id), key=lambda base: (base.revision, auth_history.state_of(base))
        )
        return [base for base in every if base.id in self.listing.authentic], every

    def _bases(self, cluster_id: int) -> list[Manifest]:
        return [m for m in self.listing.manifests if m.cluster_id == cluster_id]


def chain(
    segments: Iterable[archive.Segment], after: int, until: int
) -> tuple[archive.Segment, ...]:
    """The segments that lead on from a revision without a hole, as far as `until` or a hole.

    Args:
        segments: of one cluster; of those that overlap the one is taken that leads furthest.
        after: the revision that is known already.
        until: the last revision wanted.
    """
    found: list[archive.Segment] = []
    reached, best = after, None
    for segment in sorted(segments, key=lambda s: (s.first, s.last, s.name)):
        if segment.first > reached + 1 and best is not None:
            found.append(best)
            reached, best = best.last, None
        if segment.first > reached + 1 or reached >= until:
            break
        if segment.last > (best.last if best else reached):
            best = segment
    if best is not None and reached < until:
        found.append(best)
    return tuple(found)


def _stretches(segments: Iterable[archive.Segment]) -> list[list[archive.Segment]]:
    """Segments of one cluster, by revision, apart where some are missing."""
    found: list[list[archive.Segment]] = []
    reached = 0
    for segment in segments:
        if not found or segment.first > reached + 1:
            found.append([])
        found[-1].append(segment)
        reached = max(reached, segment.last)
    return found


def _gap(before: Window, after: Window) -> str:
    since, until = manifest.stamp(before.ended), manifest.stamp(math.ceil(after.began))
    if before.cluster_id != after.cluster_id:
        return f"gap: {since} to {until}: another cluster took the place of {before.cluster_id:x}"
    return f"gap: revisions {before.last + 1} to {after.first - 1}, {since} to {until}"
