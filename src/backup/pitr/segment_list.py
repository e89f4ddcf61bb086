"""A stored list of the segments that a restore reads, so that every unit reads the same ones.

Two units may archive the same revisions, and one of them may upload its segments much later. Their
keys are the same, but their lease TTLs may not be, so all units must use the segments that the
leader chose. Those can be 20,000, which is too many to name one by one in a databag.

So the list names *runs*. An archiver begins each segment at the revision and the millisecond at
which the previous one ended, which links their names. A run is written `DIGEST:COUNT`: the start
of its last segment's digest, and the number of linked segments that end there. It includes the
empty segments in between. For example, `3f9a01c47b52:360 77e0c1d2a9f4:2` is a list of two runs.
"""

from __future__ import annotations

import collections
import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from backup.pitr.archive import Segment

EMPTY = "none"
_DIGITS = 12
_RUN = re.compile(rf"([0-9a-f]{{{_DIGITS}}}):([0-9]{{1,9}})")
_MAX_LENGTH = 4000  # characters, which is about 250 runs; a record's field holds 4096


def encode(chosen: Collection[Segment], listed: Iterable[Segment]) -> str:
    """Return the list of some of the `listed` segments, or "" if it would be too long."""
    previous = link(select_related(chosen, listed))
    left = set(chosen)
    runs = list[str]()
    for last in sorted(chosen, key=lambda each: each.sort_key, reverse=True):
        if last not in left:
            continue
        segment: Segment | None = last
        steps = count = 0
        while segment and (segment in left or segment.is_empty):
            steps += 1
            if segment in left:
                count = steps
                left.remove(segment)
            segment = previous.get(segment)
        runs.append(f"{last.digest[:_DIGITS]}:{count}")
    text = " ".join(reversed(runs)) or EMPTY
    return text if len(text) <= _MAX_LENGTH else ""


def decode(text: str, listed: Collection[Segment]) -> tuple[Segment, ...] | None:
    """Return the segments in a list, oldest first. Return None if any of them is not `listed`."""
    previous = link(listed)
    found = list["Segment"]()
    by_digest = {each.digest[:_DIGITS]: each for each in listed}
    for run in [] if text == EMPTY else text.split(" "):
        if not (match := _RUN.fullmatch(run)):
            return None
        segment = by_digest.get(match[1])
        for _ in range(int(match[2])):
            if segment is None:
                return None
            found.append(segment)
            segment = previous.get(segment)
    return tuple(sorted(found, key=lambda each: each.sort_key))


def select_related(chosen: Iterable[Segment], listed: Iterable[Segment]) -> list[Segment]:
    """Return the listed segments, except those that end too early to precede a chosen one."""
    start = min((each.first for each in chosen), default=0) - 1
    return [each for each in listed if each.last >= start]


def link(segments: Iterable[Segment]) -> dict[Segment, Segment]:
    """Map each segment to the one that ended where it began, if there is exactly one."""
    # A segment that covers neither a revision nor any time would be linked to itself.
    linkable = [each for each in segments if not each.is_empty or each.began < each.ended]
    ending: dict[tuple[int, float], list[Segment]] = collections.defaultdict(list)
    for each in linkable:
        ending[each.last, each.ended].append(each)
    before = {each: ending[each.first - 1, each.began] for each in linkable}
    return {each: found[0] for each, found in before.items() if len(found) == 1}


def skip_empty(segment: Segment | None, links: Mapping[Segment, Segment]) -> Segment | None:
    """Return a segment, or its nearest predecessor in `links` that has changes."""
    while segment and segment.is_empty:
        segment = links.get(segment)
    return segment
