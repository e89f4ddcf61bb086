"""Checks that a plan's backup and segments are all of one history.

A cluster that resumes from a memory snapshot keeps its ID, and archives other writes under
revision numbers that the archive already has. `recovery_points.segment_chain` follows the names of
one archiver's segments, but names cannot show that a backup is of the same history, and a lost
segment forces the chain onto another archiver's. So each joint is checked in the files:

- Each segment records the SHA-256 of its predecessor. If that is another segment than the plan
  has before it, and both end at the same revision, the plan may change history there.
- Segments that overlap must have the same changes for the revisions that they share.
- The segment that has the backup's revision must have the backup's last write there.

A predecessor that is not listed shows nothing, because old empty segments are pruned.
"""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING

from backup.pitr import segment_list
from backup.pitr.archive import DamagedError
from etcd.changelog import last_write, segment

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Collection, Sequence

    from backup.pitr.archive import Segment
    from backup.pitr.recovery_points import RebuildPlan


def check(
    plan: RebuildPlan,
    files: Sequence[pathlib.Path],
    listed: Sequence[Segment],
    damaged: Collection[str],
    fetch: Callable[[Segment], pathlib.Path | None],
) -> None:
    """Check a plan whose segments have been downloaded.

    Args:
        plan: the result of `choice.choose`.
        files: the files of its segments.
        listed: all segments of the plan's cluster.
        damaged: the objects that were left out of the plan.
        fetch: returns another segment's file, or None if it is damaged.

    Raises:
        DamagedError: the plan may mix two histories. The error names the segments to leave out.
        errors.ArchiveError: a segment is malformed.
    """
    paths = dict(zip(plan.segments, files, strict=True))
    if not paths:
        return
    related = segment_list.select_related(plan.segments, listed)
    links = segment_list.link(related)
    by_digest = {each.digest: each for each in related}

    def find_predecessor(of: Segment) -> Segment | None:
        found = by_digest.get(segment.read_header_at(paths[of]).previous[: len(of.digest)])
        found = segment_list.skip_empty(found, links)
        # After a gap, the recorded predecessor ends earlier.
        return found if found and found.last == of.first - 1 else None

    first = plan.segments[0]
    holder = first if first.first <= plan.base.revision else find_predecessor(first)
    path = holder and (paths.get(holder) or fetch(holder))
    if path and plan.base.contradicts(last_write.read_segment(path, plan.base.revision)):
        raise _reject(plan, first, listed)
    for before, after in itertools.pairwise(plan.segments):
        if after.first <= before.last:
            if not _agree((before, paths[before]), (after, paths[after])):
                raise _reject(plan, after, listed)
        elif (recorded := find_predecessor(after)) not in (None, before):
            raise _reject(plan, after if recorded.name in damaged else before, listed)


def check_stored_first(
    plan: RebuildPlan,
    files: Sequence[pathlib.Path],
    listed: Sequence[Segment],
    fetch: Callable[[Segment], pathlib.Path | None],
) -> None:
    """Check that a plan for a cluster in `Listing.reverted` has the history from before that.

    `archive.without_fork` recognizes the later history by the names, but not once it has passed
    the end of the earlier one. A segment with an unknown upload time, which is 0, never counts as
    the earlier one. For the arguments and the errors, see `check`.
    """
    paths = dict(zip(plan.segments, files, strict=True))
    unused = (s for s in listed if s.last > plan.base.revision and s not in paths)
    for each, other in itertools.product(paths, (s for s in unused if not s.is_empty)):
        repeats = other.first <= each.last and each.first <= other.last
        path = fetch(other) if repeats and 0 < other.stored < each.stored else None
        if path and not _agree((each, paths[each]), (other, path)):
            raise _reject(plan, each, listed)


def _reject(plan: RebuildPlan, first: Segment, listed: Sequence[Segment]) -> DamagedError:
    """Return the error for a segment, and for the plan's segments that descend from it."""
    links = segment_list.link(segment_list.select_related(plan.segments, listed))
    line = {first}
    for each in plan.segments:
        if segment_list.skip_empty(links.get(each), links) in line:
            line.add(each)
    return DamagedError(
        f"the archive segment with revisions {first.first} to {first.last} belongs to another "
        "history of the cluster",
        [each.name for each in line],
    )


def _agree(*files: tuple[Segment, pathlib.Path]) -> bool:
    """Return whether two segments have the same changes for the revisions that they share."""
    first = max(each.first for each, _ in files)
    last = min(each.last for each, _ in files)
    changes = (segment.iter_changes([path], s.cluster_id, first - 1, last) for s, path in files)
    return all(mine == theirs for mine, theirs in itertools.zip_longest(*changes))
