"""Compute etcd's HashKV from a database file or its outline, without running etcd.

The hash is the CRC-32C of the bucket name, followed by the key and value of each row up to a
revision (`server/storage/mvcc/hash.go`). Members finish a compaction at different times. A row at
or before the compaction revision therefore counts only if the compaction keeps it: it must be the
latest row of its key, and not a deletion.

There is a special case. If no key is left at the hashed revision, every row that the compaction
keeps counts. Recent etcd releases also apply this when the last write deleted all keys and then
put some again.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING

from etcd.changelog import events
from etcd.storage import bbolt, outline, wal

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator

_SUMMARY = struct.Struct("<qII")  # the key's ID, the value's size and its CRC mask


def summarize(value: bytes) -> bytes:
    """Return all that hashing needs to know about a row's value. It is valid in this process only.

    A CRC is linear. So extending any CRC with the value gives the same result as extending it with
    as many zeros, and then applying a mask that depends only on the value.
    """
    mask = wal.crc32c(0, value) ^ wal.crc32c(0, bytes(len(value)))
    return _SUMMARY.pack(_identify_key(value), len(value), mask)


def compute_hash(tree: bbolt.Tree, revision: int, compact_revision: int) -> int:
    """Return the hash of a database. The arguments and errors are as for `matches_hash`."""
    return next(_possible_hashes(tree, revision, compact_revision))


def matches_hash(path: pathlib.Path, revision: int, compact_revision: int, expected: int) -> bool:
    """Return whether a member with this database could have reported the given hash.

    This takes about a second per GiB. After a compaction, it needs memory for one number per key.

    Args:
        path: a database that is not being written. It must have all rows that the member had, so
            it must not be compacted beyond `compact_revision`.
        revision: the last revision that the hash covers.
        compact_revision: from the same HashKV response; -1 if there was no compaction.
        expected: the hash from that response.

    Raises:
        bbolt.FormatError: the file is damaged.
    """
    with bbolt.File(path) as file:
        return expected in _possible_hashes(file, revision, compact_revision)


def _possible_hashes(tree: bbolt.Tree, revision: int, compact_revision: int) -> Iterator[int]:
    """Yield the usual hash, and then that of the special case."""
    end, uncompacted = _revision_prefix(revision + 1), _revision_prefix(compact_revision + 1)
    if compact_revision <= 0:
        yield _hash(tree, end, uncompacted, {})
        return
    if left := _latest_rows(tree, end):
        yield _hash(tree, end, uncompacted, left)
    yield _hash(tree, end, uncompacted, _latest_rows(tree, uncompacted))


def _hash(tree: bbolt.Tree, end: bytes, uncompacted: bytes, newest: dict[int, int]) -> int:
    """Return the CRC-32C of the database rows that a compaction would keep, up to `end`.

    Args:
        tree: the database.
        end: the row key at which hashing stops. That row is not included.
        uncompacted: the first row key after the compaction revision. All later rows are hashed.
        newest: the result of `_latest_rows`. A row before `uncompacted` is hashed only if this map
            lists it as the latest row of its etcd key.
    """
    result = wal.crc32c(0, b"key")
    for key, key_id, value, mask in _read_rows(tree, end):
        if key >= uncompacted or newest.get(key_id) == hash(key):
            result = wal.crc32c(result, key + value) ^ mask
    return result


def _latest_rows(tree: bbolt.Tree, end: bytes) -> dict[int, int]:
    """Return a map from each live key to its latest row before `end`.

    To save memory, the map holds the Python `hash()` of each key and row key, not the bytes.
    """
    found: dict[int, int] = {}
    for key, key_id, _, _ in _read_rows(tree, end):
        if key.endswith(b"t") and len(key) == 18:  # a tombstone
            found.pop(key_id, None)
        else:
            found[key_id] = hash(key)
    return found


def _read_rows(tree: bbolt.Tree, end: bytes) -> Iterator[tuple[bytes, int, bytes, int]]:
    """Yield each row before `end`: its row key, its etcd key's ID, its value and a CRC mask.

    The value of a summarized row is all zeros. The mask of any other row is 0.
    """
    for page in tree.leaves(tree.bucket(b"key")):
        for flags, key, value in bbolt.read_leaf(page):
            if key >= end:
                return
            if flags == outline.SUMMARIZED and len(value) == _SUMMARY.size:
                key_id, size, mask = _SUMMARY.unpack(value)
                yield key, key_id, bytes(size), mask
            else:
                yield key, _identify_key(value), value, 0


def _identify_key(value: bytes) -> int:
    try:
        return hash(events.key_of(value))
    except (IndexError, ValueError):  # A damaged row counts as a key of its own.
        return hash(value)


def _revision_prefix(revision: int) -> bytes:
    return max(revision, 0).to_bytes(8, "big")
