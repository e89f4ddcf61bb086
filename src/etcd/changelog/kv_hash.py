"""Etcd's HashKV of a store, computed from its database without an etcd.

It is the CRC-32C of the bucket's name and of the rows up to a revision, keys and values in turn
(`server/storage/mvcc/hash.go`). Members may have compacted more or less of what they were told to
remove; so rows at or before the compaction count only where a compaction keeps them: as the newest
of their keys, and never a deletion. Where no key is left, all that a compaction keeps counts.
Recent releases see none left, too, where the last write deleted them all and put some again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from etcd.changelog import events
from etcd.storage import bbolt, wal

if TYPE_CHECKING:
    import pathlib


def agrees(path: pathlib.Path, revision: int, compact_revision: int, told: int) -> bool:
    """Whether a member that held this store can have answered HashKV so.

    Takes a second for 1 GiB, and where there was a compaction the memory of a number for each key.

    Args:
        path: a database that nobody writes to, with all rows that the member had: its own
            compaction is at `compact_revision` or before.
        revision: up to which rows count.
        compact_revision: of the same answer; -1 where nothing was ever compacted.
        told: its hash.

    Raises:
        bolt.FormatError: the file is damaged.
    """
    with bbolt.File(path) as file:
        end, kept = _key(revision + 1), _key(compact_revision + 1)
        if compact_revision <= 0:
            return _hash(file, end, kept, {}) == told
        if (left := _newest(file, end)) and _hash(file, end, kept, left) == told:
            return True
        return _hash(file, end, kept, _newest(file, kept)) == told


def _hash(file: bbolt.File, end: bytes, kept: bytes, newest: dict[int, int]) -> int:
    """Of the rows before `end`; those before `kept` count where they are among the `newest`."""
    result = wal.crc32c(0, b"key")
    for key, value in file.items(file.bucket(b"key")):
        if key >= end:
            break
        if key >= kept or newest.get(hash(events.key_of(value))) == hash(key):
            result = wal.crc32c(result, key + value)
    return result


def _newest(file: bbolt.File, end: bytes) -> dict[int, int]:
    """Key to the row that holds it before `end`, both as hashes; deleted ones have none."""
    found: dict[int, int] = {}
    for key, value in file.items(file.bucket(b"key")):
        if key >= end:
            break
        if key.endswith(b"t") and len(key) == 18:
            found.pop(hash(events.key_of(value)), None)
        else:
            found[hash(events.key_of(value))] = hash(key)
    return found


def _key(revision: int) -> bytes:
    return max(revision, 0).to_bytes(8, "big")
