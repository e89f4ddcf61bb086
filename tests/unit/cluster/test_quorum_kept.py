"""No planned step costs the cluster its quorum."""

from __future__ import annotations

import pytest

from cluster import plan
from cluster.analysis import queries
from cluster.model import generation, steps
from cluster.model.view import Disk, Service
from support.any_record import replace
from unit.cluster.views import STOPPED, changed, do, etcd, member, record, view

STEPS = (steps.RemoveMember(100), steps.Stop(), steps.Restart())
ILL = {"silent": {"healthy": False}, "corrupt": {"corrupt": True}}


@pytest.mark.parametrize("ill", ILL.values(), ids=ILL)
@pytest.mark.parametrize("step", STEPS, ids=lambda step: type(step).__name__)
def test_step_is_unsafe_if_its_voter_is_needed_for_quorum(
    step: steps.Step, ill: dict[str, bool]
) -> None:
    assert queries.keeps_quorum(view(), (step,))
    needed = view(etcd=etcd(0, 0, 1, member(2, **ill)))
    assert not queries.keeps_quorum(needed, (step,))


def test_leader_promotes_learner_that_does_not_promote_itself():
    """A member that stays a learner does not help quorum when the next member fails."""
    listed = etcd(0, 0, 1, member(2, learner=True))
    v = view(etcd=listed)
    assert do(v) == []
    v = replace(v, timers=(("sync:102", v.now - 31),))
    assert plan.plan(v).steps == (steps.Promote(102),)


def test_member_is_not_removed_after_too_many_join_attempts():
    """Each removal leaves the cluster with one voter fewer to spare."""
    listed = etcd(1, 0, member(1, healthy=False), 2, service=Service.FAILED)
    v = view(1, disk=Disk(token="one", broken="bad WAL"), etcd=listed)
    assert do(v) == ["RemoveMember", "Stop", "SetAside"]
    assert do(changed(v, 1, joins=3)) == []


def test_initial_member_without_data_rejoins():
    """The unit does not download the backup again, so its voter would never start."""
    made = record(0, 1, 2, number=2, token="two", source=generation.Source.BACKUP)
    never = member(2, client_urls=(), healthy=False)
    listed = etcd(2, 0, 1, never, service=STOPPED, local_id=None)
    v = view(2, generation=made, disk=Disk(), etcd=listed)
    assert do(changed(v, 2, token=None)) == ["RemoveMember"]
