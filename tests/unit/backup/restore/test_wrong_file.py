"""A file that is not quite a snapshot is accepted if its hash proves it, or else explained."""

from __future__ import annotations

import base64
import gzip

import pytest

import errors
from backup.restore import snapshot_file
from etcd.offline import snapshot
from etcd.server import service
from support.snapshot_archives import SNAPSHOT, tar
from values import unit_paths

AGE = b"age-encryption.org/v1\n-> X25519 abc\n"


@pytest.fixture
def verify(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "version", lambda: (3, 5, 16))
    monkeypatch.setattr(snapshot, "_status", lambda _: {})

    def verify(content: bytes) -> snapshot_file.VerifiedFile:
        (tmp_path / "given").write_bytes(content)
        copy = snapshot_file.copy_database(tmp_path / "given", tmp_path / "copy")
        return snapshot_file.verify(copy, allow_missing_hash=False)

    return verify


@pytest.mark.parametrize("extra", [b"\n", bytes(480), bytes(512)], ids=len)
def test_bytes_after_a_matching_hash_are_ignored(verify, tmp_path, extra: bytes):
    file = verify(SNAPSHOT + extra)
    assert (file.copy.path.read_bytes(), file.info.hashed) == (SNAPSHOT, True)
    assert file.copy.unpacked, "the other units must get the copy"
    assert file.note.startswith(f"{len(extra)} extra bytes")
    assert (tmp_path / "given").read_bytes() == SNAPSHOT + extra


def test_plain_snapshot_gets_no_note(verify):
    file = verify(SNAPSHOT)
    assert (file.note, file.copy.unpacked) == ("", False)


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (SNAPSHOT[:-1], "truncated"),
        (SNAPSHOT[:-40] + b"\r" + SNAPSHOT[-40:], "1 bytes too long"),
        (b"Welcome\n" + SNAPSHOT, "8 extra bytes before"),
        (base64.encodebytes(SNAPSHOT), "base64"),
        (SNAPSHOT.decode("latin-1").encode("utf-16"), "UTF-16"),
        (AGE, "encrypted with age"),
        (gzip.compress(AGE), "encrypted with age"),
        (tar({"backup.db.age": AGE}), r"backup\.db\.age is encrypted"),
        (b"\x8c\x0d\x04\x09\x03\x02", "encrypted with GPG"),
        (b"\x85\x01\x8c\x03\x11", "encrypted with GPG"),
        (b"Salted__12345678", "encrypted with OpenSSL"),
        (b'<?xml version="1.0"?><Error>', "download failed"),
        (b'{\n "id": "x"}', "manifest"),
        (b"hello", "not an etcd snapshot"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_error_names_the_cause(verify, content: bytes, cause: str):
    with pytest.raises(errors.SnapshotError, match=cause):
        verify(content)


def test_missing_file_lists_the_choices(tmp_path, monkeypatch):
    monkeypatch.setattr(unit_paths, "HOME", str(tmp_path))
    (tmp_path / "etcd-snapshots").mkdir()
    for name in ("etcd-snapshots/a.db", "z.db"):
        (tmp_path / name).write_bytes(SNAPSHOT)
    (tmp_path / "notes.txt").write_text("no snapshot")
    with pytest.raises(errors.SnapshotError) as caught:
        snapshot_file.copy_database(tmp_path / "a.db", tmp_path / "copy", unit="etcd/1")
    assert f"{tmp_path}/etcd-snapshots/a.db, {tmp_path}/z.db, or" in str(caught.value)
    assert "`juju scp FILE etcd/1:`" in str(caught.value)
