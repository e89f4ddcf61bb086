"""Decode etcd's watch responses, and check that they contain every revision exactly once.

A revision is one write: a put, a range delete, a transaction, or the expiry of a lease with its
keys. A watch of all keys without fragmentation delivers each revision within one `WatchResponse`,
with its changes in database order (etcd 3.4 to 3.7, `server/storage/mvcc/watcher_group.go`).

A revision may change the same key twice, because one transaction can both put and delete a key.
etcd normally rejects that, but its check misses open-ended ranges and deletions in a later nested
transaction (`checkIntervals` in `v3rpc/key.go`).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import errors
from etcd import protowire

SPLIT_SIZE = 4 << 20
"""The size in bytes at which a watch response is split. Revisions are never split."""
MAX_REVISION_SIZE = 64 << 20
"""The most bytes of events that the archiver accepts for one revision.

This is enough for the deletion of about a million keys.
"""
_TAG_AND_LENGTH = 20  # bytes of two variable-length integers, at most
_HEADER, _CANCELED, _FRAGMENT, _EVENTS = 1, 4, 7, 11  # fields of WatchResponse
_EVENT = b"\x5a"  # the encoded tag of `events`, the last field of WatchResponse
_TYPE, _KV = 0x08, 0x12  # tags of Event
_KEY, _CREATED, _MODIFIED = 0x0A, 0x10, 0x18  # tags of mvccpb.KeyValue, which etcd writes in order

_LEASE_FIELD = 6  # of mvccpb.KeyValue
_LEASE = b"\x30"  # the encoded tag of the lease field
_CONTINUATION_BYTES = bytes(range(0x80, 0x100))  # any byte of a varint except its last


class OversizedError(errors.GapError):
    """One revision is larger than `MAX_REVISION_SIZE`. Only a backup can hold it."""


class KeyChange(NamedTuple):
    """A change to one key.

    Attributes:
        revision: the revision that it belongs to.
        deleted: True for a deletion, False for a put.
        key: the key.
        row: the serialized `mvccpb.KeyValue` that etcd stores. For a deletion it holds only the
            key.
    """

    revision: int
    deleted: bool
    key: bytes
    row: bytes

    @property
    def lease(self) -> int:
        """The ID of the key's lease, or 0 if it has none."""
        return lease_of(self.row)


class ContinuityChecker:
    """Decodes consecutive watch responses, and raises if a revision is missing.

    Attributes:
        cluster_id: the cluster that all responses must come from.
        last: the latest revision that has been decoded completely.
    """

    def __init__(self, cluster_id: int, after: int) -> None:
        """Expect responses of the given cluster, beginning with revision `after + 1`."""
        self.cluster_id = cluster_id
        self.last = after
        self._cluster = protowire.encode_ints(cluster_id)  # the first field of a response header

    def decode_next(self, message: bytes) -> list[KeyChange]:
        """Return the changes in the next `WatchResponse`. A progress report has none.

        Raises:
            errors.GapError: a revision is missing or incomplete.
            errors.ArchiveError: the response is malformed or comes from another cluster.
        """
        try:
            return self._decode(message)
        except (ValueError, IndexError) as error:
            raise errors.ArchiveError("an archived change is malformed") from error

    def _decode(self, message: bytes) -> list[KeyChange]:
        events: list[bytes] = []
        for field, value in protowire.iter_fields(message):
            if field == _EVENTS and isinstance(value, bytes):
                events.append(value)
            elif field == _HEADER and isinstance(value, bytes):
                if not value.startswith(self._cluster):
                    raise errors.ArchiveError(
                        f"an archived change belongs to cluster {protowire.get_int(value, 1):x}, "
                        f"not to cluster {self.cluster_id:x}"
                    )
            elif field == _FRAGMENT and value:
                raise errors.GapError(
                    f"a revision after {self.last} arrived in fragments, so it may be incomplete"
                )
            elif field == _CANCELED and value:
                raise errors.GapError(f"etcd cancelled the watch after revision {self.last}")
        found: list[KeyChange] = []
        last = self.last
        rows = dict[bytes, bytes]()
        for event in events:
            change = _decode_event(event)
            if change.revision != last or not rows:
                if change.revision != last + 1:
                    raise errors.GapError(
                        f"revision {last + 1} is missing: revision {change.revision} directly "
                        f"follows {last}"
                    )
                last += 1
                rows.clear()
            if rows.get(change.key) == change.row:
                raise errors.ArchiveError(f"revision {last} contains a duplicate change")
            rows[change.key] = change.row
            found.append(change)
        self.last = last
        return found


class Packer:
    """Packs events into watch responses of about `SPLIT_SIZE` bytes, in whole revisions.

    Attributes:
        head: the serialized fields that precede the events in each response.
    """

    def __init__(self, head: bytes = b"") -> None:
        self.head = head
        self._events = bytearray()
        self._revision = 0
        self._revision_size = 0

    def add(self, revision: int, event: bytes) -> bytes | None:
        """Add a serialized `mvccpb.Event`. If it starts a new response, return the finished one.

        Raises:
            OversizedError: the event's revision is too large.
        """
        complete = None
        if revision != self._revision:
            self._revision = revision
            self._revision_size = 0
            if len(self._events) >= SPLIT_SIZE:
                complete = self.flush()
        field = protowire.bytes_field(_EVENTS, event)
        self._revision_size += len(field)
        if self._revision_size > MAX_REVISION_SIZE:
            raise OversizedError(
                f"revision {revision} is too large for the archive: it changes more than "
                f"{MAX_REVISION_SIZE >> 20} MiB of keys"
            )
        self._events += field
        return complete

    def flush(self) -> bytes:
        """Return a response with the events that were added since the previous response."""
        events = self._events
        self._events = bytearray()
        return self.head + events


class Splitter:
    """Splits one `WatchResponse` into smaller ones while its bytes arrive."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._packer = Packer()

    def feed(self, data: bytes, *, last: bool) -> Iterator[bytes]:
        """Take the next bytes and yield the smaller responses that they complete.

        `last` marks the final bytes of the response.

        Raises:
            OversizedError: a single revision is too large.
            errors.ArchiveError: the bytes are not a watch response.
        """
        self._buffer += data
        try:
            while field := self._take_field(last=last):
                if not field.startswith(_EVENT):  # etcd writes the events after all other fields
                    self._packer.head += field
                    continue
                event = protowire.get_bytes(field, _EVENTS)
                if complete := self._packer.add(_decode_event(event).revision, event):
                    yield complete
        except (ValueError, IndexError) as error:
            raise errors.ArchiveError("a watch response is malformed") from error
        if last:
            yield self._packer.flush()

    def _take_field(self, *, last: bool) -> bytes:
        """Remove the next field from the buffer and return it; b"" if it is still incomplete."""
        start = bytes(self._buffer[:_TAG_AND_LENGTH])
        if not start or (len(start) < _TAG_AND_LENGTH and not last):
            return b""
        tag, at = protowire.decode_varint(start, 0)
        value, end = protowire.decode_varint(start, at)
        if tag & 7 == 2:  # length-delimited; all other fields of the response are integers
            end += value
        if end > len(self._buffer):
            if last:
                raise ValueError("a protobuf field is truncated")
            return b""
        field = bytes(self._buffer[:end])
        del self._buffer[:end]
        return field


def event_of(revision: int, row: bytes, *, deleted: bool) -> bytes:
    """Return the `mvccpb.Event` that a watch sends for a row of the database's `key` bucket."""
    if deleted:  # a tombstone row holds only the key
        row += bytes([_MODIFIED]) + protowire.encode_varint(revision)
    kind = bytes([_TYPE, 1]) if deleted else b""
    return kind + protowire.bytes_field(2, row)


def _decode_event(event: bytes) -> KeyChange:
    """Decode a `mvccpb.Event`. This runs for every change, so it relies on etcd's field order."""
    deleted = False
    at = 0
    if event[0] == _TYPE:
        deleted = event[1] == 1
        at = 2
    if event[at] != _KV:
        raise ValueError("an event has no key")
    size, at = protowire.decode_varint(event, at + 1)
    row = event[at : at + size]
    if len(row) != size or row[0] != _KEY:
        raise ValueError("an event has no key")
    size = row[1]
    at = 2
    if size >= 0x80:
        size, at = protowire.decode_varint(row, 1)
    end = at + size
    key = row[at:end]
    at = end
    if row[at] == _CREATED:  # absent in a deletion
        _, at = protowire.decode_varint(row, at + 1)
    if row[at] != _MODIFIED:
        raise ValueError("an event has no revision")
    revision, _ = protowire.decode_varint(row, at + 1)
    return KeyChange(revision, deleted, key, row[:end] if deleted else row)


def key_of(row: bytes) -> bytes:
    """Return the key of a serialized `mvccpb.KeyValue`, which is its first field.

    Return b"" for the empty row that `etcdutl snapshot restore --bump-revision` writes.

    Raises:
        IndexError, ValueError: the row is malformed.
    """
    if not row:
        return b""
    if row[1] < 0x80:
        return row[2 : 2 + row[1]]
    size, at = protowire.decode_varint(row, 1)
    return row[at : at + size]


def lease_of(row: bytes) -> int:
    """Return the lease ID of a serialized `mvccpb.KeyValue`, or 0 if it has none.

    Few rows have a lease, and it is the last field. So, for speed, a row is decoded only if its
    last bytes look like that field.

    Raises:
        ValueError: the row is malformed.
    """
    if row[-11:-1].rstrip(_CONTINUATION_BYTES)[-1:] != _LEASE:
        return 0
    return protowire.get_int(row, _LEASE_FIELD)
