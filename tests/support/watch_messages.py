"""Encode `WatchResponse` messages as etcd does, for tests that run no etcd."""

from __future__ import annotations

from etcd import protowire


def _field(number: int, value: int | bytes) -> bytes:
    if isinstance(value, int):
        return (
            protowire.encode_varint(number << 3) + protowire.encode_varint(value) if value else b""
        )
    return protowire.encode_varint(number << 3 | 2) + protowire.encode_varint(len(value)) + value


def put(revision: int, key: bytes, value: bytes = b"v", lease: int = 0) -> bytes:
    """Return the `mvccpb.Event` of a put that creates the key."""
    row = _field(1, key) + _field(2, revision) + _field(3, revision) + _field(4, 1)
    return _field(2, row + (_field(5, value) if value else b"") + _field(6, lease))


def deletion(revision: int, key: bytes) -> bytes:
    """Return the `mvccpb.Event` of a deletion."""
    return _field(1, 1) + _field(2, _field(1, key) + _field(3, revision))


def response(*events: bytes, cluster_id: int = 7, fragment: bool = False) -> bytes:
    """Return a `WatchResponse` with these events, from the cluster `cluster_id`."""
    header = _field(1, cluster_id) + _field(2, 1) + _field(3, 99)
    return _field(1, header) + _field(7, int(fragment)) + b"".join(_field(11, e) for e in events)
