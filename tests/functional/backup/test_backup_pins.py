"""Pinned backups on an S3 server, while a keeper prunes the others."""

import pytest
from keeper_unit import Unit, write
from single_backup import reach

import errors
from backup.admin import operations
from backup.catalog.repository import Catalog
from backup.remote.error_map import RemoteError
from keeper.backups import policy
from support import keeper_config

pytestmark = pytest.mark.slow


@pytest.fixture
def unit(etcd, s3, tmp_path, monkeypatch):
    monkeypatch.setattr(policy, "_MIN_LISTING_INTERVAL", 0.0)
    monkeypatch.setattr(policy, "_MAX_LISTING_INTERVAL", 1.0)
    keeper_config.write_secrets(tmp_path, remote=s3.settings)
    made = Unit(etcd, tmp_path, retention="last=1", interval=0.2, verify_every=0)
    yield made
    made.keeper.close()


def take(unit: Unit, etcd, text: str) -> str:
    before = unit.keeper.status.backups.newest
    write(etcd, text)
    return unit.until(lambda s: s.backups.newest != before).backups.newest


def test_pinned_backup_stays_until_unpinned(unit, etcd, s3, tmp_path):
    own = operations.Operations(s3, "here", None, tmp_path / "own", reach(etcd, etcd.endpoint))
    backups = Catalog(s3, "here")
    first = take(unit, etcd, "first")
    _, pin = own.pin(first, "before the upgrade", "etcd/0")
    second, third = take(unit, etcd, "second"), take(unit, etcd, "third")
    unit.until(lambda s: s.folder.count == 2)
    listing = backups.read()
    assert [m.id for m in listing.manifests] == [third, first] and second != first
    assert listing.pins == {first: pin}
    assert listing.problems == ()
    with pytest.raises(errors.BackupError, match=f"unpin-backup backup-id={first}"):
        own.delete(first)
    unlisted = backups.manifest(first)
    with pytest.raises(RemoteError, match="is pinned"):
        backups.delete(unlisted)  # simulate a keeper whose listing is older than the pin
    assert own.unpin(first) == first
    take(unit, etcd, "fourth")
    assert unit.until(lambda s: s.folder.count == 1)
    assert first not in {m.id for m in backups.read().manifests}


def test_pin_of_deleted_backup_is_removed(unit, etcd, s3, tmp_path, monkeypatch):
    own = operations.Operations(s3, "here", None, tmp_path / "own", reach(etcd, etcd.endpoint))
    first = take(unit, etcd, "first")
    folder = s3.child("here/snapshots")
    pin = Catalog.pin

    def late(self: Catalog, *given) -> None:
        for entry in folder.list():
            if entry.name.startswith(first):
                folder.delete(entry.name)
        pin(self, *given)

    monkeypatch.setattr(Catalog, "pin", late)
    with pytest.raises(errors.BackupError, match="before it could be pinned"):
        own.pin(first, "why", "etcd/0")
    assert folder.list() == ()
