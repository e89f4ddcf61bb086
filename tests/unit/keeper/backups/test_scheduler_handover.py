"""A keeper's status after another unit is elected to take backups."""

from __future__ import annotations

import io
import types

import pytest

from backup import archiver_status, keeper_status
from backup.pitr.archive import Segment
from backup.remote.error_map import Kind, RemoteError
from backup.verify import VerificationError
from keeper import host
from machine import processes
from support import memory_store
from support.scheduled_unit import HOUR, Unit

FAILED = "the data differs"


@pytest.fixture
def unit(scheduled: Unit, monkeypatch: pytest.MonkeyPatch) -> Unit:
    started = types.SimpleNamespace(stdin=io.BytesIO(), poll=lambda: None)
    monkeypatch.setattr(processes, "start", lambda *_, **__: started)
    scheduled.reconfigure(interval=HOUR, retention="last=1")
    return scheduled


def test_newer_verified_backup_clears_error(unit):
    memory_store.add(unit.store, 0.02, 10)
    unit.take()
    unit.refusal = VerificationError(FAILED)
    assert FAILED in unit.advance(700).problem_message(unit.now)
    memory_store.add(unit.store, 0.0, 100)
    assert unit.advance(700).problem_message(unit.now) == ""


def test_lost_election_clears_delete_error(unit, monkeypatch):
    def reject(*_):
        raise RemoteError(Kind.READ_ONLY, "no permission")

    memory_store.add(unit.store, 1, 30)
    monkeypatch.setattr(memory_store.Store, "delete", reject)
    assert unit.prune().pruning.delete_error
    unit.etcd.held = False
    assert unit.advance(1).problem_message(unit.now) == ""


def test_base_backups_are_not_reported_as_overdue_for_deletion(unit, monkeypatch):
    monkeypatch.setattr(keeper_status, "_OVERDUE", -1.0)
    memory_store.add(unit.store, 8, 10)  # the base of the oldest recovery point
    memory_store.add(unit.store, 0.0, 100)
    unit.etcd.held = False
    assert unit.advance(120).pruning.overdue == 0


@pytest.mark.parametrize(("resumed", "revisions"), [(11, [10]), (51, [100, 10])])
def test_successor_closes_a_gap_that_it_finds_in_the_archive(unit, resumed, revisions):
    memory_store.add(unit.store, 0.001, 10)
    segment = Segment(7, resumed, 100, unit.now, unit.now, "0" * 32)
    unit.store.put_bytes(f"here/archive/{segment.name}", b"")
    unit.reconfigure(archive_interval=10.0, retention="")
    unit.advance(600)
    assert [each.revision for each in unit.backups] == revisions


@pytest.mark.parametrize(
    "request_", [{"cluster_id": 7, "gap_end": 50}, {"wanted": 1.0}], ids=["gap", "users"]
)
def test_archiver_gets_one_extra_backup(unit, request_):
    memory_store.add(unit.store, 0.001, 10)
    unit.reconfigure(archive_interval=10.0, retention="")
    status = archiver_status.ArchiverStatus(
        **request_ | {"wanted": unit.now * request_.get("wanted", 0)}
    )
    (unit.folder / archiver_status.FILE.path.name).write_text(status.to_json())
    unit.advance(600)
    assert [each.revision for each in unit.backups] == [100, 10]


def test_archiver_restarts_only_if_its_base_goes_back(unit, monkeypatch):
    bases = []

    def start(_config, base, _status):
        bases.append(base.revision)
        return types.SimpleNamespace(has_exited=False, is_replaced=False, stop=lambda: None)

    monkeypatch.setattr(host, "ArchiverProcess", start)
    memory_store.add(unit.store, 0.002, 10)
    deleted = [memory_store.add(unit.store, 0.001, 50)]
    unit.reconfigure(archive_interval=10.0, retention="")
    unit.advance(300)
    deleted.append(memory_store.add(unit.store, 0.0, 90))
    unit.advance(300)
    assert bases == [50]
    for each in deleted:
        memory_store.folder(unit.store).delete(each)
    unit.advance(300)
    unit.advance(300)
    assert bases == [50, 10]


def test_status_is_written_before_hook_is_triggered(unit):
    unit.etcd.held = False
    memory_store.add(unit.store, 1, 10)
    unit.advance(1)
    memory_store.add(unit.store, 0, 100)
    unit.advance(120)
    messages = [each.problem_message(each.at) for each in unit.hooks]
    assert [bool(each) for each in messages] == [True, False]


def test_restarted_keeper_triggers_a_hook_only_if_the_last_one_had_a_problem(unit):
    unit.etcd.held = False
    memory_store.add(unit.store, 1, 10)
    unit.advance(1)
    memory_store.add(unit.store, 0, 100)
    for _ in range(2):
        unit.start()
        unit.advance(120)
        assert [bool(each.problem_message(each.at)) for each in unit.hooks] == [True, False]


def test_status_is_readable_after_pruning(unit):
    memory_store.add(unit.store, 1, 10)
    newest = unit.prune().backups.newest
    status = keeper_status.FILE.at(unit.folder / "status").read()
    assert (status.scheduler.role, status.backups.newest, status.folder.count) == (
        "holder",
        newest,
        1,
    )


def test_shrinking_pruning_backlog_is_not_an_error(unit):
    warning, catalog = "older than backup-retention", memory_store.folder(unit.store)
    backups = [memory_store.add(unit.store, days, 99 - days) for days in range(1, 9)]
    unit.store.locked.append("here/")
    unit.reconfigure(verify_every=0)
    for _ in range(5):
        assert warning not in unit.advance(HOUR, every=600).summary(unit.now)
        unit.store.locked.clear()
        catalog.delete(backups.pop())
        unit.store.locked.append("here/")
    assert warning in unit.advance(3 * HOUR, every=600).summary(unit.now)
