"""Views in which one wrong step would replace the cluster's data with older or no data."""

from __future__ import annotations

import pytest

from cluster import plan
from cluster.model import generation, steps
from cluster.model.generation import InitialMember, LocalFile, SourceDetail
from cluster.model.unit_record import DiskFacts, Failure, StoredMembers, Unit
from cluster.model.view import Disk, Policy, Service, View
from support.any_record import replace
from unit.cluster.views import (
    STOPPED,
    changed,
    do,
    emptied,
    etcd,
    fresh,
    initial_members,
    member,
    record,
    silent,
    unit,
    view,
)

BACKUP, SURVIVOR = generation.Source.BACKUP, generation.Source.SURVIVOR
LOST = (("silent:1", 10_000.0 - 61),)
"""Timers for a quorum that has been missing for longer than an election or a restart takes."""


def chosen(v: View) -> tuple[InitialMember, ...]:
    """Return the initial members of the planned proposal."""
    (step,) = plan.plan(v).steps
    assert isinstance(step, steps.Propose) and step.proposal is not None
    return step.proposal.initial_members


def test_restore_prevents_bootstrap_of_empty_cluster():
    restore = record(0, 1, 2, token="two", source=BACKUP, confirmed=False)
    assert do(fresh()) == ["Commit"]
    assert do(fresh(proposal=restore)) == ["Prepare"]
    dead = record(7, 8, 9, confirmed=False)  # a first cluster that never started
    assert do(fresh(generation=dead)) == ["Commit"]
    again = replace(restore, number=2)
    assert do(fresh(generation=dead, proposal=again)) == ["Prepare"]


def test_restored_cluster_that_lost_its_units_is_not_replaced_by_empty_cluster():
    restored = record(7, 8, 9, source=BACKUP, confirmed=False)
    assert do(fresh(generation=restored)) == []


def test_wiped_initial_member_rejoins_as_new_member():
    """A wiped member has lost its raft votes, so it could elect a second leader."""
    listed = etcd(1, 0, member(1, healthy=False), 2, service=STOPPED, local_id=None)
    v = changed(view(1, disk=Disk(), etcd=listed), 1, token=None, last_started=0)
    assert do(v) == ["RemoveMember"]


def test_recover_needs_a_unit_with_data():
    v = view(etcd=silent(STOPPED), recover="etcd/2")
    assert chosen(v) == initial_members(2)
    assert "Propose" not in do(changed(v, 2, token=None))
    assert "Propose" not in do(changed(v, 2, alive=False))


@pytest.mark.parametrize("allowed", [False, True])
def test_automatic_restore_needs_total_loss_and_the_option_enabled(allowed: bool) -> None:
    v = view(
        disk=Disk(),
        units=tuple(emptied(n) for n in range(3)),
        etcd=silent(STOPPED),
        timers=LOST,
        policy=Policy(recover_total_loss=allowed),
        newest_backup=LocalFile(path="b"),
    )
    assert do(v) == (["Propose"] if allowed else [])
    assert do(changed(v, 2, token="one")) == []


def test_planner_waits_for_attached_disk_to_be_read():
    """The unread disk may hold newer data than the disks that have been read."""
    own = Disk(token="old", facts=DiskFacts(1, 5, 5))
    v = changed(fresh(disk=own), 1, token="old")
    assert do(v) == []
    assert chosen(changed(v, 1, facts=DiskFacts(1, 9, 9))) == initial_members(1)


def test_bootstrap_from_attached_disks_waits_for_planned_unit():
    own = Disk(token="old", facts=DiskFacts(1, 5, 5))
    v = changed(fresh(disk=own), 2, peer_url=None)
    assert do(v) == []
    assert chosen(replace(v, timers=(("founding", v.now - 91),))) == initial_members(0)


def with_volume(v: View, number: int, index: int, voters: str) -> View:
    """Give a unit the volume of the member with its number. `voters` has a digit for each ID."""
    stored = StoredMembers(str(number), tuple((each, f"etcd-{each}") for each in voters))
    held = {"token": "old", "facts": DiskFacts(1, index, index), "stored": stored}
    v = changed(v, number, **held)
    return replace(v, disk=Disk(**held)) if number == 0 else v


def test_bootstrap_from_attached_disks_waits_for_every_members_volume():
    v = with_volume(with_volume(fresh(), 0, 5, "012"), 1, 6, "012")
    v = replace(v, timers=(("founding", v.now - 86400),))
    waiting = plan.plan(v)
    assert do(v) == [] and waiting.state is plan.State.AWAITING_DECISION
    assert "etcd-2" in waiting.message and "etcd-1" not in waiting.message
    assert chosen(with_volume(v, 2, 9, "012")) == initial_members(2)
    assert chosen(replace(v, recover="etcd/1")) == initial_members(1)


def test_volume_of_a_member_that_had_left_is_not_awaited():
    assert chosen(with_volume(with_volume(fresh(), 0, 5, "012"), 1, 9, "1")) == initial_members(1)


def test_older_generation_is_not_recovered():
    """An old generation's raft log may be longer than that of the cluster that replaced it."""
    voters = tuple(f"etcd/{n}" for n in range(5))
    older = unit(1, token="zero", started=False, facts=DiskFacts(9, 900, 900))
    v = view(
        disk=Disk(token="one", facts=DiskFacts(2, 9, 8)),
        units=(unit(0, voters=voters, voters_of="one"), older),
        etcd=silent(STOPPED),
        timers=LOST,
        policy=Policy(recover_quorum_loss=True),
    )
    assert chosen(v) == initial_members(0)


def test_recovery_waits_for_new_units_that_may_have_old_disks():
    """Two of three old disks would have quorum, and serve clients alongside the survivor."""
    detail = SourceDetail(previous_token="one", previous_number=1)
    made = record(0, number=2, token="two", source=SURVIVOR, confirmed=False, detail=detail)
    own = unit(0, token=None, voters=("etcd/0", "etcd/1", "etcd/2"), voters_of="one")
    new = (Unit("etcd/7"), Unit("etcd/8"))
    v = view(generation=made, disk=Disk(prepared=("two",)), etcd=silent(STOPPED))
    v = replace(v, units=(own, *new))
    assert do(v) == []
    for number in (7, 8):
        v = changed(v, number, known_token="two")
    assert do(v) == ["Adopt", "Start"]


def test_restore_is_not_rolled_back_without_old_data():
    restored = record(0, 1, 2, source=BACKUP, confirmed=False)
    v = view(generation=restored, etcd=silent(), timers=(("confirm:1", 0.0),))
    v = changed(v, 1, failure=Failure("one", "its disk is full"))
    assert "Commit" not in do(v)


def restored_from_nothing(me: int = 0) -> View:
    """Return a view after a total loss, in which the restored members cannot reach each other."""
    detail = SourceDetail(previous_token="one", previous_number=1)
    made = record(0, 1, 2, number=2, token="two", source=BACKUP, confirmed=False, detail=detail)
    units = tuple(unit(n, token="two", known_token="two", last_started=2) for n in range(3))
    since = (("confirm:2", 10_000.0 - 301), ("silent:2", 10_000.0 - 301))
    disk = Disk(token="two", blocks_clients=True)
    return view(me, generation=made, units=units, disk=disk, etcd=silent(), timers=since)


def test_overdue_restore_blocks_if_no_unit_has_old_data():
    v = restored_from_nothing()
    assert do(v) == []
    planned = plan.plan(v)
    assert planned.status == "blocked"
    assert planned.state is plan.State.QUORUM_LOST
    assert "restore again" in planned.message
    for held in ({"retained": "one"}, {"token": "one"}, {"token": None, "retained": "one"}):
        assert do(changed(v, 2, **held)) == ["Commit"], "one unit has the old data"
    own = replace(v, disk=replace(v.disk, retained=("one",)))
    assert do(own) == ["Commit"]


def test_restore_continues_past_failed_initial_member():
    v = changed(restored_from_nothing(), 2, failure=Failure("two", "its disk is full"))
    assert do(v) == []
    assert "etcd/2: its disk is full" in plan.plan(v).message
    listed = etcd(0, 0, 1, member(2, healthy=False))
    (confirmed,) = plan.plan(replace(v, etcd=listed)).steps
    assert isinstance(confirmed, steps.Commit) and confirmed.generation.confirmed
    broken = Disk(token="two", blocks_clients=True, broken="bad WAL")
    assert do(replace(restored_from_nothing(2), disk=broken)) == []


def test_broken_member_of_confirmed_restore_is_replaced_without_rollback():
    """A confirmed restore is never rolled back, because clients have written to it."""
    detail = SourceDetail(previous_token="zero", previous_number=1)
    made = record(0, 1, 2, number=2, source=BACKUP, detail=detail)
    listed = etcd(1, 0, member(1, healthy=False), 2, service=Service.FAILED)
    v = view(1, generation=made, disk=Disk(token="one", broken="bad WAL"), etcd=listed)
    assert do(v) == ["RemoveMember", "Stop", "SetAside"]


def test_old_data_is_kept_until_unit_joins_restored_cluster():
    """With `skip-backup`, cleanup deletes the old data, so it waits until the unit has joined."""
    made = record(0, 1, number=2, token="two", source=BACKUP, skip_backup=True)
    joins = member(3, learner=True, client_urls=(), healthy=False)
    listed = etcd(2, 0, 1, joins, service=STOPPED, local_id=None)
    v = view(2, generation=made, disk=Disk(retained=("one",)), etcd=listed)
    assert do(changed(v, 2, token=None)) == []


def test_outdated_proposal_is_withdrawn():
    """Fencing compares generation numbers, so two generations must never share one."""
    late = record(0, 1, 2, number=2, token="late", source=BACKUP, confirmed=False)
    disk = Disk(token="two", prepared=("late",), finished=2)
    v = view(generation=record(0, 1, 2, number=2, token="two"), proposal=late, disk=disk)
    for number in range(3):
        v = changed(v, number, token="two", prepared="late")
    (step,) = plan.plan(v).steps
    assert isinstance(step, steps.Propose) and step.proposal is None


def test_leaving_unit_keeps_rollback_data():
    detail = SourceDetail(previous_token="one", previous_number=1)
    made = record(0, 1, 2, number=2, token="two", source=BACKUP, confirmed=False, detail=detail)
    v = changed(view(1, generation=made, dying=True, etcd=silent()), 1, alive=False)
    assert plan.plan(v).steps == (steps.ScheduleReconcile(1.0),)
    confirmed = replace(made, confirmed=True)
    assert do(replace(v, generation=confirmed)) == ["Stop"]
