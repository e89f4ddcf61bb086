"""How a joining unit gets the members' release."""

from __future__ import annotations

import pytest

from cluster import plan
from cluster.model import steps
from cluster.model.unit_record import ReleaseOffer
from cluster.model.view import Releases
from cluster.upgrade import rollout
from support.any_record import replace
from support.unit_records import make_unit
from unit.cluster import views
from unit.cluster.upgrade.rollout_views import (
    JOINS,
    NEW,
    NEXT,
    OLD,
    Phase,
    cluster,
    in_phase,
    newcomer,
)

LOAN = ReleaseOffer(OLD, "https://m1:20000/snapshot.db", 1, "0" * 64)


@pytest.mark.parametrize(
    ("attached", "phase", "done", "asks"),
    [
        (NEW, None, (), False),
        (NEXT, None, (), True),
        ("3.7.3-d", None, (), True),
        ("3.4.45-d", None, (), True),
        (NEW, Phase.CHECKING, (), True),
        (NEXT, Phase.ROLLING, (0, 1), True),
        (NEXT, Phase.ROLLING, (0, 1, 2), False),
        (NEW, Phase.FAILED, (), True),
    ],
)
def test_new_unit_requests_lowest_release(
    attached: str, phase: Phase | None, done: tuple[int, ...], asks: bool
) -> None:
    view = cluster(to=attached)
    view = newcomer(in_phase(view, phase, *done) if phase else view, attached)
    if asks:
        assert plan.plan(view).steps == (steps.RequestRelease(OLD),)
        assert "3.5.35" in plan.plan(view).message
    else:
        assert views.do(view) == JOINS


def test_unit_fetches_offer_and_joins() -> None:
    view = views.changed(newcomer(cluster(to=NEXT), NEXT), 3, requested_release=OLD)
    assert views.do(view) == []
    other = replace(LOAN, release=NEW)
    view = views.changed(views.changed(view, 1, release_offer=LOAN), 2, release_offer=other)
    assert plan.plan(view).steps == (steps.FetchRelease((LOAN,)),)
    assert views.do(replace(view, releases=Releases(OLD, NEXT, NEXT))) == JOINS


@pytest.mark.parametrize(("has", "step"), [("3.7.3-d", "RequestRelease"), (OLD, "Bootstrap")])
def test_late_initial_member_gets_the_members_release(has: str, step: str) -> None:
    view = newcomer(cluster(generation=views.record(0, 1, 2, 3)), has)
    unstarted = replace(views.blank(3), name="etcd-3", learner=False)
    etcd = replace(view.etcd, members=(*view.etcd.members, unstarted))
    assert views.do(replace(view, etcd=etcd)) == [step]


def test_local_release_needs_no_transfer():
    view = newcomer(in_phase(cluster(to=NEXT), Phase.ROLLING, 0), NEXT)
    view = replace(view, releases=Releases(NEXT, NEXT, OLD))
    assert plan.plan(view).steps == (steps.Switch(OLD),)


def test_member_serves_while_requested() -> None:
    view = cluster(1, to=NEXT, leader=False)
    asked = replace(view, units=(*view.units, make_unit("etcd/3", requested_release=OLD)))
    assert plan.plan(asked).steps == (steps.ServeRelease(OLD),)
    lent = Releases(OLD, NEXT, served=True)
    assert views.do(views.changed(replace(asked, releases=lent), 1, release_offer=LOAN)) == []
    assert views.do(replace(view, releases=lent)) == ["StopServingRelease"]


def test_upgrade_waits_for_new_member():
    view = in_phase(cluster(to=NEW), Phase.ROLLING, 0, 1, 2)
    assert views.do(view) == ["RecordUpgrade"]
    unreported = views.changed(view, 2, token=None, release="", released_lock=0)
    well = ((rollout.healthy_timer_key(unreported), view.now - 60),)
    assert views.do(replace(unreported, timers=well)) == []
