"""What a standby takes from an export, and when it refuses one."""

from __future__ import annotations

import json
import types

import pytest

from backup.catalog import repository, signing
from backup.standby import credentials
from cluster.model.generation import Generation, Source
from cluster.model.role_record import RoleRecord
from hook.access import record
from hook.backups import remotes
from hook.context import inheritance
from hook.context.settings import Settings
from hook.standby import adoption, export, export_updates, following, inheriting
from relations.peer.schema import PeerError
from support import fake_unit, standby_app
from support.any_record import replace
from support.unit_records import make_unit
from tls import revocation
from unit.hook.sample_export import EXPORT


def follow(folder, peers, given=EXPORT, **options) -> str:
    secret = types.SimpleNamespace(get_content=lambda **_: {"export": given.to_text()})
    model = types.SimpleNamespace(get_secret=lambda **_: secret)
    settings = Settings(standby=True, **options)
    node = fake_unit.create(folder, peers, settings=settings, options={export.OPTION: "secret:a"})
    node.schedule_reconcile_exactly = lambda _: None
    return following.follow_primary(model, node, types.SimpleNamespace(refusal=""))


def read_inherited(peers) -> dict:
    return json.loads(peers.state().get(inheritance.KEY, "{}"))


def test_standby_keeps_its_first_primary(tmp_path):
    peers = fake_unit.Peers(leader=True)
    assert not follow(tmp_path, peers)
    assert "another primary" in follow(tmp_path, peers, replace(EXPORT, folder="other"))
    assert credentials.read().folder == EXPORT.folder


def test_application_with_data_on_a_disk_does_not_become_a_standby(tmp_path):
    peers = fake_unit.Peers(leader=True, published=make_unit("etcd/0", token="own"))
    assert "etcd/0" in follow(tmp_path, peers)
    assert peers.role == RoleRecord() and credentials.read() is None


def test_new_export_changes_no_option_once_the_promotion_has_begun(tmp_path):
    started = Generation(1, "new", Source.BACKUP, ())
    peers = fake_unit.Peers(leader=True, role=RoleRecord(primary=EXPORT.folder), record=started)
    follow(tmp_path, peers, replace(EXPORT, options={"backup-retention": "last=1"}))
    assert not read_inherited(peers)


def test_namesake_in_the_same_model_gets_a_folder_of_its_own():
    peers = fake_unit.Peers()
    application, model, uuid = peers.identity
    folder = repository.folder(model, uuid, application)
    inheriting.inherit(peers, replace(EXPORT, folder=folder), is_drill=False)
    assert read_inherited(peers)[inheritance.FOLDER].startswith(f"{folder}-")


def test_lost_secret_does_not_drop_the_inherited_passphrase():
    peers = fake_unit.Peers(app_state={remotes.INHERITED: "fingerprint"})
    peers.secret = lambda _: None
    with pytest.raises(PeerError):
        remotes.read_inherited(peers)


def test_older_update_removes_no_signing_key():
    older = replace(EXPORT, client_ca={"client-ca-key": "PRIVATE"})
    keys = older.keys.rotated(1.0 + signing.ROTATION_AGE)
    newer = replace(older, keys=keys, sequence=2)
    assert export_updates.apply_update(newer, export_updates.to_update(older)).keys == keys


def test_promoted_standby_keeps_revocations_and_unknown_users_but_no_peer_ca(tmp_path):
    primary, standby = (standby_app.Application(tmp_path / name, name) for name in "ab")
    primary.issue("stolen")
    serial = primary.revoke("stolen")
    exported = primary.export()
    adoption.adopt(standby.node, exported, ["related"])
    assert serial in revocation.parse_revoked_serials(standby.peers.revoked())
    assert record.read_record(standby.peers).inherited == ("related",)
    assert not any(name.startswith("peer-") for name in exported.client_ca)
