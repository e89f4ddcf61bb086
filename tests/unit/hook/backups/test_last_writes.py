"""Which data a removed or restored unit uploads, and to where.

Reading a member's database and building segments are faked. `test_last_backup.py` has real ones.
"""

from __future__ import annotations

import time

import pytest

from backup import create, keeper_files, keeper_status
from backup.catalog.owner import FolderOwner
from backup.catalog.signing import Keys
from backup.pitr import tail
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from backup.remote.settings import RemoteSettings
from cluster.model.unit_record import Fault
from cluster.model.view import Service
from etcd.changelog.auth import AuthState
from etcd.datadir import stamp as stamps
from etcd.datadir.retained import RetainedData
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from etcd.faults import fault_reports
from etcd.server import service
from hook.backups import last_writes, related_remote
from support import keeper_config, memory_store, state_files

KEYS = Keys().rotated(1.0)
STAMP = Stamp("t", 1, 7)
FOREIGN = Stamp("t", 1, 7, wal_metadata=stamps.UNKNOWN)


class Member:
    """A running member at revision 20, whose folder has a backup of revision 10.

    Attributes:
        uploads: `tail` or `backup` for each upload.
        failures: how many more uploads fail.
    """

    def __init__(self, folder, monkeypatch) -> None:
        self.folder, self.store = folder, memory_store.Store()
        self.running, self.stamp, self.closed = True, STAMP, False
        self.held = create.StoppedMember(7, 20, AuthState(0, False))
        self.uploads: list[str] = []
        self.failures = 0
        shared = last_writes.DEADLINE, related_remote.FILE, fault_reports.DATA, keeper_status.FILE
        state_files.redirect(monkeypatch, folder, *shared)
        keeper_config.write_secrets(folder, keys=KEYS)
        memory_store.add(self.store, 1, 10, KEYS)
        for owner, name, fake in (
            (keeper_files.Storage, "root", lambda _: self.store),
            (keeper_files, "OUTBOX", folder / "outbox"),
            (rclone, "Remote", lambda _: self.store),
            (service, "state", lambda: Service.RUNNING if self.running else Service.STOPPED),
            (service, "stop", lambda **_: setattr(self, "running", False)),
            (DataRoot, "stamp", lambda _: self.stamp),
            (DataRoot, "blocks_clients", lambda _: self.closed),
            (create, "read_stopped", lambda _: self.held),
            (create, "back_up_stopped", self._back_up),
            (tail, "archive_missing_revisions", self._archive_tail),
            (tail, "warn_about_log", lambda _: None),
            (time, "sleep", lambda _: None),
        ):
            monkeypatch.setattr(owner, name, fake)

    def _upload(self, kind: str) -> None:
        if self.failures:
            self.failures -= 1
            raise RemoteError(error_map.Kind.UNREACHABLE, "the store is down")
        self.uploads.append(kind)

    def _back_up(self, *_):
        self._upload("backup")
        return memory_store.add(self.store, 0, self.held.revision, KEYS)

    def _archive_tail(self, *arguments) -> int:
        segments = arguments[-1] / tail.SEGMENTS / "7"
        segments.mkdir(parents=True)
        (segments / "last.seg").touch()
        self._upload("tail")
        return self.held.revision

    def configure(self, **changes) -> None:
        options = {"interval": 60.0, "archive_interval": 10.0, "keys": KEYS.fingerprint}
        options |= {"application": "etcd", "model": "m", "model_uuid": "u"}
        config = keeper_config.build(folder=self.folder, **options | changes)
        keeper_files.update(keeper_files.INPUTS, optional_config=config)

    def remove(self, *, only_if_running: bool = False, **changes) -> list[str]:
        self.configure(**changes)
        last_writes.save_before_removal(lambda _: None, only_if_running=only_if_running)
        return self.uploads

    def replace(self, **changes) -> list[str]:
        self.configure(**changes)
        last_writes.archive_replaced(RetainedData(self.folder, self.stamp, "", ""))
        return self.uploads


@pytest.fixture
def member(tmp_path, monkeypatch) -> Member:
    return Member(tmp_path, monkeypatch)


def test_member_is_stopped_and_its_tail_is_saved_once(member):
    assert member.remove() == ["tail"] and not member.running
    assert member.remove() == ["tail"]


def test_crashed_member_is_saved_unless_its_cluster_continues(member):
    member.running = False
    assert member.remove(only_if_running=True) == []
    assert member.remove() == ["tail"]


def test_backup_is_stored_without_an_archive_in_a_claimed_folder(member):
    assert member.remove(archive_interval=0.0) == ["backup"]
    assert memory_store.folder(member.store).read().owner.application == "etcd"


def test_changed_users_need_a_backup(member):
    member.held = member.held._replace(auth=AuthState(5, True))
    assert member.remove() == ["backup"]


def test_nothing_is_stored_if_the_backup_has_everything(member):
    member.held = member.held._replace(revision=10)
    assert member.remove() == []


def test_upload_is_retried(member):
    member.failures = 2
    assert member.remove() == ["tail"]


@pytest.mark.parametrize("changes", [{"interval": 0.0}, {"takeover": True}], ids=str)
def test_drill_and_takeover_leave_the_member_alone(member, changes):
    assert member.remove(**changes) == [] and member.running


@pytest.mark.parametrize("fault", [Fault.DIVERGED, Fault.DISPUTED])
def test_data_in_doubt_is_not_stored(member, fault):
    fault_reports.DATA.write(fault_reports.FaultReport(fault))
    assert member.remove() == []


@pytest.mark.parametrize(("name", "value"), [("stamp", FOREIGN), ("closed", True)])
def test_data_that_clients_did_not_write_is_not_stored(member, name, value):
    setattr(member, name, value)
    assert member.remove() == []


def test_denied_application_writes_nothing(member):
    member.store.objects.clear()
    memory_store.add(member.store, 0, 10, Keys().rotated(2.0), cluster_id=8, token="other")
    memory_store.folder(member.store).write_owner(FolderOwner("other", "m", "u", "8", "other"))
    before = dict(member.store.objects)
    assert member.remove() == [] and member.store.objects == before


def test_unit_that_missed_a_restore_stores_no_backup(member):
    memory_store.add(member.store, 0, 10**9, KEYS, cluster_id=8, generation=2, token="new")
    assert member.remove(archive_interval=0.0) == []


@pytest.mark.parametrize(("age", "uploads"), [(60.0, ["tail"]), (related_remote.GRACE + 1, [])])
def test_removed_relation_is_used_only_briefly(member, monkeypatch, age, uploads):
    settings = RemoteSettings(config="[s3]\ntype = s3\n", path="s3:bucket")
    related_remote.FILE.write(related_remote.Target(settings, archives=True))
    related_remote.record_removal()
    later = time.monotonic() + age
    monkeypatch.setattr(time, "monotonic", lambda: later)
    assert member.remove(remote="") == uploads
    related_remote.record_removal()
    assert related_remote.FILE.exists() == bool(uploads)


def test_replaced_cluster_is_archived(member):
    assert member.replace() == ["tail"]


def test_replaced_cluster_waits_in_the_outbox_while_the_store_is_down(member):
    member.failures = 1
    assert member.replace() == [] and (keeper_files.OUTBOX / "7/last.seg").exists()


@pytest.mark.parametrize("cause", ["denied", "foreign", "off"])
def test_replaced_cluster_is_not_archived_without_the_right_to(member, cause):
    keeper_status.FILE.write(keeper_config.status(write_denial="denied" * (cause == "denied")))
    member.stamp = FOREIGN if cause == "foreign" else STAMP
    assert member.replace(interval=0.0 if cause == "off" else 60.0) == []
