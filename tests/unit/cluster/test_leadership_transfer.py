"""Where raft leadership goes while units are being removed."""

from __future__ import annotations

import itertools

import pytest

from cluster import plan as planner
from cluster.model import steps
from cluster.model.unit_record import Fault
from cluster.rules import stalls
from support.any_record import replace
from unit.cluster.views import do, etcd, member, unit, view


def removing(leaving, *members, me=0, units=5):
    """Return a unit's view while some units are removed. The first member is the raft leader."""
    return view(
        me,
        dying=me in leaving,
        planned=units - len(leaving),
        units=tuple(unit(n, alive=n not in leaving) for n in range(units)),
        etcd=etcd(me, *members),
    )


@pytest.mark.parametrize("count", range(4))
def test_leadership_goes_to_a_member_that_stays(count):
    for others in itertools.combinations(range(1, 5), count):
        members = [member(n, raft_index=60 if n in others else 50) for n in range(5)]
        move, remove = planner.plan(removing({0, *others}, *members)).steps
        assert move.to - 100 not in (0, *others)
        assert remove == steps.RemoveMember(100)


def test_leadership_avoids_a_member_whose_unit_is_gone():
    v = removing({0}, 0, 1, member(2, raft_index=60), units=2)
    assert planner.plan(v).steps[0] == steps.MoveLeader(101)


@pytest.mark.parametrize("stays", [(), (member(4, learner=True),), (member(4, healthy=False),)])
def test_raft_leader_leaves_last_if_no_voter_that_stays_is_ready(stays):
    leaving, members = {0, 1, 2, 3}, (0, 1, 2, 3, *stays)
    leader = removing(leaving, *members)
    assert do(leader) == []
    assert "etcd/4" in planner.plan(leader).message
    assert do(removing(leaving, *members, me=1)) == ["RemoveMember"]


def test_stalled_leader_yields_even_if_all_others_are_leaving():
    v = removing({1, 2}, 0, 1, 2, units=3)
    v = replace(v, etcd=replace(v.etcd, fault=Fault.SLOW_DISK))
    assert stalls.yield_leadership(v)[0] == steps.YieldLeadership(101)
