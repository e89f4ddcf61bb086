"""Changes as etcd's watch tells them, proven complete: every revision once, and whole.

A revision is one write: a put, a range delete, a transaction, the end of a lease with its keys. A
watch of all keys that does not ask for fragments tells each in one `WatchResponse`, its changes in
the order in which the database has them (etcd 3.4 to 3.7, `server/storage/mvcc/watcher_group.go`).

One transaction may put a key and delete it: etcd's check against that sees neither a range without
an end, nor a deletion in a later nested transaction (`v3rpc/key.go`, `checkIntervals`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import errors
from etcd import protowire

if TYPE_CHECKING:
    from collections.abc import Iterator

PART = 4 << 20
"""Bytes at which a watch response is split, at the next boundary between two revisions."""
LARGEST_REVISION = 64 << 20
"""Bytes of events in one revision that the archiver accepts: about a million deleted keys."""
_TAG_AND_LENGTH = 20  # bytes of two variable-length integers, at most
_HEADER, _CANCELED, _FRAGMENT, _EVENTS = 1, 4, 7, 11  # fields of WatchResponse
_EVENT = b"\x5a"  # the tag of events, which are its last field
_TYPE, _KV = 0x08, 0x12  # tags of Event
_KEY, _CREATED, _MODIFIED = 0x0A, 0x10, 0x18  # tags of mvccpb.KeyValue, which etcd writes in order

_LEASE = b"\x30"
_GOES_ON = bytes(range(0x80, 0x100))  # all bytes of a number but its last


class OversizedError(errors.GapError):
    """One revision is larger than `LARGEST_REVISION`. Only a backup can hold it."""


class Change(NamedTuple):
    """One key's change.

    Attributes:
        revision: the write that it belongs to.
        deleted: the key was deleted; otherwise it was put.
        key: the key.
        row: what etcd's database holds of it, a `mvccpb.KeyValue`; of a deletion the key alone.
    """

    revision: int
    deleted: bool
    key: bytes
    row: bytes

    @property
    def lease(self) -> int:
        """The ID of the lease that the key was put with, 0 without one."""
        return lease_of(self.row)


class Chain:
    """Follows the responses of a watch and refuses what would leave a hole.

    Attributes:
        cluster_id: the cluster that all responses come from.
        last: the newest revision that was met whole.
    """

    def __init__(self, cluster_id: int, after: int) -> None:
        """Begin behind a revision.

        Args:
            cluster_id: as `WatchResponse` has it in its header.
            after: the newest revision that is known already; the next must be the one after it.
        """
        self.cluster_id = cluster_id
        self.last = after
        self._cluster = protowire.fields(cluster_id)  # as a response's header begins

    def follow(self, message: bytes) -> list[Change]:
        """The changes of the next `WatchResponse`.

        One without events (a progress mark, the answer to the request) has none.

        Raises:
            errors.GapError: revisions are missing, or one is not whole.
            errors.ArchiveError: it is no response of this watch.
        """
        try:
            return self._follow(message)
        except (ValueError, IndexError) as error:
            raise errors.ArchiveError("a recorded change is garbled") from error

    def _follow(self, message: bytes) -> list[Change]:
        events: list[bytes] = []
        for field, value in protowire.walk(message):
            if field == _EVENTS and isinstance(value, bytes):
                events.append(value)
            elif field == _HEADER and isinstance(value, bytes):
                if not value.startswith(self._cluster):
                    raise errors.ArchiveError(
                        f"a recorded change is of cluster {protowire.number(value, 1):x}, "
                        f"not of {self.cluster_id:x}"
                    )
            elif field == _FRAGMENT and value:
                raise errors.GapError(f"a revision after {self.last} was recorded in fragments")
            elif field == _CANCELED and value:
                raise errors.GapError(f"etcd ended the watch after revision {self.last}")
        found: list[Change] = []
        last, rows = self.last, dict[bytes, bytes]()
        for event in events:
            change = _change(event)
            if change.revision != last or not rows:
                if change.revision != last + 1:
                    raise errors.GapError(
                        f"revision {last + 1} is missing: {change.revision} follows {last}"
                    )
                last += 1
                rows.clear()
            if rows.get(change.key) == change.row:
                raise errors.ArchiveError(f"revision {last} has a change twice")
            rows[change.key] = change.row
            found.append(change)
        self.last = last
        return found


class Packer:
    """Packs events into watch responses of about `PART` bytes. A revision is never divided.

    Attributes:
        head: the serialized fields that precede the events in each response.
    """

    def __init__(self, head: bytes = b"") -> None:
        self.head = head
        self._events = bytearray()
        self._revision = 0
        self._revision_size = 0

    def add(self, revision: int, event: bytes) -> bytes | None:
        """Add a serialized `mvccpb.Event`. Return the previous response if it is now complete.

        Raises:
            OversizedError: the event's revision is too large.
        """
        complete = None
        if revision != self._revision:
            self._revision, self._revision_size = revision, 0
            if len(self._events) >= PART:
                complete = self.flush()
        field = _EVENT + protowire.encoded(len(event)) + event
        self._revision_size += len(field)
        if self._revision_size > LARGEST_REVISION:
            raise OversizedError(
                f"revision {revision} is too large for the archive: it changes more than "
                f"{LARGEST_REVISION >> 20} MiB of keys"
            )
        self._events += field
        return complete

    def flush(self) -> bytes:
        """Return a response with the events that were added since the previous response."""
        events, self._events = self._events, bytearray()
        return self.head + events


class Splitter:
    """Splits one `WatchResponse` into smaller ones while its bytes arrive."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._packer = Packer()

    def feed(self, data: bytes, *, last: bool) -> Iterator[bytes]:
        """Take the next bytes and yield the smaller responses that they complete.

        Args:
            data: the next bytes of the response.
            last: these are its final bytes.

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
                event = protowire.chunk(field, _EVENTS)
                if complete := self._packer.add(_change(event).revision, event):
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
        tag, at = protowire.varint(start, 0)
        value, end = protowire.varint(start, at)
        if tag & 7 == 2:  # length-delimited; all other fields of the response are integers
            end += value
        if end > len(self._buffer):
            if last:
                raise ValueError("a field is longer than its message")
            return b""
        field = bytes(self._buffer[:end])
        del self._buffer[:end]
        return field


def event_of(revision: int, row: bytes, *, deleted: bool) -> bytes:
    """Return the `mvccpb.Event` that a watch sends for a row of the database's `key` bucket."""
    if deleted:  # a tombstone row holds only the key
        row += bytes([_MODIFIED]) + protowire.encoded(revision)
    kind = bytes([_TYPE, 1]) if deleted else b""
    return kind + bytes([_KV]) + protowire.encoded(len(row)) + row


def _change(event: bytes) -> Change:
    """Read a `mvccpb.Event`: its type, where it is no put, and the key's new state."""
    deleted = False
    at = 0
    if event[0] == _TYPE:
        deleted, at = event[1] == 1, 2
    if event[at] != _KV:
        raise ValueError("an event has no key")
    size, at = protowire.varint(event, at + 1)
    row = event[at : at + size]
    if len(row) != size or row[0] != _KEY:
        raise ValueError("an event has no key")
    size = row[1]
    at = 2
    if size >= 0x80:
        size, at = protowire.varint(row, 1)
    end = at + size
    key = row[at:end]
    at = end
    if row[at] == _CREATED:  # a deletion has none
        _, at = protowire.varint(row, at + 1)
    if row[at] != _MODIFIED:
        raise ValueError("an event has no revision")
    revision, _ = protowire.varint(row, at + 1)
    return Change(revision, deleted, key, row[:end] if deleted else row)


def key_of(row: bytes) -> bytes:
    """The key in a `mvccpb.KeyValue`: it is the first field.

    The one row that has none, b"", is what `etcdutl snapshot restore --bump-revision` leaves.

    Raises:
        IndexError, ValueError: the row is garbled.
    """
    if not row:
        return b""
    if row[1] < 0x80:
        return row[2 : 2 + row[1]]
    size, at = protowire.varint(row, 1)
    return row[at : at + size]


def lease_of(row: bytes) -> int:
    """The lease in a `mvccpb.KeyValue`, 0 without one.

    It is the last field, and few rows have one: that is seen from their end.

    Raises:
        ValueError: the row is garbled.
    """
    if row[-11:-1].rstrip(_GOES_ON)[-1:] != _LEASE:
        return 0
    return protowire.number(row, 6)
