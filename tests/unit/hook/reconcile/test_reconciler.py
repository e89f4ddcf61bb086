"""Tests for the driver of the planner loop."""

from __future__ import annotations

import time
import types
from typing import Any

import ops
import pytest

import errors
from cluster import loop
from cluster import plan as planner
from cluster.model import steps
from cluster.model.unit_record import Failure
from cluster.model.view import Etcd
from cluster.plan import Plan
from etcd.datadir.stamp import Stamp
from etcd.server.first_start import StartError
from hook.context import local_state, repair_log
from hook.reconcile import driver
from hook.reconcile.driver import Reconciler, RemovalBlockedError
from hook.restore import sharing
from support import fake_unit
from unit.cluster.views import record

TOKEN = "0" * 32


class Hook:
    """A unit whose planner always returns the same plan, and the effects of its hook."""

    def __init__(self, node: fake_unit.Unit, monkeypatch: pytest.MonkeyPatch) -> None:
        self.node = node
        self.monkeypatch = monkeypatch
        self.juju: Any = types.SimpleNamespace(status=None)
        self.scheduled: list[float] = []
        node.peers.read_at = time.monotonic()
        node.schedule_reconcile = node.schedule_reconcile_exactly = self.scheduled.append

    def run(self, plan: Plan, do: Any = lambda *_: None) -> Plan:
        """Reconcile, with `do` in place of the execution of each step."""
        self.monkeypatch.setattr(planner, "plan", lambda _: plan)
        observer: Any = types.SimpleNamespace(
            build_view=lambda **_: types.SimpleNamespace(
                now=5.0, me="etcd/0", generation=None, etcd=Etcd()
            )
        )
        executor = fake_unit.executor(self.node)
        self.monkeypatch.setattr(executor, "do", do)
        return Reconciler(self.node, observer, executor, self.juju).reconcile()[0]


@pytest.fixture
def hook(tmp_path, monkeypatch: pytest.MonkeyPatch) -> Hook:
    monkeypatch.setattr(local_state, "STATE_DIR", tmp_path / "state")
    monkeypatch.setattr(local_state.TIMERS_FILE, "path", tmp_path / "since.json")
    monkeypatch.setattr(driver.install, "await_install", lambda: None)
    monkeypatch.setattr(driver.systemd, "service_has_cgroup", lambda _: False)
    monkeypatch.setattr(loop, "LEAVE_WAIT", 0.05)
    return Hook(fake_unit.create(tmp_path, event=object()), monkeypatch)


WAITS = Plan(
    (steps.ScheduleReconcile(1.0),), planner.State.LEAVING, "leaving the cluster; it waits"
)


def test_blocked_removal_fails_hook(hook):
    hook.node.peers.dying = True
    with pytest.raises(RemovalBlockedError, match="it waits"):
        hook.run(WAITS)
    assert hook.juju.status == ops.MaintenanceStatus(WAITS.message)
    assert hook.node.peers.published is None
    assert hook.scheduled[-1] == loop.RETRY_DELAY


@pytest.mark.parametrize("error", [StartError("read-only"), OSError(30, "", "/data")])
def test_failed_first_start_blocks_and_can_be_repeated(hook, error):
    def fail(_: object) -> None:
        fake_unit.executor(hook.node).record_started(1)
        raise error

    plan = hook.run(Plan((steps.Bootstrap(record(0)),), planner.State.BOOTSTRAPPING, ""), fail)
    assert plan.state is planner.State.DOWN
    assert "read-only" in plan.message
    assert hook.node.peers.published.progress.last_started == 0
    assert hook.scheduled[-1] == planner.SLOW


@pytest.mark.parametrize("has_data", [False, True])
def test_failed_first_start_deletes_only_an_unused_directory(hook, has_data):
    def fail(_: object) -> None:
        folder = hook.node.root.create_current(Stamp(TOKEN, 1, None, "etcd-0"))
        if has_data:
            (folder / "file").write_text("data")
        raise StartError("the port is in use")

    hook.run(Plan((steps.Bootstrap(record(0)),), planner.State.BOOTSTRAPPING, ""), fail)
    assert hook.node.root.current.exists() is has_data


@pytest.mark.parametrize("message", ["no room for it", ""])
def test_failed_bootstrap_step_is_published(hook, message):
    def fail(_: object) -> None:
        fake_unit.executor(hook.node).record_started(1)
        raise errors.DataError(message)

    plan = Plan((steps.Adopt(TOKEN),), planner.State.HEALTHY, "")
    assert (message or "DataError") in hook.run(plan, fail).message
    assert hook.node.peers.published.progress.failure == Failure(TOKEN, message)
    assert (
        hook.node.peers.published.progress.last_started
        == hook.node.local_state.read_counters()["begun"]
        == 0
    )


def test_boundary_callback_runs_before_and_after_each_step(hook, monkeypatch):
    seen: list[str] = []
    monkeypatch.setattr(driver, "boundary", lambda when, _: seen.append(when))
    hook.run(WAITS, lambda _: seen.append("done"))
    assert seen == ["before", "done", "after"]


def test_unexpected_error_fails_hook(hook):
    def broken(_: object) -> None:
        raise KeyError

    with pytest.raises(KeyError):
        hook.run(WAITS, broken)


@pytest.mark.parametrize("running", [True, False])
def test_running_file_share_is_stopped_if_unused(hook, monkeypatch, running):
    reviewed: list[object] = []
    monkeypatch.setattr(
        driver.systemd, "service_has_cgroup", lambda name: running and "share" in name
    )
    monkeypatch.setattr(sharing, "stop_share_if_unused", reviewed.append)
    hook.run(WAITS)
    assert len(reviewed) == running


@pytest.mark.parametrize("succeeds", [True, False])
def test_completed_repair_is_recorded(hook, succeeds: bool):
    def do(_: object) -> None:
        if not succeeds:
            raise errors.ToolError("systemctl failed")

    plan = Plan((steps.Restart(hung=True), *WAITS.steps), planner.State.DEGRADED, "")
    hook.run(plan, do)
    assert [each.kind for each in repair_log.read()] == ["restart"] * succeeds
