"""Upgrades, downgrades and rollbacks, each tested on a small view."""

from __future__ import annotations

import pytest

from cluster import plan as planner
from cluster.analysis import queries
from cluster.model import generation, steps
from cluster.model.generation import Generation
from cluster.model.rotation_record import Rotation
from cluster.model.unit_record import Failure, RestartLock, Unit
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import Disk, Policy, Releases, Service, View
from cluster.upgrade import direct_switch, preflight, rollout
from support.any_record import replace
from unit.cluster import views
from unit.cluster.upgrade.rollout_views import (
    NEW,
    NEXT,
    OLD,
    Phase,
    cluster,
    in_phase,
    route_problem,
)


def test_staged_patch_starts_automatically() -> None:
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
def test_policy_limits_automatic_upgrades(policy: str, to: str, begins: bool) -> None:
    view = cluster(to=to, policy=Policy(upgrades=policy))
    assert views.do(view) == ["RecordUpgrade"] * begins


@pytest.mark.parametrize(
    ("runs", "to", "expected"),
    [
        ("3.5.16-a", "3.6.16-b", "attach etcd 3.5.37 or later, then 3.6.18 or later"),
        ("3.5.35-a", "3.7.5-b", "attach etcd 3.6.18 or later, then 3.7.5 or later"),
        ("3.5.35-a", "3.4.45-b", "cannot read the data of 3.5.35"),
        ("3.7.3-a", "3.5.35-b", "etcd 3.6 first"),
        ("3.6.16-a", "3.5.35-b", ""),
        ("3.9.0-a", "3.10.0-b", "Refresh the charm"),
        ("3.5.35-a", "3.6.16-b", ""),
        ("3.5.35-a", "3.5.16-b", ""),
    ],
)
def test_path_check_names_next_release(runs: str, to: str, expected: str) -> None:
    view = cluster(to=to)
    members = (replace(m, version="") for m in view.etcd.members or ())
    view = replace(view, etcd=replace(view.etcd, members=tuple(members)))
    for number in range(3):
        view = views.changed(view, number, release=runs)
    assert expected in route_problem(view)
    assert bool(route_problem(view)) is bool(expected)


def test_each_check_reports_its_problem() -> None:
    assert not any(gate.problem for gate in preflight.run_checks(cluster()))
    view = views.changed(cluster(), 2, staged="")
    sick = replace((view.etcd.members or ())[1], healthy=False)
    members = (*(view.etcd.members or ())[:1], sick, *(view.etcd.members or ())[2:])
    view = replace(view, etcd=replace(view.etcd, members=members))
    problems = [gate.problem for gate in preflight.run_checks(view) if gate.problem]
    staging, health = problems
    assert "etcd/2 none" in staging
    assert "etcd-1" in health
    rotating = replace(cluster(), rotations=(Rotation("peer", "old", "new"),))
    problems = [gate.problem for gate in preflight.run_checks(rotating) if gate.problem]
    (conflict,) = problems
    assert "rotation" in conflict


def test_unit_dry_runs_first() -> None:
    view = in_phase(cluster(1), Phase.CHECKING)
    assert views.do(view) == ["DryRun"]
    assert views.do(views.changed(view, 1, checked_upgrade=1)) == []


@pytest.mark.parametrize("staged", ["3.5.37-d", ""])
def test_other_release_cancels_upgrade(staged: str) -> None:
    """This includes attaching the running release, which is how an operator undoes a mistake."""
    view = in_phase(cluster(), Phase.CHECKING)
    for number in range(3):
        view = views.changed(view, number, checked_upgrade=1)
    (step,) = planner.plan(views.changed(view, 2, staged=staged)).steps
    assert isinstance(step, steps.RecordUpgrade)
    assert step.record.phase is Phase.FAILED and "another release" in step.record.reason


def test_running_release_counts_as_staged() -> None:
    joined = views.changed(cluster(to=NEXT), 2, release=NEXT, staged="")
    assert preflight.staged_release(joined) == NEXT
    assert preflight.staged_release(views.changed(cluster(), 2, staged="")) == ""


def test_followers_upgrade_first() -> None:
    view = in_phase(cluster(), Phase.CHECKING)
    for number in range(3):
        view = views.changed(view, number, checked_upgrade=1)
    (step,) = planner.plan(view).steps
    assert isinstance(step, steps.RecordUpgrade) and step.record.phase is Phase.ROLLING
    granted = planner.plan(in_phase(cluster(), Phase.ROLLING)).steps
    assert granted == (steps.Grant("etcd/1", 1),), "the raft leader restarts last"


def test_next_unit_waits_to_settle() -> None:
    """The lock is granted first, so that slow hooks on the leader add no delay."""
    view = in_phase(cluster(2), Phase.ROLLING, 1, settled=False)
    assert views.do(replace(view, me="etcd/0", leader=True)) == ["Grant"]
    view = replace(view, restart_lock=RestartLock("etcd/2", 2))
    view = replace(view, timers=((rollout.healthy_timer_key(view), view.now - 7),))
    assert planner.plan(view).steps == (
        steps.ScheduleReconcile(planner.QUICK, rollout.SETTLE_TIME - 7),
    )
    assert planner.plan(replace(view, now=view.now + 3)).steps == (steps.Restart(NEW),)
    leader = replace(view, me="etcd/0", leader=True)
    assert planner.plan(leader).steps == (steps.ScheduleReconcile(planner.SLOW),), (
        "a relation event announces the restart, so slow polling is enough"
    )


def test_lock_that_overtakes_the_last_report_starts_a_new_wait() -> None:
    """Another unit has restarted for new options meanwhile, with lock 3."""
    view = in_phase(cluster(2), Phase.ROLLING, 1)
    next_lock, later_lock = (replace(view, restart_lock=RestartLock("etcd/2", n)) for n in (2, 4))
    assert (rollout.due_release(next_lock), rollout.due_release(later_lock)) == (NEW, "")


def test_lagging_member_blocks_restart() -> None:
    """A lagging member responds, but acknowledges no writes until it has the whole database."""
    view = in_phase(cluster(2), Phase.ROLLING, 1)
    members = [replace(m, raft_index=90_000) for m in view.etcd.members or ()]
    for index, leaders, turn in ((84_999, [], []), (85_000, ["Grant"], ["Restart"])):
        members[1] = replace(members[1], raft_index=index)
        etcd = replace(view.etcd, members=tuple(members))
        seen = replace(view, etcd=etcd)
        assert views.do(replace(seen, me="etcd/0", leader=True)) == leaders
        assert views.do(replace(seen, restart_lock=RestartLock("etcd/2", 2))) == turn


def test_holder_restarts_with_release() -> None:
    view = in_phase(cluster(2), Phase.ROLLING, 1)
    assert views.do(view) == []
    view = replace(view, restart_lock=RestartLock("etcd/2", 2))
    assert planner.plan(view).steps == (steps.Restart(NEW),)


def test_unhealthy_member_releases_lock() -> None:
    """The unhealthy member may need the lock to recover, for a new address or new options."""
    view = replace(in_phase(cluster(2), Phase.ROLLING, 1), restart_lock=RestartLock("etcd/2", 2))
    sick = replace((view.etcd.members or ())[0], healthy=False)
    etcd = replace(view.etcd, members=(sick, *(view.etcd.members or ())[1:]))
    for waited, planned in ((59, []), (61, ["ReleaseLock"])):
        since = ((queries.lock_timer_key(view), view.now - waited),)
        assert views.do(replace(view, etcd=etcd, timers=since)) == planned


@pytest.mark.parametrize("phase", [Phase.ROLLING, Phase.RETURNING])
def test_moved_unit_gets_lock_first(phase: Phase) -> None:
    """The other units cannot reach the moved member, and do not restart until it is healthy."""
    view = in_phase(cluster(), phase, *((0, 1, 2) if phase is Phase.RETURNING else ()))
    moved = views.changed(view, 0, peer_url="https://198.18.9.9:2380")
    assert planner.plan(moved).steps == (steps.Grant("etcd/0", 1),)


@pytest.mark.parametrize("phase", [Phase.ROLLING, Phase.RETURNING])
def test_failed_release_switches_back(phase: Phase) -> None:
    view = in_phase(cluster(1), phase, 1)
    etcd = views.silent(Service.FAILED, failure="it panics")
    view = replace(view, etcd=etcd, releases=Releases(NEW, NEW, OLD))
    assert planner.plan(view).steps == (steps.SwitchBack(1, OLD, "it panics"),)
    moved = replace(view.releases, data="3.6.0")
    assert "SwitchBack" not in views.do(replace(view, releases=moved))


def test_large_database_extends_start() -> None:
    """Otherwise a large cluster could never be upgraded."""
    view = in_phase(cluster(1), Phase.ROLLING, 1)
    etcd = replace(view.etcd, local_id=None)
    view = replace(view, etcd=etcd, releases=Releases(NEW, NEW, OLD))
    large = replace(view.releases, size=8 * 10**9)
    patient = Policy(quorum_wait=150)  # with a long election timeout
    for releases, waited, planned, policy in (
        (view.releases, 61, True, view.policy),
        (view.releases, 61, False, patient),
        (large, 400, False, view.policy),
        (large, 500, True, view.policy),
    ):
        since = ((rollout.start_timer_key(Upgrade(1, OLD, NEW)), view.now - waited),)
        seen = replace(view, releases=releases, timers=since, policy=policy)
        found = views.do(seen)
        assert ("SwitchBack" in found) is planned


def test_failure_rolls_back_other_units() -> None:
    view = views.changed(
        in_phase(cluster(), Phase.ROLLING, 1, 2), 0, upgrade_failure=Failure("1", "it panics")
    )
    (step,) = planner.plan(view).steps
    assert isinstance(step, steps.RecordUpgrade)
    assert step.record.phase is Phase.RETURNING and step.record.reason == "etcd/0: it panics"
    view = replace(view, upgrade=step.record)
    assert planner.plan(view).steps == (steps.Grant("etcd/2", 1),)


@pytest.mark.parametrize(("version", "restarts"), [("3.5.0", True), ("3.6.0", False), ("", False)])
def test_raised_version_prevents_rollback(version: str, restarts: bool) -> None:
    view = in_phase(cluster(2, to=NEXT), Phase.RETURNING, 1, 2)
    releases = Releases(NEXT, NEXT, OLD, data=version)
    view = replace(view, restart_lock=RestartLock("etcd/2", 3), releases=releases)
    assert views.do(view) == (["Restart"] if restarts else [])


def test_impossible_rollback_finishes():
    """The last member of the old version has left, so the cluster version has risen."""
    view = in_phase(cluster(to=NEXT), Phase.RETURNING, 0, 1)
    members = (view.etcd.members or ())[:2]
    view = replace(
        view,
        units=view.units[:2],
        etcd=replace(view.etcd, members=members),
        releases=Releases(NEXT, NEXT, OLD, data="3.6.0"),
    )
    assert view.upgrade is not None
    record = replace(view.upgrade, reason="etcd/2: it panics")
    (step,) = planner.plan(replace(view, upgrade=record)).steps
    assert step == steps.RecordUpgrade(replace(record, phase=Phase.FINISHED))
    earlier = replace(view.releases, data="3.5.0")
    back = replace(view, upgrade=record, releases=earlier)
    assert views.do(back) == ["Grant"]


@pytest.mark.parametrize(
    ("offered", "answers", "takes"),
    [(NEW, False, True), (NEW, True, False), ("3.5.34-d", False, False), (NEXT, False, False)],
)
def test_failed_etcd_takes_later_patch(offered: str, answers: bool, takes: bool) -> None:
    view = cluster(1, to=offered, releases=Releases(OLD, offered))
    failed = views.silent(Service.FAILED, failure="it panics")
    if answers:
        failed = replace(failed, members=view.etcd.members, leader=100)
    found = planner.plan(replace(view, etcd=failed)).steps
    assert (steps.Switch(offered) in found) is takes


@pytest.mark.parametrize(("done", "takes"), [((0,), False), ((0, 1), True)])
def test_wiped_unit_joins_with_usable_release(done: tuple[int, ...], takes: bool) -> None:
    view = in_phase(cluster(2, to=NEXT), Phase.ROLLING, *done)
    view = views.changed(view, 2, token=None, member_id=None, started=False, release="", staged="")
    lost = replace((view.etcd.members or ())[2], healthy=False, version="")
    members = (*(view.etcd.members or ())[:2], lost)
    etcd = replace(view.etcd, service=Service.STOPPED, members=members, local_id=None)
    view = replace(view, etcd=etcd, disk=Disk(), releases=Releases(OLD, NEXT))
    assert views.do(view) == (["Switch"] if takes else ["RemoveMember"])
    if takes:
        view = replace(view, releases=Releases(NEXT, NEXT, OLD))
        assert views.do(view) == ["RemoveMember"]


@pytest.mark.parametrize(
    ("runs", "has", "offered", "planned"),
    [
        ("3.5.16-a", NEXT, NEXT, []),
        ("3.5.16-a", OLD, NEXT, ["AddLearner", "Join", "CatchUp"]),
        ("3.5.16-a", NEXT, OLD, ["Switch"]),
        (OLD, NEXT, NEXT, ["AddLearner", "Join", "CatchUp"]),
    ],
)
def test_incompatible_release_does_not_join(
    runs: str, has: str, offered: str, planned: list[str]
) -> None:
    """etcd 3.6 does not start on the learner records of early 3.5 releases."""
    joiner = views.joiner(releases=Releases(has, offered))
    for number in range(3):
        joiner = views.changed(joiner, number, release=runs)
    assert views.do(joiner) == planned
    if not planned:
        assert "Attach a release" in planner.plan(joiner).message


def test_late_failure_keeps_others_upgraded() -> None:
    view = in_phase(cluster(to=NEXT), Phase.ROLLING, 0, 1)
    releases = Releases(NEXT, NEXT, OLD, data="3.6.0")
    view = replace(view, releases=releases)
    view = views.changed(view, 2, upgrade_failure=Failure("1", "no room"))
    (step,) = planner.plan(view).steps
    assert isinstance(step, steps.RecordUpgrade) and step.record.phase is Phase.FINISHED
    reported = planner.plan(replace(view, upgrade=step.record)).advisories[0].message
    assert "etcd/2: no room" in reported


def test_downgrade_converts_storage_first() -> None:
    """etcd 3.5 does not start on data in the format of 3.6."""
    view = cluster(to="3.4.45-d")
    record = Upgrade(1, OLD, "3.4.45-d", generation=1)
    for number in range(3):
        view = views.changed(view, number, checked_upgrade=1)
    view = replace(view, upgrade=record)
    (step,) = planner.plan(view).steps
    assert isinstance(step, steps.RecordUpgrade) and step.record.phase is Phase.DOWNGRADING_STORAGE
    view = replace(view, upgrade=step.record)
    for stores, wanted in (
        (("3.5.0", "3.4.0", "3.4.0"), steps.EnableDowngrade("3.4.0")),
        (("3.4.0", "", "3.4.0"), steps.EnableDowngrade("3.4.0")),
        (("3.4.0",) * 3, steps.RecordUpgrade(replace(record, phase=Phase.ROLLING))),
    ):
        members = zip(view.etcd.members or (), stores, strict=True)
        reported = tuple(replace(m, storage_version=store) for m, store in members)
        seen = replace(view, etcd=replace(view.etcd, members=reported))
        assert planner.plan(seen).steps == (wanted,)
    late = ((rollout.preparation_timer_key(step.record), view.now - rollout.DRY_RUN_TIMEOUT - 1),)
    (step,) = planner.plan(replace(view, timers=late)).steps
    assert isinstance(step, steps.RecordUpgrade) and step.record.phase is Phase.FAILED


@pytest.mark.parametrize("phase", [Phase.DOWNGRADING_STORAGE, Phase.FAILED])
def test_downgrade_starts_stopped_etcd_first(phase: Phase) -> None:
    view = in_phase(cluster(to="3.4.45-d"), phase)
    stopped = views.silent(Service.STOPPED)
    assert views.do(replace(view, etcd=stopped)) == ["Start"]


def test_downgrade_yields_to_other_changes() -> None:
    """Otherwise the leader would repeat the conversion forever, and never finish the change."""
    view = in_phase(cluster(to="3.4.45-d"), Phase.DOWNGRADING_STORAGE)
    assert views.do(view) == ["EnableDowngrade"]
    stale = views.changed(view, 1, stale=True)
    assert planner.plan(stale).steps == (steps.Grant("etcd/1", 1),)
    leaves = views.changed(replace(view, dying=True), 0, alive=False)
    assert views.do(leaves) == ["MoveLeader", "RemoveMember"]


def test_failed_upgrade_is_not_retried() -> None:
    failed = Upgrade(1, OLD, NEW, Phase.FAILED, "etcd/0: it panics")
    plan = planner.plan(cluster(upgrade=failed))
    assert plan.steps == ()
    assert "etcd/0: it panics" in plan.advisories[0].message


def test_restore_ends_upgrade() -> None:
    view = in_phase(cluster(), Phase.ROLLING, 1)
    assert view.generation is not None
    later = replace(view.generation, number=2)
    (step,) = planner.plan(replace(view, generation=later)).steps
    assert isinstance(step, steps.RecordUpgrade)
    assert (step.record.phase, step.record.reason) == (Phase.FAILED, "the cluster was replaced")
    view = replace(view, generation=later, upgrade=step.record)
    assert planner.plan(view).steps == (
        steps.RecordUpgrade(Upgrade(2, OLD, NEW, generation=2)),
    ), "units run different releases"
    view = replace(view, policy=Policy(upgrades="none"))
    assert "`juju run etcd/leader upgrade`" in planner.plan(view).advisories[0].message


def test_interrupted_rollback_is_reported():
    view = in_phase(cluster(), Phase.RETURNING, 1)
    assert view.generation is not None and view.upgrade is not None
    failed = replace(view.upgrade, reason="etcd/0: it panics")
    later = replace(view.generation, number=2)
    view = replace(view, generation=later, upgrade=failed)
    (step,) = planner.plan(view).steps
    assert isinstance(step, steps.RecordUpgrade)
    plan = planner.plan(replace(view, upgrade=step.record))
    assert plan.steps == (), "a failed release is not retried"
    assert "etcd/0: it panics" in plan.advisories[0].message


def test_paused_upgrade_grants_no_lock() -> None:
    view = in_phase(cluster(), Phase.ROLLING)
    assert view.upgrade is not None
    paused = replace(view.upgrade, paused=True)
    plan = planner.plan(replace(view, upgrade=paused))
    assert not [step for step in plan.steps if isinstance(step, steps.Grant)]
    assert "paused until you run resume-upgrade" in plan.message


def test_paused_upgrade_still_rolls_back() -> None:
    view = in_phase(cluster(), Phase.ROLLING, 1, 2)
    assert view.upgrade is not None
    view = replace(view, upgrade=replace(view.upgrade, paused=True))
    (step,) = planner.plan(views.changed(view, 1, upgrade_failure=Failure("1", "it panics"))).steps
    assert isinstance(step, steps.RecordUpgrade)
    assert (step.record.phase, step.record.paused) == (Phase.RETURNING, False)
    again = replace(view, upgrade=replace(step.record, paused=True))
    assert "resume-upgrade" in planner.plan(again).message


def test_paused_downgrade_has_no_timeout() -> None:
    """No conversion happens during the pause, so the pause must not count as a delay."""
    view = in_phase(cluster(to="3.4.45-d"), Phase.DOWNGRADING_STORAGE)
    assert view.upgrade is not None
    key = rollout.preparation_timer_key(view.upgrade)
    paused = replace(view.upgrade, paused=True)
    assert key in planner.plan(view).timers
    assert key not in planner.plan(replace(view, upgrade=paused)).timers


def test_pause_releases_lock() -> None:
    """Units that join or leave wait for the lock to be released."""
    view = in_phase(cluster(1), Phase.ROLLING)
    assert view.upgrade is not None
    paused = replace(view.upgrade, paused=True)
    view = replace(view, upgrade=paused, restart_lock=RestartLock("etcd/1", 7))
    assert views.do(view) == ["ReleaseLock"]


def test_large_database_extends_dry_run() -> None:
    """The dry run copies the database, so a large cluster needs more time."""
    view = in_phase(cluster(), Phase.CHECKING)
    assert view.upgrade is not None
    since = (
        (rollout.preparation_timer_key(view.upgrade), view.now - 2 * rollout.DRY_RUN_TIMEOUT),
    )
    for size, given_up in ((0, True), (8 * 10**9, False)):
        releases = replace(view.releases, size=size)
        late = replace(view, timers=since, releases=releases)
        assert ("RecordUpgrade" in views.do(late)) is given_up


def downgrading(phase: Phase, store: str) -> View:
    """Return a downgrade from 3.6 to 3.5 after the dry run, with this storage version."""
    runs, older = "3.6.16-a", "3.5.36-b"
    view = cluster()
    for number in range(3):
        view = views.changed(view, number, release=runs, staged=older, checked_upgrade=1)
    members = tuple(
        replace(m, version="3.6.16", storage_version=store) for m in view.etcd.members or ()
    )
    etcd = replace(view.etcd, members=members)
    record = Upgrade(1, runs, older, phase, generation=1)
    return replace(view, etcd=etcd, upgrade=record)


def test_newer_release_cannot_join_downgrade() -> None:
    """The cluster version will soon be 3.5, which etcd 3.7 cannot join."""
    view = downgrading(Phase.DOWNGRADING_STORAGE, "3.6.0")
    known = {
        each: direct_switch.may_join(view, each) for each in ("3.5.36-b", "3.6.16-a", "3.7.3-c")
    }
    assert known == {"3.5.36-b": False, "3.6.16-a": True, "3.7.3-c": False}


def enabled(view: View) -> View:
    """Return the view with members that report an enabled downgrade."""
    members = tuple(replace(m, downgrading=True) for m in view.etcd.members or ())
    return replace(view, etcd=replace(view.etcd, members=members))


@pytest.mark.parametrize(
    ("phase", "generation", "cancels"),
    [(Phase.DOWNGRADING_STORAGE, 1, False), (Phase.FAILED, 1, True), (Phase.ROLLING, 0, True)],
)
def test_leftover_downgrade_is_cancelled(phase: Phase, generation: int, cancels: bool) -> None:
    view = enabled(downgrading(phase, "3.5.0"))
    assert view.upgrade
    record = replace(view.upgrade, generation=generation)
    planned = rollout.cancel_downgrade(replace(view, upgrade=record))
    assert planned == ((steps.CancelDowngrade(),) if cancels else None)


def test_join_waits_for_downgrade() -> None:
    plan = planner.plan(enabled(views.joiner()))
    assert [type(step) for step in plan.steps] == [steps.ScheduleReconcile]
    assert "downgrade" in plan.message


def test_waiting_unit_does_not_block_downgrade() -> None:
    view = downgrading(Phase.DOWNGRADING_STORAGE, "3.6.0")
    view = replace(view, units=(*view.units, Unit("etcd/3")))
    assert views.do(view) == ["EnableDowngrade"]


def test_unreported_rollback_blocks_join():
    view = downgrading(Phase.FAILED, "3.6.0")
    assert not direct_switch.may_join(views.changed(view, 0, release="3.5.36-b"), "3.5.36-b")


def test_upgraded_storage_aborts_downgrade():
    """The only member downgraded, failed and rolled back, and its hook died before reporting."""
    assert isinstance(planner.plan(downgrading(Phase.ROLLING, "3.5.0")).steps[0], steps.Grant)
    view = downgrading(Phase.ROLLING, "3.6.0")
    (step,) = planner.plan(view).steps
    assert isinstance(step, steps.RecordUpgrade) and step.record.phase is Phase.RETURNING
    turn = replace(view, restart_lock=RestartLock(view.me, 7), leader=False)
    assert steps.Restart("3.5.36-b") not in planner.plan(turn).steps


def test_patch_rescues_member_without_rollback() -> None:
    patch = "3.6.17-d"
    view = in_phase(cluster(1, to=NEXT), Phase.ROLLING, 0, 1, 2)
    failed = replace(view.etcd, service=Service.FAILED, local_id=None)
    view = replace(view, etcd=failed, releases=Releases(NEXT, patch, OLD, "3.6"))
    assert direct_switch.patch_failed_member(view) == (steps.Switch(patch), steps.Start())
    patched = views.changed(view, 1, release=patch, previous_release=NEXT)
    assert not rollout.target_release(patched, patched.units[1]), "the unit must keep the patch"


def test_downgrade_checks_highest_release() -> None:
    view = cluster(to=OLD, etcd=views.etcd(0))
    for number, release in enumerate((NEXT, NEXT, "3.7.3-d")):
        view = views.changed(view, number, release=release)
    assert "etcd 3.6 first" in route_problem(view)


def restoring(view: View) -> View:
    assert view.generation
    source = generation.Source.BACKUP
    proposal = Generation(2, "next", source, view.generation.initial_members)
    return replace(view, proposal=proposal)


def test_incompatible_initial_member_fails_restore() -> None:
    far = Releases("3.7.3-d", "3.7.3-d")
    view = restoring(cluster(2, disk=Disk(), releases=far, etcd=views.silent()))
    stopped = replace(view.etcd, service=Service.STOPPED)
    (step,) = planner.plan(replace(view, etcd=stopped)).steps
    assert isinstance(step, steps.Fail)
    assert "3.7.3" in step.reason and "3.5.35" in step.reason


@pytest.mark.parametrize("phase", [phase for phase in Phase if phase.in_progress])
def test_interrupted_upgrade_allows_restore_after_total_loss(phase: Phase) -> None:
    upgrade = Upgrade(1, "3.4.30-p", OLD, phase, generation=1, goal=NEXT)
    view = views.fresh(
        2, generation=views.record(0, 1, 2), upgrade=upgrade, releases=Releases(NEXT, NEXT)
    )
    assert "3.4.30" in direct_switch.describe_incompatible(view)
    assert views.do(restoring(view)) == ["Prepare"]


@pytest.mark.parametrize(("own", "step"), [(NEXT, "Prepare"), ("3.7.3-d", "Fail")])
def test_wiped_unit_prepares_again_only_with_a_close_release(own: str, step: str) -> None:
    restored = views.record(0, 1, 2, source=generation.Source.BACKUP, confirmed=False)
    view = views.fresh(2, generation=restored, releases=Releases(own, own))
    for number in (0, 1):
        view = views.changed(view, number, release=OLD, prepared=restored.token)
    assert views.do(view) == [step]


@pytest.mark.parametrize(("other", "withdrawn"), [(NEXT, False), ("3.7.3-d", True)])
def test_distant_versions_withdraw_restore(other: str, withdrawn: bool) -> None:
    view = views.changed(restoring(cluster()), 1, prepared="next")
    view = views.changed(view, 2, prepared="next", release=other)
    assert views.do(view) == (["Propose"] if withdrawn else ["Prepare"])


def test_rollback_keeps_old_release() -> None:
    view = views.changed(cluster(1), 2, release=NEW)
    assert view.generation
    back = replace(view.generation, number=3, source=generation.Source.PREVIOUS)
    stopped, disk = views.silent(Service.STOPPED), Disk(retained=(back.token,))
    view = replace(view, generation=back, etcd=stopped, disk=disk)
    assert views.do(view) == ["PutBack", "Start"]
