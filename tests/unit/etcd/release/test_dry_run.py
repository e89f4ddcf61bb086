"""The dry run of a release, without a real etcd."""

from __future__ import annotations

import contextlib
import os
import pathlib
import types
from typing import TYPE_CHECKING

import pytest

import errors
from etcd.release import dry_run
from etcd.server import config as etcd_config
from etcd.server import service, temporary
from etcd.server.temporary import TemporaryMember
from machine import waiting

if TYPE_CHECKING:
    from collections.abc import Callable


def test_dry_run_timeout_grows_with_size(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a large cluster could never be upgraded."""
    database = tmp_path / "data" / "member" / "snap" / "db"
    database.parent.mkdir(parents=True)
    database.touch()
    clock = [0.0]

    def await_healthy(_: object, check: Callable[[], object]) -> None:
        clock[0] += 400
        check()

    member = types.SimpleNamespace(
        client=contextlib.nullcontext, await_healthy=await_healthy, stop=lambda: None
    )
    monkeypatch.setattr(service, "version", lambda: (3, 6, 16))
    monkeypatch.setattr(temporary, "start", lambda *_, **__: member)
    monkeypatch.setattr(dry_run, "_exercise", lambda _: None)
    monkeypatch.setattr(waiting, "time", types.SimpleNamespace(monotonic=lambda: clock[0]))
    config = etcd_config.EtcdConfig("etcd-0", tmp_path, (3, 6, 16), (), (), (), ())
    assert "ready within 120 s" in dry_run._run_release(tmp_path, config, tmp_path)
    os.truncate(database, 8 * 10**9)
    assert dry_run._run_release(tmp_path, config, tmp_path) == ""


@pytest.mark.parametrize(
    ("does", "found"),
    [
        ('echo \'{"level":"panic","msg":"unknown entry"}\'; exit 2', "unknown entry"),
        ('echo \'{"level":"panic","msg":"no space left on device"}\'; exit 2', None),
        ("kill -9 $$", None),
        ("exec sleep 60", None),
    ],
)
def test_only_a_crash_rejects_the_release(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, does: str, found: str | None
) -> None:
    """A full disk, a memory shortage or a slow machine causes a retry, not a rollback."""

    def use(_: object) -> None:
        raise errors.UnreachableError("no member answered in time")

    monkeypatch.setattr(service, "version", lambda: (3, 6, 16))
    monkeypatch.setattr(TemporaryMember, "await_healthy", lambda *_: None)
    monkeypatch.setattr(dry_run, "_exercise", use)
    program = tmp_path / "etcd"
    program.write_text(f"#!/bin/sh\n{does}\n")
    program.chmod(0o755)
    (tmp_path / "copy" / "data").mkdir(parents=True)
    config = etcd_config.EtcdConfig("etcd-0", tmp_path, (3, 6, 16), (), (), (), ())
    if found:
        assert found in dry_run._run_release(program, config, tmp_path / "copy")
        return
    with pytest.raises(errors.ToolError, match="Cannot dry-run"):
        dry_run._run_release(program, config, tmp_path / "copy")


@pytest.mark.parametrize("purged", [False, True])
def test_copy_keeps_earlier_raft_snapshot(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, purged: bool
) -> None:
    """etcd keeps five raft snapshots, and may replace all while a large database is copied."""
    member, taken = tmp_path / "data" / "member", tmp_path / "taken.db"
    for name in ("snap", "wal"):
        (member / name).mkdir(parents=True)
    old, new = (member / "snap" / f"{2:016x}-{index:016x}.snap" for index in (50, 900))
    old.write_bytes(b"raft's")
    begins = dry_run.raft_snapshot(tmp_path / "data")
    old.unlink()
    new.write_bytes(b"later")
    (member / "wal" / f"{3:016x}-{60 if purged else 40:016x}.wal").touch()
    taken.write_bytes(b"x" * 544)
    base = types.SimpleNamespace(bucket=lambda _: None, get=lambda *_: (100).to_bytes(8, "big"))
    monkeypatch.setattr(dry_run.bbolt, "File", lambda _: contextlib.nullcontext(base))
    copy = tmp_path / "copy"
    if purged:
        with pytest.raises(errors.DataError, match="too many writes"):
            dry_run._copy(tmp_path / "data", taken, copy, begins)
        return
    dry_run._copy(tmp_path / "data", taken, copy, begins)
    (found,) = (copy / "member" / "snap").glob("*.snap")
    assert (found.name, found.read_bytes()) == (old.name, b"raft's")


def test_wal_survives_a_slow_copy_of_the_database(tmp_path, monkeypatch):
    """A busy member deletes old WAL files while a large database is copied."""
    log, taken = tmp_path / "data/member/wal" / f"{0:016x}-{0:016x}.wal", tmp_path / "taken.db"
    log.parent.mkdir(parents=True)
    log.touch()
    taken.write_bytes(b"x" * (32 << 20))
    pauses = []

    def sleep(seconds):
        pauses.append(seconds)
        log.unlink(missing_ok=True)

    base = types.SimpleNamespace(bucket=lambda _: None, get=lambda *_: bytes(8))
    monkeypatch.setattr(dry_run.bbolt, "File", lambda _: contextlib.nullcontext(base))
    monkeypatch.setattr(dry_run, "time", types.SimpleNamespace(sleep=sleep))
    dry_run._copy(tmp_path / "data", taken, tmp_path / "copy", ("", b""))
    assert (tmp_path / "copy/member/wal" / log.name).exists()
    assert sum(pauses) == pytest.approx(1.0)  # 32 MiB at 32 MiB/s


def test_oversized_raft_snapshot_is_rejected(
    tmp_path: pathlib.Path,
) -> None:
    """Root reads a file that the etcd user controls, so the hook could run out of memory."""
    folder, secret = tmp_path / "member" / "snap", tmp_path / "secret"
    folder.mkdir(parents=True)
    (folder / "planted.snap").write_bytes(b"of nobody")
    assert dry_run.raft_snapshot(tmp_path) == ("", b"")
    huge = folder / f"{2:016x}-{50:016x}.snap"
    huge.touch()
    os.truncate(huge, 1 << 43)
    with pytest.raises(errors.DataError, match="8796093022208 bytes"):
        dry_run.raft_snapshot(tmp_path)
    assert dry_run.required_bytes(tmp_path, 0) >= 1 << 43, "it would be copied"
    huge.unlink()
    secret.write_text("root's own")
    huge.symlink_to(secret)
    with pytest.raises(OSError, match="symbolic links"):
        dry_run.raft_snapshot(tmp_path)
    with pytest.raises(OSError, match="symbolic links"):
        dry_run._copy_sparse(huge, tmp_path / "copy")


def test_wal_is_copied_sparsely(tmp_path) -> None:
    """Writing the zeros would slow the member on the same disk, and its clients."""
    log, content = tmp_path / "log", b"entry" * 20_000 + bytes(8 << 20) + b"end" + bytes(1 << 20)
    log.write_bytes(content)
    dry_run._copy_sparse(log, copy := tmp_path / "copy")
    assert copy.read_bytes() == content
    assert copy.stat().st_blocks * 512 < 1 << 20
