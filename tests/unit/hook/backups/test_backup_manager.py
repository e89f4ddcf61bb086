"""Tests for the selection of backups and remotes."""

from __future__ import annotations

import types

import pytest

import errors
from backup import keeper_files
from backup.catalog.signing import Keys
from backup.pitr import archive, rebuild
from backup.remote import error_map, rclone, selection
from backup.remote import settings as remote_settings
from backup.remote.error_map import RemoteError
from cluster.model import generation
from cluster.model.generation import (
    Generation,
    RemoteBackup,
)
from cluster.model.unit_record import Unit
from hook.backups import related_remote, sources
from hook.backups.manager import Backups
from hook.backups.sources import RestoreSources
from hook.context.settings import Settings
from hook.restore import prepare
from keeper import systemd_unit
from support import fake_unit, keeper_config, memory_store
from support.stored_segments import Line
from support.unit_records import make_unit


@pytest.fixture(autouse=True)
def _usable_remote(monkeypatch):
    monkeypatch.setattr(Backups, "refusal", "")


def recovering(tmp_path, monkeypatch, store, keys) -> RestoreSources:
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    peers = fake_unit.Peers(published=Unit("etcd/0"), keys=keys)
    wanted = Settings(recover_total_loss=True, cluster_name="here")
    node = fake_unit.create(tmp_path, peers, settings=wanted)
    return RestoreSources(Backups(node, selection.OFF, "here"))


def taken(version: str, storage: str = "") -> types.SimpleNamespace:
    return types.SimpleNamespace(id="it", etcd_version=version, storage_version=storage)


def test_backup_from_mixed_cluster_is_accepted():
    """etcd 3.6 in a cluster with 3.5 members writes the 3.5 format, without a storage version."""
    sources._check_version(taken("3.6.16"), (3, 5, 35))
    sources._check_version(taken("3.5.35"), (3, 5, 16))


@pytest.mark.parametrize(
    ("manifest", "installed"),
    [
        (taken("3.6.16", "3.6.0"), (3, 5, 35)),
        (taken("3.7.3", "3.6.0"), (3, 5, 35)),
        (taken("3.5.35"), (3, 4, 30)),
        (taken("3.6.16"), (3, 4, 30)),
    ],
)
def test_backup_from_newer_etcd_is_rejected(manifest, installed):
    with pytest.raises(errors.BackupError, match="upgrade etcd"):
        sources._check_version(manifest, installed)


@pytest.mark.parametrize("token", [None, "t"])
def test_empty_cluster_can_skip_versions(tmp_path, monkeypatch, token):
    store = memory_store.Store()
    memory_store.add(store, 1, 10, etcd_version="3.7.3", storage_version="3.7.0")
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    monkeypatch.setattr(Backups, "refusal", "")
    monkeypatch.setattr(sources.service, "version", lambda: (3, 5, 34))
    node = fake_unit.create(tmp_path, fake_unit.Peers(published=make_unit("etcd/0", token=token)))
    with pytest.raises(errors.BackupError, match="from etcd 3") as refused:
        RestoreSources(Backups(node, selection.OFF, "here")).select("latest")
    assert ("attach etcd 3.7" in str(refused.value)) is (token is None)


def test_recovery_leaves_out_what_a_unit_found_damaged(tmp_path, monkeypatch):
    """The recovery is automatic, so there may be no operator to choose other data."""
    keys, store = Keys().rotated(1.0), memory_store.Store()
    older, newer = (memory_store.add(store, 30 - at, at, keys) for at in (10, 20))
    line = Line(store, keys, 10)
    segments = [line.add(last) for last in (20, 30, 40)]
    mine = recovering(tmp_path, monkeypatch, store, keys)
    initial_member = generation.InitialMember("etcd/0", "https://198.18.0.1:2380")

    def fail_to_prepare() -> tuple[str, int]:
        found, _ = mine.find_recovery_source()
        proposal = Generation(1, "x", generation.Source.BACKUP, (initial_member,), found)
        with pytest.raises(errors.EtcdError):
            prepare.prepare(mine._node, proposal, initial_member, mine._backups)
        return found.id, found.revision

    def fail_replay(*_: object, **__: object) -> None:
        raise archive.DamagedError("its hash differs", [segments[2].name])

    store.put_bytes(f"here/snapshots/{newer.file}", memory_store.SNAPSHOT.upper())
    monkeypatch.setattr(rebuild, "rebuild", fail_replay)
    attempts = [fail_to_prepare() for _ in range(3)]
    assert attempts == [(newer.id, 40), (older.id, 40), (older.id, 30)]


def test_recovery_ignores_unsigned_segments(tmp_path, monkeypatch):
    """This application has signed no segment, so an operator's restore would use them."""
    keys, store = Keys().rotated(1.0), memory_store.Store()
    memory_store.add(store, 1, 10, keys)
    Line(store, Keys().rotated(2.0), 10).add(99)
    assert recovering(tmp_path, monkeypatch, store, keys).find_recovery_source()[0].revision == 10


@pytest.mark.parametrize("recorded", [False, True])
def test_recovery_keeps_recorded_auth_that_backups_lack(tmp_path, monkeypatch, recorded):
    keys, store = Keys().rotated(1.0), memory_store.Store()
    memory_store.add(store, 1, 10, keys, extra_state="alarms")
    mine = recovering(tmp_path, monkeypatch, store, keys)
    state = {"authentication": "on"} if recorded else {}
    monkeypatch.setattr(mine._node.peers, "state", lambda: state)
    detail, _ = mine.find_recovery_source()
    assert detail.extra_state == ("authentication,alarms" if recorded else "alarms")


def test_unreadable_manifest_blocks_bootstrap(tmp_path, monkeypatch):
    """With the wrong password, a crypt remote lists all names but returns no manifest."""
    store = memory_store.Store()
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    wanted = Settings(recover_total_loss=True, cluster_name="here")
    node = fake_unit.create(tmp_path, settings=wanted)
    assert RestoreSources(Backups(node, selection.OFF, "here")).find_recovery_source() == (
        None,
        "",
    )
    made = memory_store.add(store, 1, 10)
    monkeypatch.setattr(memory_store.Store, "get_listed", lambda *_: None)
    detail, held = RestoreSources(Backups(node, selection.OFF, "here")).find_recovery_source()
    assert detail is None and f"the manifest of backup {made.id} cannot be read" in held


def test_unreadable_newer_manifest_blocks_recovery(tmp_path, monkeypatch):
    keys, store = Keys().rotated(1.0), memory_store.Store()
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    wanted = Settings(recover_total_loss=True, cluster_name="here")
    node = fake_unit.create(tmp_path, fake_unit.Peers(keys=keys), settings=wanted)
    for days, revision, unread in ((3, 10, False), (2, 20, True), (1, 30, False), (0.5, 40, True)):
        made = memory_store.add(store, days, revision, keys)
        if unread:
            store.child("here/snapshots").put_bytes(f"{made.id}.json", b"{")
        detail, held = RestoreSources(Backups(node, selection.OFF, "here")).find_recovery_source()
        assert (detail is None) is unread and (made.id in held) is unread


def test_recovery_repeats_last_restore_if_no_newer_backup_exists(tmp_path, monkeypatch):
    """The newest verified backup contains the changes that the operator undid."""
    keys, store = Keys().rotated(1.0), memory_store.Store()
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    wanted = Settings(recover_total_loss=True, cluster_name="here")
    good = memory_store.add(store, 2, 10, keys)
    memory_store.add(store, 1, 20, keys)
    source = RemoteBackup(folder="here", id=good.id, revision=10, first_revision=1000)
    restored = generation.Source.BACKUP
    record = Generation(2, "new", restored, (), source, confirmed=True)
    node = fake_unit.create(tmp_path, fake_unit.Peers(keys=keys, record=record), settings=wanted)
    mine = Backups(node, selection.OFF, "here")
    assert RestoreSources(mine).find_recovery_source() == (source, "")
    since = memory_store.add(store, 0.5, 1001, keys, cluster_id=8, token="new")
    assert RestoreSources(mine).find_recovery_source()[0].id == since.id
    memory_store.folder(store).delete(since)
    memory_store.folder(store).delete(good)
    detail, held = RestoreSources(mine).find_recovery_source()
    assert detail is None and f"{good.id}) is no longer available" in held


@pytest.mark.parametrize("verified_at", [1.0, None], ids=["verified", "unverified"])
@pytest.mark.parametrize("source", [generation.Source.BACKUP, generation.Source.SURVIVOR])
def test_recovery_uses_first_backup_of_new_cluster(tmp_path, monkeypatch, source, verified_at):
    """The backup records the previous generation, as d4dee071 could write it."""
    keys, store = Keys().rotated(1.0), memory_store.Store()
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    old = memory_store.add(store, 2, 10, keys)
    first = memory_store.add(store, 1, 1000, keys, cluster_id=8, verified_at=verified_at)
    Line(store, keys, 1000, cluster_id=8).add(1189)
    detail = RemoteBackup(folder="here", id=old.id, revision=10, first_revision=1000)
    peers = fake_unit.Peers(
        keys=keys, record=Generation(2, "new", source, (), detail, confirmed=True)
    )
    wanted = Settings(recover_total_loss=True, cluster_name="here")
    node = fake_unit.create(tmp_path, peers, settings=wanted)
    found, _ = RestoreSources(Backups(node, selection.OFF, "here")).find_recovery_source()
    assert (found.id, found.revision) == (first.id, 1189)


def test_recovery_ignores_late_backup_of_old_cluster(tmp_path, monkeypatch):
    """Members that missed the restore can store a backup later, even under the new generation."""
    keys, store = Keys().rotated(1.0), memory_store.Store()
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    ours = memory_store.add(store, 2, 1005, keys, cluster_id=8, generation=2, token="new")
    memory_store.add(store, 1, 20, keys, generation=2, token="new")
    detail = RemoteBackup(folder="here", revision=10, first_revision=1000)
    record = Generation(2, "new", generation.Source.BACKUP, (), detail, confirmed=True)
    wanted = Settings(recover_total_loss=True, cluster_name="here")
    node = fake_unit.create(tmp_path, fake_unit.Peers(keys=keys, record=record), settings=wanted)
    assert (
        RestoreSources(Backups(node, selection.OFF, "here")).find_recovery_source()[0].id
        == ours.id
    )


def test_backups_of_one_cluster_sort_by_revision():
    """After a rollback, units record different generations for the same data."""
    store = memory_store.Store()
    older = memory_store.add(store, 2, 10, generation=3, highest_revision=10)
    newer = memory_store.add(store, 1, 20, generation=1, highest_revision=20)
    assert memory_store.ids(store) == [newer.id, older.id]


def test_recovery_remembers_earlier_restore(tmp_path, monkeypatch):
    """The record of a recovery or a rollback does not say which backup was restored."""
    keys, store = Keys().rotated(1.0), memory_store.Store()
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    good = memory_store.add(store, 2, 10, keys)
    memory_store.add(store, 1, 20, keys)
    source = RemoteBackup(folder="here", id=good.id, revision=10, first_revision=1000)
    restore = Generation(2, "new", generation.Source.BACKUP, (), source, confirmed=True)
    recovered = Generation(3, "newer", generation.Source.SURVIVOR, (), confirmed=True)
    peers = fake_unit.Peers(keys=keys, record=recovered, last_restore=restore)
    wanted = Settings(recover_total_loss=True, cluster_name="here")
    node = fake_unit.create(tmp_path, peers, settings=wanted)
    mine = Backups(node, selection.OFF, "here")
    assert RestoreSources(mine).find_recovery_source() == (source, "")
    since = memory_store.add(store, 0.5, 2001, keys, cluster_id=9, generation=3, token="newer")
    assert RestoreSources(mine).find_recovery_source()[0].id == since.id


@pytest.mark.parametrize("founded", [True, False])
def test_empty_cluster_is_suggested_only_before_first_bootstrap(tmp_path, monkeypatch, founded):
    store = memory_store.Store()
    memory_store.add(store, 1, 10)
    monkeypatch.setattr(Backups, "remote", lambda _: store)
    lost = Generation(1, "t", generation.Source.NEW, (), confirmed=True)
    peers = fake_unit.Peers(record=lost if founded else None)
    wanted = Settings(recover_total_loss=True, cluster_name="here")
    node = fake_unit.create(tmp_path, peers, settings=wanted)
    _, held = RestoreSources(Backups(node, selection.OFF, "here")).find_recovery_source()
    assert "`juju run etcd/leader restore time=latest dry-run=true --wait=1h`" in held
    assert ("cluster-name" in held) is not founded


@pytest.mark.parametrize("copied", [True, False])
def test_secondary_is_used_if_it_has_backup(tmp_path, monkeypatch, copied):
    """A secondary remote without the backup would hide the primary's real error."""
    first, copy, other = memory_store.Store(), memory_store.Store(), memory_store.Store()
    made = memory_store.add(copy if copied else other, 1, 10)

    def fails(self: memory_store.Store, name: str, _: int = 0) -> bytes:
        if self._place + name in self.objects:
            return self.objects[self._place + name]
        raise RemoteError(error_map.Kind.SERVER, "it fails on its own side")

    monkeypatch.setattr(memory_store.Store, "get_bytes", fails)
    monkeypatch.setattr(Backups, "remote", lambda _: first)
    monkeypatch.setattr(Backups, "secondary_remote", lambda _: copy)
    mine = Backups(fake_unit.create(tmp_path), selection.OFF, "here")
    detail = RemoteBackup(folder="here", id=made.id)
    assert mine.remotes_for(detail)[0] is (copy if copied else first)


def test_unreadable_secret_keeps_secondary_remote(tmp_path, monkeypatch):
    configured: list[object] = []
    monkeypatch.setattr(Backups, "_keeper_config", lambda *_: keeper_config.build())
    monkeypatch.setattr(related_remote.FILE, "path", tmp_path / "related")
    monkeypatch.setattr(systemd_unit, "ensure", lambda *given: configured.append(given[-1]))
    before = remote_settings.from_config("far:etcd", "[far]\ntype = sftp\n")
    keeper_files.update(
        keeper_files.SECRETS, copy=before, remote=remote_settings.from_config("/near", "")
    )
    first = selection.choose(selection.OFF, "near:etcd", "")
    for path in ("far:etcd", ""):
        second = selection.choose(selection.OFF, path, "")
        copy = selection.choose_copy(first, second)
        Backups(fake_unit.create(tmp_path), first, "here", copy).configure_keeper()
    assert configured == [before, None]


@pytest.mark.parametrize(
    ("path", "config", "said", "again"),
    [
        ("vualt:etcd", "[vault]\ntype = sftp\n", "no section [vualt]", False),
        ("vault:etcd", "", "The secret in rclone-config cannot be read", True),
        ("vault:other", "[vault]\ntype = sftp\n", "refused", False),
        ("vault:other", "[vault]\ntype = sftp\n", "no answer", True),
    ],
    ids=["wrong", "unread", "refused", "silent"],
)
def test_previous_remote_is_kept_if_new_one_is_unusable(
    tmp_path, monkeypatch, path: str, config: str, said: str, again: bool
):
    """Backups continue, and only a transient error is retried every minute."""
    configured: list[object] = []
    monkeypatch.setattr(related_remote.FILE, "path", tmp_path / "related")
    monkeypatch.setattr(Backups, "_keeper_config", lambda *_: keeper_config.build())
    monkeypatch.setattr(systemd_unit, "ensure", lambda *given: configured.append(given[2]))
    before = remote_settings.from_config("vault:etcd", "[vault]\ntype = sftp\n")
    keeper_files.update(keeper_files.SECRETS, remote=before)
    kind = error_map.Kind.TIMEOUT if again else error_map.Kind.CREDENTIALS

    def check(_: object) -> None:
        raise RemoteError(kind, said)

    monkeypatch.setattr(rclone.Remote, "list", lambda _: ())
    monkeypatch.setattr(rclone.Remote, "check", check)
    chosen = selection.choose(selection.OFF, path, config)
    backups = Backups(fake_unit.create(tmp_path), chosen, "here")
    (problem,) = backups.configure_keeper()
    assert backups.remote().settings == before
    assert said in problem.message
    assert configured == [before]
    assert problem.transient is again
