"""The keeper's problems reach the unit's status, and outdated problems do not."""

from __future__ import annotations

import time

import pytest

import background
import errors
from backup import archiver_status, keeper_files, keeper_status
from keeper import reporting
from keeper.archiver.start import Base
from keeper.backups.archiver_supervisor import ArchiverSupervisor
from machine import juju_exec, processes
from support import dead_process, keeper_config, memory_store, state_files
from support.any_record import replace


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    declared = keeper_status.FILE, archiver_status.FILE, reporting.TASKS_FILE, reporting.REQUESTED
    state_files.redirect(monkeypatch, tmp_path, *declared)
    monkeypatch.setattr(background, "_tasks", {})
    monkeypatch.setattr(background, "_MIN_FAILING_TIME", 0.0)


def test_failed_trigger_is_retried(tmp_path, monkeypatch):
    monkeypatch.setattr(juju_exec.WAKE, "path", tmp_path / "missing" / "wake")
    hooks = reporting.HookTrigger()
    hooks.request()
    with pytest.raises(errors.ToolError):
        hooks.deliver()
    juju_exec.WAKE.path.parent.mkdir()
    hooks.deliver()
    assert juju_exec.WAKE.exists()


def test_failing_task_triggers_hook_at_start_and_end():
    task, shown = background.Task("fencing"), []
    for attempt in range(6):
        task.record_failure(f"error {attempt}")
        reporting.report_failures(lambda: shown.append(reporting.task_problem()))
    task.record_success()
    reporting.report_failures(lambda: shown.append(reporting.task_problem()))
    assert len(shown) == 2 and "fencing: error 2" in shown[0] and shown[1] == ""


def test_status_of_previous_generation_is_ignored():
    now = time.time()
    status = keeper_config.healthy_status(now)
    failing = replace(status, generation=1, error="no quorum", failures=9)
    keeper_status.FILE.path.write_text(failing.to_json())
    archiver_status.FILE.path.write_text(
        archiver_status.ArchiverStatus(at=now, waiting_since=1.0).to_json()
    )
    keeper_files.INPUTS.write(keeper_config.inputs(keeper_config.build(generation=1)))
    assert reporting.backup_problem(now)
    keeper_files.INPUTS.write(keeper_config.inputs(keeper_config.build(generation=2)))
    assert reporting.backup_problem(now) == ""
    assert reporting.backup_problem(now + 600), "a keeper that is stuck must not look healthy"


def crash_archiver(monkeypatch, times: int) -> ArchiverSupervisor:
    monkeypatch.setattr(processes, "start", dead_process.KilledProcess)
    supervisor = ArchiverSupervisor(archiver_status.FILE.path)
    base = memory_store.add(memory_store.Store(), 0, 30)
    for _ in range(times + 1):
        supervisor.ensure(keeper_config.build(archive_interval=10.0), Base.from_manifest(base))
    return supervisor


def test_crashing_archiver_is_reported_until_stopped(monkeypatch):
    supervisor = crash_archiver(monkeypatch, 3)
    assert background.failures()["archiver"]
    supervisor.close()
    assert not background.failures()["archiver"]


def test_archiver_exit_does_not_report_outdated_lag(monkeypatch):
    old = archiver_status.ArchiverStatus(
        at=time.time() - 3600, waiting_since=1.0, error="no quorum"
    )
    archiver_status.FILE.path.write_text(old.to_json())
    crash_archiver(monkeypatch, 1)
    assert archiver_status.FILE.read().problem_message(time.time()) == ""
    assert "no quorum" not in archiver_status.FILE.read().error
