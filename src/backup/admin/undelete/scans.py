"""Lists the deletes of selected keys, newest first, from etcd's history or from the archive.

Locks and sessions disappear all the time, and would hide the deletion that the operator is looking
for. So locks are ignored, and so are keys whose lease has expired: neither is ever restored. If
such a key vanished after the last delete, a scan first yields a `Deletes` of no keys to say so.
"""

from __future__ import annotations

import bisect
import collections
import itertools
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from backup.admin.undelete.grouping import MAX_GAP, Deletes
from backup.admin.undelete.selection import is_lock
from etcd.client import bulk

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Iterator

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
_SINGLE_STEPS = 500  # revisions that are compared one by one if the share is at its minimum
_KEY_COST = 500  # bytes that take as long to read as one more key
_MAX_SAMPLES = 16  # keys of a step whose delete is located exactly


class Missing(NamedTuple):
    """The keys that one state has and a later state lacks.

    `keys` and `last_write` are as in `Deletes`. `samples` has a few of the keys, evenly spread.
    `unrestorable` is a lock or a key with an expired lease, or b"". Such keys are not counted.
    """

    keys: int
    last_write: int
    samples: list[KeyValue]
    unrestorable: bytes = b""

    def at(self, revision: int) -> Deletes:
        """Return these keys as the deletes of one revision."""
        example = self.samples[0].key if self.samples else self.unrestorable
        return Deletes(revision, revision, self.keys, self.last_write, example=example)


class ServerScan:
    """Finds deletes in the history of an etcd server, by comparing the keys at two revisions.

    A watch would list every delete. But for a watch that starts far back, etcd loads all later
    revisions into memory, and blocks writes meanwhile.

    The steps between the compared revisions grow with their distance from the first delete that
    was found, or before that, from the start. A key that was both created and deleted within one
    step is not seen. Every method can raise `errors.EtcdError`, also for a compaction.
    """

    def __init__(self, client: Client, selection: Selection, leases: Container[int]) -> None:
        """Prepare to scan a server. `leases` are the leases that are alive in the cluster."""
        self._client = client
        self._leases = leases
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
            covered = max(origin - upper - (_SINGLE_STEPS if share == _MIN_SHARE else 0), 0)
            lower = max(upper - 1 - int(covered * share), oldest)
            if lower < last_write < upper:  # A deletion cannot reach back past this revision.
                lower = last_write
            missing = self.compare(lower, self._client, upper)
            step: list[Deletes] = []
            if missing.keys:
                step = self._describe_step(lower, upper, missing, exact_end=found is None)
                lower = step[-1].first - 1
            if found is None and missing.unrestorable:
                after = self.compare(step[0].last, self._client, upper) if step else missing
                if after.unrestorable:
                    yield after.at(upper)
            if found is None and step:
                origin = step[0].last
            for found in step:
                last_write = max(last_write, found.last_write)
                yield found
            upper = lower

    def _describe_step(
        self, lower: int, upper: int, missing: Missing, *, exact_end: bool
    ) -> list[Deletes]:
        """Return the newest deletes of a step, from which `missing` are gone, newest first.

        If the samples are all the keys, return every delete. Otherwise return one range of evenly
        paced deletes, or only the last revision with `exact_end`. The next step covers the rest.
        """
        located = [(self._find_delete(entry, lower, upper), entry) for entry in missing.samples]
        revisions = sorted(revision for revision, _ in located)
        if len(located) == missing.keys:
            step: list[Deletes] = []
            for revision in sorted(set(revisions), reverse=True):
                entries = [entry for at, entry in located if at == revision]
                written = max(entry.mod_revision for entry in entries)
                step.append(Missing(len(entries), written, entries).at(revision))
            return step
        # A few early samples may belong to another deletion, and so may all before a wide gap.
        bounds = [*revisions[len(revisions) // 4 :], upper + 1]
        wide = (upper + 1 - bounds[0]) / 3
        first = max([bounds[0], *(b for a, b in itertools.pairwise(bounds) if b - a > wide)])
        if exact_end or first > upper:
            return [self._find_last(revisions[-1], upper)]
        missing = self.compare(first - 1, self._client, upper)
        requests = min(missing.keys, upper + 1 - first)
        return [missing.at(first)._replace(last=upper, requests=requests)]

    def _find_last(self, last: int, upper: int) -> Deletes:
        """Return the last revision with deletes up to `upper`. Revision `last` has deletes."""
        while (missing := self.compare(last, self._client, upper)).keys:
            last = max(self._find_delete(entry, last, upper) for entry in missing.samples)
        return self.compare(last - 1, self._client, last).at(last)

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
        samples: list[KeyValue] = []
        stride = 1
        unrestorable = b""
        if later is self._client and revision == later_revision:
            return Missing(0, 0, [])
        for prefix in self._selection.prefixes(self._client, revision):
            remaining = bulk.iter_prefix(later.transport, prefix, later_revision)
            other = next(remaining, None)
            for entry in bulk.iter_prefix(self._client.transport, prefix, revision):
                size += _KEY_COST + len(entry.value)
                while other and other.key < entry.key:
                    other = next(remaining, None)
                if _is_same_key(entry, other) or not self._selection.restores(entry.key):
                    continue
                if not _is_restorable(entry.key, entry.lease, self._leases):
                    unrestorable = entry.key
                    continue
                if keys % stride == 0:
                    samples.append(entry)
                if len(samples) > _MAX_SAMPLES:
                    samples = samples[::2]
                    stride *= 2
                keys += 1
                last_write = max(last_write, entry.mod_revision)
        self._size = max(self._size, size)
        return Missing(keys, last_write, samples, unrestorable)


def _is_restorable(key: bytes, lease: int, alive: Container[int]) -> bool:
    return not lease or (lease in alive and not is_lock(key, lease))


def _is_same_key(entry: KeyValue, other: KeyValue | None) -> bool:
    return bool(other and (other.key, other.create_revision) == (entry.key, entry.create_revision))


class _ArchivedDelete(msgspec.Struct):
    """The deletes of one revision, while the earlier writes to their keys are still being read."""

    revision: int
    at: float
    keys: set[bytes] = msgspec.field(default_factory=set[bytes])
    last_write: int = 0
    unrestorable: bytes = b""

    def to_deletes(self) -> Deletes:
        example = min(self.keys, default=self.unrestorable)
        return Deletes(self.revision, self.revision, len(self.keys), self.last_write, 1, example)


def iter_archived_deletes(
    segments: Iterable[SegmentChanges], leases: Container[int]
) -> Iterator[Deletes]:
    """Yield the deletes in the selected keys' changes. The segments are given newest first.

    Only the previous write to a key shows whether it had a lease. So a delete is held back until
    `_ARCHIVE_HORIZON` more of the archive has been read. A key without a write in that time is
    taken to have no lease. `leases` are the leases that are alive.
    """
    held: collections.deque[_ArchivedDelete] = collections.deque()
    unwritten: dict[bytes, _ArchivedDelete] = {}
    found = False
    for segment, changes in segments:
        while held and segment.ended < held[0].at - _ARCHIVE_HORIZON:
            if (each := held.popleft()).keys or each.unrestorable:
                found |= bool(each.keys)
                yield each.to_deletes()
        if found and not any(each.keys for each in held):
            return
        for change in reversed(changes):
            if change.deleted:
                if not held or held[-1].revision != change.revision:
                    held.append(_ArchivedDelete(change.revision, segment.began))
                held[-1].keys.add(change.key)
                unwritten[change.key] = held[-1]
            elif delete := unwritten.pop(change.key, None):
                if _is_restorable(change.key, change.lease, leases):
                    delete.last_write = max(delete.last_write, change.revision)
                else:
                    delete.keys.discard(change.key)
                    delete.unrestorable = change.key
    yield from (each.to_deletes() for each in held if each.keys or each.unrestorable)
