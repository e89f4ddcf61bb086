"""Taking a backup: its manifest, compression failures and work directories."""

from __future__ import annotations

import hashlib
import tempfile
import threading
import types
from typing import Any

import pytest

from backup import create
from backup.catalog import compression
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from cluster.model.view import Member
from etcd.client import responses
from machine import processes
from support import memory_store


def test_unprintable_member_names_are_sanitised(tmp_path, monkeypatch):
    (taken := tmp_path / "snapshot.db").write_bytes(b"pages")
    sha256 = hashlib.sha256(b"pages").hexdigest()
    facts = create._Facts(5, "", "", 1, 0)
    found = (responses.Download(taken, 5, sha256, 1.0), facts)
    monkeypatch.setattr(create, "_snapshot", lambda *_: found)
    members = tuple(Member(1, name, ()) for name in ("etcd-0", "", "a\nb", "x" * 300))
    status = types.SimpleNamespace(db_size=5, cluster_id=7, raft_applied=1, version="3.5.35")
    client = types.SimpleNamespace(
        status=lambda _: status, observe=lambda: responses.Membership(members, 7)
    )
    folder = memory_store.folder(memory_store.Store())
    about = create.Origin("etcd/0", 1, "token")
    made = create.create_backup(
        client,  # type: ignore[arg-type]
        None,  # type: ignore[arg-type]
        folder,
        tmp_path / "work",
        about,
        lock=tmp_path / "lock",
    )
    assert folder.read().manifests == (made,)


def test_killed_compressor_is_not_damage(tmp_path, monkeypatch):
    """The OOM killer ends the compressor, which says nothing about the file."""
    killed = tmp_path / "zstd"
    killed.write_text("#!/bin/sh\nkill -KILL $$\n")
    killed.chmod(0o755)
    monkeypatch.setattr(processes, "which", lambda _: killed)
    monkeypatch.setattr(processes, "WORKER", "")  # only this user can run the script
    (tmp_path / "snapshot.db").write_bytes(b"pages")
    with pytest.raises(RemoteError, match="signal 9") as caught:
        compression.compress(tmp_path / "snapshot.db", tmp_path / "packed", "zstd")
    assert caught.value.kind is error_map.Kind.OTHER


def test_new_work_directory_survives_cleanup(tmp_path, monkeypatch):
    """A new directory is briefly unlocked, like one whose process has died."""
    made = tempfile.TemporaryDirectory
    others: list[threading.Thread] = []

    def sweep() -> None:
        with create.work_directory(tmp_path):
            pass

    def slowly(**given: Any) -> tempfile.TemporaryDirectory[str]:
        found = made(**given)
        if not others:
            others.append(threading.Thread(target=sweep))
            others[0].start()
            others[0].join(0.3)
        return found

    monkeypatch.setattr(tempfile, "TemporaryDirectory", slowly)
    with create.work_directory(tmp_path) as folder:
        others[0].join()
        assert folder.is_dir()
