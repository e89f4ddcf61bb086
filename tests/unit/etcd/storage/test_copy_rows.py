"""Copying a snapshot without its free pages."""

from __future__ import annotations

import gzip
import hashlib
import itertools
import struct

import pytest

from etcd.storage import bbolt, bbolt_writer, snapshot_hash
from etcd.storage.bbolt import FormatError
from fuzzing import targets

BUCKETS = (b"alarm", b"auth", b"cluster", b"key", b"lease", b"members", b"meta")


@pytest.fixture
def snapshot(tmp_path):
    path = tmp_path / "snapshot.db"
    path.write_bytes(gzip.decompress((targets.SEEDS / "snapshot.gz").read_bytes()))
    return path


def rows(path) -> list[list[tuple[bytes, bytes]]]:
    with bbolt.File(path) as file:
        return [list(file.items(file.bucket(name))) for name in BUCKETS]


def test_copy_keeps_rows_and_appends_hash(snapshot, tmp_path):
    for value in (bytes(1 << 20), b"small"):
        with bbolt_writer.edit(snapshot) as editor:
            editor.put(b"cluster", b"padding", value)
    size, sha256 = bbolt_writer.copy_rows(snapshot, tmp_path / "live.db")
    content = (tmp_path / "live.db").read_bytes()
    assert (size, sha256) == (len(content), hashlib.sha256(content).hexdigest())
    assert size % snapshot_hash.BLOCK == snapshot_hash.TRAILER
    assert content[-32:] == hashlib.sha256(content[:-32]).digest()
    assert size < snapshot.stat().st_size
    assert rows(tmp_path / "live.db") == rows(snapshot) and any(rows(snapshot))
    again, _ = bbolt_writer.copy_rows(tmp_path / "live.db", tmp_path / "again.db")
    assert again == size


def test_copy_reports_its_bytes_after_each_row(snapshot, tmp_path):
    copied = []
    bbolt_writer.copy_rows(snapshot, tmp_path / "live.db", copied.append)
    with bbolt.File(snapshot) as file:
        buckets = (file.items(file.bucket(name)) for name in sorted(file.bucket_names()))
        sizes = [len(value) for items in buckets for _, value in items]
    assert copied == list(itertools.accumulate(sizes))


def test_unknown_bucket_is_rejected(snapshot, tmp_path):
    changed = snapshot.read_bytes().replace(b"members_removed", b"members_renamed")
    snapshot.write_bytes(changed)
    with pytest.raises(FormatError, match="members_renamed"):
        bbolt_writer.copy_rows(snapshot, tmp_path / "live.db")


@pytest.mark.parametrize(("at", "value"), [(8, 4), (12, 1 << 30)])
def test_malformed_root_page_is_rejected(snapshot, tmp_path, at, value):
    with bbolt.File(snapshot) as file:
        offset = file.meta.root * file.meta.page_size
    with snapshot.open("r+b") as raw:
        raw.seek(offset + at)
        raw.write(struct.pack("<I", value))
    with pytest.raises(FormatError):
        bbolt_writer.copy_rows(snapshot, tmp_path / "live.db")
