"""A round of reboots: who goes next, what holds it up, and what the status says."""

from __future__ import annotations

from typing import Any

import pytest

from cluster import plan as planner
from cluster.analysis import queries
from cluster.model import steps
from cluster.model.advisory import Topic
from cluster.model.unit_record import Boot, RebootFailure, RebootObstacle, RestartLock
from cluster.model.view import Policy, RebootRequest, View
from support.any_record import replace
from unit.cluster.views import changed, do, etcd, record, silent, unit, view

REBOOT = ["StopKeeper", "Reboot"]
NOT_REBOOTED = RebootObstacle.NOT_REBOOTED
PACKAGE_WORK = (
    RebootObstacle.DPKG,
    RebootObstacle.UNATTENDED_UPGRADES,
    RebootObstacle.INTERRUPTED_DPKG,
)


def asked(me: int = 0, size: int = 3, holder: int | None = None, **values: Any) -> View:
    """Return a healthy cluster whose machines must all reboot. etcd/0 is the raft leader."""
    units = tuple(unit(n, boot=Boot(f"boot{n}")) for n in range(size))
    request = RebootRequest.create(1, units, "round")
    lock = RestartLock() if holder is None else RestartLock(f"etcd/{holder}", 1)
    base = view(me, units=units, etcd=etcd(me, *range(size)), generation=record(*range(size)))
    return replace(base, planned=size, reboot_request=request, restart_lock=lock, **values)


def with_member(v: View, number: int, **values: Any) -> View:
    members = [replace(m, **values) if m.id == 100 + number else m for m in v.etcd.members or ()]
    return replace(v, etcd=replace(v.etcd, members=tuple(members)))


def after(seconds: float, v: View) -> View:
    return replace(v, timers=tuple((key, v.now - seconds) for key in planner.plan(v).timers))


def blocked(v: View, number: int, obstacle: RebootObstacle) -> View:
    if obstacle is RebootObstacle.BACKUP:
        return changed(v, number, boot=Boot(f"boot{number}", needs_backup=True))
    return changed(v, number, boot=Boot(f"boot{number}", obstacle=obstacle))


def ended(v: View, number: int, cause: RebootObstacle) -> View:
    return changed(v, number, reboot_failure=RebootFailure("round", cause))


def test_raft_leader_reboots_last() -> None:
    v, order = asked(), []
    for _ in range(3):
        (grant,) = planner.decide(v)
        order.append(queries.unit_number(grant.unit))
        v = changed(v, order[-1], boot=Boot("new"))
    assert order == [1, 2, 0]
    assert planner.plan(v).steps == ()


def test_only_the_lock_holder_reboots() -> None:
    assert do(asked(1, holder=1)) == REBOOT
    assert do(asked(2, holder=1)) == do(asked(1)) == []
    assert do(asked(0, holder=0)) == ["MoveLeader"]
    assert do(asked(size=1)) == REBOOT


def test_pending_restart_comes_before_the_reboot() -> None:
    v = changed(asked(1, holder=1), 1, stale=True)
    assert do(replace(v, etcd=replace(v.etcd, stale=True))) == ["Restart"]


def test_machine_that_is_back_releases_the_lock() -> None:
    assert do(changed(asked(1, holder=1), 1, boot=Boot("new"))) == ["ReleaseLock"]


@pytest.mark.parametrize("fault", [{"healthy": False}, {"raft_index": -5000}, {"learner": True}])
def test_reboot_waits_for_every_member_although_quorum_would_remain(fault) -> None:
    assert "Grant" not in do(with_member(asked(size=5), 4, **fault))
    assert "Reboot" not in do(with_member(asked(1, size=5, holder=1), 4, **fault))


def test_machine_that_does_not_return_stops_the_round() -> None:
    away = with_member(asked(size=5, holder=1), 1, healthy=False)
    assert planner.plan(after(599, away)).message.startswith("etcd/1 is rebooting; ")
    overdue = after(86400, away)
    assert do(overdue) == []
    message = planner.plan(overdue).message
    assert message.startswith("etcd/1 has not returned from its reboot")
    assert "etcd/0, etcd/2, etcd/3 and etcd/4 reboot only when" in message


def test_absent_machine_does_not_hold_up_a_restart() -> None:
    away = changed(with_member(asked(size=5, holder=1), 1, healthy=False), 2, stale=True)
    assert planner.decide(after(61, away)) == (steps.Grant("etcd/2", 2),)


def test_unit_whose_agent_does_not_return_stops_the_round() -> None:
    found = planner.plan(overdue := after(86400, asked(holder=1)))
    assert do(overdue) == []
    assert "have stopped, because etcd/1" in found.advisories[0].message


def test_reboot_of_one_of_two_members_is_no_loss_of_quorum_until_it_is_overdue() -> None:
    away = replace(asked(size=2, holder=1), etcd=silent())
    assert planner.plan(after(599, away)).state is planner.State.DEGRADED
    assert planner.plan(after(601, away)).state is planner.State.QUORUM_LOST


def test_removal_or_restore_ends_the_round() -> None:
    v = asked()
    assert do(v) == ["Grant"]
    assert do(replace(v, units=v.units[:2], etcd=etcd(0, 0, 1))) == []
    assert do(replace(v, generation=record(0, 1, 2, number=2))) == []


def test_unit_added_after_the_request_is_not_rebooted() -> None:
    v = asked(size=4)
    assert do(replace(v, reboot_request=RebootRequest(1, ("etcd/1",), ("earlier",)))) == []


def test_pause_holds_back_the_reboot_and_says_so() -> None:
    v = asked(2, policy=Policy(paused=True))
    assert (do(v), planner.plan(v).withheld) == ([], ("reboot this machine",))


def test_packages_that_ask_for_a_reboot_are_only_reported() -> None:
    found = planner.plan(changed(view(), 2, boot=Boot("boot2", outdated=True)))
    (advice,) = found.advisories
    assert (found.steps, found.status, advice.topic) == ((), "active", Topic.REBOOT_REQUIRED)
    assert "etcd/2" in advice.message and "restart reboot=true" in advice.detail


@pytest.mark.parametrize("size", [1, 3])
def test_ignored_reboot_ends_the_round_without_a_second_stop(size: int) -> None:
    v = blocked(asked(size=size, holder=0 if size > 1 else None), 0, NOT_REBOOTED)
    assert do(after(119, v)) == []  # It keeps the lock, because Juju may only be slow.
    assert planner.plan(v).steps  # It polls.
    failure = RebootFailure("round", NOT_REBOOTED)
    assert planner.decide(after(121, v)) == (steps.EndReboots(failure),)
    assert do(ended(v, 0, NOT_REBOOTED)) == ["ReleaseLock"] * (size > 1)


def test_no_machine_follows_a_reboot_that_juju_has_yet_to_begin() -> None:
    assert do(blocked(asked(), 1, NOT_REBOOTED)) == []
    assert "Reboot" not in do(blocked(asked(2, holder=2), 1, NOT_REBOOTED))


@pytest.mark.parametrize("obstacle", [*PACKAGE_WORK, RebootObstacle.BACKUP])
def test_obstacle_holds_up_the_round_and_then_ends_it(obstacle: RebootObstacle) -> None:
    leader = planner.plan(blocked(asked(), 2, obstacle))
    assert leader.steps == ()
    assert "waiting because" in leader.advisories[0].message
    assert "etcd/2" in leader.advisories[0].message
    assert do(blocked(asked(1, holder=1), 1, obstacle)) == ["ReleaseLock"]
    own = blocked(asked(2), 2, obstacle)
    assert do(after(1799, own)) == []
    assert planner.plan(own).steps  # It polls.
    assert do(after(1801, own)) == ["EndReboots"]


def test_packages_on_a_rebooted_machine_hold_up_nothing_but_a_backup_does() -> None:
    assert do(changed(asked(), 1, boot=Boot("new", obstacle=RebootObstacle.DPKG))) == ["Grant"]
    assert do(changed(asked(), 1, boot=Boot("new", needs_backup=True))) == []


def test_time_in_a_pause_does_not_count_against_apt() -> None:
    v = blocked(asked(2, policy=Policy(paused=True)), 2, RebootObstacle.DPKG)
    assert planner.plan(v).timers == ()


@pytest.mark.parametrize("obstacle", [RebootObstacle.CONTAINERS, RebootObstacle.OLD_JUJU])
def test_reboot_that_juju_would_not_finish_never_begins(obstacle: RebootObstacle) -> None:
    assert do(blocked(asked(), 2, obstacle)) == []
    assert do(blocked(asked(2, holder=2), 2, obstacle)) == ["EndReboots"]
    outdated = changed(view(), 2, boot=Boot("boot2", outdated=True, obstacle=obstacle))
    (advice,) = planner.plan(outdated).advisories
    assert "sudo reboot" in advice.detail and "reboot=true" not in advice.detail


@pytest.mark.parametrize("cause", RebootObstacle)
def test_status_says_why_the_round_has_ended(cause: RebootObstacle) -> None:
    found = planner.plan(ended(asked(), 1, cause))
    (advice,) = found.advisories
    assert (found.steps, found.status, advice.topic) == ((), "active", Topic.FAILED_REBOOT)
    assert "etcd/1" in advice.message
    can_repeat = cause in (*PACKAGE_WORK, RebootObstacle.BACKUP)
    assert ("reboot=true" in advice.detail) == can_repeat


def test_ended_round_stays_ended_while_the_operator_reboots_by_hand() -> None:
    v = ended(asked(), 1, NOT_REBOOTED)
    for number in (1, 2, 0):
        assert planner.plan(v).advisories
        v = changed(v, number, boot=Boot("new"))
        assert planner.plan(v).steps == ()
    assert planner.plan(v).advisories == ()


def test_earlier_failure_does_not_end_a_new_round() -> None:
    assert do(changed(asked(), 1, reboot_failure=RebootFailure("old", NOT_REBOOTED))) == ["Grant"]


def test_round_begins_once_every_unit_has_reported_its_boot() -> None:
    complete = asked()
    late = changed(complete, 2, boot=Boot())
    request = RebootRequest.create(1, late.units, "round")
    waiting = planner.plan(replace(late, reboot_request=request))
    assert waiting.steps == ()
    assert waiting.advisories[0].message.endswith("etcd/2")
    (recorded,) = planner.decide(replace(complete, reboot_request=request))
    assert recorded == steps.RecordReboots(complete.reboot_request)
