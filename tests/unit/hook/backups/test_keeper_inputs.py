"""What the options, the secrets and the records become for the keeper and for commands."""

from __future__ import annotations

import pytest

from backup import keeper_files
from backup.catalog.owner import FolderOwner
from backup.catalog.repository import Catalog
from backup.continuity.missing import FolderMemory
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from cluster.model.generation import Generation, Source, Takeover, TakeoverPhase
from cluster.model.role_record import RoleRecord
from hook.backups import manager, related_remote
from hook.context.settings import Problem
from unit.hook.backups.configured_app import Application


@pytest.fixture
def app(tmp_path, monkeypatch) -> Application:
    return Application(tmp_path, monkeypatch)


def refuse(*_):
    raise RemoteError(error_map.Kind.PASSPHRASE, "a passphrase is missing")


def test_passphrase_reaches_both_remotes_of_the_keeper_and_of_commands(app):
    commands = app.configure().build_operations()
    remotes = app.keeper.remote, app.keeper.copy, commands.remote.settings, commands.copy.settings
    assert [each.path for each in remotes] == ["near:etcd", "far:etcd"] * 2
    assert all(each.key for each in remotes)


def test_keeper_and_commands_act_as_the_restored_application(app):
    commands, config = app.configure().build_operations(), app.keeper.config
    assert commands.keys == app.keeper.keys == app.peers.keys
    assert commands.claimant == config.claimant and config.claimant.continues == "7"
    assert commands.about.highest_revision == config.lineage.highest_revision == 1000
    assert (
        config.backups.interval and config.backups.archive_interval and app.probes == ["near:etcd"]
    )


def test_refused_retention_lets_nothing_expire(app):
    backups = app.configure(problems=(Problem(("backup-retention",), "it is invalid"),))
    assert backups.claimant.retention is None and app.keeper.config.claimant.retention is None


def test_passphrases_that_do_not_fit_the_folder_are_not_used(app, monkeypatch):
    monkeypatch.setattr(Catalog, "check_passphrases", refuse)
    app.configure()
    assert app.keeper.remote is None and app.probes == []


def test_copies_stay_encrypted_while_the_passphrase_cannot_be_dropped(app, monkeypatch):
    app.configure()
    keeper_files.update(keeper_files.SECRETS, remote=app.keeper.remote, copy=app.keeper.copy)
    monkeypatch.setattr(Catalog, "check_passphrases", refuse)
    app.configure(secrets=["rclone-config"])
    assert app.keeper.remote.key and app.keeper.copy.key


def test_standby_neither_backs_up_nor_tests_the_remote(app):
    app.peers.record, app.peers.role = None, RoleRecord(primary="here")
    app.configure(standby=True)
    assert not app.keeper.config.backups.interval and app.probes == []


def test_keeper_knows_of_a_takeover(app):
    takeover = Takeover(TakeoverPhase.JOINING, 7, "3.5", ())
    app.peers.record = Generation(1, "t", Source.TAKEOVER, (), takeover=takeover)
    app.configure()
    assert app.keeper.config.lineage.takeover


def test_drill_writes_no_test_object_to_another_applications_folder(app):
    app.owner = FolderOwner("production", "prod", "other-uuid", "7", "token")
    app.configure(backup_interval=0.0, cluster_name="production")
    assert app.keeper.remote and app.probes == []


def test_new_unit_expects_the_backups_that_the_leader_has_seen(app):
    backups = app.configure()
    memory = FolderMemory(keeper_files.FOLDERS, app.keeper.remote, backups.folder)
    assert not memory.is_expected
    app.peers.set_state(manager.FOLDER_KEY, memory.name)
    app.configure()
    assert memory.is_expected


def test_own_remote_replaces_that_of_a_removed_relation(app):
    app.configure()
    related_remote.FILE.write(related_remote.Target(app.keeper.remote, archives=True))
    app.configure()
    assert related_remote.read_just_removed() is None
