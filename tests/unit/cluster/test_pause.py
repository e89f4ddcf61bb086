"""What the planner does and says while the charm is paused."""

from __future__ import annotations

import pytest

from cluster import pause, plan
from cluster.model import steps
from cluster.model.unit_record import Fault, RestartLock
from cluster.model.view import Alarm, Disk, Policy, View
from cluster.upgrade import preflight
from support.any_record import replace
from unit.cluster.rules.fault_views import stalled
from unit.cluster.views import STOPPED, changed, do, etcd, member, record, silent, unit, view

DOWN = member(1, healthy=False)
TWO_UNITS = (unit(0), unit(1))


def paused(v: View) -> View:
    return replace(v, policy=replace(v.policy, paused=True))


@pytest.mark.parametrize(
    ("v", "withheld"),
    [
        (view(1, etcd=etcd(1, 0, DOWN, 2, service=STOPPED, local_id=None)), "start etcd"),
        (changed(view(0), 1, stale=True), "restart the members one at a time"),
        (view(1, disk=Disk("one", broken="bad page")), "replace this unit's member"),
        (view(1, disk=Disk(), etcd=etcd(1, 0, DOWN, 2, service=STOPPED)),
         "replace this unit's member"),
        (view(0, units=TWO_UNITS, planned=2), "remove the member of a removed unit"),
        (stalled(1, Fault.SLOW_DISK, raft_leader=101), "move raft leadership"),
        (view(1, etcd=etcd(1, 0, 1, 2, alarms=(Alarm(9, "NOSPACE"),))),
         "disarm the alarm of a removed member"),
        (view(0, expiring_cas=("peer",)), "renew an expiring CA"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)  # fmt: skip
def test_pause_withholds_and_names_a_repair(v: View, withheld: str):
    assert do(v)
    assert do(paused(v)) == []
    assert plan.plan(paused(v)).withheld == (withheld,)


def test_healthy_cluster_stays_active_and_does_not_poll():
    found = plan.plan(paused(changed(view(), 1, stale=True)))
    assert (found.status, found.steps) == ("active", ())


def test_unit_that_awaits_the_lock_says_it_would_restart():
    assert plan.plan(paused(changed(view(1), 1, stale=True))).withheld == ("restart etcd",)


def test_lock_holder_releases_the_lock_without_a_restart():
    held = view(1, etcd=etcd(1, 0, 1, 2, stale=True), restart_lock=RestartLock("etcd/1", 1))
    assert do(held) == ["Restart"]
    assert plan.plan(paused(held)).steps == (steps.ReleaseLock(),)


def test_stopped_etcd_without_quorum_is_not_reported_as_a_loss():
    found = plan.plan(paused(view(etcd=silent(STOPPED))))
    assert found.state is plan.State.DOWN
    assert found.withheld == ("start etcd",)


def test_recover_action_works_during_a_pause():
    assert do(paused(view(etcd=silent(), recover="etcd/0"))) == ["Propose"]


def test_added_unit_joins_during_a_pause():
    units = (*view().units, unit(3, token=None, started=False, last_started=0))
    new = view(3, units=units, disk=Disk(), etcd=etcd(3, 0, 1, 2, service=STOPPED, local_id=None))
    assert do(paused(new))[:2] == ["AddLearner", "Join"]


def test_replaced_data_is_fenced_during_a_pause():
    replaced = view(1, generation=record(0, number=2, token="two"), etcd=silent())
    assert do(paused(replaced)) == ["Stop", "SetAside"]


def test_upgrade_is_refused_during_a_pause():
    assert "paused=false" in preflight.conflicting_change(view(policy=Policy(paused=True)))


def test_status_starts_with_the_pause():
    message = pause.describe("db", ["start etcd", "upgrade etcd"], "etcd is stopped")
    assert message.startswith("Paused, would start etcd and upgrade etcd; etcd is stopped")
    assert message.endswith("`juju config db paused=false`")
