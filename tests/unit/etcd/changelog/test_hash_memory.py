"""Hashing a compacted database keeps no table of all its keys in memory."""

from __future__ import annotations

import struct
import tracemalloc

import pytest

from etcd import protowire
from etcd.changelog import kv_hash
from etcd.storage import bbolt, latest_rows, wal

ROWS, KEYS, PER_PAGE = 60_000, 50_000, 50


def row(number: int) -> tuple[int, bytes, bytes]:
    """Return a row. The last ones overwrite or delete the first keys."""
    deleted = b"t" if number >= KEYS and number % 2 else b""
    value = protowire.bytes_field(1, b"key-%d" % (number % KEYS))
    return 0, struct.pack(">QcQ", number + 1, b"_", 0) + deleted, value


class Generated(bbolt.File):
    def __init__(self, *_) -> None:
        pass

    def __exit__(self, *_) -> None:
        pass

    def bucket(self, name):
        return name

    def leaves(self, bucket, start=b""):
        for first in range(0, ROWS, PER_PAGE):
            rows = list(map(row, range(first, first + PER_PAGE)))
            yield b"".join((bbolt.PAGE.pack(0, bbolt.LEAF, PER_PAGE, 0), *bbolt.pack_leaf(rows)))


@pytest.mark.slow
def test_hash_needs_a_few_bytes_for_each_key(tmp_path, monkeypatch):
    kept = (key + value for _, key, value in map(row, range(ROWS - KEYS, ROWS)) if len(key) == 17)
    expected = wal.crc32c(0, b"key" + b"".join(kept))
    monkeypatch.setattr(bbolt, "File", Generated)
    monkeypatch.setattr(latest_rows, "_BATCH", 1000)
    monkeypatch.setattr(latest_rows, "_GROUPS", 16)
    monkeypatch.setattr(latest_rows, "_GROUP_BUFFER", 1024)
    tracemalloc.start()
    try:
        assert kv_hash.matches_hash(tmp_path / "db", ROWS, ROWS, expected)
        assert tracemalloc.get_traced_memory()[1] < 60 * KEYS
    finally:
        tracemalloc.stop()
