"""Changes as etcd's watch tells them, proven complete: every revision once, and whole.

A revision is one write: a put, a range delete, a transaction, the end of a lease with its keys. A
watch of all keys that does not ask for fragments tells each in one `WatchResponse`, its changes in
the order in which the database has them (etcd 3.4 to 3.7, `server/storage/mvcc/watcher_group.go`).

One transaction may put a key and delete it: etcd's check against that sees neither a range without
an end, nor a deletion in a later nested transaction (`v3rpc/key.go`, `checkIntervals`).
"""

from __future__ import annotations

from typing import NamedTuple

import errors
from etcd import protowire

_HEADER, _CANCELED, _FRAGMENT, _EVENTS = 1, 4, 7, 11  # fields of WatchResponse
_EVENT = b"\x5a"  # the tag of events, which are its last field
_TYPE, _KV = 0x08, 0x12  # tags of Event
_KEY, _CREATED, _MODIFIED = 0x0A, 0x10, 0x18  # tags of mvccpb.KeyValue, which etcd writes in order

_LEASE = b"\x30"
_GOES_ON = bytes(range(0x80, 0x100))  # all bytes of a number but its last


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


def apart(message: bytes) -> list[bytes]:
    """A `WatchResponse` as one for each revision: a watch that is behind gets up to 1000 in one.

    Raises:
        errors.ArchiveError: it is no response of a watch.
    """
    found: dict[int, list[bytes]] = {}
    try:
        for event in protowire.chunks(message, _EVENTS):
            told = _EVENT + protowire.encoded(len(event)) + event
            found.setdefault(_change(event).revision, []).append(told)
    except (ValueError, IndexError) as error:
        raise errors.ArchiveError("a recorded change is garbled") from error
    head = message[: len(message) - sum(len(told) for each in found.values() for told in each)]
    return [b"".join((head, *each)) for each in found.values()]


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
