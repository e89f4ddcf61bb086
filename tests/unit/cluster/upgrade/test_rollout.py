"""How releases of etcd take over, and go again, on views small enough to read."""

from __future__ import annotations

import dataclasses
from typing import Any

import pytest

from cluster import plan as planner
from cluster.analysis import queries
from cluster.model import generation, steps, upgrade_record
from cluster.model.generation import Generation
from cluster.model.rotation_record import Rotation
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import Disk, Failure, Policy, Releases, Service, Turn, Unit, View
from cluster.upgrade import direct_switch, preflight, rollout
from unit.cluster import test_plan as small

OLD, NEW, NEXT = "3.5.35-a", "3.5.36-b", "3.6.16-c"
Phase = upgrade_record.Phase


def cluster(me: int = 0, to: str = NEW, **values: Any) -> View:
    """Three healthy units that run `OLD` and have staged `to`."""
    units = tuple(small.unit(n, release=OLD, staged=to, member_id=100 + n) for n in range(3))
    members = (small.member(n, version=upgrade_record.shown(OLD)) for n in range(3))
    base = small.view(me, units=units, etcd=small.etcd(me, *members), releases=Releases(OLD, to))
    return dataclasses.replace(base, **values)


def under_way(view: View, phase: Phase, *done: int, settled: bool = True) -> View:
    """An upgrade in a phase, with these units on the new release, and all well for a while."""
    record = Upgrade(1, OLD, view.units[0].staged, phase, generation=1)
    members = list(view.etcd.members or ())
    for number in done:
        values = {"release": record.to, "staged": "", "before": OLD, "fit": 1, "turn_done": number}
        view = small.changed(view, number, **values)
        members[number] = dataclasses.replace(
            members[number], version=upgrade_record.shown(record.to)
        )
    for number in {0, 1, 2} - set(done):
        view = small.changed(view, number, fit=1 if phase is Phase.ROLLING else 0)
    etcd = dataclasses.replace(view.etcd, members=tuple(members))
    view = dataclasses.replace(view, upgrade=record, etcd=etcd)
    since = ((rollout.well_key(view), view.now - 60 * settled),)
    return dataclasses.replace(view, since=since)


def test_given_a_patch_that_all_have_staged_when_planned_then_it_begins_by_itself() -> None:
    assert planner.plan(cluster()).steps == (
        steps.RecordUpgrade(Upgrade(1, OLD, NEW, generation=1)),
    )


@pytest.mark.parametrize(
    ("policy", "to", "begins"),
    [
        ("patch", NEXT, False),
        ("minor", NEXT, True),
        ("none", NEW, False),
        ("patch", "3.5.34-d", False),
    ],
)
def test_given_a_policy_when_a_release_is_staged_then_only_what_it_lets_go_begins(
    policy: str, to: str, begins: bool
) -> None:
    view = cluster(to=to, policy=Policy(upgrades=policy))
    assert small.do(view) == ["RecordUpgrade"] * begins


@pytest.mark.parametrize(
    ("runs", "to", "sentence"),
    [
        ("3.5.16-a", "3.6.16-b", "attach etcd 3.5.34 or later, then 3.6.15 or later"),
        ("3.5.35-a", "3.7.3-b", "attach etcd 3.6.15 or later, then 3.7.3 or later"),
        ("3.5.35-a", "3.4.45-b", "cannot read the data of 3.5.35"),
        ("3.7.3-a", "3.5.35-b", "attach a release of 3.6 first"),
        ("3.6.16-a", "3.5.35-b", ""),
        ("3.9.0-a", "3.10.0-b", "refresh the charm"),
        ("3.5.35-a", "3.6.16-b", ""),
        ("3.5.35-a", "3.5.16-b", ""),
    ],
)
def test_given_a_way_that_etcd_does_not_go_when_asked_then_the_stop_over_is_named(
    runs: str, to: str, sentence: str
) -> None:
    view = cluster(to=to)
    members = (dataclasses.replace(m, version="") for m in view.etcd.members or ())
    view = dataclasses.replace(view, etcd=dataclasses.replace(view.etcd, members=tuple(members)))
    for number in range(3):
        view = small.changed(view, number, release=runs)
    assert sentence in preflight._no_way(view)
    assert bool(preflight._no_way(view)) is bool(sentence)


def test_given_different_releases_or_a_sick_member_when_asked_then_each_gate_says_so() -> None:
    assert not any(gate.problem for gate in preflight.of(cluster()))
    view = small.changed(cluster(), 2, staged="")
    sick = dataclasses.replace((view.etcd.members or ())[1], healthy=False)
    members = (*(view.etcd.members or ())[:1], sick, *(view.etcd.members or ())[2:])
    view = dataclasses.replace(view, etcd=dataclasses.replace(view.etcd, members=members))
    problems = [gate.problem for gate in preflight.of(view) if gate.problem]
    assert problems == [
        "units have staged different releases: etcd/0 3.5.36, etcd/1 3.5.36, etcd/2 nothing; "
        "wait for them",
        "not well: etcd-1",
    ]
    rotating = dataclasses.replace(cluster(), rotations=(Rotation("peer", "old", "new"),))
    problems = [gate.problem for gate in preflight.of(rotating) if gate.problem]
    assert problems == ["one of the cluster's authorities is being replaced: wait for its end"]


def test_given_a_new_upgrade_when_a_unit_looks_then_it_tries_the_release_first() -> None:
    view = under_way(cluster(1), Phase.CHECKING)
    assert small.do(view) == ["Rehearse"]
    assert small.do(small.changed(view, 1, fit=1)) == []


@pytest.mark.parametrize("staged", ["3.5.37-d", ""])
def test_given_another_release_attached_meanwhile_when_units_try_the_first_then_it_ends(
    staged: str,
) -> None:
    """Also where it is the one that runs: whoever attached the wrong one wants it back."""
    view = under_way(cluster(), Phase.CHECKING)
    for number in range(3):
        view = small.changed(view, number, fit=1)
    (step,) = planner.plan(small.changed(view, 2, staged=staged)).steps
    assert isinstance(step, steps.RecordUpgrade)
    assert step.record.phase is Phase.FAILED and "another release" in step.record.reason


def test_given_a_unit_that_joined_with_the_release_when_asked_then_it_counts_as_staged() -> None:
    joined = small.changed(cluster(to=NEXT), 2, release=NEXT, staged="")
    assert preflight.offered(joined) == NEXT
    assert preflight.offered(small.changed(cluster(), 2, staged="")) == ""


def test_given_all_have_tried_it_when_the_leader_looks_then_it_rolls_followers_first() -> None:
    view = under_way(cluster(), Phase.CHECKING)
    for number in range(3):
        view = small.changed(view, number, fit=1)
    (step,) = planner.plan(view).steps
    assert isinstance(step, steps.RecordUpgrade) and step.record.phase is Phase.ROLLING
    granted = planner.plan(under_way(cluster(), Phase.ROLLING)).steps
    assert granted == (steps.Grant("etcd/1", 1),), "etcd/0 leads"


def test_given_a_member_just_up_when_the_next_has_its_turn_then_it_sees_it_stay_up_first() -> None:
    """It has the turn by then, however long the hooks of Juju's leader take."""
    view = under_way(cluster(2), Phase.ROLLING, 1, settled=False)
    assert small.do(dataclasses.replace(view, me="etcd/0", leader=True)) == ["Grant"]
    view = dataclasses.replace(view, turn=Turn("etcd/2", 7))
    view = dataclasses.replace(view, since=((rollout.well_key(view), view.now - 7),))
    assert planner.plan(view).steps == (steps.Wake(planner.QUICK, rollout.STAYS - 7),)
    assert planner.plan(dataclasses.replace(view, now=view.now + 3)).steps == (steps.Restart(NEW),)
    leader = dataclasses.replace(view, me="etcd/0", leader=True)
    assert planner.plan(leader).steps == (steps.Wake(planner.SLOW),), "it is told"


def test_given_a_member_that_still_gets_the_database_when_planned_then_nobody_else_restarts() -> (
    None
):
    """It answers and acknowledges nothing: nobody could write until it has all."""
    view = under_way(cluster(2), Phase.ROLLING, 1)
    members = [dataclasses.replace(m, raft_index=90_000) for m in view.etcd.members or ()]
    for index, leaders, turn in ((84_999, [], []), (85_000, ["Grant"], ["Restart"])):
        members[1] = dataclasses.replace(members[1], raft_index=index)
        etcd = dataclasses.replace(view.etcd, members=tuple(members))
        seen = dataclasses.replace(view, etcd=etcd)
        assert small.do(dataclasses.replace(seen, me="etcd/0", leader=True)) == leaders
        assert small.do(dataclasses.replace(seen, turn=Turn("etcd/2", 7))) == turn


def test_given_its_turn_when_a_unit_looks_then_it_restarts_with_the_release() -> None:
    view = under_way(cluster(2), Phase.ROLLING, 1)
    assert small.do(view) == []
    view = dataclasses.replace(view, turn=Turn("etcd/2", 7))
    assert planner.plan(view).steps == (steps.Restart(NEW),)


def test_given_its_turn_when_another_member_stays_unwell_then_a_unit_gives_it_back() -> None:
    """That one may need a turn to be well again, for a new address or for its options."""
    view = dataclasses.replace(under_way(cluster(2), Phase.ROLLING, 1), turn=Turn("etcd/2", 7))
    sick = dataclasses.replace((view.etcd.members or ())[0], healthy=False)
    etcd = dataclasses.replace(view.etcd, members=(sick, *(view.etcd.members or ())[1:]))
    for waited, planned in ((59, []), (61, ["EndTurn"])):
        since = ((queries.turn_key(view), view.now - waited),)
        assert small.do(dataclasses.replace(view, etcd=etcd, since=since)) == planned


@pytest.mark.parametrize("phase", [Phase.ROLLING, Phase.RETURNING])
def test_given_a_unit_that_has_moved_when_others_want_a_release_then_it_has_the_first_turn(
    phase: Phase,
) -> None:
    """It sees itself well, and the others, which do not reach it, use no turn before it is."""
    view = under_way(cluster(), phase, *((0, 1, 2) if phase is Phase.RETURNING else ()))
    moved = small.changed(view, 0, peer_url="https://198.18.9.9:2380")
    assert planner.plan(moved).steps == (steps.Grant("etcd/0", 1),)


@pytest.mark.parametrize("phase", [Phase.ROLLING, Phase.RETURNING])
def test_given_a_release_that_fails_when_a_unit_looks_then_it_takes_the_old_one_back(
    phase: Phase,
) -> None:
    view = under_way(cluster(1), phase, 1)
    etcd = small.silent(Service.FAILED, failure="it panics")
    view = dataclasses.replace(view, etcd=etcd, releases=Releases(NEW, NEW, OLD))
    assert planner.plan(view).steps == (steps.SwitchBack(1, OLD, "it panics"),)
    moved = dataclasses.replace(view.releases, data="3.6.0")
    assert "SwitchBack" not in small.do(dataclasses.replace(view, releases=moved))


def test_given_a_large_database_when_a_release_reads_it_then_it_has_the_time() -> None:
    """Else no cluster of some size ever gets another release."""
    view = under_way(cluster(1), Phase.ROLLING, 1)
    etcd = dataclasses.replace(view.etcd, local_id=None)
    view = dataclasses.replace(view, etcd=etcd, releases=Releases(NEW, NEW, OLD))
    large = dataclasses.replace(view.releases, size=8 * 10**9)
    patient = Policy(answer_wait=150)  # with a long election timeout
    for releases, waited, planned, policy in (
        (view.releases, 61, True, view.policy),
        (view.releases, 61, False, patient),
        (large, 400, False, view.policy),
        (large, 500, True, view.policy),
    ):
        since = ((rollout.down_key(Upgrade(1, OLD, NEW)), view.now - waited),)
        seen = dataclasses.replace(view, releases=releases, since=since, policy=policy)
        found = small.do(seen)
        assert ("SwitchBack" in found) is planned


def test_given_a_unit_that_failed_when_the_leader_looks_then_the_others_go_back() -> None:
    view = small.changed(
        under_way(cluster(), Phase.ROLLING, 1, 2), 0, unfit=Failure("1", "it panics")
    )
    (step,) = planner.plan(view).steps
    assert isinstance(step, steps.RecordUpgrade)
    assert step.record.phase is Phase.RETURNING and step.record.reason == "etcd/0: it panics"
    view = dataclasses.replace(view, upgrade=step.record)
    assert planner.plan(view).steps == (steps.Grant("etcd/2", 1),)


@pytest.mark.parametrize(("version", "restarts"), [("3.5.0", True), ("3.6.0", False), ("", False)])
def test_given_the_way_back_when_the_clusters_version_has_moved_then_nobody_goes(
    version: str, restarts: bool
) -> None:
    view = under_way(cluster(2, to=NEXT), Phase.RETURNING, 1, 2)
    releases = Releases(NEXT, NEXT, OLD, data=version)
    view = dataclasses.replace(view, turn=Turn("etcd/2", 7), releases=releases)
    assert small.do(view) == (["Restart"] if restarts else [])


def test_given_the_way_back_when_nobody_can_go_and_the_unit_that_failed_is_gone_then_it_ends():
    """The last member of the old version went with it, and the cluster's version moved."""
    view = under_way(cluster(to=NEXT), Phase.RETURNING, 0, 1)
    members = (view.etcd.members or ())[:2]
    view = dataclasses.replace(
        view,
        units=view.units[:2],
        etcd=dataclasses.replace(view.etcd, members=members),
        releases=Releases(NEXT, NEXT, OLD, data="3.6.0"),
    )
    assert view.upgrade is not None
    record = dataclasses.replace(view.upgrade, reason="etcd/2: it panics")
    (step,) = planner.plan(dataclasses.replace(view, upgrade=record)).steps
    assert step == steps.RecordUpgrade(dataclasses.replace(record, phase=Phase.FINISHED))
    earlier = dataclasses.replace(view.releases, data="3.5.0")
    back = dataclasses.replace(view, upgrade=record, releases=earlier)
    assert small.do(back) == ["Grant"]


@pytest.mark.parametrize(
    ("offered", "answers", "takes"),
    [(NEW, False, True), (NEW, True, False), ("3.5.34-d", False, False), (NEXT, False, False)],
)
def test_given_an_etcd_that_fails_when_nobody_can_give_turns_then_a_later_patch_takes_over(
    offered: str, answers: bool, takes: bool
) -> None:
    view = cluster(1, to=offered, releases=Releases(OLD, offered))
    failed = small.silent(Service.FAILED, failure="it panics")
    if answers:
        failed = dataclasses.replace(failed, members=view.etcd.members, leader=100)
    found = planner.plan(dataclasses.replace(view, etcd=failed)).steps
    assert (steps.Switch(offered) in found) is takes


@pytest.mark.parametrize(("done", "takes"), [((0,), False), ((0, 1), True)])
def test_given_a_unit_that_lost_its_data_before_its_turn_when_it_joins_then_with_what_can(
    done: tuple[int, ...], takes: bool
) -> None:
    view = under_way(cluster(2, to=NEXT), Phase.ROLLING, *done)
    view = small.changed(view, 2, token=None, member_id=None, started=False, release="", staged="")
    lost = dataclasses.replace((view.etcd.members or ())[2], healthy=False, version="")
    members = (*(view.etcd.members or ())[:2], lost)
    etcd = dataclasses.replace(view.etcd, service=Service.STOPPED, members=members, local_id=None)
    view = dataclasses.replace(view, etcd=etcd, disk=Disk(), releases=Releases(OLD, NEXT))
    assert small.do(view) == (["Switch"] if takes else ["RemoveMember"])
    if takes:
        view = dataclasses.replace(view, releases=Releases(NEXT, NEXT, OLD))
        assert small.do(view) == ["RemoveMember"]


@pytest.mark.parametrize(
    ("runs", "has", "offered", "planned"),
    [
        ("3.5.16-a", NEXT, NEXT, []),
        ("3.5.16-a", OLD, NEXT, ["AddLearner", "Join", "CatchUp"]),
        ("3.5.16-a", NEXT, OLD, ["Switch"]),
        (OLD, NEXT, NEXT, ["AddLearner", "Join", "CatchUp"]),
    ],
)
def test_given_members_that_the_next_version_may_not_follow_when_a_unit_joins_then_not_with_that(
    runs: str, has: str, offered: str, planned: list[str]
) -> None:
    """Etcd 3.6 does not start on what an early 3.5 wrote of learners."""
    joiner = small.TestJoining().joiner(releases=Releases(has, offered))
    for number in range(3):
        joiner = small.changed(joiner, number, release=runs)
    assert small.do(joiner) == planned
    if not planned:
        assert planner.plan(joiner).message == (
            "etcd 3.6.16 cannot join members of 3.5.16: attach a release that they can go to"
        )


def test_given_a_unit_that_joined_when_it_cannot_follow_any_more_then_the_others_stay() -> None:
    view = under_way(cluster(to=NEXT), Phase.ROLLING, 0, 1)
    releases = Releases(NEXT, NEXT, OLD, data="3.6.0")
    view = dataclasses.replace(view, releases=releases)
    view = small.changed(view, 2, unfit=Failure("1", "no room"))
    (step,) = planner.plan(view).steps
    assert isinstance(step, steps.RecordUpgrade) and step.record.phase is Phase.FINISHED
    told = planner.plan(dataclasses.replace(view, upgrade=step.record)).message
    assert "etcd 3.6.16 runs, but not everywhere: etcd/2: no room" in told


def test_given_the_way_down_when_all_have_tried_it_then_every_store_is_written_for_it_first() -> (
    None
):
    """Etcd 3.5 does not start on what 3.6 wrote, and no later word of anybody mends that."""
    view = cluster(to="3.4.45-d")
    record = Upgrade(1, OLD, "3.4.45-d", generation=1)
    for number in range(3):
        view = small.changed(view, number, fit=1)
    view = dataclasses.replace(view, upgrade=record)
    (step,) = planner.plan(view).steps
    assert isinstance(step, steps.RecordUpgrade) and step.record.phase is Phase.LOWERING
    view = dataclasses.replace(view, upgrade=step.record)
    for stores, wanted in (
        (("3.5.0", "3.4.0", "3.4.0"), steps.Lower("3.4.0")),
        (("3.4.0", "", "3.4.0"), steps.Lower("3.4.0")),
        (("3.4.0",) * 3, steps.RecordUpgrade(dataclasses.replace(record, phase=Phase.ROLLING))),
    ):
        members = zip(view.etcd.members or (), stores, strict=True)
        told = tuple(dataclasses.replace(m, storage_version=store) for m, store in members)
        seen = dataclasses.replace(view, etcd=dataclasses.replace(view.etcd, members=told))
        assert planner.plan(seen).steps == (wanted,)
    late = ((rollout.tried_key(step.record), view.now - rollout.TRIED - 1),)
    (step,) = planner.plan(dataclasses.replace(view, since=late)).steps
    assert isinstance(step, steps.RecordUpgrade) and step.record.phase is Phase.FAILED


@pytest.mark.parametrize("phase", [Phase.LOWERING, Phase.FAILED])
def test_given_the_way_down_when_no_quorum_answers_then_the_leader_starts_its_etcd_first(
    phase: Phase,
) -> None:
    view = under_way(cluster(to="3.4.45-d"), phase)
    stopped = small.silent(Service.STOPPED)
    assert small.do(dataclasses.replace(view, etcd=stopped)) == ["Start"]


def test_given_the_way_down_when_something_else_changes_the_cluster_then_that_comes_first() -> (
    None
):
    """The next phase waits for it, and the leader writes the stores again and again until then."""
    view = under_way(cluster(to="3.4.45-d"), Phase.LOWERING)
    assert small.do(view) == ["Lower"]
    stale = small.changed(view, 1, stale=True)
    assert planner.plan(stale).steps == (steps.Grant("etcd/1", 1),)
    leaves = small.changed(dataclasses.replace(view, dying=True), 0, alive=False)
    assert small.do(leaves) == ["MoveLeader", "RemoveMember"]


def test_given_an_upgrade_that_was_taken_back_when_planned_then_it_is_not_tried_again() -> None:
    failed = Upgrade(1, OLD, NEW, Phase.FAILED, "etcd/0: it panics")
    plan = planner.plan(cluster(upgrade=failed))
    assert plan.steps == ()
    assert "etcd 3.5.36 was taken back: etcd/0: it panics" in plan.message


def test_given_an_upgrade_half_way_when_a_restore_replaces_the_cluster_then_it_has_ended() -> None:
    view = under_way(cluster(), Phase.ROLLING, 1)
    assert view.generation is not None
    later = dataclasses.replace(view.generation, number=2)
    (step,) = planner.plan(dataclasses.replace(view, generation=later)).steps
    assert isinstance(step, steps.RecordUpgrade)
    assert (step.record.phase, step.record.reason) == (Phase.FAILED, "the cluster was replaced")
    view = dataclasses.replace(view, generation=later, upgrade=step.record)
    assert planner.plan(view).steps == (
        steps.RecordUpgrade(Upgrade(2, OLD, NEW, generation=2)),
    ), "units run different releases"
    view = dataclasses.replace(view, policy=Policy(upgrades="none"))
    assert "etcd 3.5.36 is staged: `juju run etcd/leader upgrade`" in planner.plan(view).message


def test_given_a_release_that_failed_when_a_restore_comes_before_all_went_back_then_it_says_so():
    view = under_way(cluster(), Phase.RETURNING, 1)
    assert view.generation is not None and view.upgrade is not None
    failed = dataclasses.replace(view.upgrade, reason="etcd/0: it panics")
    later = dataclasses.replace(view.generation, number=2)
    view = dataclasses.replace(view, generation=later, upgrade=failed)
    (step,) = planner.plan(view).steps
    assert isinstance(step, steps.RecordUpgrade)
    plan = planner.plan(dataclasses.replace(view, upgrade=step.record))
    assert plan.steps == (), "it is not tried again"
    assert "etcd 3.5.36 runs, but not everywhere: etcd/0: it panics" in plan.message


def test_given_a_paused_upgrade_when_planned_then_nobody_gets_a_turn() -> None:
    view = under_way(cluster(), Phase.ROLLING)
    assert view.upgrade is not None
    paused = dataclasses.replace(view.upgrade, paused=True)
    plan = planner.plan(dataclasses.replace(view, upgrade=paused))
    assert not [step for step in plan.steps if isinstance(step, steps.Grant)]
    assert "paused until resume-upgrade" in plan.message


def test_given_a_paused_upgrade_when_its_release_fails_then_the_others_go_back_all_the_same() -> (
    None
):
    view = under_way(cluster(), Phase.ROLLING, 1, 2)
    assert view.upgrade is not None
    view = dataclasses.replace(view, upgrade=dataclasses.replace(view.upgrade, paused=True))
    (step,) = planner.plan(small.changed(view, 1, unfit=Failure("1", "it panics"))).steps
    assert isinstance(step, steps.RecordUpgrade)
    assert (step.record.phase, step.record.paused) == (Phase.RETURNING, False)
    again = dataclasses.replace(view, upgrade=dataclasses.replace(step.record, paused=True))
    assert "going back to etcd 3.5.35, paused until resume-upgrade" in planner.plan(again).message


def test_given_a_downgrade_that_is_paused_for_long_when_resumed_then_it_goes_on() -> None:
    """Nothing was written for it meanwhile, so that nothing is late."""
    view = under_way(cluster(to="3.4.45-d"), Phase.LOWERING)
    assert view.upgrade is not None
    key = rollout.tried_key(view.upgrade)
    paused = dataclasses.replace(view.upgrade, paused=True)
    assert key in planner.plan(view).clocks
    assert key not in planner.plan(dataclasses.replace(view, upgrade=paused)).clocks


def test_given_a_turn_when_the_upgrade_is_paused_then_its_unit_gives_it_up() -> None:
    """Units that join or leave wait for its end."""
    view = under_way(cluster(1), Phase.ROLLING)
    assert view.upgrade is not None
    paused = dataclasses.replace(view.upgrade, paused=True)
    view = dataclasses.replace(view, upgrade=paused, turn=Turn("etcd/1", 7))
    assert small.do(view) == ["EndTurn"]


def test_given_a_large_database_when_units_try_a_release_then_they_have_the_time() -> None:
    """Else no cluster of some size ever gets another release: copies are read and written."""
    view = under_way(cluster(), Phase.CHECKING)
    assert view.upgrade is not None
    since = ((rollout.tried_key(view.upgrade), view.now - 2 * rollout.TRIED),)
    for size, given_up in ((0, True), (8 * 10**9, False)):
        releases = dataclasses.replace(view.releases, size=size)
        late = dataclasses.replace(view, since=since, releases=releases)
        assert ("RecordUpgrade" in small.do(late)) is given_up


def on_the_way_down(phase: Phase, store: str) -> View:
    """From 3.6 to 3.5, which all have tried, with nobody there yet and the stores written so."""
    runs, older = "3.6.16-a", "3.5.36-b"
    view = cluster()
    for number in range(3):
        view = small.changed(view, number, release=runs, staged=older, fit=1)
    members = tuple(
        dataclasses.replace(m, version="3.6.16", storage_version=store)
        for m in view.etcd.members or ()
    )
    etcd = dataclasses.replace(view.etcd, members=members)
    record = Upgrade(1, runs, older, phase, generation=1)
    return dataclasses.replace(view, etcd=etcd, upgrade=record)


def test_given_a_way_down_when_a_unit_with_a_newer_release_comes_then_it_does_not_join() -> None:
    """The cluster has the version of 3.5 soon, and etcd 3.7 would start beside it."""
    view = on_the_way_down(Phase.LOWERING, "3.6.0")
    known = {
        each: direct_switch.may_join(view, each) for each in ("3.5.36-b", "3.6.16-a", "3.7.3-c")
    }
    assert known == {"3.5.36-b": False, "3.6.16-a": True, "3.7.3-c": False}


def enabled(view: View) -> View:
    """The same, with members that tell of a downgrade."""
    members = tuple(dataclasses.replace(m, downgrading=True) for m in view.etcd.members or ())
    return dataclasses.replace(view, etcd=dataclasses.replace(view.etcd, members=members))


@pytest.mark.parametrize(
    ("phase", "generation", "cancels"),
    [(Phase.LOWERING, 1, False), (Phase.FAILED, 1, True), (Phase.ROLLING, 0, True)],
)
def test_given_a_downgrade_in_etcd_when_it_failed_or_was_restored_then_it_is_cancelled(
    phase: Phase, generation: int, cancels: bool
) -> None:
    view = enabled(on_the_way_down(phase, "3.5.0"))
    assert view.upgrade
    record = dataclasses.replace(view.upgrade, generation=generation)
    planned = rollout.cancel(dataclasses.replace(view, upgrade=record))
    assert planned == ((steps.CancelLower(),) if cancels else None)


def test_given_a_downgrade_in_etcd_when_a_unit_comes_then_it_waits_and_says_for_what() -> None:
    plan = planner.plan(enabled(small.TestJoining().joiner()))
    assert [type(step) for step in plan.steps] == [steps.Wake]
    assert plan.message.startswith("waiting for the downgrade to end")


def test_given_a_unit_that_waits_for_a_downgrade_when_the_leader_looks_then_that_goes_on() -> None:
    view = on_the_way_down(Phase.LOWERING, "3.6.0")
    view = dataclasses.replace(view, units=(*view.units, Unit("etcd/3")))
    assert small.do(view) == ["Lower"]


def test_given_a_unit_that_went_back_and_has_yet_to_say_so_when_another_comes_then_it_waits():
    view = on_the_way_down(Phase.FAILED, "3.6.0")
    assert not direct_switch.may_join(small.changed(view, 0, release="3.5.36-b"), "3.5.36-b")


def test_given_stores_written_for_the_newer_release_again_when_planned_then_nobody_goes_down():
    """The only member went down, failed there and went back, and its unit died over that."""
    assert isinstance(planner.plan(on_the_way_down(Phase.ROLLING, "3.5.0")).steps[0], steps.Grant)
    view = on_the_way_down(Phase.ROLLING, "3.6.0")
    (step,) = planner.plan(view).steps
    assert isinstance(step, steps.RecordUpgrade) and step.record.phase is Phase.RETURNING
    turn = dataclasses.replace(view, turn=Turn(view.me, 7), leader=False)
    assert steps.Restart("3.5.36-b") not in planner.plan(turn).steps


def test_given_a_member_that_fails_past_the_way_back_when_a_patch_comes_then_it_takes_it() -> None:
    patch = "3.6.17-d"
    view = under_way(cluster(1, to=NEXT), Phase.ROLLING, 0, 1, 2)
    failed = dataclasses.replace(view.etcd, service=Service.FAILED, local_id=None)
    view = dataclasses.replace(view, etcd=failed, releases=Releases(NEXT, patch, OLD, "3.6"))
    assert direct_switch.patch(view) == (steps.Switch(patch), steps.Start())
    patched = small.changed(view, 1, release=patch, before=NEXT)
    assert not rollout.target(patched, patched.units[1]), "it goes back to what failed"


def test_given_a_unit_that_joined_with_a_newer_minor_when_going_down_then_that_counts() -> None:
    view = cluster(to=OLD, etcd=small.etcd(0))
    for number, release in enumerate((NEXT, NEXT, "3.7.3-d")):
        view = small.changed(view, number, release=release)
    assert "etcd 3.7.3 cannot go to 3.5.35 at once" in preflight._no_way(view)


def restoring(view: View) -> View:
    assert view.generation
    source = generation.Source.BACKUP
    proposal = Generation(2, "next", source, view.generation.founders)
    return dataclasses.replace(view, proposal=proposal)


def test_given_a_new_unit_with_a_far_release_when_a_restore_is_asked_then_it_says_so() -> None:
    far = Releases("3.7.3-d", "3.7.3-d")
    view = restoring(cluster(2, disk=Disk(), releases=far, etcd=small.silent()))
    stopped = dataclasses.replace(view.etcd, service=Service.STOPPED)
    (step,) = planner.plan(dataclasses.replace(view, etcd=stopped)).steps
    assert isinstance(step, steps.Fail)
    assert step.reason.startswith("etcd 3.7.3 cannot join members of 3.5.35")


@pytest.mark.parametrize(("other", "withdrawn"), [(NEXT, False), ("3.7.3-d", True)])
def test_given_founders_two_minors_apart_when_they_are_ready_then_nothing_stops(
    other: str, withdrawn: bool
) -> None:
    view = small.changed(restoring(cluster()), 1, prepared="next")
    view = small.changed(view, 2, prepared="next", release=other)
    assert small.do(view) == (["Propose"] if withdrawn else ["Prepare"])


def test_given_a_restore_that_is_undone_when_its_old_data_returns_then_by_its_release() -> None:
    view = small.changed(cluster(1), 2, release=NEW)
    assert view.generation
    back = dataclasses.replace(view.generation, number=3, source=generation.Source.PREVIOUS)
    stopped, disk = small.silent(Service.STOPPED), Disk(kept=(back.token,))
    view = dataclasses.replace(view, generation=back, etcd=stopped, disk=disk)
    assert small.do(view) == ["PutBack", "Start"]
