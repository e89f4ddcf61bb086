"""Writes the keys of a plan to the cluster, unless a client has written them meanwhile."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import errors
import progress
from backup.admin.undelete import kubernetes, ordering
from backup.admin.undelete.plan import SkipReason, UndeletePlan
from etcd.client import bulk
from etcd.client.bulk import NewKey

if TYPE_CHECKING:
    from backup.admin.undelete.journal import Journal
    from etcd.client.api import Client
    from etcd.client.responses import KeyValue

_MAX_KEYS = 128  # the most keys in one transaction; etcd's default for max-txn-ops
_MAX_BYTES = 1 << 20  # the most bytes in one transaction; below etcd's default max-request-bytes
_OVERHEAD = 50  # bytes that a key needs in a request, apart from its name and value
_TOO_LARGE = ("request is too large", "larger than max")  # etcd's text, and gRPC's

type _Batch = dict[int, NewKey]  # maps a key's row number in the plan to the key and its value


class PlanWriter:
    """Writes one plan. If etcd rejects a batch as too large, later batches are smaller.

    Attributes:
        written: the number of keys written so far.
    """

    def __init__(self, client: Client, plan: UndeletePlan, journal: Journal | None) -> None:
        """Prepare to write. Each transaction gets an entry in `journal`, if there is one."""
        self.written = 0
        self._journal = journal
        self._transport = client.transport
        self._plan = plan
        self._max_keys = _MAX_KEYS - 1 if journal else _MAX_KEYS
        self._max_bytes = _MAX_BYTES

    def run(self) -> None:
        """Write all keys in order. Mark those that cannot be written as skipped in the plan.

        Raises:
            errors.EtcdError: the cluster failed. The keys that were written stay.
        """
        batch: _Batch = {}
        size = 0
        alone = False
        previous_wave = 0
        previous_key = b""
        with progress.phase("Restoring keys", self._plan.count(), "keys") as phase:
            for done, (number, wave, entry) in enumerate(self._plan.iter_writes()):
                full = len(batch) >= self._max_keys or size + _size(entry) > self._max_bytes
                # End the batch both before and after a key that needs its own revision.
                was_alone = alone
                alone = _needs_own_revision(entry)
                pause = ordering.choose_pause(previous_wave, previous_key, wave, entry.key)
                if batch and (full or alone or was_alone or pause):
                    self._write(batch)
                    batch = {}
                    size = 0
                    phase.update(done)
                    if pause:
                        time.sleep(pause)
                batch[number] = entry
                size += _size(entry)
                previous_wave = wave
                previous_key = entry.key
            self._write(batch)

    def _write(self, batch: _Batch) -> None:
        while batch:
            record = [self._journal.make_entry()] if self._journal else []
            try:
                revision = bulk.write_all(self._transport, [*batch.values(), *record])
            except errors.RefusedError as error:
                batch = self._handle_rejection(batch, error)
                continue
            if revision:
                self.written += len(batch)
                return
            batch = self._without_changed(batch)

    def _without_changed(self, batch: _Batch) -> _Batch:
        """Return the keys of a batch that have not changed since the plan was made.

        A key that has the planned value counts as written. A key with any other change is marked
        as skipped in the plan.
        """
        left: _Batch = {}
        for number, entry in batch.items():
            current = bulk.get(self._transport, entry.key)
            if (current.mod_revision if current else 0) == entry.replaces:
                left[number] = entry
            elif _is_applied(entry, current):
                # An earlier attempt wrote it, but the response was lost.
                self.written += 1
            else:
                self._plan.skip(
                    number, SkipReason.WRITTEN_LATER if entry.replaces else SkipReason.EXISTS
                )
        return left

    def _handle_rejection(self, batch: _Batch, error: errors.RefusedError) -> _Batch:
        """Deal with a rejected batch, and return the keys to try again.

        Raises:
            errors.RefusedError: retrying with fewer keys would not help.
        """
        if "lease not found" in error.reason:
            alive = bulk.lease_ids(self._transport) | {0}
            left = {number: entry for number, entry in batch.items() if entry.lease in alive}
            if left == batch:
                raise error
            for number in batch.keys() - left.keys():
                self._plan.skip(number, SkipReason.LEASE_EXPIRED)
            return left
        if "too many operations" in error.reason and len(batch) > 1:
            self._max_keys = min(self._max_keys, len(batch) // 2)
        elif not any(text in error.reason for text in _TOO_LARGE):
            raise error
        elif len(batch) > 1:
            self._max_bytes = min(self._max_bytes, sum(map(_size, batch.values())) // 2)
        else:
            self._plan.skip(next(iter(batch)), SkipReason.TOO_LARGE)
            return {}
        items = list(batch.items())
        self._write(dict(items[: len(items) // 2]))
        return dict(items[len(items) // 2 :])


def _is_applied(entry: NewKey, current: KeyValue | None) -> bool:
    """Return whether a key is in the state that `entry` would put it in."""
    if current is None:
        return entry.deletes
    return not entry.deletes and (current.value, current.lease) == (entry.value, entry.lease)


def _needs_own_revision(entry: NewKey) -> bool:
    """Return whether a key must be written in a transaction of its own.

    A Kubernetes client resumes a broken watch after the revision of the last event that it got. If
    several objects shared that revision, the client would miss the rest of them.
    """
    return kubernetes.is_encrypted(entry.value) or bool(kubernetes.read_metadata(entry.value))


def _size(entry: NewKey) -> int:
    """Return how many bytes a key adds to a transaction request.

    The key's name counts twice, because it appears both in the condition and in the put.
    """
    return 2 * len(entry.key) + len(entry.value) + _OVERHEAD
