"""Tests for the phases of a reconcile."""

from __future__ import annotations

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
from cluster.model.generation import Generation, Source
from cluster.model.unit_record import RestartLock
from cluster.model.view import Disk, Etcd
from hook import run
from hook.access.manager import AccessStatus
from hook.backups.manager import BackupProblem
from hook.certificates import cutoffs, operator_clients
from hook.certificates.manager import CertificateStatus
from hook.certificates.old_ca import OldCa
from hook.lifecycle.admin_command import AdminConfig
from hook.reconcile.driver import Reconciler
from relations.peer import databags, goal_state
from support import fake_unit, keeper_config

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    import charm

KEYRING: Any = types.SimpleNamespace(old_ca=OldCa(), has_current_crl=lambda: True)


@pytest.fixture
def leader(monkeypatch: pytest.MonkeyPatch) -> Iterator[charm.EtcdCharm]:
    """Yield the charm of the Juju leader."""
    charm_context.fake_three_units(monkeypatch)
    monkeypatch.setattr(AdminConfig, "from_node", lambda *_: None)
    state = testing.State(relations=[testing.PeerRelation("cluster")], leader=True)
    context = charm_context.context()
    with context(context.on.update_status(), state) as manager:
        assert manager.charm.peers.generation() is None
        yield manager.charm
        monkeypatch.setattr(run, "run", lambda *_: None)  # The event itself runs on exit.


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


def node(peers: Any, **changes: Any) -> fake_unit.Unit:
    """Return a unit that has data."""
    root = types.SimpleNamespace(
        stamp=lambda: "stamp", list_retained=tuple, path=pathlib.Path("/nowhere")
    )
    return fake_unit.create(pathlib.Path("/nowhere"), peers, root=root, **changes)


def test_leadership_is_kept_while_remote_is_slow(wait, leader, monkeypatch):
    """Otherwise every hook of the leader would fail until the remote was back."""
    backups = types.SimpleNamespace(folder="here", configure_keeper=lambda: wait() or [])
    monkeypatch.setattr(run.fencing, "write_fence_config", lambda _: False)
    monkeypatch.setattr(run.backup_manager, "record_auth", lambda _: None)
    monkeypatch.setattr(leader, "build_backups", lambda _: backups)
    assert leader.peers.set_restart_lock(RestartLock("etcd/0", 1))
    assert run.configure_tools(leader, node(leader.peers, ready=True)) == []
    leader.peers.check_leadership()


@pytest.mark.parametrize("bootstrapped", [False, True])
@pytest.mark.parametrize("served", [False, True])
def test_cos_waits_for_cluster_and_keeper(leader, monkeypatch, bootstrapped, served):
    keeper_files.INPUTS.write(keeper_config.inputs(keeper_config.build() if served else None))
    published = []
    cos = types.SimpleNamespace(related=True, publish=lambda *_, served: published.append(served))
    monkeypatch.setattr(leader, "cos", cos)
    record = Generation(1, "one", Source.NEW, ()) if bootstrapped else None
    monkeypatch.setattr(leader.peers, "generation", lambda: record)
    monkeypatch.setattr(operator_clients, "server_ca", lambda _: b"CA")
    monkeypatch.setattr(run.maintenance, "instruct_keeper", lambda _: None)
    run.configure_tools(leader, node(leader.peers))
    assert published == ([served] if bootstrapped else [])


def test_leadership_is_kept_while_planner_is_slow(wait, leader, monkeypatch):
    """Otherwise a cluster that is slow to observe could never be bootstrapped or recovered."""

    def act(*_: Any) -> None:
        wait()
        assert leader.peers.set_restart_lock(RestartLock("etcd/0", 1))
        leader.peers.check_leadership()
        raise InterruptedError

    monkeypatch.setattr(Reconciler, "reconcile", act)
    with pytest.raises(InterruptedError):
        run.run_planner(leader, node(leader.peers), KEYRING, None)


@pytest.mark.parametrize("transient", [True, False])
def test_only_transient_problem_schedules_retry(transient: bool):
    """Wrong credentials must not cause a full reconcile every minute."""
    scheduled: list[float] = []
    unit = node(fake_unit.Peers())
    unit.schedule_reconcile = scheduled.append
    problem = BackupProblem("Backups are not taken: why", transient=transient)
    healthy = plan.Plan((), plan.State.HEALTHY, "Healthy")
    clients = run.Clients(None, "", busy=False)
    found = run.report_status(unit, healthy, CertificateStatus(True), clients, [problem])
    assert found.message == problem.message
    assert bool(scheduled) is transient


def test_every_phase_runs_after_a_restore_is_committed(leader, monkeypatch):
    """A hook that ended early here used to leave the keeper with an outdated configuration."""
    restore = Generation(2, "new", Source.BACKUP, ())
    committed = plan.Plan((steps.Commit(restore),), plan.State.RESTORING, "Restoring")
    unit, called = node(leader.peers), []
    results = {
        "update_certificates": run.CertificateUpdate(KEYRING, CertificateStatus(True), False, 0),
        "configure_etcd": (unit, None),
        "run_planner": (unit, committed),
        "serve_clients": run.Clients(None, "", busy=False),
        "configure_tools": [],
    }
    for name in results:
        monkeypatch.setattr(
            run, name, lambda *_, name=name, **__: called.append(name) or results[name]
        )
    leader.peers.set_generation(restore)
    assert run.run(leader, unit).reason == "restoring"
    assert called == list(results)


@pytest.mark.parametrize("changed", [True, False])
def test_update_status_with_changes_disables_next_fast_path(leader, monkeypatch, changed):
    """Juju discards the writes of a killed hook, and does not repeat one that a timer started."""
    monkeypatch.setattr(run.access_manager, "reconcile", lambda *_, **__: AccessStatus())
    monkeypatch.setattr(run.db_clients, "publish", lambda *_, **__: None)
    monkeypatch.setattr(operator_clients, "record_issued", lambda _: None)
    unit = node(leader.peers, event=ops.UpdateStatusEvent(None))
    unit.state.update_etcd(started=changed)
    keyring = types.SimpleNamespace(update_crl=lambda: None, has_current_crl=lambda: True)
    certs = run.CertificateUpdate(keyring, CertificateStatus(True), unchanged=True, pins_version=0)
    assert run.serve_clients(leader, unit, certs, steady=True).busy is changed


@pytest.mark.parametrize(("token", "known"), [("old", True), ("new", False)])
def test_replaced_members_are_hidden_from_later_phases(leader, monkeypatch, token, known):
    old = Generation(1, "old", Source.NEW, ())
    view = types.SimpleNamespace(etcd=Etcd(members=()), disk=Disk(), generation=old)
    monkeypatch.setattr(Reconciler, "reconcile", lambda *_: (None, view))
    leader.peers.set_generation(Generation(2, token, Source.BACKUP, ()))
    unit, _ = run.run_planner(leader, node(leader.peers), KEYRING, None)
    assert (unit.members is not None) is known


@pytest.mark.parametrize("pids", [[], [7]], ids=["stopped", "running"])
def test_member_that_has_yet_to_start_finishes_its_cutoffs_first(leader, monkeypatch, pids):
    """Otherwise its first connections would be suspects, and a new member would restart."""
    unit = node(leader.peers)
    cutoffs.request(types.SimpleNamespace(peers=leader.peers, schedule_reconcile_exactly=id), None)

    def start_etcd(*_: Any) -> None:
        raise InterruptedError

    monkeypatch.setattr(run.service, "pids", lambda: pids)
    monkeypatch.setattr(cutoffs.connections, "list_open", set)
    monkeypatch.setattr(run.LoadBalancer, "drain_for_removal", lambda _: False)
    monkeypatch.setattr(
        run, "update_certificates", lambda *_: types.SimpleNamespace(keyring=KEYRING)
    )
    monkeypatch.setattr(run, "configure_etcd", lambda *_: (unit, None))
    monkeypatch.setattr(run, "run_planner", start_etcd)
    with pytest.raises(InterruptedError):
        run.run(leader, unit)
    assert ("cutoffs" in leader.peers.extras(leader.unit.name)) == (not pids)
