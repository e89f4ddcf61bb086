"""What retention keeps after a restore, with a real keeper, etcd and rclone."""

import contextlib

import backup_parts as parts
import pytest
from keeper_unit import Unit, write

from backup import create, keeper_files, worker
from backup.admin.operations import Operations
from backup.catalog.signing import Keys
from backup.continuity import expiry
from backup.restore import fetch
from etcd.offline import snapshot
from etcd.server import temporary

pytestmark = pytest.mark.slow


@pytest.fixture
def deploy(tmp_path, local):
    """Return a function that starts the keeper of an application named etcd."""
    with contextlib.ExitStack() as stack:

        def start(member, number, keys, **options):
            secrets = keeper_files.SECRETS.at(tmp_path / f"secrets-{number}")
            secrets.write(keeper_files.Secrets(local.settings, keys=keys))
            names = {"application": "etcd", "model": "prod", "model_uuid": "01234567"}
            own = {"secrets": str(secrets), "keys": keys.fingerprint, "token": f"token-{number}"}
            unit = Unit(
                member, tmp_path, number, interval=0.2, verify_every=0, **names | own | options
            )
            stack.callback(unit.keeper.close)
            return unit

        yield start


@pytest.fixture
def restore(tmp_path, local, authority):
    """Return a function that starts a new cluster from a backup."""
    with contextlib.ExitStack() as stack:

        def start(manifest):
            (place := tmp_path / "restored").mkdir()
            fetched = fetch.fetch(fetch.source_of("here", manifest), place / "fetched", local)
            (member,) = parts.cluster(place, authority)
            member.stop()
            config = member.config
            peer = config.advertise_peer_urls[0]
            config.data_dir.rename(place / "empty")
            cluster = f"{config.name}={peer}"
            snapshot.restore(fetched.path, config.data_dir, config.name, cluster, "restored", peer)
            member = temporary.start(config)
            stack.callback(member.stop)
            with member.client() as client:
                member.await_healthy(client, lambda: None)
            return member

        yield start


def back_up(unit, member, count=1) -> list[str]:
    """Have the keeper take backups and prune, and return the IDs of the backups that are left."""
    for _ in range(count):
        revision = write(member)
        unit.until(lambda status, revision=revision: status.backups.newest_revision >= revision)
    return [each.id for each in read(unit).manifests]


def read(unit):
    return unit.config.storage.catalog(unit.config.storage.root()).read()


def test_heir_keeps_the_inherited_retention_until_it_is_changed(
    etcd, deploy, restore, monkeypatch
):
    monkeypatch.setattr(expiry, "GRACE", 0.0)  # The week after the restore is over.
    old = deploy(etcd, 0, Keys().rotated(1.0), retention="last=4")
    inherited = back_up(old, etcd, 4)
    old.keeper.close()
    source = read(old).manifests[0]
    member = restore(source)
    options = {"retention": "last=1", "restored_from": f"{source.cluster_id:x}"}
    heir = deploy(member, 1, Keys().rotated(2.0), **options)

    assert back_up(heir, member)[1:] == inherited[:3]
    heir.change(retention="last=2")
    assert not set(back_up(heir, member)) & set(inherited)


def test_restore_expires_no_backup_of_the_replaced_cluster(etcd, deploy, restore):
    keys = Keys().rotated(1.0)
    before = deploy(etcd, 0, keys, retention="daily=7 weekly=4 monthly=12")
    (good,) = back_up(before, etcd)
    before.keeper.close()
    member = restore(read(before).manifests[0])
    after = deploy(member, 1, keys, retention=before.config.backups.retention, generation=2)

    assert back_up(after, member, 2)[1:] == [good]


def test_backup_on_demand_outlasts_the_schedule(etcd, deploy, local, tmp_path):
    unit = deploy(etcd, 0, Keys().rotated(1.0), retention="last=1")
    config = unit.config
    origin, cluster = (
        create.Origin("etcd/0", tmp_path),
        worker.cluster_from_config(config.connection),
    )
    own = {"keys": config.storage.signing_keys(), "claimant": config.claimant}
    taken = Operations(local, "here", origin, tmp_path / "own", cluster, **own).create(print)

    assert back_up(unit, etcd, 2)[1:] == [taken.id]
