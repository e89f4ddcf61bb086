"""Tests for `hook.run`: leadership during slow hooks, observability and retries."""

from __future__ import annotations

import contextlib
import dataclasses
import pathlib
import threading
import types
from typing import TYPE_CHECKING, Any

import charm_context
import ops
import pytest
from ops import testing

from backup import keeper_files
from cluster import leadership, plan
from cluster.model import steps
from cluster.model.view import RestartLock, Unit
from etcd.release import install
from hook import prepare_wait, run
from hook.backups.manager import Problem
from hook.certificates import operator_clients
from hook.certificates.manager import CertificateStatus
from hook.context import config_rollout
from hook.lifecycle import admin_command
from hook.lifecycle.admin_command import AdminConfig
from hook.reconcile.driver import Reconciler
from relations.peer import databags, goal_state
from support import fake_unit

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    import charm


@pytest.fixture
def leader(monkeypatch: pytest.MonkeyPatch) -> Iterator[charm.EtcdCharm]:
    """Yield the charm of the Juju leader."""
    monkeypatch.setattr(admin_command, "ensure", lambda *_: False)
    monkeypatch.setattr(AdminConfig, "from_node", lambda _: None)
    state = testing.State(relations=[testing.PeerRelation("cluster")], leader=True)
    context = charm_context.context()
    with context(context.on.update_status(), state) as manager:
        assert manager.charm.peers.generation() is None
        yield manager.charm


@pytest.fixture
def wait(monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    """Return a function that takes longer than Juju guarantees leadership for."""
    now, asked = [100.0], threading.Event()
    monkeypatch.setattr(leadership, "LEASE", 0.03)
    monkeypatch.setattr(goal_state, "is_leader", lambda: asked.set() or True)
    monkeypatch.setattr(databags.time, "monotonic", lambda: now[0])

    def passes() -> None:
        for _ in range(4):
            asked.clear()
            now[0] += 0.45 * leadership.LEASE
            assert asked.wait(60)

    return passes


def node(peers: Any) -> fake_unit.Unit:
    """Return a unit that has data."""
    root = types.SimpleNamespace(stamp=lambda: "stamp")
    made = fake_unit.create(pathlib.Path("/nowhere"), root=root, ready=True)
    return dataclasses.replace(made, peers=peers)


def test_slow_remote_keeps_leadership(wait, leader, monkeypatch):
    """Otherwise every hook of the leader would fail until the remote was back."""
    backups: Any = types.SimpleNamespace(configure_keeper=wait)
    assert leader.peers.set_restart_lock(RestartLock("etcd/0", 1))
    assert run._configure_tools(node(leader.peers), backups) is None
    leader.peers.check_leadership()


@pytest.mark.parametrize("founded", [False, True])
@pytest.mark.parametrize("served", [False, True])
def test_cos_waits_for_cluster_and_keeper(leader, monkeypatch, tmp_path, founded, served):
    config = tmp_path / "keeper.json"
    monkeypatch.setattr(keeper_files, "CONFIG", config)
    if served:
        config.touch()
    told: list[tuple[int, bytes, bool]] = []
    cos = types.SimpleNamespace(
        publish=lambda port, ca, *, served: told.append((port, ca, served))
    )
    monkeypatch.setattr(leader, "cos", cos)
    monkeypatch.setattr(leader.peers, "generation", lambda: object() if founded else None)
    monkeypatch.setattr(operator_clients, "server_ca", lambda _: b"CA")
    run._publish_cos(leader, types.SimpleNamespace(settings=types.SimpleNamespace(metrics_port=1)))
    assert told == ([(1, b"CA", served)] if founded else [])


def test_slow_reconcile_keeps_leadership(wait, leader, monkeypatch):
    """Otherwise a cluster that is slow to observe could never be bootstrapped or recovered."""
    keyring = types.SimpleNamespace(ensure=lambda: CertificateStatus(True))
    monkeypatch.setattr(run, "_build_keyring", lambda *_: keyring)
    monkeypatch.setattr(install, "await_packages", lambda: True)
    monkeypatch.setattr(config_rollout, "apply_options", lambda *_, **__: None)

    def act(*_: Any, **__: Any) -> None:
        wait()
        assert leader.peers.set_restart_lock(RestartLock("etcd/0", 1))
        leader.peers.check_leadership()
        raise InterruptedError

    monkeypatch.setattr(Reconciler, "reconcile", act)
    with pytest.raises(InterruptedError):
        run.run(leader, node(leader.peers))


@pytest.mark.parametrize("passing", [True, False])
def test_only_transient_problem_schedules_retry(monkeypatch: pytest.MonkeyPatch, passing: bool):
    """Wrong credentials must not cause a full reconcile every minute."""
    woken: list[float] = []
    keyring = types.SimpleNamespace(
        is_fresh=lambda: True, update_crl=lambda: CertificateStatus(True)
    )
    healthy = plan.Plan((), plan.State.HEALTHY, "Healthy")
    monkeypatch.setattr(run, "_build_keyring", lambda *_: keyring)
    monkeypatch.setattr(install, "await_packages", lambda: True)
    monkeypatch.setattr(config_rollout, "apply_options", lambda *_, **__: None)
    monkeypatch.setattr(config_rollout, "retry_rejected", lambda _: None)
    monkeypatch.setattr(Reconciler, "reconcile", lambda *_, **__: healthy)
    problem = Problem("Backups are not taken: why", transient=passing)
    monkeypatch.setattr(run, "_configure_tools", lambda *_: problem)
    balancer = types.SimpleNamespace(
        drain_for_removal=lambda _: False, publish_address=lambda: None, update=bool, notice=""
    )
    monkeypatch.setattr(run, "LoadBalancer", lambda *_: balancer)
    peers: Any = fake_unit.Peers()
    peers.is_leader, peers.tracking_leadership = lambda: False, contextlib.nullcontext
    unit = node(peers)
    unit.schedule_reconcile = woken.append
    host: Any = types.SimpleNamespace(peers=peers, unit=None, build_backups=lambda _: None)
    host.haproxy = None
    host.db = host.etcd_clients = types.SimpleNamespace(related=False)
    tick = ops.UpdateStatusEvent(None)  # type: ignore[arg-type]
    found = run.run(host, unit, event=tick)
    assert found.message == problem.message
    assert bool(woken) is passing


@pytest.mark.parametrize(
    ("prepared", "step", "waits"),
    [
        ("new", steps.ScheduleReconcile(15), True),
        ("other", steps.ScheduleReconcile(15), False),
        ("new", steps.Discard("other"), False),
    ],
)
def test_only_polling_prepared_unit_skips_hooks(prepared, step, waits):
    """A skipped hook is harmless only if a full reconcile is scheduled."""
    prepare_wait.clear()
    peers = types.SimpleNamespace(proposal=lambda: types.SimpleNamespace(token="new"))
    state = types.SimpleNamespace(me=Unit("etcd/0", prepared=prepared))
    unit = types.SimpleNamespace(peers=peers, state=state)
    run._allow_skipping_hooks(unit, plan.Plan((step,), plan.State.HEALTHY, ""))
    assert prepare_wait.MARKER.exists() is waits
