"""The unpacker finds the only etcd database in any archive format, and rejects everything else."""

from __future__ import annotations

import gzip
import os
import pathlib
import random
import struct
import tarfile
import tempfile
import zipfile

import pytest

from backup.restore import snapshot_file, unpacker
from backup.restore.unpacker import UnpackError, UnpackReason
from etcd.storage import bbolt
from support.snapshot_archives import COMPRESSORS, SNAPSHOT, tar, zip_

ROOMY = unpacker.UnpackLimits(room=1 << 30, database=1 << 30)
FOREIGN = SNAPSHOT.replace(b"meta", b"mete")  # a bolt file without etcd's buckets


def extract(tmp_path: pathlib.Path, content: bytes, limits: unpacker.UnpackLimits = ROOMY):
    """Return what was found, and its bytes."""
    work = pathlib.Path(tempfile.mkdtemp(dir=tmp_path))
    (work / "input").write_bytes(content)
    (work / "out").mkdir()
    with (work / "input").open("rb") as file:
        found = unpacker.extract("input", [("", file.fileno())], work / "out", limits)
    assert sorted(path.name for path in work.rglob("*")) == ["input", "out", unpacker.DATABASE]
    return found, (work / "out" / unpacker.DATABASE).read_bytes()


def rejection(tmp_path: pathlib.Path, content: bytes, limits=ROOMY) -> UnpackError:
    with pytest.raises(UnpackError) as caught:
        extract(tmp_path, content, limits)
    return caught.value


def entry(name: str, kind: bytes = tarfile.REGTYPE, **fields) -> tarfile.TarInfo:
    info = tarfile.TarInfo(name)
    info.type = kind
    for field, value in fields.items():
        setattr(info, field, value)
    return info


@pytest.mark.parametrize("compressor", COMPRESSORS)
def test_compressed_snapshot_is_extracted(tmp_path, compressor):
    found, content = extract(tmp_path, COMPRESSORS[compressor](SNAPSHOT))
    assert (found, content) == (unpacker.ExtractedDatabase("", archived=False), SNAPSHOT)


@pytest.mark.parametrize("compressor", COMPRESSORS)
@pytest.mark.parametrize("inner", [SNAPSHOT, tar({"db": SNAPSHOT})], ids=["database", "tar"])
def test_outer_format_wins_when_the_inner_signature_shows_through(compressor, inner):
    """With zstd this happens to a database of encrypted values, which hardly compresses."""
    packed = COMPRESSORS[compressor](inner)
    assert unpacker.detect_format(packed[:12] + inner[12:]) == unpacker.detect_format(packed)


@pytest.mark.parametrize("seed", range(40))
def test_database_is_extracted_from_random_archive_formats(tmp_path, seed):
    chance, content, archived = random.Random(seed), SNAPSHOT, False
    for _ in range(chance.randint(1, 4)):
        layer = chance.choice([tar, zip_, *COMPRESSORS.values()])
        if layer not in (tar, zip_):
            content = layer(content)
            continue
        name = chance.choice(["db", "./a/b/c/snap", "x" * 150, "größe.txt", "../../up", "/abs"])
        entries = [(name, content), ("README", b"text"), ("empty", b""), ("other.db", FOREIGN)]
        entries.append(("log.gz", gzip.compress(chance.randbytes(900))))
        chance.shuffle(entries)
        content, archived = layer(dict(entries)), True
    found, extracted = extract(tmp_path, content)
    assert extracted == SNAPSHOT and found.archived is archived


@pytest.mark.parametrize("pack", [tar, zip_])
def test_several_databases_are_listed(tmp_path, pack):
    names = ["monday/db", "tuesday/db", "wednesday/db"]
    error = rejection(tmp_path, pack(dict.fromkeys(names, SNAPSHOT)))
    assert error.reason is UnpackReason.SEVERAL and all(name in str(error) for name in names)


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (tar({"notes": b"text", "other.db": FOREIGN}), UnpackReason.NO_DATABASE),
        (zip_({}), UnpackReason.NO_DATABASE),
        (gzip.compress(bytes(1 << 20)), UnpackReason.NO_DATABASE),
        (tar({"member/wal/0-0.wal": b"log", "member/snap/2-5.snap": b"{}"}), UnpackReason.ETCD2),
        (zip_({"db": SNAPSHOT}, zipfile.ZIP_BZIP2), UnpackReason.UNSUPPORTED),
        (tar({"db": SNAPSHOT})[:9000], UnpackReason.DAMAGED),
        (zip_({"db": SNAPSHOT})[:-30], UnpackReason.DAMAGED),
    ],
    ids=["no database", "empty zip", "zeros", "etcd 2", "zip method", "cut tar", "cut zip"],
)
def test_error_for_unusable_input_names_the_cause(tmp_path, content, reason):
    assert rejection(tmp_path, content).reason is reason


@pytest.mark.parametrize("compressor", COMPRESSORS)
def test_checksum_after_the_tar_is_verified(tmp_path, compressor):
    """For a database without a hash, this is the only check of its values."""
    packed = bytearray(COMPRESSORS[compressor](tar({"db": SNAPSHOT}) + bytes(1 << 16)))
    assert rejection(tmp_path, bytes(packed[:-3])).reason is UnpackReason.DAMAGED
    packed[-3] ^= 0xFF
    assert rejection(tmp_path, bytes(packed)).reason is UnpackReason.DAMAGED


@pytest.mark.parametrize("kind", [tarfile.SYMTYPE, tarfile.LNKTYPE])
def test_tar_link_is_not_followed(tmp_path, kind):
    (tmp_path / "elsewhere").write_bytes(SNAPSHOT)
    packed = tar({}, entry("db", kind, linkname=str(tmp_path / "elsewhere")))
    assert rejection(tmp_path, packed).reason is UnpackReason.NO_DATABASE


def test_huge_tar_entry_is_rejected_from_its_header(tmp_path):
    header = entry("zeros", size=1 << 32).tobuf()
    assert rejection(tmp_path, gzip.compress(header + bytes(1 << 20))).reason is UnpackReason.LIMIT


def test_huge_tar_header_is_not_loaded(tmp_path):
    name = entry("name", tarfile.GNUTYPE_LONGNAME, size=2 << 20).tobuf(tarfile.GNU_FORMAT)
    packed = name + b"a" * (2 << 20) + tar({"db": SNAPSHOT})
    assert rejection(tmp_path, packed).reason is UnpackReason.DAMAGED


def test_expansion_limit_applies_to_all_entries_together(tmp_path, monkeypatch):
    monkeypatch.setattr(unpacker, "_BASE_BUDGET", 4 << 20)
    inner = gzip.compress(tar({"zeros": bytes(1 << 20)}))
    assert (
        rejection(tmp_path, zip_({str(n): inner for n in range(9)})).reason is UnpackReason.LIMIT
    )


def test_database_itself_may_exceed_the_expansion_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(unpacker, "_BASE_BUDGET", 0)
    assert extract(tmp_path, COMPRESSORS["xz"](SNAPSHOT))[1] == SNAPSHOT


def test_database_longer_than_its_header_is_rejected(tmp_path, monkeypatch):
    monkeypatch.setattr(unpacker, "_DATABASE_SLACK", 1 << 16)
    assert (
        rejection(tmp_path, gzip.compress(SNAPSHOT + bytes(1 << 20))).reason is UnpackReason.LIMIT
    )


def test_declared_size_is_checked_before_writing(tmp_path):
    header = bytearray(SNAPSHOT[:512])
    struct.pack_into("<Q", header, bbolt.PAGE.size + 40, 1 << 30)  # the number of pages
    error = rejection(tmp_path, gzip.compress(header))
    assert (error.reason, error.size) == (UnpackReason.TOO_LARGE, 4096 << 30)


@pytest.mark.parametrize("pack", [tar, zip_])
def test_entry_count_is_limited(tmp_path, monkeypatch, pack):
    monkeypatch.setattr(unpacker, "MAX_ENTRIES", 5)
    assert rejection(tmp_path, pack({str(n): b"" for n in range(6)})).reason is UnpackReason.LIMIT


def test_nesting_is_limited(tmp_path):
    packed = SNAPSHOT
    for _ in range(unpacker.MAX_DEPTH + 1):
        packed = gzip.compress(packed)
    assert rejection(tmp_path, packed).reason is UnpackReason.LIMIT


def test_disk_use_is_limited(tmp_path):
    limits = unpacker.UnpackLimits(room=len(SNAPSHOT) - 1, database=1 << 30)
    assert rejection(tmp_path, gzip.compress(SNAPSHOT), limits).reason is UnpackReason.NO_ROOM


def test_folder_search_skips_links_and_pipes(tmp_path):
    folder = tmp_path / "given"
    (folder / "member" / "snap").mkdir(parents=True)
    (folder / "member" / "snap" / "db").write_bytes(SNAPSHOT)
    (folder / "link").symlink_to("member/snap/db")
    (folder / "loop").symlink_to(".")
    os.mkfifo(folder / "pipe")
    copy = snapshot_file.copy_database(folder, tmp_path / "work")
    assert (copy.name, copy.archived, copy.path.read_bytes()) == ("member/snap/db", True, SNAPSHOT)
    assert list((tmp_path / "work").iterdir()) == [copy.path]


@pytest.mark.parametrize("pack", [tar, zip_])
def test_only_the_wal_that_belongs_to_the_database_is_extracted(tmp_path, pack):
    log, top = f"{0:016x}-{0:016x}.wal", "x" * 300
    content = b"own" + bytes(3 << 20)
    entries = {f"other/wal/{log}": b"other", f"{top}/wal/{log}": content, f"{top}/wal/0.tmp": b""}
    entries |= {f"{top}/snap/{name}": SNAPSHOT for name in ("db.tmp.123456", "db", "tmp42")}
    (tmp_path / "given").write_bytes(pack(entries))
    copy = snapshot_file.copy_database(tmp_path / "given", tmp_path / "work")
    extracted = {p.name: p.read_bytes() for p in copy.path.parent.rglob("*") if p.is_file()}
    assert extracted == {unpacker.DATABASE: SNAPSHOT, log: content}


def test_wal_of_zeros_counts_against_the_expansion_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(unpacker, "_BASE_BUDGET", 2 << 20)
    packed = zip_({f"wal/{0:016x}-{0:016x}.wal": bytes(8 << 20), "snap/db": SNAPSHOT})
    assert rejection(tmp_path, packed).reason is UnpackReason.LIMIT


def test_folder_entry_count_is_limited(tmp_path, monkeypatch):
    monkeypatch.setattr(unpacker, "MAX_ENTRIES", 2)
    for name in "abc":
        (tmp_path / "given" / name).mkdir(parents=True)
    with pytest.raises(UnpackError) as caught:
        snapshot_file.copy_database(tmp_path / "given", tmp_path / "work")
    assert caught.value.reason is UnpackReason.LIMIT
    assert list((tmp_path / "work").iterdir()) == []
