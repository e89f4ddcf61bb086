"""Names a set of segments in a fixed size, so that every unit finds it again after later uploads.

Two units may archive the same revisions, and one of them may upload its segments much later. Their
keys are the same, but their lease TTLs may not be, so all units must use the segments that the
leader chose. Those can be 20,000, which is too many to list in a databag.

The checksum of a set is the XOR of a long hash of each name. So the XOR of the leader's checksum
and that of a unit's listing is the checksum of the unwanted segments. Gaussian elimination finds
the segments that have this checksum, as long as there are fewer suspects than bits.
"""

from __future__ import annotations

import functools
import hashlib
import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from backup.pitr.archive import Segment

_BITS = 2048
_MAX_SUSPECTS = _BITS - 64  # The chance of a wrong solution is then 2**-64.


def checksum(segments: Iterable[Segment]) -> str:
    """Return the hexadecimal checksum of a set of segments. That of the empty set is "0"."""
    return f"{functools.reduce(int.__xor__, map(_hash, segments), 0):x}"


def find(candidates: Sequence[Segment], wanted: str) -> tuple[Segment, ...] | None:
    """Return the candidates that together have the checksum `wanted`, or None if none do."""
    if not re.fullmatch("[0-9a-f]+", wanted):
        return None
    difference = int(wanted, 16) ^ int(checksum(candidates), 16)
    suspects = _sort_by_suspicion(candidates)[:_MAX_SUSPECTS] if difference else []
    # By its highest bit: an XOR of hashes, and a bit mask of the suspects that it is made of.
    basis: dict[int, tuple[int, int]] = {}

    def eliminate(value: int, mask: int) -> tuple[int, int]:
        while row := basis.get(value.bit_length()):
            value, mask = value ^ row[0], mask ^ row[1]
        return value, mask

    for position, each in enumerate(suspects):
        value, mask = eliminate(_hash(each), 1 << position)
        if value:
            basis[value.bit_length()] = value, mask
    remainder, mask = eliminate(difference, 0)
    unwanted = {each for position, each in enumerate(suspects) if mask >> position & 1}
    return None if remainder else tuple(each for each in candidates if each not in unwanted)


def _hash(segment: Segment) -> int:
    return int.from_bytes(hashlib.shake_256(segment.name.encode()).digest(_BITS // 8), "big")


def _sort_by_suspicion(segments: Sequence[Segment]) -> list[Segment]:
    """Return the segments that overlap another first, and otherwise the latest uploads first."""
    overlapping, furthest = set["Segment"](), None
    for each in sorted(segments, key=lambda s: s.sort_key):
        if furthest and each.first <= furthest.last:
            overlapping |= {furthest, each}
        if not furthest or each.last > furthest.last:
            furthest = each
    return sorted(segments, key=lambda s: (s not in overlapping, -s.stored))
