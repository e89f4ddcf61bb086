"""A keeper's status after another unit is elected to take backups."""

from __future__ import annotations

import io
import time
import types
from typing import TYPE_CHECKING

import pytest

from backup import keeper_files, keeper_status
from backup.catalog.signing import Keys
from keeper.backups.archiver_supervisor import ArchiverSupervisor
from keeper.backups.scheduler import BackupScheduler
from machine import processes
from support import keeper_config, memory_store

if TYPE_CHECKING:
    import pathlib

FAILED = "the data differs"


class Follower:
    """The election and etcd, as seen by a unit that is not elected."""

    place = 0
    cluster_id = 7
    leader = 1
    version = "3.5.16"

    def connect(self, *_: object) -> Follower:
        return self

    def run_election(self, *_: object) -> tuple[bool, bool]:
        return False, False

    def take_forged_value(self) -> str:
        return ""

    def elected_member(self) -> str:
        return "etcd-1"

    def status(self, _: str) -> Follower:
        return self

    def members(self, **_: object) -> types.SimpleNamespace:
        return types.SimpleNamespace(members=())

    def auth_enabled(self) -> bool:
        return False

    def revision(self) -> int:
        return 30


@pytest.fixture
def keeper(keeper: BackupScheduler, tmp_path: pathlib.Path) -> BackupScheduler:
    """Return the scheduler of a unit that was elected until now."""
    keeper._config = keeper_config.build(folder=tmp_path, interval=3600.0, retention="last=1")
    keeper._cluster, keeper._election = 7, Follower()  # type: ignore[assignment]
    keeper._update_status(time.time(), role="holder", interval=3600.0)
    return keeper


def poll_once(keeper: BackupScheduler) -> keeper_files.Status:
    """Poll etcd and the remote, and update the status."""
    assert keeper._config
    keeper._listed = 0.0
    keeper._poll(keeper._config, time.time())
    return keeper.status


def test_newer_verified_backup_clears_error(keeper, store):
    memory_store.add(store, 0.02, 10)
    memory_store.add(store, 0.01, 20, verified_at=None)
    keeper._use_listing(memory_store.folder(store).read(), time.time())
    keeper._update_status(time.time(), verification_error=FAILED)
    keeper._use_listing(memory_store.folder(store).read(), time.time())
    assert FAILED in keeper.status.problem_message(time.time()), "no newer backup is verified yet"
    memory_store.add(store, 0.0, 30)
    keeper._use_listing(memory_store.folder(store).read(), time.time())
    assert keeper.status.problem_message(time.time()) == ""


def test_pruning_by_another_unit_clears_error(keeper, store):
    memory_store.add(store, 0.0, 30)
    keeper._update_status(time.time(), delete_error="no permission")
    assert poll_once(keeper).problem_message(time.time()) == ""


def test_base_backups_are_not_reported_as_overdue_for_deletion(keeper, store, monkeypatch):
    monkeypatch.setattr(keeper_status, "_OVERDUE", -1.0)
    memory_store.add(store, 8, 10)  # the base of the oldest recovery point
    memory_store.add(store, 0.0, 30)
    poll_once(keeper)
    assert "backups stay" not in poll_once(keeper).summary(time.time())


def test_pruning_is_due_when_archiver_starts(tmp_path, monkeypatch):
    started = types.SimpleNamespace(stdin=io.BytesIO(), poll=lambda: None)
    monkeypatch.setattr(processes, "start", lambda *_, **__: started)
    found = ArchiverSupervisor(tmp_path / "archive.json")
    base = memory_store.add(memory_store.Store(), 0, 30)
    found.ensure(keeper_config.build(archive_interval=10.0), base)
    assert found.pruning_due


def test_status_is_written_before_hook_is_triggered(keeper, store, tmp_path):
    memory_store.add(store, 1, 10)
    read: list[str] = []
    keeper._trigger_hook = lambda: read.append(
        keeper_files.Status.read(tmp_path / "status").problem_message(time.time())
    )
    poll_once(keeper)
    memory_store.add(store, 0, 30)
    poll_once(keeper)
    assert read == ["The newest backup is 24 h old", ""]


def test_status_is_readable_after_pruning(keeper, store, tmp_path):
    keys = Keys().rotated(time.time())
    old, newest = (memory_store.add(store, days, 10, keys) for days in (1, 0))
    keeper._use_listing(memory_store.folder(store, keys).read().without({old.id}), time.time())
    keeper._update_status(time.time() + 60)
    status = keeper_files.Status.read(tmp_path / "status")
    assert (status.role, status.newest, status.unsigned) == ("holder", newest.id, 0)


def test_shrinking_pruning_backlog_is_not_an_error(keeper, store):
    now, warning = time.time(), "backups are older than backup-retention"
    backups = [memory_store.add(store, days, 99 - days) for days in range(9)]
    for hour in range(5):
        keeper._use_listing(memory_store.folder(store).read(), now + 3600 * hour)
        assert warning not in keeper.status.summary(now + 3600 * hour + 3500)
        memory_store.folder(store).delete(backups.pop())
    for hour in (5, 6, 7):  # one backup is deleted per round, as with object lock
        keeper._use_listing(memory_store.folder(store).read(), now + 3600 * hour)
        memory_store.add(store, 0, 100 + hour)
        keeper._use_listing(memory_store.folder(store).read(), now + 3600 * hour)
        memory_store.folder(store).delete(backups.pop())
    assert warning in keeper.status.summary(now + 3600 * 7)
