"""The planner's rules for a restored member on hold, and for the download before a total loss."""

from __future__ import annotations

import pytest

from cluster import plan as planner
from cluster.model.generation import Source, SourceDetail
from cluster.model.unit_record import Failure
from cluster.model.view import Disk, Policy, View
from cluster.rules import restore
from support.any_record import replace
from unit.cluster.views import STOPPED, changed, do, emptied, record, silent, unit, view

NOW = view().now
RESTORED = record(
    *(0, 1, 2),
    number=2,
    token="two",
    source=Source.BACKUP,
    detail=SourceDetail(previous_token="one", previous_number=1),
    confirmed=False,
)


def held(me: int = 0, elapsed: float = 1.0, **values) -> View:
    """Return the view of a unit whose restored member is on hold."""
    base = view(
        me,
        generation=RESTORED,
        units=tuple(unit(n, token="two", retained="one", started=False) for n in range(3)),
        disk=Disk(token="two", retained=("one",), blocks_clients=True),
        etcd=silent(held=True),
        timers=(("confirm:2", NOW - elapsed),),
    )
    return replace(base, **values)


def lost(me: int = 1, elapsed: float = 5.0, **values) -> View:
    """Return a view in which all units have reported that they have no data."""
    base = view(
        me,
        units=tuple(emptied(n, no_quorum=False) for n in range(3)),
        disk=Disk(),
        etcd=silent(STOPPED),
        policy=Policy(recover_total_loss=True),
        timers=(("silent:1", NOW - elapsed),),
    )
    return replace(base, **values)


@pytest.mark.parametrize("elapsed", [1, 1000])
def test_restore_is_confirmed_once_initial_members_have_started(elapsed):
    (commit,) = planner.plan(held(elapsed=elapsed, initial_members_started=True)).steps
    assert commit.generation == replace(RESTORED, confirmed=True)


def test_running_member_of_old_cluster_delays_confirmation():
    assert do(held(initial_members_started=True, old_members_serving=("etcd/7",))) == []


def test_initial_member_failure_rolls_back_even_if_initial_members_have_started():
    failed = changed(held(initial_members_started=True), 2, failure=Failure("two", "bad disk"))
    (commit,) = planner.plan(failed).steps
    assert commit.generation.source is Source.PREVIOUS


def test_hold_on_clients_ends_at_its_deadline():
    (poll,) = planner.plan(held(1, elapsed=restore.HOLD_TIMEOUT - 1)).steps
    assert poll.within == 1
    assert do(held(1, elapsed=restore.HOLD_TIMEOUT)) == ["EndHold"]
    assert do(held(1, elapsed=restore.HOLD_TIMEOUT, dying=True)) == ["EndHold"]


def test_leader_ends_its_hold_before_deciding_on_rollback():
    assert do(held(elapsed=1000)) == ["EndHold"]


@pytest.mark.parametrize("marker", [True, False])
def test_member_on_hold_opens_to_clients_once_confirmed(marker):
    confirmed = replace(RESTORED, confirmed=True)
    disk = Disk(token="two", blocks_clients=marker)
    assert do(held(1, elapsed=1000, generation=confirmed, disk=disk)) == ["Open"]


def test_total_loss_is_checked_at_deadline():
    (poll,) = planner.plan(lost(elapsed=59)).steps
    assert poll.within == 1
