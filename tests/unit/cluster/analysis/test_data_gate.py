"""The comparison of the disk, Juju's record and a promotion order, and the plans that follow."""

from __future__ import annotations

import pytest

from cluster import plan
from cluster.analysis import data_gate
from cluster.analysis.data_gate import DataVerdict, ServedData
from cluster.model import steps
from cluster.model.generation import Source
from cluster.model.role_record import RoleRecord
from cluster.model.unit_record import Ahead
from cluster.model.view import Disk, Fenced, Policy
from support.any_record import replace
from unit.cluster.views import STOPPED, changed, record, silent, unit, view

SECOND = record(0, 1, 2, number=2, token="two")
THIRD = Ahead(3, "three", 3, 2000)
OUTDATED = view(
    generation=SECOND,
    disk=Disk("three"),
    etcd=silent(),
    units=tuple(unit(n, token="three", last_started=3, ahead=THIRD) for n in range(3)),
    policy=Policy(recover_quorum_loss=True, recover_total_loss=True),
    timers=(("silent:2", 0.0),),
)
ON_VOLUME = view(
    etcd=silent(STOPPED), units=(unit(0, last_started=0),), role_record=RoleRecord(folders=("f",))
)


@pytest.mark.parametrize(
    ("started", "served", "expected"),
    [
        (2, ServedData("two", 2), None),
        (2, ServedData("one", 1), None),
        (3, ServedData("three", 3, 2000), THIRD),
        (0, ServedData("three", 3, 2000), THIRD),
        (3, ServedData("three", 3, ours=False), Ahead(3, "three", 3)),
        (0, ServedData("other", 9, ours=False), None),
        (3, ServedData("other", 9, ours=False), Ahead(3)),
        (4, ServedData("two", 2), Ahead(4, "two", 2)),
        (2, ServedData("twin", 2), Ahead(2, "twin", 2)),
    ],
    ids=[
        *("current", "old-disk", "newer", "newer-volume", "stamp-of-1.0", "foreign-volume"),
        *("foreign-retained", "forgotten-rollback", "reused-number"),
    ],
)
def test_evidence_of_an_outdated_record(started, served, expected):
    assert data_gate.find_ahead(SECOND, started, served) == expected


def test_rollback_sets_newer_data_aside():
    rollback = replace(SECOND, number=4, source=Source.PREVIOUS, confirmed=False)
    assert data_gate.judge(replace(OUTDATED, generation=rollback)) is DataVerdict.SET_ASIDE


@pytest.mark.parametrize("disk", [Disk("three"), Disk("two"), Disk("one"), Disk()])
@pytest.mark.parametrize("generation", [SECOND, None])
def test_no_unit_acts_on_an_outdated_record(disk, generation):
    seen = replace(OUTDATED, disk=disk, generation=generation, etcd=silent(STOPPED))
    found = plan.plan(changed(seen, 0, ahead=None))
    assert (found.state, found.steps, found.timers) == (plan.State.RECORD_OUTDATED, (), ())


def test_recover_records_the_newest_served_data():
    seen = changed(OUTDATED, 1, token="five", ahead=Ahead(5, "two", 2))
    (commit,) = plan.decide(replace(seen, recover="etcd/0"))
    new = commit.generation
    assert (new.number, new.token, new.detail.first_revision) == (6, "three", 2000)
    assert new.confirmed
    assert data_gate.judge(replace(seen, generation=new)) is DataVerdict.SERVE


def test_outdated_proposal_is_withdrawn():
    proposal = record(0, 1, 2, number=3, token="other")
    (step,) = plan.decide(replace(OUTDATED, proposal=proposal))
    assert step.proposal is None and step.reason


def test_departing_unit_waits_for_the_record():
    leaving = changed(replace(OUTDATED, dying=True), 0, alive=False)
    assert [type(step) for step in plan.decide(leaving)] == [steps.ScheduleReconcile]
    assert not plan.decide(changed(changed(leaving, 1, alive=False), 2, alive=False))


def test_order_stops_data_that_is_ahead():
    replaced = changed(OUTDATED, 1, replaced_by="standby far at 2026")
    assert isinstance(plan.decide(replace(replaced, leader=False))[0], steps.Fence)


@pytest.mark.parametrize("step", [steps.Start(), steps.Restart(), steps.EndHold()])
@pytest.mark.parametrize("disk", [Disk("other"), Disk("one", fenced=Fenced(2))])
def test_no_rule_can_start_replaced_data(step, disk):
    assert not data_gate.permits(view(disk=disk), (step,))


def test_only_a_primary_that_starts_reads_the_remote():
    assert plan.depends_on_order(ON_VOLUME)
    assert not plan.depends_on_order(replace(ON_VOLUME, role_record=RoleRecord()))
    assert not plan.depends_on_order(view(role_record=ON_VOLUME.role_record))


def test_unreachable_remote_delays_only_a_new_unit():
    blind = replace(ON_VOLUME, order_problem="no response")
    assert not plan.decide(blind) and data_gate.ORDER_TIMER in plan.timer_keys(blind)
    assert plan.decide(changed(blind, 0, last_started=1)) == (steps.Start(),)
    timers = ((data_gate.ORDER_TIMER, blind.now - data_gate.ORDER_WAIT - 1),)
    assert plan.decide(replace(blind, timers=timers)) == (steps.Start(),)
