"""The record of a restore or a recovery: its first revision, its trust, and when there is none."""

from __future__ import annotations

import time

import pytest

import errors
from backup import worker
from backup.catalog.listing import Listing
from backup.catalog.owner import Move
from backup.catalog.signing import Keys
from backup.local.catalog import LocalCatalog
from backup.pitr import auth_history
from backup.remote import error_map, selection
from backup.remote.error_map import RemoteError
from cluster.model.generation import Generation, InitialMember, Source
from cluster.model.unit_record import Unit
from etcd.admin import peer_port
from etcd.server import service
from hook.backups import damage_reports, fencing
from hook.backups.manager import Backups
from hook.backups.sources import RestoreSources
from hook.context.settings import Settings
from support import fake_unit, memory_store

KEYS = Keys().rotated(1.0)


def fail(*_):
    raise RemoteError(error_map.Kind.UNREACHABLE, "the store is down")


@pytest.fixture
def store(monkeypatch) -> memory_store.Store:
    def connect(_):
        raise errors.UnreachableError("no member responds")

    made = memory_store.Store()
    monkeypatch.setattr(Backups, "refusal", "")
    monkeypatch.setattr(Backups, "remote", lambda _: made)
    monkeypatch.setattr(worker.Cluster, "client", connect)
    monkeypatch.setattr(service, "version", lambda: (3, 6, 0))
    return made


@pytest.fixture
def sources(tmp_path, store) -> RestoreSources:
    peers = fake_unit.Peers(published=Unit("etcd/0"), keys=KEYS)
    settings = Settings(recover_total_loss=True, cluster_name="here")
    node = fake_unit.create(tmp_path, peers, settings=settings)
    return RestoreSources(Backups(node, selection.OFF, "here"))


def test_restore_starts_above_every_stored_revision(sources, store):
    older = memory_store.add(store, 2, 10, KEYS)
    memory_store.add(store, 1, 20, KEYS, highest_revision=5000)
    assert sources.select(older.id).detail.first_revision == 5000


def test_restore_from_another_folder_starts_above_our_own_revisions(sources, store):
    theirs = memory_store.add(store, 2, 10)
    moved = {name.replace("here/", "there/"): data for name, data in store.objects.items()}
    store.objects.clear()
    store.objects.update(moved)
    memory_store.add(store, 1, 5000, KEYS)
    detail = sources.select(theirs.id, cluster_name="there").detail
    assert (detail.first_revision, detail.authentic) == (5000, "no")


def test_local_snapshots_count_for_the_highest_revision(sources, store, monkeypatch):
    memory_store.add(store, 1, 20, KEYS)
    local = Listing((memory_store.manifest(time.time(), 900),))
    monkeypatch.setattr(LocalCatalog, "read", lambda _: local)
    assert sources.highest_revision() == 900


def test_restore_leaves_out_what_a_unit_found_damaged(sources, store):
    older = memory_store.add(store, 2, 10, KEYS)
    damage_reports.add(sources._node, [memory_store.add(store, 1, 20, KEYS).id])
    assert sources.select(time="latest").detail.id == older.id


def test_restore_enables_authentication_that_only_the_archive_shows(sources, store, monkeypatch):
    memory_store.add(store, 1, 20, KEYS)
    monkeypatch.setattr(auth_history, "target_at", lambda *_: auth_history.AuthTarget(5, True))
    assert sources.select(time="latest").detail.extra_state == auth_history.AUTHENTICATION


def test_folder_that_was_left_is_not_recovered_from(sources, store):
    memory_store.add(store, 1, 20, KEYS)
    assert sources.find_recovery_source()[0]
    memory_store.folder(store).write_move(Move(at=time.time(), folder="there"))
    detail, reason = sources.find_recovery_source()
    assert detail is None and reason


def test_no_empty_cluster_starts_while_the_folder_may_be_unmounted(sources, monkeypatch):
    assert sources.find_recovery_source() == (None, "")
    monkeypatch.setattr(memory_store.Store, "check_visible", fail)
    assert sources.find_recovery_source()[1]


@pytest.mark.parametrize("down", ["primary", "secondary"])
def test_no_cluster_starts_while_one_remote_may_have_more(sources, store, monkeypatch, down):
    copy = memory_store.Store()
    monkeypatch.setattr(Backups, "secondary_remote", lambda _: copy)
    if down == "primary":
        memory_store.add(copy, 1, 20, KEYS)
    (store if down == "primary" else copy).list = fail
    detail, reason = sources.find_recovery_source()
    assert detail is None and reason


@pytest.mark.parametrize(("started", "confirmed"), [(("a", "b"), True), (("a",), False)])
def test_restore_counts_as_started_only_on_every_member(tmp_path, monkeypatch, started, confirmed):
    members = tuple(InitialMember(f"etcd/{n}", url) for n, url in enumerate("ab"))
    peers = fake_unit.Peers(record=Generation(2, "new", Source.BACKUP, members))
    monkeypatch.setattr(peer_port, "has_started", lambda url, *_: url in started)
    assert fencing.all_started(fake_unit.create(tmp_path, peers)) == confirmed
