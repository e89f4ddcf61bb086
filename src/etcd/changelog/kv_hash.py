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

import functools
import itertools
import pathlib
import struct
from collections.abc import Iterator

from etcd.changelog import events
from etcd.storage import bbolt, latest_rows, wal

_ROW = struct.Struct("<8s?qII")
"""A summarized row: its revision, whether it is a deletion, its key's ID, its size and a CRC mask.

A CRC is linear. So extending any CRC with the row gives the same result as extending it with as
many zeros, and then applying a mask that depends only on the row.
"""
_SUMMARIZED = bbolt.PAGE.pack(2**64 - 1, bbolt.LEAF, 0, 0)  # starts a page of summarized rows


def summarize_page(page: bytes) -> bytes:
    """Return all that hashing needs of a leaf page. The result is valid in this process only.

    A page that does not start with a revision belongs to another bucket, and is returned whole.

    Raises:
        bbolt.FormatError: the page is damaged.
    """
    _, key, _ = next(bbolt.iter_leaf(page), (0, b"", b""))
    is_revision = len(key) in (17, 18) and key[8:9] == b"_"
    return _SUMMARIZED + _summarize_rows(page) if is_revision else page


def compute_hash(
    tree: bbolt.Tree, revision: int, compact_revision: int, folder: pathlib.Path
) -> int:
    """Return the hash of a database. Temporary files go to `folder`. See `matches_hash`."""
    return next(_possible_hashes(tree, revision, compact_revision, folder))


def matches_hash(path: pathlib.Path, revision: int, compact_revision: int, expected: int) -> bool:
    """Return whether a member with this database could have reported the given hash.

    After a compaction, each row needs about 3 bytes of memory. With over half a million rows, each
    also needs 16 bytes in temporary files next to `path`.

    Args:
        path: a database that is not being written. It must have all rows that the member had, so
            it must not be compacted beyond `compact_revision`.
        revision: the last revision that the hash covers.
        compact_revision: from the same HashKV response; -1 if there was no compaction.
        expected: the hash from that response.

    Raises:
        bbolt.FormatError: the file is damaged.
        OSError: the disk is full.
    """
    with bbolt.File(path) as file:
        return expected in _possible_hashes(file, revision, compact_revision, path.parent)


def _possible_hashes(
    tree: bbolt.Tree, revision: int, compact_revision: int, folder: pathlib.Path
) -> Iterator[int]:
    """Yield the usual hash, and then that of the special case."""
    end = _revision_prefix(revision + 1)
    uncompacted = _revision_prefix(compact_revision + 1)
    if compact_revision <= 0:
        yield _hash(tree, end, b"", bytearray())
        return
    if any(latest := _mark_latest_rows(tree, end, folder)):
        yield _hash(tree, end, uncompacted, latest)
    yield _hash(tree, end, uncompacted, _mark_latest_rows(tree, uncompacted, folder))


def _hash(tree: bbolt.Tree, end: bytes, uncompacted: bytes, latest: bytearray) -> int:
    """Return the CRC-32C of the database rows that a compaction would keep, up to `end`.

    Args:
        tree: the database.
        end: the revision at which hashing stops. It is not included.
        uncompacted: the first revision after the compaction. All rows from there on are hashed.
        latest: the result of `_mark_latest_rows`. An earlier row is hashed only if it is marked.
    """
    result = wal.crc32c(0, b"key")
    marks = itertools.chain(latest, itertools.repeat(0))
    for (revision, _, _, size, mask), marked in zip(_read_rows(tree, end), marks, strict=False):
        if marked or revision >= uncompacted:
            result = wal.crc32c(result, bytes(size)) ^ mask
    return result


def _mark_latest_rows(tree: bbolt.Tree, end: bytes, folder: pathlib.Path) -> bytearray:
    """Return a byte for each row before `end`: 1 if it is the latest row of a live key, else 0."""
    rows = ((key_id, deleted) for _, deleted, key_id, _, _ in _read_rows(tree, end))
    return latest_rows.mark(rows, folder)


def _read_rows(tree: bbolt.Tree, end: bytes) -> Iterator[tuple[bytes, bool, int, int, int]]:
    """Yield the fields of `_ROW` for each row before the revision `end`."""
    for page in tree.leaves(tree.bucket(b"key")):
        done = page.startswith(_SUMMARIZED) and not isinstance(tree, bbolt.File)
        for row in _ROW.iter_unpack(page[len(_SUMMARIZED) :] if done else _summarize_rows(page)):
            if row[0] >= end:
                return
            yield row


def _summarize_rows(page: bytes) -> bytes:
    found: list[bytes] = []
    for _, key, value in bbolt.iter_leaf(page):
        size = len(row := key + value)
        mask = wal.crc32c(0, row) ^ _hash_zeros(size)
        found.append(_ROW.pack(key, key[17:] == b"t", _identify_key(value), size, mask))
    return b"".join(found)


@functools.lru_cache(1 << 14)
def _hash_zeros(size: int) -> int:
    return wal.crc32c(0, bytes(size))


def _identify_key(value: bytes) -> int:
    try:
        return hash(events.key_of(value))
    except (IndexError, ValueError):  # A damaged row counts as a key of its own.
        return hash(value)


def _revision_prefix(revision: int) -> bytes:
    return max(revision, 0).to_bytes(8, "big")
