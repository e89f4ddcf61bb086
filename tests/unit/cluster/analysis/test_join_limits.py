"""Only failed joins count as failures, and the replacement of data has its own limit."""

from __future__ import annotations

import pytest

from cluster import plan as planner
from cluster.analysis import join_limits
from cluster.model.repair import Repair
from cluster.model.view import Disk, Link, Service
from support.any_record import replace
from unit.cluster.status.reason_table import is_listed
from unit.cluster.views import do, etcd, member, view

LEARNER, DEAD = member(3, learner=True), member(2, healthy=False)


def test_only_a_running_voter_has_joined():
    assert join_limits.has_joined(etcd(1, 0, 1))
    assert not join_limits.has_joined(etcd(3, 0, LEARNER))
    assert not join_limits.has_joined(etcd(1, 0, 1, local_id=None))


@pytest.mark.parametrize("disk", [Disk(token="one", broken="bad WAL"), Disk()])
@pytest.mark.parametrize(
    ("unit", "ages", "blocked"),
    [(2, (1, 2), False), (2, (1, 2, 3), True), (2, (1, 2, 3601), False), (1, (1, 2, 3), False)],
)
def test_data_is_replaced_three_times_an_hour(disk, unit, ages, blocked):
    repairs = tuple(Repair(10_000 - a, "data", f"replaced the data of etcd/{unit}") for a in ages)
    damaged = view(2, disk=disk, etcd=etcd(2, 0, 1, DEAD, service=Service.FAILED), repairs=repairs)
    plan = planner.plan(damaged)
    assert ("RemoveMember" not in do(damaged)) is (plan.state is planner.State.STUCK) is blocked
    assert is_listed(plan.state, plan.message)
    assert "Failed to join" not in plan.message


def test_unit_rejoins_after_its_third_replacement():
    repairs = tuple(Repair(9_990 + n, "data", "replaced the data of etcd/2") for n in range(3))
    removed = view(2, disk=Disk(), etcd=etcd(2, 0, 1, service=Service.STOPPED), repairs=repairs)
    assert do(removed)[0] == "AddLearner"


@pytest.mark.parametrize(
    ("links", "index", "removed"),
    [
        ((Link(101, 102),), 50, False),
        ((Link(101, 102),), 5, True),
        ((Link(101, 102), Link(100, 101)), 50, True),
    ],
)
def test_learner_that_only_waits_for_a_dead_voter_stays(links, index, removed):
    learner, timer = member(1, learner=True, raft_index=index), f"learner:101:{index}"
    seen = etcd(0, 0, learner, DEAD, member(4, name="by-hand"), unverified_links=links)
    overdue = replace(view(etcd=seen), timers=((timer, 0.0),))
    assert (do(overdue) == ["RemoveMember"]) is removed
    assert (timer in planner.plan(overdue).timers) is removed
