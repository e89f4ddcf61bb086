"""The last writes of a cluster whose units are all removed, with real etcd and rclone."""

import logging
import time

import archive_site
import backup_parts as parts
import pytest

from backup import keeper_files
from backup.catalog.repository import Catalog
from backup.catalog.write_access import Claimant
from backup.remote import rclone
from cluster.model.unit_record import Fault
from cluster.model.view import Service
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from etcd.faults import fault_reports
from etcd.server import service
from etcd.storage import bbolt
from hook.backups import last_writes, related_remote
from hook.backups.sources import RestoreSources
from support import keeper_config, state_files
from support.any_record import replace

pytestmark = pytest.mark.slow


class Unit:
    """A unit whose etcd is a child process instead of a systemd service."""

    def __init__(self, site: archive_site.Site, monkeypatch) -> None:
        self.site, self.member, self.shown = site, site.member, []
        self.root = DataRoot(site.folder)
        self.running = True
        monkeypatch.setattr(service, "stop", self._stop)
        monkeypatch.setattr(
            service, "state", lambda: Service.RUNNING if self.running else Service.STOPPED
        )
        monkeypatch.setattr(DataRoot, "stamp", lambda _: Stamp(archive_site.TOKEN, 1, None))

    def _stop(self, **_) -> None:
        if self.running:
            self.member.stop()
            self.root.current.mkdir()
            self.member.config.data_dir.rename(self.root.etcd_dir)
        self.running = False

    def put(self) -> int:
        return self.site.online.put("/key", "value")

    def remove(self, **changes) -> None:
        config = replace(self.site.config, application="etcd", **changes)
        keeper_files.update(keeper_files.INPUTS, optional_config=config)
        last_writes.save_before_removal(self.shown.append)

    def use(self, remote: rclone.Remote) -> None:
        keeper_config.write_secrets(self.site.folder, remote=remote.settings)

    def backups(self) -> list[int]:
        return [each.revision for each in self.site.catalog.read().manifests]

    def restore_latest(self) -> int:
        """Build the data that `restore time=latest` would, and return its revision."""
        source = RestoreSources(self.site.backups).select(time="latest").detail
        with bbolt.File(self.site.snapshot_of(source)) as file:
            return bbolt.revision(file)

    def objects(self) -> dict:
        found = (self.site.folder / "disk").rglob("*")
        return {each: each.read_bytes() for each in found if each.is_file()}


@pytest.fixture
def unit(tmp_path, authority, local, monkeypatch):
    shared = last_writes.DEADLINE, related_remote.FILE, fault_reports.DATA
    state_files.redirect(monkeypatch, tmp_path, *shared)
    monkeypatch.setattr(keeper_files, "FOLDERS", tmp_path / "folders")
    site = archive_site.Site(tmp_path, authority, local)
    site.online.put("/first", "x")
    yield Unit(site, monkeypatch)
    site.close()


def warnings(caplog) -> list[str]:
    return [each.getMessage() for each in caplog.records if each.levelno >= logging.WARNING]


def test_tail_of_the_archive_is_enough(unit, caplog):
    base = unit.site.back_up()
    last = unit.put()
    unit.remove()
    assert unit.backups() == [base.revision] and unit.restore_latest() == last
    assert not warnings(caplog)


@pytest.mark.parametrize("cause", ["no archive", "no backup", "compaction", "new user"])
def test_backup_is_stored_if_the_tail_is_not_enough(unit, caplog, cause):
    if cause != "no backup":
        unit.site.back_up()
    last = [unit.put() for _ in range(3)][-1]
    if cause == "compaction":
        unit.site.etcdctl("compact", "--physical", str(last))
    if cause == "new user":
        unit.site.etcdctl("user", "add", "--no-password", "alice")
    unit.remove(archive_interval=0.0 if cause == "no archive" else 1.0)
    manifest, _ = unit.site.operations.verify("latest")
    assert manifest.revision == last and manifest.members == (unit.member.config.name,)
    assert not warnings(caplog)


@pytest.mark.parametrize("archive_interval", [0.0, 1.0])
def test_unit_that_has_nothing_new_stores_nothing(unit, caplog, archive_interval):
    unit.site.back_up()
    before = unit.objects()
    unit.remove(archive_interval=archive_interval)
    assert unit.objects() == before and not warnings(caplog)


def test_member_without_quorum_saves_its_writes(unit, tmp_path, authority, caplog):
    (tmp_path / "pair").mkdir()
    pair = parts.cluster(tmp_path / "pair", authority, 2, heartbeat_ms=100, election_ms=1000)
    unit.member = pair[0]
    try:
        with pair[0].client() as client:
            last = client.put("key", "value")
        pair[1].stop()
        unit.remove()
    finally:
        for each in pair:
            each.stop()
    assert unit.backups() == [last] and not warnings(caplog)


@pytest.mark.parametrize(("fault", "limit"), [("mute", 2.0), ("refuse", 8.0)])
def test_failing_store_delays_the_removal_once_until_the_limit(
    unit, s3_server, bucket, proxy, caplog, monkeypatch, fault, limit
):
    monkeypatch.setattr(last_writes, "TIME_LIMIT", limit)
    proxy.fault = fault
    remote = rclone.Remote(parts.s3_settings(bucket, proxy.port, s3_server.ca))
    unit.use(remote)
    began = time.monotonic()
    unit.remove()
    assert limit <= time.monotonic() - began < limit + 5
    assert remote.location in unit.shown[0] and "were not saved" in warnings(caplog)[-1]
    unit.shown.clear()
    unit.remove()
    assert not unit.shown


def test_upload_is_retried_until_the_store_is_back(unit, tmp_path, monkeypatch):
    unit.site.back_up()
    last = unit.put()
    (tmp_path / "disk").rename(tmp_path / "away")
    (tmp_path / "disk").write_text("a file in place of the remote's folder")

    class Repairing(list):
        def append(self, status: str) -> None:
            if "Retrying" in status:
                (tmp_path / "disk").unlink()
                (tmp_path / "away").rename(tmp_path / "disk")

    unit.shown = Repairing()
    unit.remove()
    assert unit.restore_latest() == last


def test_hook_after_a_killed_hook_continues(unit):
    last = unit.put()
    service.stop()
    last_writes.DEADLINE.write(time.monotonic() + 60)
    keeper_files.update(keeper_files.INPUTS, optional_config=unit.site.config)
    last_writes.save_before_removal(print, only_if_running=True)
    assert unit.backups() == [last]


def test_member_that_has_left_a_living_cluster_stores_nothing(unit):
    service.stop()
    keeper_files.update(keeper_files.INPUTS, optional_config=unit.site.config)
    last_writes.save_before_removal(print, only_if_running=True)
    assert not unit.objects()


@pytest.mark.parametrize(("age", "is_saved"), [(0.0, True), (related_remote.GRACE + 1, False)])
def test_remote_of_a_removed_relation_is_used_only_briefly(unit, monkeypatch, age, is_saved):
    related_remote.FILE.write(related_remote.Target(unit.site.remote.settings, archives=True))
    related_remote.record_removal()
    monkeypatch.setattr(related_remote, "GRACE", related_remote.GRACE - age)
    unit.remove(remote="", archive_interval=0.0)
    assert bool(unit.objects()) is is_saved
    related_remote.record_removal()
    assert related_remote.FILE.exists() is is_saved


@pytest.mark.parametrize("changes", [{"interval": 0.0}, {"takeover": True}])
def test_drill_and_takeover_change_nothing(unit, changes):
    unit.remove(**changes)
    assert not unit.objects() and unit.running


@pytest.mark.parametrize("cause", ["another owner", "diverged", "replaced"])
def test_data_that_must_not_be_the_newest_is_not_stored(unit, caplog, cause):
    site = unit.site
    if cause == "another owner":
        Catalog(site.remote, archive_site.FOLDER).write_owner(Claimant("other").to_owner(7))
    elif cause == "diverged":
        fault_reports.DATA.write(fault_reports.FaultReport(fault=Fault.DIVERGED))
    else:
        site.catalog.update_manifest(replace(site.back_up(), cluster_id=7, generation=2))
    before = unit.objects()
    unit.remove()
    assert unit.objects() == before and "were not saved" in warnings(caplog)[-1]
