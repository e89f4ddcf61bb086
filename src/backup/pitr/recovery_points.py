"""Works out which revisions can be restored, and how, from the listing of a remote.

There are two methods to reach a revision. A later backup holds its history back to the last
compaction, so it can be truncated. An earlier backup can be rolled forward through the archive's
segments.

A timeline is the history of one cluster ID. Each restore starts a new timeline, whose revisions
are higher than all earlier ones. A new deployment that uses the same folder also starts a
timeline, but may repeat revision numbers.
"""

from __future__ import annotations

import bisect
import functools
import itertools
import math
import operator
from collections.abc import Collection, Iterable

import msgspec
from msgspec import structs

from backup.catalog import manifest
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.pitr import archive, auth_history, segment_list
from values import plurals

_REPLAY_COST = 4  # time to replay a byte of changes, relative to restoring a byte of snapshot
_FIRST, _LAST = operator.attrgetter("first"), operator.attrgetter("last")


class RecoveryPointError(LookupError):
    """The requested time or revision cannot be restored. The message is for the operator."""


class RebuildPlan(msgspec.Struct, frozen=True):
    """How to rebuild a revision. Without `segments`, `base` is truncated or used unchanged.

    In a plan for the newest data, `ending` has the segments that end at `revision`, oldest first.
    That includes the empty ones, which show for how long nothing changed.
    """

    revision: int
    base: Manifest
    segments: tuple[archive.Segment, ...] = ()
    ending: tuple[archive.Segment, ...] = ()

    @property
    def archived_until(self) -> float:
        """The Unix time up to which the archive shows that the plan has every write, or 0."""
        return self.ending[-1].ended if self.ending else 0.0

    @property
    def description(self) -> str:
        """The plan, described for the operator."""
        if self.segments:
            segments = plurals.count(len(self.segments), "archive segment")
            return f"{self.base.id}, plus the changes in {segments}"
        if self.base.revision > self.revision:
            return f"{self.base.id}, rolled back from revision {self.base.revision}"
        return self.base.id

    @property
    def cost(self) -> int:
        """The bytes to restore, for comparing plans. Replayed bytes are slower, and count more."""
        return self.base.size + _REPLAY_COST * sum(segment.size for segment in self.segments)


class RecoveryWindow(msgspec.Struct, frozen=True):
    """A range of revisions of one cluster ID that can all be restored.

    The cluster ID changes with every restore. `began` and `ended` are the earliest and the latest
    known Unix time in the range.
    """

    cluster_id: int
    first: int
    last: int
    began: float
    ended: float


class _Run:
    """Sorted segments without a gap, indexed so that each of many backups finds its reach."""

    def __init__(self, segments: list[archive.Segment]) -> None:
        self.first = segments[0].first
        self.last = 0
        self._advancing: list[archive.Segment] = []
        for each in segments:
            if each.last >= self.last:
                self.last = each.last
                self._advancing.append(each)
        ends = (each.ended for each in reversed(self._advancing))
        self._latest_end = list(itertools.accumulate(ends, max))[::-1]

    def ended_since(self, revision: int) -> float:
        """Return the latest Unix time of the segments that continue a revision of this run."""
        return self._latest_end[bisect.bisect_left(self._advancing, revision, key=_LAST)]


class RecoveryPoints(msgspec.Struct, frozen=True, dict=True):
    """The recovery points in one backup folder. `segments` may be in any order.

    Only sound backups count (`Listing.sound`).
    """

    listing: Listing
    segments: tuple[archive.Segment, ...] = ()

    def without(self, objects: Collection[str]) -> RecoveryPoints:
        """Return the points that remain without these backup IDs and names of segments."""
        if not objects:
            return self
        segments = tuple(each for each in self.segments if each.name not in objects)
        return RecoveryPoints(self.listing.without(objects), segments)

    @functools.cached_property
    def timelines(self) -> dict[int, list[archive.Segment]]:
        """The segments of each timeline, sorted by revision. The newest timeline comes last."""
        found: dict[int, list[archive.Segment]] = {}
        for segment in sorted(self.segments, key=lambda s: s.sort_key):
            found.setdefault(segment.cluster_id, []).append(segment)
        return dict(sorted(found.items(), key=lambda item: item[1][0].began))

    @functools.cached_property
    def windows(self) -> tuple[RecoveryWindow, ...]:
        """All restorable ranges of revisions, oldest first."""
        parts = sorted(map(self._window_of, self.listing.sound), key=lambda w: w.first)
        found: dict[int, list[RecoveryWindow]] = {}
        for part in parts:
            own = found.setdefault(part.cluster_id, [])
            if own and part.first <= own[-1].last + 1:
                own[-1] = structs.replace(
                    own[-1],
                    last=max(own[-1].last, part.last),
                    began=min(own[-1].began, part.began),
                    ended=max(own[-1].ended, part.ended),
                )
            else:
                own.append(part)
        every = (window for own in found.values() for window in own)
        return tuple(sorted(every, key=lambda w: (w.ended, w.last)))

    def _window_of(self, base: Manifest) -> RecoveryWindow:
        """Return the range of revisions that can be rebuilt from one backup."""
        at = self.listing.time_of(base)
        own = self.timelines.get(base.cluster_id, [])
        start = bisect.bisect_left(own, base.oldest_revision, key=_FIRST)
        stop = bisect.bisect_right(own, base.revision + 1, key=_FIRST)
        held = (own[i].began for i in range(start, stop) if own[i].last <= base.revision)
        last, ended = base.revision, at
        for run in self._runs.get(base.cluster_id, ()):
            if run.first <= base.revision + 1 and run.last >= base.revision:
                last = run.last
                ended = max(ended, run.ended_since(base.revision))
        return RecoveryWindow(
            base.cluster_id, base.oldest_revision, last, min(at, next(held, at)), ended
        )

    @functools.cached_property
    def _runs(self) -> dict[int, list[_Run]]:
        return {key: list(map(_Run, split_at_gaps(own))) for key, own in self.timelines.items()}

    def plan_rebuild(
        self,
        revision: int,
        cluster_id: int | None = None,
        auth: auth_history.AuthTarget | None = None,
    ) -> RebuildPlan:
        """Return the cheapest plan to rebuild a revision, preferring signed backups.

        A `cluster_id` of None means the newest timeline that has the revision. Matching the auth
        state `auth` takes priority over cost.

        Raises:
            RecoveryPointError: the revision cannot be restored. The message says what can be.
        """
        signed = self.listing.authentic
        mismatch = (auth or auth_history.AuthTarget()).mismatch
        newest = sorted(self.listing.sound, key=lambda m: m.id not in signed)
        for timeline in dict.fromkeys(m.cluster_id for m in newest):
            if cluster_id in (None, timeline) and (plans := self._plans(revision, timeline)):
                return min(
                    plans, key=lambda w: (w.base.id not in signed, mismatch(w.base), w.cost)
                )
        earlier = max((w.last for w in self.windows if w.last < revision), default=0)
        advice = f". The nearest earlier revision is {earlier}" if earlier else ""
        raise RecoveryPointError(f"revision {revision} cannot be restored: {self.summary}{advice}")

    def _plans(self, revision: int, cluster_id: int) -> list[RebuildPlan]:
        """Return the candidate plans for rebuilding a revision.

        One plan replays the archive onto the previous backup. Each other plan truncates a later
        backup to the revision. Of several later backups with the same auth state (auth revision,
        and whether authentication is enabled), only the nearest is used, and signed backups are
        preferred.
        """
        later: dict[tuple[int, bool], RebuildPlan] = {}
        for base in itertools.chain(*self._candidates(cluster_id)):
            if base.oldest_revision <= revision <= base.revision:
                later.setdefault(auth_history.state_of(base), RebuildPlan(revision, base))
        plans = list(later.values())
        forward = self.plan_roll_forward(revision, cluster_id)
        return [*plans, forward] if forward else plans

    def plan_roll_forward(self, revision: int, cluster_id: int) -> RebuildPlan | None:
        """Return a plan that replays the archive onto the last backup before a revision.

        Return None if the archive has a gap between that backup and the revision.
        """
        for bases in self._candidates(cluster_id):
            for base in [base for base in bases if base.revision < revision][-1:]:
                chain = segment_chain(self.timelines.get(cluster_id, ()), base.revision, revision)
                if chain and chain[-1].last >= revision:
                    return RebuildPlan(revision, base, chain)
        return None

    def backup_at(self, at: float) -> Manifest:
        """Return the backup whose listed time is the Unix time `at`, for a time without a segment.

        Raises:
            RecoveryPointError: there is none. The message names the nearest earlier point.
        """
        for each in self.listing.sound:
            if int(self.listing.time_of(each)) == at:
                return each
        raise self._build_time_error(at)

    def segment_at(self, at: float) -> archive.Segment:
        """Return the segment that shows which revision was current at a Unix time.

        Raises:
            RecoveryPointError: the archive does not cover that time.
        """
        begun = [own for own in self.timelines.values() if any(s.began <= at for s in own)]
        if begun:  # choose by revision, not by time: a unit's clock may have been ahead
            own = begun[-1]
            found = max((s for s in own if s.began <= at), key=lambda s: (s.first, s.began))
            if at > found.ended:  # another unit may have archived for longer
                there = [segment for segment in own if segment.began <= at <= segment.ended]
                found = max(there, key=lambda s: (s.first, s.began), default=found)
            later = any(s.began > at and s.first <= found.last + 1 for s in own)
            same = (m for m in self._bases(found.cluster_id) if m.revision == found.last)
            if at <= found.ended or later or any(self.listing.time_of(m) >= at for m in same):
                return found
        raise self._build_time_error(at)

    def _build_time_error(self, at: float) -> RecoveryPointError:
        when = manifest.format_time(at)
        problem = f"the change archive does not cover {when}"
        if self.listing.local:
            problem = f"no local snapshot was taken at {when}, and other times need the archive"
        return RecoveryPointError(f"{problem} ({self.summary}){self._suggestion(at)}")

    def _suggestion(self, at: float) -> str:
        """Return a clause that names the newest restorable point before a time, "" if none."""
        points = [(self.listing.time_of(m), m.revision) for m in self.listing.sound]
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
            f". The newest recovery point before that time is from {manifest.format_time(when)}. "
            f"To use it, pass revision {revision} to restore, diff-backup or undelete"
        )

    def segments_leading_to(
        self, revision: int, cluster_id: int, at: float | None
    ) -> list[archive.Segment]:
        """Return the segment that holds a recovery point and the previous segment, oldest first.

        `at` is the point's Unix time, or None if it was given as a revision.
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

    def segments_around(
        self, revision: int, count: int, cluster_id: int | None = None
    ) -> tuple[archive.Segment, ...]:
        """Return the segments that hold a revision and the `count` revisions on each side of it.

        A `cluster_id` of None means the newest timeline that has the revision.

        Raises:
            RecoveryPointError: the archive does not have the revision.
        """
        for timeline, own in reversed(self.timelines.items()):
            if cluster_id not in (None, timeline):
                continue
            # Also accept the revision just before a segment, because the segment holds the changes
            # that follow that revision.
            if any(segment.first - 1 <= revision <= segment.last for segment in own):
                first = revision - count
                last = revision + count
                return tuple(s for s in own if max(s.first, first) <= min(s.last, last))
        raise RecoveryPointError(f"the archive does not have revision {revision}: {self.summary}")

    def restorable_since(self, without: Iterable[archive.Segment] = ()) -> float:
        """Return the Unix time since which every point in time can be restored, or 0 if none can.

        Args:
            without: segments to ignore, because they are about to be deleted.
        """
        gone = set(without)
        left = RecoveryPoints(self.listing, tuple(s for s in self.segments if s not in gone))
        if not left.windows:
            return 0.0
        newest = left.windows[-1]
        runs = split_at_gaps(left.timelines.get(newest.cluster_id, ()))
        if runs and runs[-1][0].first > newest.last + 1:
            return 0.0  # No backup has closed the last gap yet.
        return max(newest.began, runs[-1][0].began) if runs else newest.ended

    def revisions_lost_without(self, base: Manifest) -> str:
        """Return the revisions that can be restored only from the backup `base`, as text.

        The result looks like `5 to 9, 12`. It is "" if there are no such revisions.
        """
        left = RecoveryPoints(self.listing.without({base.id}), self.segments)
        reach = self._window_of(base)
        found = list[str]()
        first = reach.first
        for window in (*left.windows, None):
            if window and (window.cluster_id != base.cluster_id or window.last < first):
                continue
            last = min(window.first - 1, reach.last) if window else reach.last
            if first <= last:
                found.append(f"{first} to {last}" if first < last else f"{first}")
            first = max(first, window.last + 1) if window else first
        return ", ".join(found)

    @property
    def summary(self) -> str:
        """The restorable range and the number of gaps in it, described for the operator."""
        unread = self.listing.primary_error
        caveat = "; the primary remote cannot be read, and may have more" if unread else ""
        if not self.windows:
            return f"there are no recovery points{caveat}"
        first = self.windows[0]
        last = self.windows[-1]
        count = len(self.gaps)
        gaps = plurals.count(count, "gap") if count else "no gap"
        # Round up to a time that is restorable, but not past the end of the range.
        began = manifest.format_time(min(math.ceil(first.began), last.ended))
        return (
            f"recoverable from {began} (revision {first.first}) to "
            f"{manifest.format_time(last.ended)} (revision {last.last}), {gaps}{caveat}"
        )

    @property
    def gaps(self) -> tuple[str, ...]:
        """A description of each gap between two windows, and of a gap after the last window."""
        gaps = tuple(map(_describe_gap, self.windows, self.windows[1:]))
        if not self.windows:
            return gaps
        last = self.windows[-1]
        later = (s for s in self.timelines.get(last.cluster_id, ()) if s.first > last.last + 1)
        if (resumed := next(later, None)) is None:
            return gaps
        return (
            *gaps,
            f"gap: revisions {last.last + 1} to {resumed.first - 1}, "
            f"{_describe_period(last.ended, resumed.began)}. "
            "Revisions after this gap can be restored once the next backup has been taken",
        )

    def trusted_backups(self, cluster_id: int) -> list[Manifest]:
        """Return a cluster's backups that this application signed, or all if it signed none."""
        signed, every = self._candidates(cluster_id)
        return signed or every

    def _candidates(self, cluster_id: int) -> tuple[list[Manifest], ...]:
        """Return two lists of a cluster's backups, sorted by revision: the signed, and all.

        Signed backups are tried first, because a forged backup could be closer to the target.
        """
        every = sorted(
            self._bases(cluster_id), key=lambda base: (base.revision, auth_history.state_of(base))
        )
        return [base for base in every if base.id in self.listing.authentic], every

    def _bases(self, cluster_id: int) -> list[Manifest]:
        return [m for m in self.listing.sound if m.cluster_id == cluster_id]


def segment_chain(
    segments: Iterable[archive.Segment], after: int, until: int
) -> tuple[archive.Segment, ...]:
    """Return consecutive segments from a revision up to `until`, or up to the first gap.

    `after` is the last revision that the caller already has. `segments` are of one cluster.

    Segments that overlap may be of two histories (`lineage`). So the chain is built backwards from
    the furthest segment, along the predecessors that the same archiver wrote. It changes to
    another archiver's segment only where a predecessor is missing.
    """
    reachable = _list_reachable(segments, after)
    links = segment_list.link(reachable)
    by_end = sorted((s for s in reachable if not s.is_empty), key=lambda s: s.last)
    chain: list[archive.Segment] = []
    needed = by_end[-1].last if by_end else after
    while needed > after:
        found = segment_list.skip_empty(links.get(chain[-1]), links) if chain else None
        if found is None:
            start = bisect.bisect_left(by_end, needed, key=lambda s: s.last)
            found = next(by_end[i] for i in range(start, len(by_end)) if by_end[i].first <= needed)
        chain.append(found)
        needed = found.first - 1
    chain.reverse()
    enough = next((n for n, each in enumerate(chain, 1) if each.last >= until), len(chain))
    return tuple(chain[:enough]) if until > after else ()


def find_reach(segments: Iterable[archive.Segment], after: int) -> int:
    """Return the revision to which one cluster's segments continue the revision `after`."""
    return max((each.last for each in _list_reachable(segments, after)), default=after)


def _list_reachable(segments: Iterable[archive.Segment], after: int) -> list[archive.Segment]:
    """Return the segments that end after a revision, and that no gap separates from it."""
    later = sorted((s for s in segments if s.last > after), key=lambda s: (s.sort_key, s.digest))
    return split_at_gaps(later)[0] if later and later[0].first <= after + 1 else []


def find_gap_end(segments: Iterable[archive.Segment], after: int) -> int:
    """Return the last revision of the last gap in one cluster's segments, or 0 if there is none.

    `after` is the revision of the newest backup, which makes earlier gaps irrelevant. A backup of
    the returned revision, or of a later one, makes the newest changes restorable again.
    """
    runs = split_at_gaps(sorted((s for s in segments if s.last > after), key=lambda s: s.first))
    return runs[-1][0].first - 1 if runs and runs[-1][0].first > after + 1 else 0


def split_at_gaps(segments: Iterable[archive.Segment]) -> list[list[archive.Segment]]:
    """Split one cluster's sorted segments into runs that have no gap."""
    found: list[list[archive.Segment]] = []
    reached = 0
    for segment in segments:
        if not found or segment.first > reached + 1:
            found.append([])
        found[-1].append(segment)
        if segment.last > reached:
            reached = segment.last
    return found


def _describe_gap(before: RecoveryWindow, after: RecoveryWindow) -> str:
    period = _describe_period(before.ended, math.ceil(after.began))
    if before.cluster_id != after.cluster_id:
        return f"gap: {period}: cluster {before.cluster_id:x} was replaced, as by a restore"
    first = min(before.last, after.last) + 1  # A wrong clock can put the later revisions first.
    return f"gap: revisions {first} to {max(before.first, after.first) - 1}, {period}"


def _describe_period(since: float, until: float) -> str:
    """Return the time of a gap.

    Its ends can overlap, because a segment is dated when its changes arrive, which may be late.
    """
    if int(until) <= int(since):
        return f"around {manifest.format_time(until)}"
    return f"{manifest.format_time(since)} to {manifest.format_time(until)}"
