"""A learner is promoted only if it and the voters can connect to each other."""

from __future__ import annotations

import pytest

from cluster import plan as planner
from cluster.analysis import learner_links
from cluster.model.view import Link, Service, View
from cluster.plan import State
from support.any_record import replace
from unit.cluster.status.reason_table import is_listed
from unit.cluster.takeover.takeover_views import JOINING, during, old
from unit.cluster.views import changed, do, etcd, member, url, view

LEARNER = member(1, learner=True)
INBOUND, OUTBOUND = Link(100, 101), Link(101, 100)
ORDINARY = view(1, leader=False, etcd=etcd(1, 0, LEARNER, 2))
TAKEOVER = during(JOINING, old(0), 0, LEARNER, me=1, leader=False)
joins = pytest.mark.parametrize("base", [ORDINARY, TAKEOVER], ids=["ordinary", "takeover"])


def lacking(base: View, *links: Link, **values) -> View:
    observed = replace(base.etcd, unverified_links=links, **values)
    return replace(base, etcd=observed)


def later(base: View) -> View:
    began = base.now - learner_links.WAIT - 1
    return replace(base, timers=tuple((k, began) for k in planner.plan(base).timers))


@joins
@pytest.mark.parametrize(("link", "target"), [(INBOUND, 1), (OUTBOUND, 0)])
def test_failing_link_blocks_promotion_and_is_named(base: View, link: Link, target: int):
    blocked = lacking(base, link)
    assert (do(base), do(blocked), do(later(blocked))) == (["Promote"], [], [])
    assert planner.plan(blocked).state is State.JOINING
    plan = planner.plan(later(blocked))
    assert plan.state is State.STUCK and is_listed(plan.state, plan.message)
    assert url(target).removeprefix("https://") in plan.message


def test_dead_voter_is_named_as_a_possible_cause():
    blocked = lacking(ORDINARY, INBOUND._replace(source=INBOUND.target, target=INBOUND.source))
    members = [replace(m, healthy=m.id != INBOUND.source) for m in blocked.etcd.members]
    dead = replace(blocked, etcd=replace(blocked.etcd, members=members))
    assert "remove its unit" not in learner_links.describe_failure(later(blocked))
    assert "remove its unit" in learner_links.describe_failure(later(dead))


def test_leader_does_not_promote_over_a_failing_link():
    leader = view(etcd=etcd(0, 0, LEARNER, 2))
    assert (do(later(leader)), do(later(lacking(leader, INBOUND)))) == (["Promote"], [])


@joins
def test_unreadable_metrics_only_delay_promotion(base: View):
    unknown = lacking(base, INBOUND._replace(observed=False))
    assert (do(unknown), do(later(unknown))) == ([], ["Promote"])


def test_one_failed_read_does_not_end_the_block():
    blocked = later(lacking(ORDINARY, INBOUND))
    assert do(lacking(blocked, INBOUND._replace(observed=False))) == []


def test_learner_with_a_new_address_is_promoted():
    assert do(changed(lacking(ORDINARY, INBOUND), 1, peer_url=url(9))) == ["Promote"]


def test_stopped_learner_does_not_blame_the_network():
    stopped = lacking(ORDINARY, INBOUND, service=Service.STOPPED)
    assert planner.plan(later(stopped)).state is State.JOINING
