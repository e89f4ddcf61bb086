"""The bbolt reader and writer on malformed pages."""

from __future__ import annotations

import gzip
import struct

import pytest

from etcd.storage import bbolt, bbolt_writer
from etcd.storage.bbolt import FormatError
from fuzzing import targets


def leaf(count: int, size: int, length: int) -> bytes:
    """Return a leaf page whose elements all overlap one long value."""
    page = bytearray(size)
    page[:16] = struct.pack("<QHHI", 3, 2, count, 0)
    for index in range(count):
        at = 16 + 16 * index
        page[at : at + 16] = struct.pack("<IIII", 0, size - length - at, 0, length)
    return bytes(page)


def test_overlapping_elements_use_bounded_memory():
    assert len(bbolt.read_leaf(leaf(2, 80_000, 10_000))) == 2
    with pytest.raises(FormatError, match="longer than the page"):
        bbolt.read_leaf(leaf(2000, 80_000, 40_000))


@pytest.mark.parametrize(
    ("at", "value"), [(8, 1 << 40), (8, 0), (12, 0xFFFFFFFF)], ids=["flags", "none", "overflow"]
)
def test_writer_rejects_malformed_root_page(tmp_path, at, value):
    path = tmp_path / "db"
    path.write_bytes(gzip.decompress((targets.SEEDS / "snapshot.gz").read_bytes()))
    with bbolt.File(path) as file:
        offset = file.meta.root * file.meta.page_size
    before = path.stat().st_size
    with path.open("r+b") as raw:
        raw.seek(offset + at)
        raw.write(struct.pack("<I", value & 0xFFFFFFFF))
    with pytest.raises(FormatError):
        bbolt_writer.bump_revision(path, 1)
    assert path.stat().st_size == before
