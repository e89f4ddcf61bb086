"""When a round must leave the secondary remote as it is, and what it must bring there."""

from __future__ import annotations

import time

import pytest

from backup.catalog import pins
from backup.catalog.owner import EarlierCluster, FolderOwner, RetentionOptions
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.remote.error_map import Kind, RemoteError
from keeper import host
from support import memory_store
from support.memory_store import DAY
from support.stored_segments import Line
from unit.keeper.backups.replicated_remotes import Copied

NAMES = {"application": "etcd", "model": "m", "model_uuid": "u"}


@pytest.fixture
def copied(tmp_path, monkeypatch) -> Copied:
    return Copied(tmp_path, monkeypatch)


def add_copy(copied, days: float, revision: int, **changes) -> None:
    """Store a backup that only the secondary remote has, and that was uploaded `days` ago."""
    made = memory_store.add(copied.second, days, revision, **changes)
    copied.second.times[f"here/snapshots/{made.file}"] = made.taken_at


def test_round_that_outlasts_a_restore_deletes_nothing(copied, monkeypatch):
    memory_store.add(copied.first, 2, 10)
    copied.round()
    memory_store.add(copied.first, 1, 20)
    monkeypatch.setattr(host.EtcdAccess, "served_token", lambda *_: "restored")
    copied.round(retention="last=1")
    assert copied.revisions == [20, 10]


def test_copies_from_before_an_unnoticed_revert_are_left_alone(copied):
    add_copy(copied, 2, 50)
    memory_store.add(copied.first, 0, 20)
    before = dict(copied.second.objects)
    status = copied.round(retention="last=1")
    assert "another history" in status["copy_error"] and copied.second.objects == before


def test_earlier_cluster_with_two_histories_is_not_copied(copied):
    add_copy(copied, 3, 50, cluster_id=6)
    memory_store.add(copied.first, 2, 20, cluster_id=6)
    memory_store.add(copied.first, 1, 5000)
    for _ in range(2):  # A round copies one backup.
        copied.round()
    assert copied.revisions == [5000, 50]


def test_later_pin_protects_the_copy(copied):
    pinned = memory_store.add(copied.first, 2, 10)
    copied.round()
    memory_store.folder(copied.first).pin(pinned.id, pins.new_pin("keep", "etcd/0", 1.0))
    memory_store.add(copied.first, 1, 20)
    copied.round(retention="last=1")
    assert copied.revisions == [20, 10]


def test_nothing_is_copied_to_a_folder_that_cannot_be_claimed(copied, monkeypatch):
    def refuse(*_):
        raise RemoteError(Kind.LOCKED, "the store keeps it locked")

    memory_store.add(copied.first, 1, 10)
    monkeypatch.setattr(Catalog, "write_owner", refuse)
    status = copied.round(**NAMES)
    assert status["copy_error"] and copied.revisions == []


def test_foreign_backup_on_the_primary_gives_no_right_to_its_copies(copied):
    for store in (copied.first, copied.second):
        memory_store.add(store, 2, 10, cluster_id=8, token="other")
    memory_store.folder(copied.second).write_owner(FolderOwner("other", "m", "u", "8", "other"))
    memory_store.folder(copied.first).write_owner(FolderOwner("etcd", "m", "u", "7", "t"))
    memory_store.add(copied.first, 1, 20)
    before = dict(copied.second.objects)
    assert copied.round(**NAMES)["copy_error"] and copied.second.objects == before


def test_late_copy_does_not_restart_the_week_of_a_replaced_cluster(copied):
    earlier = (EarlierCluster("6", float(int(time.time() - 8 * DAY))),)
    owner = FolderOwner("etcd", "m", "u", "7", "t", ("6",), RetentionOptions("last=1"), earlier)
    memory_store.folder(copied.first).write_owner(owner)
    memory_store.add(copied.first, 9, 10, cluster_id=6)
    memory_store.add(copied.first, 0, 5000)
    add_copy(copied, 9, 10, cluster_id=6)
    copied.round(**NAMES, retention="last=1")
    assert memory_store.folder(copied.second).read().owner.earlier[0].replaced_at == (
        earlier[0].replaced_at
    )


def test_replaced_clusters_segments_do_not_count_as_copied_changes(copied):
    memory_store.add(copied.first, 1, 10, cluster_id=6)
    memory_store.add(copied.first, 0, 5000)
    Line(copied.first, Keys(), 10, cluster_id=6).add(20)
    copied.round()
    assert copied.round()["changes_copied_at"] == 0
