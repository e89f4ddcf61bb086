"""A keeper on an S3 store that forbids overwriting, or that loses backups."""

import contextlib
import time

import backup_parts as parts
import pytest
from keeper_unit import Unit
from store_proxy import StoreProxy

from backup import create, keeper_status, worker
from backup.admin.operations import Operations
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.remote import rclone
from cluster.model.advisory import Topic
from hook import advisories
from keeper import metrics
from keeper.backups import policy
from support import keeper_config

pytestmark = pytest.mark.slow
KEYS = Keys().rotated(time.time())


@pytest.fixture
def store(s3_server, authority):
    with contextlib.closing(StoreProxy(s3_server.port, authority)) as proxy:
        yield proxy


@pytest.fixture
def remote(store, bucket, tmp_path):
    settings = parts.s3_settings(bucket, store.port, store.ca)
    keeper_config.write_secrets(tmp_path, remote=settings)
    return rclone.Remote(settings)


@pytest.fixture
def unit(etcd, remote, tmp_path, monkeypatch):
    monkeypatch.setattr(policy, "_MIN_LISTING_INTERVAL", 1.0)
    monkeypatch.setattr(policy, "_MAX_LISTING_INTERVAL", 1.0)
    keeper_config.write_secrets(tmp_path, keys=KEYS)
    identity = {"application": "etcd", "model": "prod", "model_uuid": "0123"}
    made = Unit(etcd, tmp_path, keys=KEYS.fingerprint, interval=3600.0, **identity)
    with contextlib.closing(made.keeper):
        yield made


def build_operations(unit, remote):
    config = unit.config
    origin = create.Origin("etcd/0", unit.folder)
    cluster = worker.cluster_from_config(config.connection)
    work = unit.folder / "actions"
    return Operations(remote, "here", origin, work, cluster, KEYS, config.claimant)


def test_backups_are_verified_and_copied_on_a_write_once_store(
    unit, remote, store, local, tmp_path, monkeypatch
):
    store.write_once = True
    keeper_config.write_secrets(tmp_path, copy=local.settings)
    unit.change(copy="copy")
    first = unit.until(lambda s: s.verification.verified_id and s.secondary.copies)
    assert not first.folder.problems and not first.problem_message(time.time())

    # A restore gives the cluster another token, so the folder needs another owner record.
    unit.change(token="restored", generation=2, interval=1.0)
    with worker.cluster_from_config(unit.config.connection).client() as client:
        client.put("/after", "the restore")
    later = unit.until(
        lambda s: (
            s.verification.verified_id != first.verification.verified_id
            and s.secondary.copies == 2
        )
    )
    assert not later.folder.problems and not later.folder.write_denial
    assert Catalog(remote, "here").read().owner.token == "restored"


@pytest.mark.parametrize("everything", [True, False])
def test_vanished_backups_are_reported_until_accepted(unit, remote, monkeypatch, everything):
    first = unit.until(lambda s: s.verification.verified_id).backups.newest
    operations = build_operations(unit, remote)
    unwanted, *_ = (operations.create(lambda _: None) for _ in range(2))
    unit.until(lambda s: s.folder.count == 3)
    operations.delete(unwanted.id)
    assert not unit.until(lambda s: s.folder.count == 2).losses.vanished

    triggered = unit.triggered
    names = [each.name for each in remote.list() if everything or first in each.name]
    remote.delete_all(names)
    status = unit.until(lambda s: s.losses.vanished)
    assert first in status.losses.vanished and len(status.losses.vanished) == 1 + everything
    assert unit.triggered > triggered and status.folder.count <= 1
    page = metrics.render(unit.config, status, None, time.time())
    assert f"\netcd_backup_vanished {1 + everything}" in page
    monkeypatch.setattr(keeper_status.FILE, "path", unit.folder / "status.json")
    assert Topic.VANISHED_BACKUPS in {each.topic for each in advisories.check_machine("etcd/0")}

    operations.create(lambda _: None, start_over=True)
    unit.until(lambda s: not s.losses.vanished)
