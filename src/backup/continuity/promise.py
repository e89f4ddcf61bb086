"""Says which writes survive the loss of every machine. There is no I/O here.

The promise is the plan that `choice.choose` makes for the running cluster's newest data. A plan
has a revision, but operators ask for a time. So the time comes from a *reading*: the revision that
the cluster had at some time. If the plan reaches that revision, it has every write that was
acknowledged earlier. The times in a segment's name are not used, because they can show when the
changes reached the archiver, which may be much later.

A *hole* is a missing or damaged part of the archive after the newest sound backup. Later changes
cannot be restored until another backup is taken.
"""

from __future__ import annotations

import itertools
import statistics
from typing import TYPE_CHECKING, NamedTuple

from backup import schedule
from backup.pitr import recovery_points, segment_list

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from backup.continuity.assessment import Assessment
    from backup.pitr.archive import Segment
    from backup.pitr.recovery_points import RebuildPlan

MAX_READ_SEGMENTS = 1000
"""The most segments that one check downloads. An hour has 360 at the default interval."""
MAX_READ_BYTES = 64 << 20
_LATE = 3.0  # seconds by which a segment's time in the store may exceed the usual delay


class Reading(NamedTuple):
    """A revision that has every write which was acknowledged before the Unix time `at`."""

    revision: int
    at: float


class Promise(NamedTuple):
    """What `restore time=latest` reaches of the running cluster's data.

    Attributes:
        revision: the last revision, or 0 if the cluster has no sound backup.
        until: the Unix time before which it has every acknowledged write, or 0 if that is unknown.
        hole_end: the revision that a backup must have to close the archive's last hole, or 0.
    """

    revision: int = 0
    until: float = 0.0
    hole_end: int = 0


def find(
    found: Assessment,
    now: float,
    damaged: Collection[str] = (),
    readings: Iterable[Reading] = (),
    uploaded: int = 0,
) -> Promise:
    """Return the promise for an assessment that has the cluster's segments.

    Args:
        found: the assessment.
        now: the Unix time. A reading from the future is ignored.
        damaged: see `choice.choose`.
        readings: those that are known in addition to the times of the backups.
        uploaded: the last revision that the archiver had uploaded before the listing, or 0.
    """
    plan = found.plan_newest(damaged=damaged)
    if plan is None:
        return Promise()
    if orphan := _find_orphan(found, plan, damaged):
        return find(found, now, {*damaged, orphan.name}, readings, uploaded)
    backups = (Reading(each.revision, found.listing.time_of(each)) for each in found.current)
    times = (each.at for each in (*backups, *readings) if each.revision <= plan.revision)
    listed = found.points.timelines.get(found.cluster_id, ())
    later = [each for each in listed if each.last > plan.revision]
    intact = [each for each in later if each.name not in damaged]
    hole_end = recovery_points.find_gap_end(intact, plan.revision)
    end = max([uploaded, *(each.last for each in later)])
    if end > max((each.last for each in intact), default=plan.revision):
        hole_end = end  # The newest segments are lost.
    return Promise(plan.revision, schedule.latest_past_time(times, now) or 0.0, hole_end)


def _find_orphan(found: Assessment, plan: RebuildPlan, damaged: Collection[str]) -> Segment | None:
    """Return a plan's segment whose predecessor is damaged, and that overlaps no other.

    Another archiver's segment ends at the same revision. But nothing shows that it is of the same
    history, so `backup.pitr.lineage` stops a restore there.
    """
    links = segment_list.link(found.points.timelines.get(found.cluster_id, ())) if damaged else {}
    for before, after in itertools.pairwise(plan.segments):
        recorded = segment_list.skip_empty(links.get(after), links)
        if recorded and recorded.name in damaged and after.first > before.last:
            return after
    return None


def list_needed(found: Assessment, damaged: Collection[str] = ()) -> list[Segment]:
    """Return the segments on which the promise depends, newest first.

    A plan may start from an earlier backup. If a segment before the newest backup is lost, a
    restore reaches the same revision from the newest backup.
    """
    plan = found.plan_newest(damaged=damaged)
    newest = found.plan_newest(replay=False, damaged=damaged)
    if plan is None or newest is None:
        return []
    return [each for each in reversed(plan.segments) if each.last > newest.revision]


def select_rewritten(found: Assessment, segments: Iterable[Segment]) -> list[Segment]:
    """Return the segments that the store has dated unusually long after they were finished.

    Such a segment may have been overwritten. Otherwise its upload was only slow.
    """
    listed = found.points.timelines.get(found.cluster_id, ())[-MAX_READ_SEGMENTS:]
    usual = statistics.median_low([each.stored - each.ended for each in listed] or [0.0])
    return [each for each in segments if each.stored and each.stored - each.ended > usual + _LATE]


def limit_reading(segments: Iterable[Segment]) -> list[Segment]:
    """Return as many of the first segments as one check may download, and at least one."""
    chosen: list[Segment] = []
    size = 0
    for each in segments:
        size += max(each.size, 0)
        if chosen and (size > MAX_READ_BYTES or len(chosen) == MAX_READ_SEGMENTS):
            break
        chosen.append(each)
    return chosen
