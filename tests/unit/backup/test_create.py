"""Taking a backup: its manifest, compression failures and work directories."""

from __future__ import annotations

import gzip
import hashlib
import tempfile
import threading
import types
from typing import Any

import pytest

import errors
from backup import create, worker
from backup.catalog import compression
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from cluster.model.view import Member
from etcd.client import responses
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from fuzzing import targets
from machine import processes
from support import memory_store


def back_up(tmp_path, monkeypatch, cluster_ids, members=()):
    """Take a backup on a unit whose data has generation 2.

    `cluster_ids` has the responses of the source, of this unit's member, and of the source after
    the snapshot.
    """
    DataRoot(tmp_path, owner=None).create_current(Stamp("new", 2, None))
    taken = tmp_path / "snapshot.db"
    content = gzip.decompress((targets.SEEDS / "snapshot.gz").read_bytes())
    sha256 = hashlib.sha256(content).hexdigest()
    found = responses.Download(taken, taken.write_bytes(content), sha256, 1.0)
    monkeypatch.setattr(create, "_snapshot", lambda *_: found)
    statuses = (
        types.SimpleNamespace(db_size=5, cluster_id=each, endpoint="here", version="3.5.35")
        for each in cluster_ids
    )
    client = types.SimpleNamespace(
        status=lambda *_: next(statuses), observe=lambda: responses.Membership(members, 7)
    )
    folder = memory_store.folder(memory_store.Store())
    made = create.create_backup(
        client,
        worker.Cluster(("here",), "here", None),
        folder,
        tmp_path / "work",
        create.Origin("etcd/0", tmp_path),
        lock=tmp_path / "lock",
    )
    assert folder.read().manifests == (made,)
    return made


def test_unprintable_member_names_are_sanitised(tmp_path, monkeypatch):
    members = tuple(Member(1, name, ()) for name in ("etcd-0", "", "a\nb", "x" * 300))
    made = back_up(tmp_path, monkeypatch, (7, 7, 7), members)
    assert all(name.isprintable() for name in made.members)


def test_manifest_takes_generation_from_the_data_on_disk(tmp_path, monkeypatch):
    made = back_up(tmp_path, monkeypatch, (7, 7, 7))
    assert (made.generation, made.token) == (2, "new")


def test_stamp_of_another_cluster_is_not_used(tmp_path, monkeypatch):
    made = back_up(tmp_path, monkeypatch, (7, 8, 7))
    assert (made.generation, made.token) == (0, "")


def test_restore_during_snapshot_stores_nothing(tmp_path, monkeypatch):
    with pytest.raises(errors.UnreachableError):
        back_up(tmp_path, monkeypatch, (7, 7, 8))


def test_killed_compressor_is_not_reported_as_damaged_file(tmp_path, monkeypatch):
    """The OOM killer ends the compressor, which says nothing about the file."""
    killed = tmp_path / "zstd"
    killed.write_text("#!/bin/sh\nkill -KILL $$\n")
    killed.chmod(0o755)
    monkeypatch.setattr(processes, "which", lambda _: killed)
    monkeypatch.setattr(processes, "WORKER", "")  # only this user can run the script
    (tmp_path / "snapshot.db").write_bytes(b"pages")
    with pytest.raises(RemoteError, match="signal 9") as caught:
        compression.Compressor(tmp_path / "snapshot.db").finish()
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
