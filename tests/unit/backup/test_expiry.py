"""What expires in a folder that was inherited, or whose cluster was replaced."""

from __future__ import annotations

import time

import pytest

from backup.catalog.owner import FolderOwner, RetentionOptions
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.continuity import expiry
from backup.continuity.assessment import Stored, assess
from backup.pitr.archive import Segment
from support import memory_store
from support.any_record import replace

DAY = memory_store.DAY
OLD_KEYS, NEW_KEYS = Keys().rotated(1.0), Keys().rotated(2.0)
OLD = Claimant("etcd", "prod", "01234567", "old", retention=RetentionOptions("last=3", 30 * DAY))
HEIR = replace(OLD, token="new", continues="7", retention=RetentionOptions("last=1", DAY))


class Folder:
    """Four daily backups of cluster 7, and an heir whose cluster is 8."""

    def __init__(self, monkeypatch, owner=OLD) -> None:
        self.now, self.store, self.heir = time.time(), memory_store.Store(), HEIR
        monkeypatch.setattr(time, "time", lambda: self.now)
        for days in (4, 3, 2, 1):
            memory_store.add(self.store, days, 50 - 10 * days, OLD_KEYS, token="old")
        self.catalog = memory_store.folder(self.store, NEW_KEYS)
        self.catalog.write_owner(owner.to_owner(7))
        self.claim()
        memory_store.add(self.store, 0, 1000, NEW_KEYS, cluster_id=8, token="new")

    def assess(self, segments=()):
        return assess(Stored("here", self.catalog.read(), segments), self.heir, 8)

    def claim(self, **changes) -> None:
        self.heir = replace(self.heir, **changes)
        self.catalog.write_owner(self.assess().owner_record)

    def expired_after(self, days) -> list[int]:
        self.now += days * DAY
        found = self.assess()
        ids = expiry.find_backups(found, self.now)
        return sorted(each.revision for each in found.listing.manifests if each.id in ids)


@pytest.fixture
def folder(monkeypatch) -> Folder:
    return Folder(monkeypatch)


def test_replaced_cluster_keeps_every_backup_for_a_week(folder):
    assert folder.expired_after(6.9) == []
    assert folder.expired_after(0.2) == [10, 20]


def test_late_copy_does_not_start_the_week_again(folder):
    replaced = folder.assess().owner_record.earlier
    folder.now += 6 * DAY
    copies = memory_store.Store()
    memory_store.add(copies, 8, 40, NEW_KEYS, token="new")
    listing = memory_store.folder(copies, NEW_KEYS).read()
    found = assess(Stored("here", listing, secondary=True, replaced=replaced), folder.heir, 8)
    assert [each.replaced_at for each in found.owner_record.earlier] == [replaced[0].replaced_at]


def test_inherited_retention_ends_when_the_operator_sets_another(folder):
    assert "last=3" in expiry.describe_inherited(folder.assess())
    folder.claim(retention=RetentionOptions("last=2", DAY))
    folder.claim(retention=HEIR.retention)
    assert folder.expired_after(8) == [10, 20, 30, 40]
    assert expiry.describe_inherited(folder.assess()) == ""


def test_refused_option_is_no_new_retention(folder):
    folder.claim(retention=None)
    assert folder.expired_after(8) == []
    folder.claim(retention=HEIR.retention)
    assert folder.expired_after(0) == [10, 20]


def test_each_option_is_inherited_on_its_own(folder):
    segments = [Segment(7, 11, 20, folder.now - 4 * DAY, folder.now - 3 * DAY, "0" * 32)]
    folder.claim(retention=RetentionOptions("last=2", DAY))
    folder.now += 8 * DAY
    assert expiry.plan_archive(folder.assess(segments), folder.now).old == ()
    folder.claim(retention=RetentionOptions("last=2", 2 * DAY))
    assert expiry.plan_archive(folder.assess(segments), folder.now).old == tuple(segments)


def test_owner_that_recorded_no_retention_loses_no_backup(monkeypatch):
    """The heir's own backups still expire."""
    folder = Folder(monkeypatch, replace(OLD, retention=None))
    memory_store.add(folder.store, 0, 1001, NEW_KEYS, cluster_id=8, token="new")
    assert folder.expired_after(400) == [1000]


def test_only_the_last_backups_on_demand_stay_for_a_week(folder):
    for revision in range(1001, 1008):
        memory_store.add(folder.store, 0, revision, NEW_KEYS, cluster_id=8, on_demand=True)
    assert folder.expired_after(6.9) == [1000, 1001, 1002]
    assert 1004 in folder.expired_after(0.2)


def test_owner_record_survives_storage(folder):
    record = folder.assess().owner_record
    assert record.earlier and FolderOwner.from_json(record.to_json()) == record
