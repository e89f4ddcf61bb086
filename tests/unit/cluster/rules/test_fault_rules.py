"""The planner's response to stalled and diverged members."""

from __future__ import annotations

import pytest

from cluster import plan
from cluster.analysis import queries
from cluster.model import steps
from cluster.model.unit_record import RestartLock
from cluster.model.view import Alarm
from cluster.rules import alarms, stalls
from simulation.membership import check
from support.any_record import replace
from support.unit_records import make_unit
from unit.cluster.rules.fault_views import Fault, stalled
from unit.cluster.views import changed, do, etcd, member, silent, view


def test_hung_member_gets_restart_lock_first():
    assert plan.plan(changed(stalled(0), 0, stale=True)).steps == (steps.Grant("etcd/1", 1),)


def test_hung_member_waits_for_restart_lock():
    assert do(stalled(1)) == []
    assert plan.plan(stalled(1, restart_lock=RestartLock("etcd/1", 1))).steps == (
        steps.Restart(hung=True),
    )


def test_hung_leader_transfers_leadership_before_restart():
    locked = stalled(1, raft_leader=101, restart_lock=RestartLock("etcd/1", 1))
    assert do(locked) == ["YieldLeadership", "Restart"]


@pytest.mark.parametrize("fault", [Fault.SLOW_DISK, Fault.BUSY])
def test_slow_member_transfers_leadership_but_is_not_restarted(fault):
    assert do(stalled(0, fault)) == []
    assert do(stalled(1, fault, raft_leader=101)) == ["YieldLeadership"]
    assert plan.plan(stalled(0, fault)).state is plan.State.DEGRADED


def test_restarts_of_hung_member_are_limited():
    for me in (0, 1):
        spent = stalled(me, restart_lock=RestartLock("etcd/1", me))
        spent = changed(spent, 1, hung_restarts=stalls.RESTART_LIMIT)
        assert not {"Grant", "Restart"} & set(do(spent))
    assert plan.plan(spent).state is plan.State.HUNG


def test_hung_member_needed_for_quorum_is_not_restarted():
    needed = stalled(1, other=member(2, healthy=False), restart_lock=RestartLock("etcd/1", 1))
    assert do(needed) == []
    assert plan.plan(needed).state is plan.State.HUNG


def test_two_hung_members_do_not_wait_for_each_other():
    both = stalled(0, other=member(2, healthy=False, stalled=True))
    assert do(changed(both, 2, fault=Fault.HUNG)) == ["Grant"]


def test_hung_member_without_quorum_restarts_after_timeout():
    alone = changed(view(1, etcd=silent(leader=None, fault=Fault.HUNG)), 1, fault=Fault.HUNG)
    assert do(alone) == []
    since = ((queries.no_quorum_timer_key(alone.generation), alone.now - 61),)
    later = replace(alone, timers=since)
    assert do(later) == ["Restart"]
    assert plan.plan(later).state is plan.State.DEGRADED


def test_diverged_member_replaces_itself_and_keeps_data():
    members = (0, member(1, diverged=True), 2)
    assert do(view(1, etcd=etcd(1, *members))) == ["RemoveMember", "Stop", "SetAside"]
    assert plan.plan(view(2, etcd=etcd(2, *members))).state is plan.State.DEGRADED


@pytest.mark.parametrize("sign", ["diverged", "corrupt"])
@pytest.mark.parametrize("report", [{"unchecked_copy": True}, {"member_id": 999}])
@pytest.mark.parametrize("me", [0, 1])
def test_unchecked_copy_outvotes_no_member(me, report, sign):
    seen = changed(view(me, etcd=etcd(me, 0, member(1, **{sign: True}), 2)), 2, **report)
    assert do(seen) == [] and plan.plan(seen).state is plan.State.DIFFERENT
    assert "juju run etcd/1 snapshot" in plan.plan(seen).message


@pytest.mark.parametrize(
    ("checked", "counts"), [("", False), ("1 since 5", False), ("2 since 5", True)]
)
def test_copy_counts_only_if_its_last_transfer_was_checked(checked, counts):
    members = (0, member(1, diverged=True), member(2, transfers="2 since 5"))
    seen = changed(view(1, etcd=etcd(1, *members)), 2, checked_transfers=checked)
    assert ("SetAside" in do(seen)) is counts


def test_unchecked_copy_is_healthy_and_can_be_outvoted():
    assert plan.plan(changed(view(1), 1, unchecked_copy=True)).state is plan.State.HEALTHY
    seen = view(1, etcd=etcd(1, 0, member(1, diverged=True), 2))
    assert "SetAside" in do(changed(seen, 1, unchecked_copy=True))


def test_published_divergence_applies_to_that_member_only():
    units = (make_unit("etcd/1", member_id=101, fault=Fault.DIVERGED),)
    marked = alarms.mark_diverged(etcd(0, 0, 1, 2), units)
    assert [m.id for m in marked.members if m.diverged] == [101]
    replaced = etcd(0, 0, member(1, id=999), 2)
    assert alarms.mark_diverged(replaced, units) == replaced


def test_data_mismatch_without_majority_is_reported_and_changes_nothing():
    disputed = view(etcd=etcd(0, 0, 1, member(2, healthy=False), disputed=True))
    assert do(disputed) == []
    assert plan.plan(disputed).state is plan.State.DIFFERENT


@pytest.mark.parametrize("voters", [(0,), (0, 1), (0, 1, 2)])
def test_status_for_alarm_without_member_id_suggests_a_fix(voters):
    """Without a majority the charm cannot repair it, so the status must say what can."""
    found = plan.plan(view(etcd=etcd(0, *voters, alarms=(Alarm(0, "CORRUPT"),))))
    assert found.state is plan.State.DIFFERENT
    assert "`juju run etcd/leader restore time=latest dry-run=true --wait=1h`" in found.message


@pytest.mark.usefixtures("untraced")
def test_histories_with_member_faults_converge():
    outcomes = {seed: check.play(seed, verbs=check.MEMBER_FAULTS) for seed in range(40)}
    assert {seed: why for seed, why in outcomes.items() if why} == {}
