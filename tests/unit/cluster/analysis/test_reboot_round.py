"""A round of reboots: who goes next, what holds it up, and what the status says."""

from __future__ import annotations

from typing import Any

import pytest

from cluster import plan as planner
from cluster.analysis import queries
from cluster.model import steps
from cluster.model.advisory import Topic
from cluster.model.unit_record import Boot, RestartLock
from cluster.model.view import Policy, RebootRequest, View
from support.any_record import replace
from unit.cluster.views import changed, do, etcd, record, silent, unit, view

REBOOT = ["StopKeeper", "Reboot"]


def asked(me: int = 0, size: int = 3, holder: int | None = None, **values: Any) -> View:
    """Return a healthy cluster whose machines must all reboot. etcd/0 is the raft leader."""
    units = tuple(unit(n, boot=Boot(f"boot{n}")) for n in range(size))
    request = RebootRequest(1, tuple(u.name for u in units), tuple(u.boot.id for u in units))
    lock = RestartLock() if holder is None else RestartLock(f"etcd/{holder}", 1)
    base = view(me, units=units, etcd=etcd(me, *range(size)), generation=record(*range(size)))
    return replace(base, planned=size, reboot_request=request, restart_lock=lock, **values)


def with_member(v: View, number: int, **values: Any) -> View:
    members = [replace(m, **values) if m.id == 100 + number else m for m in v.etcd.members or ()]
    return replace(v, etcd=replace(v.etcd, members=tuple(members)))


def after(seconds: float, v: View) -> View:
    return replace(v, timers=tuple((key, v.now - seconds) for key in planner.plan(v).timers))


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
