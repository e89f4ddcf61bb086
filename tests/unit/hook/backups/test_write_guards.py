"""Options and records that must keep an application from writing, or from writing clear text."""

from __future__ import annotations

import pytest

from backup import keeper_files
from backup.remote import encryption
from cluster.model.role_record import RoleRecord
from hook.backups import remotes
from hook.backups.remotes import Remotes
from relations import option_secrets
from support import fake_unit
from support.any_record import replace
from unit.hook.backups.configured_app import RESTORED, SECRETS, Application


@pytest.fixture
def app(tmp_path, monkeypatch) -> Application:
    return Application(tmp_path, monkeypatch)


def test_path_is_not_used_as_a_passphrase(app, monkeypatch):
    monkeypatch.setitem(SECRETS, encryption.OPTION, {"passphrase": "/home/me/passphrase.txt"})
    assert app.configure().refusal and app.keeper.remote is None and app.probes == []


def test_drill_writes_no_test_object(app):
    app.peers.role = RoleRecord(primary="production", drill=True)
    backups = app.configure(standby=True, backup_interval=0.0)
    assert app.probes == [] and backups.claimant.backups_off


def test_owners_last_write_before_the_restore_reaches_the_keeper(app):
    app.peers.record = replace(RESTORED, detail=replace(RESTORED.detail, owner_wrote_at=500))
    assert app.configure().claimant.owner_wrote_at == 500
    assert app.keeper.config.claimant.owner_wrote_at == 500


def test_previous_copy_gets_a_new_passphrase_while_its_option_is_refused(app):
    app.configure(secrets=["rclone-config"])
    keeper_files.update(keeper_files.SECRETS, remote=app.keeper.remote, copy=app.keeper.copy)
    assert app.configure(backup_copy_remote="unknown:etcd").secondary_remote().settings.key


@pytest.mark.parametrize(("wanted", "key"), [("", "0000000a"), ("off", "")])
def test_inherited_passphrase_encrypts_until_it_is_turned_off(app, monkeypatch, wanted, key):
    inherited = encryption.Passphrases("0000000a", (("0000000a", "the primary's passphrase"),))
    monkeypatch.setattr(remotes, "read_inherited", lambda _: Remotes(passphrases=inherited))
    app.peers.set_state(remotes.ENCRYPTION_KEY, wanted)
    passphrases = app.configure(secrets=["rclone-config"]).remote().settings.passphrases
    assert (passphrases.current, passphrases.keys) == (key, ["0000000a"])


@pytest.mark.parametrize(("before", "after"), [("", "on"), ("on", "on"), ("off", "off")])
def test_unreadable_secret_changes_no_recorded_choice(tmp_path, monkeypatch, before, after):
    peers = fake_unit.Peers(leader=True)
    peers.set_state(remotes.ENCRYPTION_KEY, before)
    monkeypatch.setattr(option_secrets, "read", lambda *_: {})
    remotes.record_encryption(None, fake_unit.create(tmp_path, peers))
    assert peers.state()[remotes.ENCRYPTION_KEY] == after
