"""Offline checks of damaged data, and of special files that the etcd user could create."""

from __future__ import annotations

import errno
import gzip
import os
import pathlib

import pytest

import errors
from etcd import protowire
from etcd.datadir import inspection
from etcd.offline import integrity, snapshot
from etcd.server.exit_reason import ExitReason, FailureKind
from etcd.storage import wal
from fuzzing import targets
from support.wal_files import log_of


@pytest.mark.parametrize("kind", [FailureKind.CORRUPT, FailureKind.BAD_WAL])
@pytest.mark.parametrize("planted", ["pipe", "link"])
def test_pipe_or_symlink_does_not_confirm_data_damage(tmp_path, kind, planted):
    for name in ("wal/0000000000000000-0000000000000000.wal", "snap/db"):
        path = tmp_path / "member" / name
        path.parent.mkdir(parents=True)
        if planted == "pipe":
            os.mkfifo(path)
        else:
            path.symlink_to("/dev/zero")
    assert not integrity.confirm_failure(ExitReason(kind, "x"), tmp_path, None)


WHOLE = (
    (wal.CRC, b""),
    (wal.METADATA, protowire.encode_ints(0x1234, 0x5678)),
    (wal.STATE, protowire.encode_ints(2, 5, 1)),
    (wal.ENTRY, protowire.encode_ints(0, 2, 1)),
)
"""A valid WAL."""


@pytest.mark.parametrize(
    "ends",
    [
        "echo 'fatal error: runtime: cannot allocate memory' >&2; exit 2",
        "echo 'Error: open db: too many open files' >&2; exit 1",
        "echo 'Deprecated: Use `etcdutl snapshot status` instead.'; kill -9 $$",
    ],
)
def test_memory_shortage_is_not_reported_as_damage(tmp_path, monkeypatch, ends):
    """Otherwise a member would lose its data because the machine was short of resources."""
    database = tmp_path / "member" / "snap" / "db"
    database.parent.mkdir(parents=True)
    database.write_bytes(gzip.decompress((targets.SEEDS / "snapshot.gz").read_bytes()))
    log_of(tmp_path, *WHOLE)
    corrupt = ExitReason(FailureKind.CORRUPT, "its database is corrupt")
    monkeypatch.setattr(snapshot, "_tool_command", lambda: ["/bin/sh", "-c", ends])
    with pytest.raises(errors.ToolError, match="Cannot check"):
        integrity.confirm_failure(corrupt, tmp_path, None)
    damage = "echo 'panic: page 7 already freed' >&2; exit 2"
    monkeypatch.setattr(snapshot, "_tool_command", lambda: ["/bin/sh", "-c", damage])
    assert integrity.confirm_failure(corrupt, tmp_path, None)


def test_wal_damage_is_confirmed_without_etcdutl(tmp_path, monkeypatch):
    """Otherwise a machine that is short of memory would keep its unusable data."""
    log, begins = log_of(tmp_path, *WHOLE)

    def lacks(_: pathlib.Path) -> bool:
        raise errors.ToolError("it Cannot check")

    monkeypatch.setattr(integrity, "is_database_damaged", lacks)
    corrupt = ExitReason(FailureKind.CORRUPT, "its data is corrupt")
    with pytest.raises(errors.ToolError, match="Cannot check"):
        integrity.confirm_failure(corrupt, tmp_path, None)
    damaged = bytearray(log.read_bytes())
    damaged[begins[2] + 12] ^= 0xFF
    log.write_bytes(damaged)
    assert integrity.confirm_failure(corrupt, tmp_path, None)


@pytest.mark.parametrize("place", ["wal", "snap"])
def test_wal_that_cannot_be_listed_does_not_count_as_missing(tmp_path, monkeypatch, place):
    """Otherwise the data would be moved aside, or older data would be chosen as the newest."""
    owner = (wal.METADATA, protowire.encode_ints(0x1234, 0x5678))
    state = (wal.STATE, protowire.encode_ints(2, 5, 136))
    entry = (wal.ENTRY, protowire.encode_ints(0, 2, 136))
    path, _ = log_of(tmp_path, (wal.CRC, b""), owner, state, entry)
    path.rename(path.with_name(f"{3:016x}-{130:016x}.wal"))
    (tmp_path / "member" / "snap").mkdir()
    (tmp_path / "member" / "snap" / f"{2:016x}-{133:016x}.snap").write_text("")
    (tmp_path / "member" / "snap" / "db").write_text("")

    def stumbles(listed):
        def look(folder):
            if str(folder) == str(tmp_path / "member" / place):
                # Python 3.12 ignores this error in a glob, and later versions ignore all.
                raise PermissionError(errno.ENOMEM, os.strerror(errno.ENOMEM), str(folder))
            return listed(folder)

        return look

    for name in ("scandir", "listdir"):
        monkeypatch.setattr(os, name, stumbles(getattr(os, name)))
    with pytest.raises(OSError, match="memory"):
        integrity.is_wal_damaged(tmp_path)
    if place == "wal":
        with pytest.raises(errors.UnreadableError):
            inspection.read_facts(tmp_path)


def test_lost_padding_at_sector_end_is_damage(
    tmp_path,
):
    """The next length is read seven bytes early, and those zeros are not a torn write."""
    owner = (wal.METADATA, protowire.encode_ints(0x1234, 0x5678))
    state = (wal.STATE, b"\x08\x02\x10\x05\x18\x87\x01")  # needs seven bytes of padding
    for filling in range(300, 900, 4):
        folder = tmp_path / str(filling)
        entry = (wal.ENTRY, protowire.encode_ints(0, 2, 136) + b"\x22" + b"\x20" + b"x" * 32)
        text = b"\x22" + protowire.encode_varint(filling) + b"x" * filling
        filled = (wal.ENTRY, protowire.encode_ints(0, 2, 135) + text)
        path, begins = log_of(folder, (wal.CRC, b""), owner, filled, state, entry)
        good = path.read_bytes()
        assert not integrity.is_wal_damaged(folder)
        damaged = bytearray(good)
        damaged[begins[3] + 7] ^= 0xFF
        path.write_bytes(damaged)
        assert integrity.is_wal_damaged(folder), (filling, begins)


def test_last_wal_entry_is_used_instead_of_older_raft_snapshot(
    tmp_path,
):
    """A raft snapshot covers applied entries, so it can be behind the last entry."""
    owner = (wal.METADATA, protowire.encode_ints(0x1234, 0x5678))
    state = (wal.STATE, protowire.encode_ints(2, 5, 136))
    entries = [(wal.ENTRY, protowire.encode_ints(0, 2, index)) for index in (135, 136, 137)]
    log_of(tmp_path, (wal.CRC, b""), owner, state, *entries)
    mark = (wal.SNAPSHOT, protowire.encode_ints(130, 2))
    new, _ = log_of(tmp_path / "new", (wal.CRC, b""), owner, state, mark)
    new.rename(tmp_path / "member" / "wal" / f"{1:016x}-{138:016x}.wal")
    assert wal.last_entry(tmp_path) == (2, 137)
