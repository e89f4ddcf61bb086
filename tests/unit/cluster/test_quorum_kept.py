"""Whatever a rule plans, no step of ours takes the quorum of a cluster that has one."""

from __future__ import annotations

import dataclasses

import pytest

from cluster import plan
from cluster.analysis import queries
from cluster.model import generation, steps
from cluster.model.view import Disk, Service
from unit.cluster.test_plan import STOPPED, changed, do, etcd, member, record, view

STEPS = (steps.RemoveMember(100), steps.Stop(), steps.Restart())
ILL = {"silent": {"healthy": False}, "corrupt": {"corrupt": True}}


@pytest.mark.parametrize("ill", ILL.values(), ids=ILL)
@pytest.mark.parametrize("step", STEPS, ids=lambda step: type(step).__name__)
def test_given_a_voter_that_the_others_need_when_a_rule_takes_it_away_then_it_may_not(
    step: steps.Step, ill: dict[str, bool]
) -> None:
    assert queries.keeps_quorum(view(), (step,))
    needed = view(etcd=etcd(0, 0, 1, member(2, **ill)))
    assert not queries.keeps_quorum(needed, (step,))


def test_given_a_learner_in_sync_when_its_charm_is_silent_then_the_leader_makes_it_a_voter():
    """As a learner it does not help when the next member dies."""
    listed = etcd(0, 0, 1, member(2, learner=True))
    v = view(etcd=listed)
    assert do(v) == []
    v = dataclasses.replace(v, since=(("sync:102", v.now - 31),))
    assert plan.plan(v).steps == (steps.Promote(102),)


def test_given_broken_data_when_a_unit_joined_too_often_then_it_takes_no_voter_out_again():
    """Each time, the others have one to spare less."""
    listed = etcd(1, 0, member(1, healthy=False), 2, service=Service.FAILED)
    v = view(1, disk=Disk(token="one", broken="bad WAL"), etcd=listed)
    assert do(v) == ["RemoveMember", "Stop", "SetAside"]
    assert do(changed(v, 1, joins=3)) == []


def test_given_a_restore_confirmed_without_a_founder_when_that_has_no_data_then_it_joins_anew():
    """Nobody fetches for it again: else it would stay a voter that never comes."""
    made = record(0, 1, 2, number=2, token="two", source=generation.Source.BACKUP)
    never = member(2, client_urls=(), healthy=False)
    listed = etcd(2, 0, 1, never, service=STOPPED, local_id=None)
    v = view(2, generation=made, disk=Disk(), etcd=listed)
    assert do(changed(v, 2, token=None)) == ["RemoveMember"]
