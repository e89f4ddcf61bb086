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

    def reject(first: Segment) -> DamagedError:
        """Return the error for a segment, and for the plan's segments that descend from it."""
        line = {first}
        for each in plan.segments:
            if segment_list.skip_empty(links.get(each), links) in line:
                line.add(each)
        return DamagedError(
            f"the archive segment with revisions {first.first} to {first.last} belongs to another "
            "history of the cluster",
            [each.name for each in line],
        )

    first = plan.segments[0]
    holder = first if first.first <= plan.base.revision else find_predecessor(first)
    if holder and (path := paths.get(holder) or fetch(holder)) and _contradicts_backup(plan, path):
        raise reject(first)
    for before, after in itertools.pairwise(plan.segments):
        if after.first <= before.last:
            if not _agree(paths[before], paths[after], after, min(before.last, after.last)):
                raise reject(after)
        elif (recorded := find_predecessor(after)) not in (None, before):
            raise reject(after if recorded.name in damaged else before)


def _contradicts_backup(plan: RebuildPlan, path: pathlib.Path) -> bool:
    base = plan.base
    # A compaction up to the backup's revision can remove its last write.
    if base.last_write is None or base.oldest_revision >= base.revision:
        return False
    return last_write.read_segment(path, base.revision) not in (None, base.last_write)


def _agree(one: pathlib.Path, other: pathlib.Path, start: Segment, last: int) -> bool:
    """Return whether two files have the same changes from the start of a segment up to `last`."""
    changes = (
        segment.iter_changes([path], start.cluster_id, start.first - 1, last)
        for path in (one, other)
    )
    return all(mine == theirs for mine, theirs in itertools.zip_longest(*changes))
