"""A store that deletes every object 30 days after it was last written."""

from __future__ import annotations

import json
import time

import pytest

from backup import keeper_files
from backup.catalog.owner import Heartbeat
from backup.catalog.pins import BackupPin
from backup.catalog.write_access import Claimant
from backup.continuity.assessment import Stored, assess
from backup.keeper_status import Status
from backup.remote.error_map import Kind, RemoteError
from backup.remote.settings import RemoteSettings
from keeper.backups.replicator import Replicator
from support import memory_store
from support.memory_store import DAY
from support.scheduled_unit import KEYS, Owner, build_copy_job

OWNER = "here/snapshots/owner.json"
SHARE = RemoteSettings(config="", path="/store")
BUCKET = RemoteSettings(config="[s]\ntype = s3\n", path="s:bucket")
SFTP = RemoteSettings(config="[s]\ntype = sftp\n", path="s:mounted")


def crypt(password: str) -> RemoteSettings:
    wrapper = f"[c]\ntype = crypt\nremote = s:bucket\npassword = {password}\n"
    return RemoteSettings(config=BUCKET.config + wrapper, path="c:")


class ExpiringStore(memory_store.Store):
    may_delete = True

    def put_bytes(self, name: str, data: bytes) -> None:
        super().put_bytes(name, data)
        self.times[self._place + name] = time.time()

    def delete(self, name: str) -> bool:
        if not self.may_delete:
            raise RemoteError(Kind.READ_ONLY, "access denied")
        return super().delete(name)

    def expire(self) -> None:
        for name in [name for name in self.objects if time.time() - self.times[name] > 30 * DAY]:
            del self.objects[name]


class Site(Owner):
    def __init__(self, folder, monkeypatch) -> None:
        super().__init__(folder, monkeypatch)
        self.store, self.copy = ExpiringStore(), ExpiringStore()
        self.catalog = memory_store.folder(self.store, KEYS)
        self.replicator = Replicator(folder / "second" / "copies")
        monkeypatch.setattr(keeper_files.Storage, "copy_root", lambda _: self.copy)
        self.configure(retention="none")

    def wait(self, days: float, writes: int = 1) -> Status:
        """Let time pass and objects expire. Then run the scheduler once."""
        self.now += days * DAY
        self.etcd.written += writes
        self.store.expire()
        return self.advance(1)

    def replicate(self) -> None:
        self.replicator._sync(build_copy_job(self.config, self.store))


@pytest.fixture
def site(tmp_path, monkeypatch) -> Site:
    return Site(tmp_path, monkeypatch)


@pytest.mark.slow
@pytest.mark.parametrize("settings", [BUCKET, SHARE], ids=["bucket", "share"])
@pytest.mark.parametrize("writes", [1, 0], ids=["busy", "idle"])
@pytest.mark.parametrize("may_delete", [True, False])
def test_backups_and_copies_continue_for_a_year(site, settings, writes, may_delete):
    for store in (site.store, site.copy):
        store.settings, store.may_delete = settings, may_delete
    site.configure(retention="last=2 monthly=12" if may_delete else "none")
    for _ in range(53):
        status = site.wait(7, writes)
        assert not status.problem_message(site.now) and (may_delete or not status.losses.vanished)
        assert site.now - status.backups.newest_at < DAY
        site.copy.expire()
        site.replicate()
        for store in (site.store, site.copy):
            assert {OWNER, f"here/snapshots/{status.backups.newest}.db"} <= store.objects.keys()


def test_idle_cluster_writes_an_expired_owner_file_again(site):
    first = site.wait(0).backups.newest
    del site.store.objects[OWNER]
    assert site.wait(0.1, writes=0).backups.newest == first and OWNER in site.store.objects


@pytest.mark.parametrize("settings", [BUCKET, crypt("same")], ids=["bucket", "crypt"])
@pytest.mark.parametrize("retention", ["none", "last=2"])
def test_bucket_that_expired_while_the_cluster_was_off_is_refilled(site, settings, retention):
    site.configure(retention=retention)
    site.store.settings = settings
    site.wait(0)
    site.start()
    status = site.wait(45)
    assert site.revisions() == [site.etcd.written] and not status.problem_message(site.now)
    assert bool(status.losses.vanished) is (retention != "none")
    assert not site.wait(8).losses.vanished


@pytest.mark.parametrize(
    ("before", "after"), [(SHARE, SHARE), (SFTP, SFTP), (crypt("right"), crypt("typo"))]
)
def test_empty_folder_that_may_be_the_wrong_place_gets_nothing(site, before, after):
    site.store.settings = before
    site.wait(0)
    site.store.settings = after
    site.reconfigure(remote=after.fingerprint)
    assert site.wait(45).folder.mismatch == "missing" and not site.store.objects


def test_share_that_is_unmounted_just_before_an_upload_is_noticed(site, monkeypatch):
    site.wait(0)
    take = site.take
    monkeypatch.setattr(site, "take", lambda: site.store.objects.clear() or take())
    site.wait(1)
    assert site.wait(1).folder.mismatch == "missing" and OWNER not in site.store.objects


def test_folder_that_stopped_release_1_1_is_used_again(site):
    oldest, *_ = (site.wait(10).backups.newest for _ in range(3))
    (memory,) = (site.folder / "folders").iterdir()
    memory.write_text(json.dumps({"oldest": oldest, "verified": True}))
    site.start()
    assert not site.wait(11).folder.mismatch and site.revisions()[0] == site.etcd.written


def test_folder_of_the_first_release_gets_an_owner_and_a_signed_backup(site):
    """Its backups are unsigned, so they are never verified, and nothing else clears an error."""
    memory_store.add(site.store, 0, site.etcd.written, verified_at=None)
    site.keeper._publisher.update("verification", verification_error="interrupted")
    status = site.wait(0, writes=0)
    assert status.verification.verified_id and not status.problem_message(site.now)
    assert not any(site.wait(10).folder.mismatch for _ in range(8)) and OWNER in site.store.objects


def test_previous_owner_does_not_regain_its_folder_when_the_owner_file_expires(site):
    memory_store.add(site.store, 0, 10)
    site.catalog.write_heartbeat(Heartbeat(site.now, 120.0))
    previous = Claimant("etcd", "model", "01234567", "other token")
    assert assess(Stored("model-01234567/etcd", site.catalog.read()), previous, 8).denial


def test_pin_outlives_its_backup_and_keeps_the_copy(site):
    site.configure(retention="last=1")
    pinned = site.wait(0).backups.newest
    site.catalog.pin(pinned, BackupPin("audit", "etcd/0", site.now))
    site.store.times[f"here/snapshots/{pinned}.pin.json"] -= DAY  # Objects expire in any order.
    for days in (0, 10, 10, 9.5):
        site.wait(days)
        site.replicate()
    assert pinned in site.catalog.read().pins
    for days in (10, 10, 15):
        site.wait(days)
        site.replicate()
    assert pinned in memory_store.ids(site.copy) and not site.catalog.read().pins


def test_pin_is_renewed_although_the_keeper_restarts_and_writes_fail(site, monkeypatch):
    pinned = site.wait(0).backups.newest
    site.catalog.pin(pinned, BackupPin("audit", "etcd/0", site.now))
    name, put = f"here/snapshots/{pinned}.pin.json", ExpiringStore.put_bytes

    def reject_pins(store, name, data):
        if name.endswith(".pin.json"):
            raise RemoteError(Kind.SERVER, "try later")
        put(store, name, data)

    site.start()
    with monkeypatch.context() as patch:
        patch.setattr(ExpiringStore, "put_bytes", reject_pins)
        site.wait(0.6)
    site.wait(0.05)
    assert site.now - site.store.times[name] < 120
    site.now += 0.6 * DAY
    site.start()
    site.wait(0)
    assert site.now - site.store.times[name] < 120


def test_revert_marker_does_not_expire(site):
    site.store.settings = BUCKET
    site.wait(0)
    site.wait(1, writes=-50)
    assert {site.wait(10, writes=100).folder.mismatch for _ in range(37)} == {"reverted"}


def test_second_history_is_not_copied_after_the_primary_has_expired(site):
    site.store.settings = BUCKET
    site.wait(0)
    site.replicate()
    memory_store.folder(site.copy).mark_reverted(7)
    site.wait(45, writes=-50)
    with pytest.raises(RemoteError, match="back in time"):
        site.replicate()
