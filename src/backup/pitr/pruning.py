"""Works out which backups and segments the archive's promised points need. There is no I/O here.

`archive-retention` promises every point in time of its period. Each run of consecutive segments in
that period needs the plan for its first point. The later points follow from the run itself.
"""

from __future__ import annotations

import bisect
import itertools
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from backup.pitr import choice, recovery_points
from backup.pitr.archive import Segment
from backup.pitr.recovery_points import RebuildPlan, RecoveryPoints

MAX_SEGMENTS = 120_000
"""The maximum number of segments that an archive keeps.

`archive.NEWEST_LISTED` is higher, so a listing still works if pruning is a few hours late.
"""
# The most segments that should lie between two retained backups. Pruning keeps extra backups to
# stay within this limit, because a replay of the archive has to start from a backup.
_MAX_CHAIN = 20_000


class Pruning(NamedTuple):
    """The IDs of the backups that the archive needs, and the segments that can be deleted."""

    bases: frozenset[str] = frozenset()
    old: tuple[Segment, ...] = ()


def plan(points: RecoveryPoints, since: Callable[[int], float]) -> Pruning:
    """Return what keeps each cluster's points restorable from the Unix time `since(cluster_id)`.

    If there are more than `MAX_SEGMENTS` segments, the oldest expire regardless of their age.
    The newest data never expires, nor do the segments of another application's clusters.
    """
    ends = sorted(each.ended for each in points.segments)
    oldest = ends[-MAX_SEGMENTS] if len(ends) > MAX_SEGMENTS else 0.0
    bases: set[str] = set()
    kept = {each for each in points.segments if each.cluster_id in points.listing.foreign}
    newest = choice.find(points, choice.Newest(replay=False))
    if newest and (whole := choice.find(points, choice.Newest())):
        # The plan may start from an older, verified backup. Keeping its segments too would let
        # the archive grow for as long as verification is stuck.
        kept.update(each for each in whole.segments if each.last > newest.revision)
    for cluster_id, own in points.timelines.items():
        start = max(since(cluster_id), oldest)
        for run in recovery_points.split_at_gaps([each for each in own if each.ended >= start]):
            kept.update(run)
            if first := _plan_first_point(points, run):
                kept.update(first.segments)
                bases.update((first.base.id, *_list_later_bases(points, first, run)))
    return Pruning(frozenset(bases), tuple(s for s in points.segments if s not in kept))


def _plan_first_point(points: RecoveryPoints, run: Sequence[Segment]) -> RebuildPlan | None:
    """Return the plan for the first point of a run that can be restored, or None.

    A replay is preferred, because its backup has the users and the leases of that time.
    """
    cluster_id = run[0].cluster_id
    first = run[0].first
    last = max(each.last for each in run)
    if replay := points.plan_roll_forward(first, cluster_id):
        return replay
    own = (w for w in points.windows if w.cluster_id == cluster_id)
    starts = (max(w.first, first - 1) for w in own if w.first <= last and w.last >= first - 1)
    start = min(starts, default=0)
    return choice.find(points, choice.Revision(start, cluster_id)) if start else None


def _list_later_bases(
    points: RecoveryPoints, first: RebuildPlan, run: Sequence[Segment]
) -> Iterator[str]:
    """Yield the IDs of backups to keep at intervals along a long run of segments.

    Segments can be pruned only up to a backup from which the remaining segments can be replayed.
    `first` has that backup now, and each yielded backup can take over that role later. If
    retention deleted them all, no later segment could ever be pruned.
    """
    base = first.base
    starts = sorted(each.first for each in {*first.segments, *run})
    later = (b for b in points.trusted_backups(base.cluster_id) if b.revision > base.revision)
    reached = bisect.bisect_right(starts, base.revision)
    for each, after in itertools.pairwise(later):
        if bisect.bisect_right(starts, after.revision) - reached > _MAX_CHAIN:
            yield each.id
            reached = bisect.bisect_right(starts, each.revision)
