"""Lists the deletes of selected keys, newest first, from etcd's history or from the archive.

Keys with a lease are ignored. Locks and sessions disappear all the time, and would hide the
deletion that the operator is looking for.
"""

from __future__ import annotations

import bisect
import collections
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from backup.admin.undelete.grouping import MAX_GAP, Deletes
from etcd.client import bulk

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from backup.admin.undelete.selection import Selection
    from backup.pitr.history import SegmentChanges
    from etcd.client.api import Client
    from etcd.client.responses import KeyValue

HORIZON = 10 * MAX_GAP  # revisions before a delete in which a scan looks for another
_ARCHIVE_HORIZON = 600.0  # seconds before a delete in which the archive is read
# Each step of `ServerScan` skips a share of the revisions that it has covered. The share is the
# size of the selected keys divided by `_DOUBLING_SIZE`, within these limits.
_MIN_SHARE, _MAX_SHARE = 0.01, 4.0
_DOUBLING_SIZE = 10 << 20  # bytes
_KEY_COST = 500  # bytes that take as long to read as one more key


class Missing(NamedTuple):
    """The keys that one state has and a later state lacks.

    `keys` and `last_write` are as in `Deletes`. `samples` has a few of the keys, including the
    first and the last.
    """

    keys: int
    last_write: int
    samples: list[KeyValue]


class ServerScan:
    """Finds deletes in the history of an etcd server, by comparing the keys at two revisions.

    A watch would list every delete. But for a watch that starts far back, etcd loads all later
    revisions into memory, and blocks writes meanwhile.

    The steps between the compared revisions grow with their distance from the first delete that
    was found, or before that, from the start. A key that was both created and deleted within one
    step is not seen. Every method can raise `errors.EtcdError`, also for a compaction.
    """

    def __init__(self, client: Client, selection: Selection) -> None:
        self._client = client
        self._selection = selection
        self._size = 0  # bytes; the cost of the most expensive read so far

    def find_oldest_revision(self, newest: int) -> int:
        """Return the oldest revision that the server has, or `newest` if that is compacted too."""
        return 1 + bisect.bisect_left(range(1, newest), True, key=self._client.has_revision)

    def iter_deletes(self, oldest: int, newest: int) -> Iterator[Deletes]:
        """Yield the deletes after revision `oldest`, up to `newest`."""
        origin = upper = newest
        found: Deletes | None = None
        last_write = 0
        while upper > oldest and (found is None or found.first - upper < HORIZON):
            share = min(max(self._size / _DOUBLING_SIZE, _MIN_SHARE), _MAX_SHARE)
            lower = max(upper - 1 - int((origin - upper) * share), oldest)
            if lower < last_write < upper:  # A deletion cannot reach back past this revision.
                lower = last_write
            if (missing := self.compare(lower, self._client, upper)).keys:
                if found is None:
                    found = self._find_last(lower, upper, missing)
                    origin = found.last
                else:
                    found = self._describe_step(lower, upper, missing)
                last_write = max(last_write, found.last_write)
                lower = found.first - 1
                yield found
            upper = lower

    def _find_last(self, lower: int, upper: int, missing: Missing) -> Deletes:
        """Return the last revision with deletes in a step, from which `missing` are gone."""
        last = lower
        while missing.keys:
            last = max(self._find_delete(entry, last, upper) for entry in missing.samples)
            missing = self.compare(last, self._client, upper)
        missing = self.compare(last - 1, self._client, last)
        return Deletes(last, last, missing.keys, missing.last_write, missing.keys > 1)

    def _describe_step(self, lower: int, upper: int, missing: Missing) -> Deletes:
        """Return the deletes of a step, from the earliest delete of a sample on."""
        revisions = [self._find_delete(entry, lower, upper) for entry in missing.samples]
        first = min(revisions)
        is_bulk = len(set(revisions)) < len(revisions)
        is_exact = missing.keys == len(revisions) or first == max(revisions)
        if first - 1 != lower:
            missing = self.compare(first - 1, self._client, upper)
        last = max(revisions) if is_exact else upper
        return Deletes(first, last, missing.keys, missing.last_write, is_bulk)

    def _find_delete(self, entry: KeyValue, present: int, absent: int) -> int:
        """Return the revision that deleted a key, given a revision before and one after that."""

        def is_gone(revision: int) -> bool:
            return not _is_same_key(entry, bulk.get(self._client.transport, entry.key, revision))

        return present + 1 + bisect.bisect_left(range(present + 1, absent), True, key=is_gone)

    def compare(self, revision: int, later: Client, later_revision: int) -> Missing:
        """Count the keys at `revision` that were deleted before a later state.

        That state may be on another server of the same cluster. A key that was deleted and created
        again counts too, so an undelete does not change which deletion is the most recent.
        """
        keys = last_write = size = 0
        samples: dict[int, KeyValue] = {}
        if later is self._client and revision == later_revision:
            return Missing(0, 0, [])
        for prefix in self._selection.prefixes(self._client, revision):
            remaining = bulk.iter_prefix(later.transport, prefix, later_revision)
            other = next(remaining, None)
            for entry in bulk.iter_prefix(self._client.transport, prefix, revision):
                size += _KEY_COST + len(entry.value)
                while other and other.key < entry.key:
                    other = next(remaining, None)
                if not _is_same_key(entry, other) and self._counts(entry):
                    keys += 1
                    last_write = max(last_write, entry.mod_revision)
                    samples[(keys - 1).bit_length()] = entry  # the 1st, 2nd, 4th, 8th, ... key
        self._size = max(self._size, size)
        return Missing(keys, last_write, list(samples.values()))

    def _counts(self, entry: KeyValue) -> bool:
        return not entry.lease and self._selection.restores(entry.key)


def _is_same_key(entry: KeyValue, other: KeyValue | None) -> bool:
    return bool(other and (other.key, other.create_revision) == (entry.key, entry.create_revision))


class _ArchivedDelete(msgspec.Struct):
    """The deletes of one revision, while the earlier writes to their keys are still being read."""

    revision: int
    at: float
    keys: int = 0
    last_write: int = 0

    def to_deletes(self) -> Deletes:
        return Deletes(self.revision, self.revision, self.keys, self.last_write, self.keys > 1)


def iter_archived_deletes(segments: Iterable[SegmentChanges]) -> Iterator[Deletes]:
    """Yield the deletes in the selected keys' changes. The segments are given newest first.

    Only the previous write to a key shows whether it had a lease. So a delete is held back until
    `_ARCHIVE_HORIZON` more of the archive has been read. A key without a write in that time is
    taken to have no lease.
    """
    held: collections.deque[_ArchivedDelete] = collections.deque()
    unwritten: dict[bytes, _ArchivedDelete] = {}
    found = False
    for segment, changes in segments:
        while held and segment.ended < held[0].at - _ARCHIVE_HORIZON:
            if (each := held.popleft()).keys:
                found = True
                yield each.to_deletes()
        if found and not any(each.keys for each in held):
            return
        for change in reversed(changes):
            if change.deleted:
                if not held or held[-1].revision != change.revision:
                    held.append(_ArchivedDelete(change.revision, segment.began))
                held[-1].keys += 1
                unwritten[change.key] = held[-1]
            elif delete := unwritten.pop(change.key, None):
                if change.lease:
                    delete.keys -= 1
                else:
                    delete.last_write = max(delete.last_write, change.revision)
    yield from (each.to_deletes() for each in held if each.keys)
