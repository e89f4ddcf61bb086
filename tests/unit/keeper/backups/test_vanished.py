"""Backups that go before their retention ends are reported. Other deletions are not."""

from __future__ import annotations

import pytest

from backup.archiver_status import ArchiverStatus
from backup.catalog.owner import Deletions
from backup.catalog.pins import BackupPin
from backup.catalog.signing import Keys
from backup.continuity import vanished
from backup.pitr.archive import Archive
from backup.remote.settings import RemoteSettings
from keeper.backups.archiver_supervisor import ArchiverSupervisor
from support import memory_store
from support.memory_store import DAY
from support.scheduled_unit import KEYS, Owner


class Site(Owner):
    """Has a backup of each of the last ten days, and takes the next one in a day."""

    def __init__(self, folder, monkeypatch, retention="last=20") -> None:
        super().__init__(folder, monkeypatch)
        self.store.settings = RemoteSettings(config="[s]\ntype = s3\n", path="s:bucket")
        self.configure(retention=retention, interval=DAY)
        for _ in range(10):
            self.now += 1.2 * DAY
            self.etcd.written += 1
            self.advance(1)
        self.ids = [each.id for each in self.backups][::-1]
        assert len(self.ids) == 10

    def remove(self, *parts: str) -> tuple[str, ...]:
        """Delete the objects with such names, and return what is reported three minutes later."""
        for name in [name for name in self.store.objects if any(p in name for p in parts)]:
            del self.store.objects[name]
        return self.advance(180).losses.vanished


@pytest.fixture
def site(tmp_path, monkeypatch) -> Site:
    return Site(tmp_path, monkeypatch)


@pytest.mark.parametrize("suffix", ["", ".db", ".json"])
def test_lost_backup_is_reported_for_a_week(site, suffix):
    hooks = len(site.hooks)
    assert site.remove(site.ids[0] + suffix) == (site.ids[0],)
    assert len(site.hooks) > hooks and site.keeper.status.folder.count == 9
    site.start()
    assert site.advance(1).losses.vanished
    site.now += vanished.REPORTED
    assert not site.advance(1).losses.vanished


def test_overwritten_folder_is_reported(site):
    site.store.objects.update(dict.fromkeys(site.store.objects, b"ransom"))
    status = site.advance(180)
    assert (
        list(status.losses.vanished) == site.ids
        and not status.backups.newest
        and not status.folder.count
    )


def test_archive_is_listed_again_after_a_loss(site, monkeypatch):
    monkeypatch.setattr(ArchiverSupervisor, "ensure", lambda *_: False)
    monkeypatch.setattr(ArchiverSupervisor, "status", ArchiverStatus(at=site.now))
    site.configure(retention="last=20", interval=DAY, archive_interval=10.0)
    site.advance(180)
    listings, list_segments = [], Archive.list_segments
    monkeypatch.setattr(
        Archive, "list_segments", lambda *args: listings.append(args[1:]) or list_segments(*args)
    )
    site.advance(180)
    assert () not in listings, "only pruning lists the segments of all clusters"
    assert site.remove(site.ids[0])
    assert () in listings


def test_backup_that_returns_ends_the_report(site):
    before = dict(site.store.objects)
    assert site.remove(site.ids[3])
    site.store.objects.update(before)
    assert not site.advance(180).losses.vanished


def test_acceptance_covers_only_earlier_losses(site):
    assert site.remove(site.ids[3])
    memory_store.folder(site.store, KEYS).write_deletions(Deletions((), site.now))
    assert not site.advance(180).losses.vanished
    assert site.remove(site.ids[4]) == (site.ids[4],)


@pytest.mark.parametrize(("keys", "reported"), [(KEYS, False), (Keys().rotated(2.0), True)])
def test_only_a_signed_record_excuses_a_deletion(site, keys, reported):
    memory_store.folder(site.store, keys).write_deletions(Deletions((site.ids[3],)))
    assert bool(site.remove(site.ids[3])) is reported


@pytest.mark.parametrize("change", ["pin", "damage"])
@pytest.mark.parametrize(("lost", "reported"), [(1, slice(0)), (2, slice(1, 2))])
def test_later_change_does_not_turn_pruning_into_a_loss(
    tmp_path, monkeypatch, change, lost, reported
):
    """Another unit backs up and prunes, and then the new backup stops counting for retention."""
    site = Site(tmp_path, monkeypatch, "last=10")
    site.now += 60
    new, folder = site.take(), memory_store.folder(site.store, KEYS)
    if change == "pin":
        folder.pin(new.id, BackupPin())
    else:
        folder.write_manifest(new.with_damage(ValueError("its hash differs")))
    assert list(site.remove(*site.ids[:lost])) == site.ids[reported]


def test_shorter_retention_is_not_reported(site):
    site.configure(retention="last=2", interval=DAY)
    site.now += 2 * DAY
    site.etcd.written += 1
    status = site.advance(600)
    assert status.folder.count < 10 and not status.losses.vanished


@pytest.mark.parametrize(
    ("retention", "lost", "reported"),
    [
        ("none", slice(5), False),
        ("none", slice(5, 6), True),  # A rule takes the oldest backups first.
        ("none", slice(10), True),  # A rule is longer than the interval.
        ("last=20", slice(5), True),
    ],
)
def test_expiry_rule_excuses_only_the_oldest_backups(
    tmp_path, monkeypatch, retention, lost, reported
):
    site = Site(tmp_path, monkeypatch, retention)
    assert bool(site.remove(*site.ids[lost])) is reported
