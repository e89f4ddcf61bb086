"""The compaction of a restored database, without etcd."""

from __future__ import annotations

import errno
import gzip
import random

import pytest

from backup.restore import client_keys
from etcd import protowire
from etcd.changelog.replay import ROW_KEY
from etcd.offline import compaction
from etcd.storage import bbolt, bbolt_writer, latest_rows
from etcd.storage.bbolt import FormatError
from fuzzing import targets


def row(revision: int, key: int, size: int | None) -> tuple[bytes, bytes]:
    """Return the row of a put of `size` bytes, or of a deletion."""
    name, value = ROW_KEY.pack(revision, b"_", 0), protowire.bytes_field(1, b"key-%d" % key)
    if size is None:
        return name + b"t", value
    return name, value + protowire.bytes_field(5, bytes(size))


@pytest.fixture
def restored(tmp_path):
    """Return a function that writes a database with these rows, and raises its revision."""

    def write(rows):
        path = tmp_path / "db"
        path.write_bytes(gzip.decompress((targets.SEEDS / "snapshot.gz").read_bytes()))
        with bbolt_writer.edit(path) as editor:
            editor.replace(b"key", rows)
        bbolt_writer.bump_revision(path, 10**9)
        return path

    return write


def read_keys(path) -> list[tuple[bytes, bytes]]:
    """Return the rows before that of the raised revision."""
    with bbolt.File(path) as file:
        return list(file.items(file.bucket(b"key")))[:-1]


def is_finished(path) -> bool:
    with bbolt.File(path) as file:
        meta = file.rows(b"meta")
    return meta.get(b"finishedCompactRev") == meta[b"scheduledCompactRev"]


@pytest.mark.parametrize("keys", [1, 40, 2000, 10**6])
@pytest.mark.parametrize("sizes", [(0, 20), (None, 20, 3000, 9000), (None,)])
def test_compaction_keeps_the_latest_row_of_each_live_key(restored, monkeypatch, keys, sizes):
    monkeypatch.setattr(latest_rows, "_BATCH", 500)
    chance = random.Random(keys)
    writes = [(n, chance.randrange(keys), chance.choice(sizes)) for n in range(2, 2500)]
    latest = {key: (revision, key, size) for revision, key, size in writes}
    path = restored(row(*each) for each in writes)
    size = path.stat().st_size

    compaction.finish(path)

    assert read_keys(path) == sorted(row(*each) for each in latest.values() if each[2] is not None)
    assert is_finished(path)
    assert path.stat().st_size <= size + 12 * 4096
    bbolt_writer.check_branches(path)
    with bbolt.File(path) as file:
        assert all(file.get(file.bucket(b"key"), key) == value for key, value in read_keys(path))


def test_scattered_survivors_share_their_pages(restored):
    path = restored(row(n, n if n % 30 == 0 else 1, 80) for n in range(2, 9000))

    compaction.finish(path)

    with bbolt.File(path) as file:
        used = sum(map(len, file.leaves(file.bucket(b"key"))))
    assert used < 2 * sum(bbolt_writer.row_size(*each) for each in read_keys(path))


def test_compaction_that_a_client_began_is_left_to_etcd(restored):
    path = restored([row(2, 1, 5), row(3, 1, 5)])
    with bbolt_writer.edit(path) as editor:
        editor.open_right_edge(b"key").append(*row(2 * 10**9, 1, 5))
    before = path.read_bytes()

    compaction.finish(path)

    assert path.read_bytes() == before


def test_full_disk_leaves_the_compaction_to_etcd(restored, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    rows = [row(2, 1, 5), row(3, 1, 5)]
    path = restored(rows)
    monkeypatch.setattr(latest_rows, "mark", fail)

    compaction.finish(path)

    assert read_keys(path) == rows and not is_finished(path)


def test_repeated_revision_counts_as_damage(restored):
    with pytest.raises(FormatError):
        compaction.finish(restored([row(2, 1, 5), row(3, 2, 5), row(3, 2, 5), row(4, 1, 5)]))


def test_row_of_the_raised_revision_is_not_a_clients_key(restored):
    assert client_keys.in_file(restored([row(2, 1, 10)]))
    assert not client_keys.in_file(restored([row(2, 1, 10), row(3, 1, None)]))
