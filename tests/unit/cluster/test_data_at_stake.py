"""Views in which one wrong step would put something lesser in the place of a cluster's data."""

from __future__ import annotations

import dataclasses

import pytest

from cluster import plan
from cluster.model import generation, steps
from cluster.model.generation import Detail, Founder
from cluster.model.view import Disk, DiskFacts, Failure, Policy, Service, Unit, View
from unit.cluster.test_plan import (
    STOPPED,
    changed,
    do,
    emptied,
    etcd,
    founders,
    fresh,
    member,
    record,
    silent,
    unit,
    view,
)

BACKUP, SURVIVOR = generation.Source.BACKUP, generation.Source.SURVIVOR
LOST = (("silent:1", 10_000.0 - 61),)
"""No quorum has answered for longer than an election or a restart takes."""


def chosen(v: View) -> tuple[Founder, ...]:
    """Who is proposed to found anew."""
    (step,) = plan.plan(v).steps
    assert isinstance(step, steps.Propose) and step.proposal is not None
    return step.proposal.founders


def test_given_a_restore_into_a_new_deployment_when_units_fetch_it_then_none_founds_an_empty_one():
    restore = record(0, 1, 2, token="two", source=BACKUP, confirmed=False)
    assert do(fresh()) == ["Commit"]
    assert do(fresh(proposal=restore)) == ["Prepare"]
    dead = record(7, 8, 9, confirmed=False)  # a first cluster that never started
    assert do(fresh(generation=dead)) == ["Commit"]
    again = dataclasses.replace(restore, number=2)
    assert do(fresh(generation=dead, proposal=again)) == ["Prepare"]


def test_given_a_restored_cluster_when_its_founders_are_gone_then_no_empty_one_takes_its_place():
    restored = record(7, 8, 9, source=BACKUP, confirmed=False)
    assert do(fresh(generation=restored)) == []


def test_given_a_founder_that_ran_when_its_disk_and_its_own_notes_are_gone_then_it_votes_anew():
    """Its votes are forgotten: beside them, it could elect a second leader."""
    listed = etcd(1, 0, member(1, healthy=False), 2, service=STOPPED, local_id=None)
    v = changed(view(1, disk=Disk(), etcd=listed), 1, token=None, last_started=0)
    assert do(v) == ["RemoveMember"]


def test_given_an_order_to_recover_when_that_unit_has_no_data_then_nothing_is_founded_from_it():
    v = view(etcd=silent(STOPPED), recover="etcd/2")
    assert chosen(v) == founders(2)
    assert "Propose" not in do(changed(v, 2, token=None))
    assert "Propose" not in do(changed(v, 2, alive=False))


@pytest.mark.parametrize("allowed", [False, True])
def test_given_a_backup_when_a_disk_is_left_or_nobody_allowed_it_then_it_replaces_nothing(
    allowed: bool,
) -> None:
    v = view(
        disk=Disk(),
        units=tuple(emptied(n) for n in range(3)),
        etcd=silent(STOPPED),
        since=LOST,
        policy=Policy(recover_total_loss=allowed),
        newest_backup=Detail(path="b"),
    )
    assert do(v) == (["Propose"] if allowed else [])
    assert do(changed(v, 2, token="one")) == []


def test_given_disks_of_an_earlier_deployment_when_one_is_not_read_yet_then_it_is_waited_for():
    """It may hold more than those that are known."""
    own = Disk(token="old", facts=DiskFacts(1, 5, 5))
    v = changed(fresh(disk=own), 1, token="old")
    assert do(v) == []
    assert chosen(changed(v, 1, facts=DiskFacts(1, 9, 9))) == founders(1)


def test_given_disks_of_an_earlier_deployment_when_a_unit_is_to_come_then_it_is_waited_for():
    own = Disk(token="old", facts=DiskFacts(1, 5, 5))
    v = changed(fresh(disk=own), 2, peer_url=None)
    assert do(v) == []
    assert chosen(dataclasses.replace(v, since=(("founding", v.now - 91),))) == founders(0)


def test_given_a_lost_quorum_when_a_disk_has_an_earlier_cluster_then_that_is_not_recovered():
    """Its log may be longer than that of the cluster which took its place."""
    voters = tuple(f"etcd/{n}" for n in range(5))
    older = unit(1, token="zero", started=False, facts=DiskFacts(9, 900, 900))
    v = view(
        disk=Disk(token="one", facts=DiskFacts(2, 9, 8)),
        units=(unit(0, voters=voters, voters_of="one"), older),
        etcd=silent(STOPPED),
        since=LOST,
        policy=Policy(recover_quorum_loss=True),
    )
    assert chosen(v) == founders(0)


def test_given_a_recovery_when_new_units_may_have_the_disks_of_removed_ones_then_it_waits():
    """Two of three old disks would be a quorum, and serve clients beside the survivor."""
    detail = Detail(previous_token="one", previous_number=1)
    made = record(0, number=2, token="two", source=SURVIVOR, confirmed=False, detail=detail)
    own = unit(0, token=None, voters=("etcd/0", "etcd/1", "etcd/2"), voters_of="one")
    new = (Unit("etcd/7"), Unit("etcd/8"))
    v = view(generation=made, disk=Disk(prepared=("two",)), etcd=silent(STOPPED))
    v = dataclasses.replace(v, units=(own, *new))
    assert do(v) == []
    for number in (7, 8):
        v = changed(v, number, heard="two")
    assert do(v) == ["Adopt", "Start"]


def test_given_a_restore_that_replaced_nothing_when_it_fails_then_nobody_goes_back_to_nothing():
    restored = record(0, 1, 2, source=BACKUP, confirmed=False)
    v = view(generation=restored, etcd=silent(), since=(("confirm:1", 0.0),))
    v = changed(v, 1, failure=Failure("one", "its disk is full"))
    assert "Commit" not in do(v)


def restored_from_nothing(me: int = 0) -> View:
    """All disks were lost, and the founders of the restored cluster do not reach each other."""
    detail = Detail(previous_token="one", previous_number=1)
    made = record(0, 1, 2, number=2, token="two", source=BACKUP, confirmed=False, detail=detail)
    units = tuple(unit(n, token="two", heard="two", last_started=2) for n in range(3))
    since = (("confirm:2", 10_000.0 - 301), ("silent:2", 10_000.0 - 301))
    disk = Disk(token="two", closed=True)
    return view(me, generation=made, units=units, disk=disk, etcd=silent(), since=since)


def test_given_a_restore_after_all_disks_were_lost_when_it_is_late_then_it_stays_and_says_so():
    v = restored_from_nothing()
    assert do(v) == []
    told = plan.plan(v)
    assert told.status == "blocked"
    assert told.message == (
        "the restored cluster has no quorum, and no unit has older data to go back to: start the "
        "machines of etcd/1, etcd/2, or mend the network between them and this one; if that does "
        "not help, restore again"
    )
    for held in ({"kept": "one"}, {"token": "one"}, {"token": None, "kept": "one"}):
        assert do(changed(v, 2, **held)) == ["Commit"], "one unit has the data of before"
    own = dataclasses.replace(v, disk=dataclasses.replace(v.disk, kept=("one",)))
    assert do(own) == ["Commit"]


def test_given_a_restore_after_all_disks_were_lost_when_one_founder_fails_then_the_others_go_on():
    v = changed(restored_from_nothing(), 2, failure=Failure("two", "its disk is full"))
    assert do(v) == []
    assert "no quorum (etcd/2: its disk is full), and" in plan.plan(v).message
    listed = etcd(0, 0, 1, member(2, healthy=False))
    (confirmed,) = plan.plan(dataclasses.replace(v, etcd=listed)).steps
    assert isinstance(confirmed, steps.Commit) and confirmed.generation.confirmed
    broken = Disk(token="two", closed=True, broken="bad WAL")
    assert do(dataclasses.replace(restored_from_nothing(2), disk=broken)) == []


def test_given_a_confirmed_restore_when_the_data_of_one_breaks_then_it_joins_anew():
    """Nobody goes back from it any more: the others have what clients wrote since."""
    detail = Detail(previous_token="zero", previous_number=1)
    made = record(0, 1, 2, number=2, source=BACKUP, detail=detail)
    listed = etcd(1, 0, member(1, healthy=False), 2, service=Service.FAILED)
    v = view(1, generation=made, disk=Disk(token="one", broken="bad WAL"), etcd=listed)
    assert do(v) == ["RemoveMember", "Stop", "SetAside"]


def test_given_a_confirmed_restore_when_a_unit_has_yet_to_join_then_its_old_data_stays():
    """With `skip-backup`, the end of a restore removes it."""
    made = record(0, 1, number=2, token="two", source=BACKUP, skip_backup=True)
    joins = member(3, learner=True, client_urls=(), healthy=False)
    listed = etcd(2, 0, 1, joins, service=STOPPED, local_id=None)
    v = view(2, generation=made, disk=Disk(kept=("one",)), etcd=listed)
    assert do(changed(v, 2, token=None)) == []


def test_given_a_restore_when_another_cluster_took_its_number_then_it_is_not_committed():
    """A member knows by the number alone which of two clusters has to stop."""
    late = record(0, 1, 2, number=2, token="late", source=BACKUP, confirmed=False)
    disk = Disk(token="two", prepared=("late",), finished=2)
    v = view(generation=record(0, 1, 2, number=2, token="two"), proposal=late, disk=disk)
    for number in range(3):
        v = changed(v, number, token="two", prepared="late")
    assert plan.plan(v).steps == (
        steps.Propose(None, "another generation was committed meanwhile"),
    )


def test_given_a_leaver_when_a_restore_may_still_be_undone_then_the_old_data_stays_with_it():
    detail = Detail(previous_token="one", previous_number=1)
    made = record(0, 1, 2, number=2, token="two", source=BACKUP, confirmed=False, detail=detail)
    v = changed(view(1, generation=made, dying=True, etcd=silent()), 1, alive=False)
    assert plan.plan(v).steps == (steps.Wake(1.0),)
    confirmed = dataclasses.replace(made, confirmed=True)
    assert do(dataclasses.replace(v, generation=confirmed)) == ["Stop"]
