"""Which backups a unit restores with the etcd that it has."""

from __future__ import annotations

import dataclasses
import types

import pytest

from backup import keeper_files
from backup.admin import operations
from backup.catalog.signing import Keys
from backup.pitr import archive, rebuild
from backup.remote import error_map, rclone, selection
from backup.remote import settings as remote_settings
from backup.remote.error_map import RemoteError
from backup.restore import fetch
from cluster.model import generation
from cluster.model.generation import Detail, Generation
from cluster.model.view import Failure, Unit
from hook.backups import fencing
from hook.backups import manager as backup_manager
from hook.backups.manager import Backups
from hook.context.settings import Settings
from keeper import systemd_unit
from support import fake_unit, memory_store


def taken(version: str, storage: str = "") -> types.SimpleNamespace:
    return types.SimpleNamespace(id="it", etcd_version=version, storage_version=storage)


def test_given_a_backup_of_an_upgrade_that_went_back_when_chosen_then_it_can_be_restored():
    """etcd 3.6 beside members of 3.5 writes what 3.5 reads, and no version of the store."""
    backup_manager._refuse_newer(taken("3.6.16"), (3, 5, 35))
    backup_manager._refuse_newer(taken("3.5.35"), (3, 5, 16))


@pytest.mark.parametrize(
    ("manifest", "installed"),
    [
        (taken("3.6.16", "3.6.0"), (3, 5, 35)),
        (taken("3.7.3", "3.6.0"), (3, 5, 35)),
        (taken("3.5.35"), (3, 4, 30)),
        (taken("3.6.16"), (3, 4, 30)),
    ],
)
def test_given_a_backup_that_the_installed_etcd_cannot_read_when_chosen_then_refused(
    manifest, installed
):
    with pytest.raises(operations.BackupError, match="is installed: nothing was changed"):
        backup_manager._refuse_newer(manifest, installed)


@pytest.mark.parametrize("token", [None, "t"])
def test_given_a_backup_of_a_later_etcd_when_the_deployment_is_empty_then_no_stop_is_asked_for(
    tmp_path, monkeypatch, token
):
    store = memory_store.Store()
    memory_store.add(store, 1, 10, etcd_version="3.7.3", storage_version="3.7.0")
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    monkeypatch.setattr(backup_manager.service, "version", lambda: (3, 5, 34))
    node = fake_unit.made(tmp_path, fake_unit.Peers(told=Unit("etcd/0", token=token)))
    with pytest.raises(operations.BackupError, match="attach etcd 3") as refused:
        Backups(node, selection.OFF, "here").chosen("latest")
    assert ("3.6" in str(refused.value)) is (token is not None)


def test_given_an_archive_that_cannot_be_used_when_all_is_lost_then_the_backup_alone_is_taken(
    tmp_path, monkeypatch
):
    """Nobody asked for it, and nobody may be there to ask for less."""
    keys, store = Keys().renewed(1.0), memory_store.Store()
    proven = memory_store.add(store, 1, 10, keys)
    since = archive.Segment(7, 11, 20, 1.0, 2.0, "0" * 32).sealed(keys, 2.0)
    monkeypatch.setattr(archive.Archive, "read", lambda *_: (since,))
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    peers = fake_unit.Peers(told=Unit("etcd/0"), keys=keys)
    mine = Backups(fake_unit.made(tmp_path, peers), selection.OFF, "here")
    found = mine._newest(mine._listing(), proven)
    assert (found.source, found.revision) == ("moment", 20)

    def damaged(*_: object, **__: object) -> None:
        raise RemoteError(error_map.Kind.CORRUPT, "revisions 11 to 20 are bad")

    monkeypatch.setattr(rebuild, "rebuild", damaged)
    with pytest.raises(RemoteError) as refused:
        fetch.fetch(fetch.from_detail(found), tmp_path / "fetched", store)
    failure = Failure("x", str(refused.value))
    peers.told = dataclasses.replace(peers.me(), failure=failure)
    found = mine._newest(mine._listing(), proven)
    assert (found.source, found.revision) == ("remote", 10)


def test_given_changes_laid_beside_ours_when_all_is_lost_then_what_we_archived_comes_back(
    tmp_path, monkeypatch
):
    """They lead further, and nobody may be there to choose."""
    keys, store = Keys().renewed(1.0), memory_store.Store()
    proven = memory_store.add(store, 1, 10, keys)
    ours = archive.Segment(7, 11, 20, 1.0, 2.0, "0" * 32).sealed(keys, 2.0)
    for each in (ours, archive.Segment(7, 11, 99, 1.0, 2.0, "0" * 32)):
        store.put_bytes(f"here/archive/{each.name}", b"changes")
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    peers = fake_unit.Peers(told=Unit("etcd/0"), keys=keys)
    mine = Backups(fake_unit.made(tmp_path, peers), selection.OFF, "here")
    assert mine._newest(mine._listing(), proven).segments == archive.digest([ours])


def test_given_manifests_that_cannot_be_read_when_all_is_lost_then_no_empty_cluster_is_founded(
    tmp_path, monkeypatch
):
    """A wrong password of a crypt remote shows all names, and gives no manifest."""
    store = memory_store.Store()
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    wanted = Settings(recover_total_loss=True, cluster_name="here")
    node = fake_unit.made(tmp_path, settings=wanted)
    assert Backups(node, selection.OFF, "here").origin() == (None, "")
    made = memory_store.add(store, 1, 10)
    monkeypatch.setattr(memory_store.Store, "mirror", lambda *_: None)
    detail, held = Backups(node, selection.OFF, "here").origin()
    assert detail is None and f"the manifest of {made.id} cannot be read" in held


def test_given_a_newer_manifest_that_cannot_be_read_when_all_is_lost_then_no_older_one_is_taken(
    tmp_path, monkeypatch
):
    keys, store = Keys().renewed(1.0), memory_store.Store()
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    wanted = Settings(recover_total_loss=True, cluster_name="here")
    node = fake_unit.made(tmp_path, fake_unit.Peers(keys=keys), settings=wanted)
    for days, revision, unread in ((3, 10, False), (2, 20, True), (1, 30, False), (0.5, 40, True)):
        made = memory_store.add(store, days, revision, keys)
        if unread:
            store.child("here/snapshots").put_bytes(f"{made.id}.json", b"{")
        detail, held = Backups(node, selection.OFF, "here").origin()
        assert (detail is None) is unread and (made.id in held) is unread


def test_given_a_restore_without_a_proven_backup_since_when_all_is_lost_then_it_stays_restored(
    tmp_path, monkeypatch
):
    """The newest proven backup has what the operator had undone."""
    keys, store = Keys().renewed(1.0), memory_store.Store()
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    wanted = Settings(recover_total_loss=True, cluster_name="here")
    good = memory_store.add(store, 2, 10, keys)
    memory_store.add(store, 1, 20, keys)
    source = Detail("remote", folder="here", id=good.id, revision=10, high=1000)
    restored = generation.Source.BACKUP
    record = Generation(2, "new", restored, (), source, confirmed=True)
    node = fake_unit.made(tmp_path, fake_unit.Peers(keys=keys, record=record), settings=wanted)
    mine = Backups(node, selection.OFF, "here")
    assert mine.origin() == (source, "")
    since = memory_store.add(store, 0.5, 1001, keys, cluster_id=8, token="new")
    assert mine.origin()[0].id == since.id
    memory_store.folder(store).delete(since)
    memory_store.folder(store).delete(good)
    detail, held = mine.origin()
    assert detail is None and f"{good.id} that was restored last is gone" in held


def test_given_a_recovery_after_a_restore_when_all_is_lost_then_what_was_undone_stays_undone(
    tmp_path, monkeypatch
):
    """The record of a recovery, or of a return to older data, does not say what was restored."""
    keys, store = Keys().renewed(1.0), memory_store.Store()
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    good = memory_store.add(store, 2, 10, keys)
    memory_store.add(store, 1, 20, keys)
    source = Detail("remote", folder="here", id=good.id, revision=10, high=1000)
    restore = Generation(2, "new", generation.Source.BACKUP, (), source, confirmed=True)
    recovered = Generation(3, "newer", generation.Source.SURVIVOR, (), confirmed=True)
    peers = fake_unit.Peers(keys=keys, record=recovered, last_restore=restore)
    wanted = Settings(recover_total_loss=True, cluster_name="here")
    node = fake_unit.made(tmp_path, peers, settings=wanted)
    mine = Backups(node, selection.OFF, "here")
    assert mine.origin() == (source, "")
    since = memory_store.add(store, 0.5, 2001, keys, cluster_id=9, generation=3, token="newer")
    assert mine.origin()[0].id == since.id


@pytest.mark.parametrize("founded", [True, False])
def test_given_backups_that_need_a_decision_when_there_was_a_cluster_then_no_empty_one_is_offered(
    tmp_path, monkeypatch, founded
):
    store = memory_store.Store()
    memory_store.add(store, 1, 10)
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    lost = Generation(1, "t", generation.Source.NEW, (), confirmed=True)
    peers = fake_unit.Peers(record=lost if founded else None)
    wanted = Settings(recover_total_loss=True, cluster_name="here")
    node = fake_unit.made(tmp_path, peers, settings=wanted)
    _, held = Backups(node, selection.OFF, "here").origin()
    assert "run `juju run etcd/leader restore backup-id=latest`" in held
    assert ("set another cluster-name" in held) is not founded


@pytest.mark.parametrize("copied", [True, False])
def test_given_a_remote_that_fails_when_a_backup_is_restored_then_the_copy_is_taken_where_it_is(
    tmp_path, monkeypatch, copied
):
    """A copy that never had it would say that there is no such backup."""
    first, copy, other = memory_store.Store(), memory_store.Store(), memory_store.Store()
    made = memory_store.add(copy if copied else other, 1, 10)

    def fails(self: memory_store.Store, name: str, _: int = 0) -> bytes:
        if self._place + name in self.objects:
            return self.objects[self._place + name]
        raise RemoteError(error_map.Kind.SERVER, "it fails on its own side")

    monkeypatch.setattr(memory_store.Store, "get_bytes", fails)
    monkeypatch.setattr(Backups, "remote", lambda _: first)
    monkeypatch.setattr(Backups, "copy", lambda _: copy)
    mine = Backups(fake_unit.made(tmp_path), selection.OFF, "here")
    detail = Detail("remote", folder="here", id=made.id)
    assert mine.holding(detail)[0] is (copy if copied else first)


def test_given_a_secret_that_cannot_be_read_for_a_moment_when_the_keeper_is_told_then_copies_go_on(
    tmp_path, monkeypatch
):
    told: list[object] = []
    monkeypatch.setattr(fencing, "tell", lambda _: False)
    monkeypatch.setattr(Backups, "_config", lambda _: None)
    monkeypatch.setattr(systemd_unit, "ensure", lambda *given: told.append(given[-1]))
    monkeypatch.setattr(keeper_files, "COPY", tmp_path / "remote-copy.json")
    before = remote_settings.from_config("far:etcd", "[far]\ntype = sftp\n")
    keeper_files.COPY.write_text(before.to_json())
    first = selection.choose(selection.OFF, "near:etcd", "")
    for path in ("far:etcd", ""):
        second = selection.choose(selection.OFF, path, "")
        copy = selection.choose_copy(first, second)
        Backups(fake_unit.made(tmp_path), first, "here", copy).ensure()
    assert told == [before, None]


@pytest.mark.parametrize(
    ("path", "config", "said", "again"),
    [
        ("vualt:etcd", "[vault]\ntype = sftp\n", "no section [vualt]", False),
        ("vault:etcd", "", "The secret rclone-config cannot be read", True),
        ("vault:other", "[vault]\ntype = sftp\n", "refused", False),
        ("vault:other", "[vault]\ntype = sftp\n", "no answer", True),
    ],
    ids=["wrong", "unread", "refused", "silent"],
)
def test_given_a_remote_that_cannot_be_used_when_told_then_backups_go_on_and_time_is_no_event(
    tmp_path, monkeypatch, path: str, config: str, said: str, again: bool
):
    """A hook each minute finds a wrong remote as it was; one in which backups end loses writes."""
    told: list[object] = []
    monkeypatch.setattr(fencing, "tell", lambda _: False)
    monkeypatch.setattr(backup_manager, "CHECKED", tmp_path / "checked")
    monkeypatch.setattr(Backups, "_config", lambda _: None)
    monkeypatch.setattr(systemd_unit, "ensure", lambda *given: told.append(given[2]))
    monkeypatch.setattr(keeper_files, "REMOTE", tmp_path / "remote.json")
    before = remote_settings.from_config("vault:etcd", "[vault]\ntype = sftp\n")
    keeper_files.REMOTE.write_text(before.to_json())
    kind = error_map.Kind.TIMEOUT if again else error_map.Kind.CREDENTIALS

    def check(_: object) -> None:
        raise RemoteError(kind, said)

    monkeypatch.setattr(rclone.Remote, "check", check)
    chosen = selection.choose(selection.OFF, path, config)
    problem = Backups(fake_unit.made(tmp_path), chosen, "here").ensure()
    assert problem is not None and said in problem.sentence
    assert told == [before]
    assert problem.passing is again
