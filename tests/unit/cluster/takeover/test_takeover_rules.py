"""A takeover's requests, statuses and rare steps, each tested on a small view."""

from __future__ import annotations

import re
from typing import Any

import pytest
import status_reasons

from cluster import plan as planner
from cluster.model.generation import TakeoverPhase
from cluster.model.steps import Commit, MoveLeader, RemoveMember, ScheduleReconcile
from cluster.model.unit_record import Failure
from cluster.model.view import Alarm, Disk, Policy, Service, View
from cluster.modes import table
from cluster.plan import State
from cluster.status import messages
from cluster.takeover import rules
from support.any_record import replace
from unit.cluster.status.reason_table import is_listed, pattern
from unit.cluster.takeover.takeover_views import (
    CANCELLED,
    CANCELLING,
    JOINING,
    REMOVING,
    SWITCHING,
    TAKEOVER,
    awaiting_takeover,
    during,
    old,
)
from unit.cluster.views import changed, etcd, fresh, member, silent, view

BLOCKED, BUSY, DEGRADED = State.TAKEOVER_BLOCKED, State.TAKEOVER, State.DEGRADED


def without_data(base: View, problem: str = "", **values: Any) -> View:
    report = Failure(rules.report_key(base.generation), problem)
    stopped = replace(base.etcd, service=Service.STOPPED, local_id=None)
    base = replace(base, disk=Disk(), etcd=stopped)
    return changed(base, 0, token=None, takeover=report, **values)


def dying(base: View, *numbers: int) -> View:
    for number in numbers:
        base = changed(base, number, alive=False)
    return replace(base, dying=True)


NO_QUORUM = during(JOINING, etcd=silent())
WITHDRAWN = changed(without_data(during(CANCELLED, etcd=silent())), 1, token=None)
DOWN = old(0, healthy=False)


@pytest.mark.parametrize(
    ("given", "start", "finish", "cancel"),
    [
        (awaiting_takeover(), "", "No takeover", "No takeover"),
        (fresh(), "take-over=URL", "No takeover", "No takeover"),
        (
            changed(awaiting_takeover(), 2, token="x"),
            "already has a cluster",
            "No takeover",
            "No takeover",
        ),
        (
            view(policy=Policy(take_over=True)),
            "already has a cluster",
            "No takeover",
            "No takeover",
        ),
        (during(JOINING), "already in progress", "", ""),
        (during(JOINING, DOWN, 0, 1), "already in progress", "", ""),
        (NO_QUORUM, "already in progress", "no quorum", ""),
        (during(JOINING, old(0), 0), "already in progress", "etcd/1 does not", ""),
        (
            during(JOINING, old(0), 0, member(1, learner=True)),
            "already in progress",
            "etcd/1 does",
            "",
        ),
        (
            during(JOINING, old(0), 0, member(1, healthy=False)),
            "already in progress",
            "etcd/1 does",
            "",
        ),
        (changed(during(JOINING), 1, alive=False), "already in progress", "etcd/1 does not", ""),
        (during(REMOVING), "already in progress", "already", "cannot be cancelled"),
        (during(SWITCHING, 0, 1), "already taken over", "already", "cannot be cancelled"),
        (during(CANCELLING), "already in progress", "being cancelled", "already"),
        (WITHDRAWN, "", "No takeover", "No takeover"),
    ],
)
def test_request_is_granted_or_explained(given: View, start: str, finish: str, cancel: str):
    for obstacle, expected in (
        (
            table.describe_refusal("take-over", given.mode, "etcd") or rules.start_obstacle(given),
            start,
        ),
        (rules.finish_obstacle(given), finish),
        (rules.cancel_obstacle(given), cancel),
    ):
        assert expected in obstacle and bool(expected) == bool(obstacle)


def test_start_needs_a_current_report_from_every_unit():
    assert rules.unit_problems(awaiting_takeover()) == rules.unit_problems(WITHDRAWN) == {}
    unready = changed(changed(awaiting_takeover("no route"), 1, alive=False), 2, takeover=None)
    assert list(rules.unit_problems(unready)) == ["etcd/0", "etcd/1", "etcd/2"]
    outdated = changed(WITHDRAWN, 1, takeover=Failure("1.cancelling", ""))
    assert list(rules.unit_problems(outdated)) == ["etcd/1"]


def test_second_takeover_is_a_new_generation():
    started = rules.started(WITHDRAWN, TAKEOVER)
    assert (started.number, started.token, started.initial_members) == (2, "fresh", ())


STATUSES: list[tuple[View, State, str]] = [
    (awaiting_takeover(), BLOCKED, "Ready to take over. Run `juju run etcd/leader take-over`"),
    (awaiting_takeover("no route"), BLOCKED, "Cannot take over: no route"),
    (replace(awaiting_takeover(), ready=False), State.INSTALLING, "Installing"),
    (WITHDRAWN, BLOCKED, "was cancelled"),
    (without_data(during(JOINING, old(0)), "no route"), BLOCKED, "Cannot join: no route"),
    (without_data(during(JOINING, old(0))), State.JOINING, "Joining"),
    (during(JOINING, old(0), member(0, learner=True)), State.JOINING, "Catching up"),
    (without_data(during(JOINING)), BLOCKED, r"missing.*`juju remove-unit etcd/0`"),
    (during(JOINING, disk=Disk("one", broken="bad page")), BLOCKED, "bad page"),
    (NO_QUORUM, DEGRADED, "Waiting for quorum"),
    (replace(NO_QUORUM, timers=(("silent:1", 0.0),)), BLOCKED, "No quorum"),
    (during(JOINING), State.TAKEOVER_SERVING, r"old0.*`juju run etcd/leader finish-take-over`"),
    (during(JOINING, DOWN, 0, 1), DEGRADED, "^old0 is not responding$"),
    (during(JOINING, old(0, diverged=True), 0, 1), DEGRADED, "old0 has different data"),
    (during(JOINING, old(0), 0), DEGRADED, "etcd/1 has not joined"),
    (during(JOINING, old(0), 0, member(1, learner=True)), DEGRADED, "etcd-1 is catching up"),
    (
        during(JOINING, etcd=etcd(0, old(0), 0, 1, alarms=(Alarm(110, "NOSPACE"),))),
        DEGRADED,
        "NOSPACE",
    ),
    (during(REMOVING), BUSY, "removing the old members old0$"),
    (during(REMOVING, old(0), 0, member(1, healthy=False)), BLOCKED, "Cannot remove"),
    (changed(during(SWITCHING, 0, 1), 1, takeover=None), BUSY, "Finishing.*for etcd/1$"),
    (during(SWITCHING, 0, 1), BUSY, "Finishing.*for the leader$"),
    (during(CANCELLING), BUSY, "Cancelling.*for etcd/0 and etcd/1$"),
    (during(CANCELLING, DOWN, 0, 1), BUSY, "Cancelling.*Bring back old0.*member remove"),
    (during(CANCELLING, etcd=silent()), BUSY, "Cancelling.*no quorum"),
    (dying(during(JOINING), 0), State.LEAVING, "^Leaving"),
    (dying(during(JOINING, 0, 1), 0, 1), State.LEAVING, "^Leaving"),
    (dying(during(JOINING, DOWN, 0, 1), 0, 1), State.LEAVING, "Cannot leave.*Bring back old0"),
    (dying(without_data(NO_QUORUM), 0), State.LEAVING, "Cannot leave.*no quorum"),
]


@pytest.mark.parametrize(("given", "state", "expected"), STATUSES, ids=[s[2] for s in STATUSES])
def test_status_describes_the_takeover(given: View, state: State, expected: str):
    found, message = messages.describe(given)
    assert found is state
    assert re.search(expected, message), message
    assert is_listed(state, message)


@pytest.mark.parametrize("state", [BLOCKED, BUSY, State.TAKEOVER_SERVING])
def test_every_listed_status_has_an_example(state: State):
    shown = [messages.describe(given)[1] for given, found, _ in STATUSES if found is state]
    listed = status_reasons.REASONS[state.value].messages
    assert [each for each in listed if not any(map(pattern(each).fullmatch, shown))] == []


WAIT = (ScheduleReconcile(1.0),)
STEPS = {
    "lost data may still have a member": (dying(without_data(NO_QUORUM), 0), WAIT),
    "unstarted learner may be listed": (
        dying(without_data(NO_QUORUM, last_started=0, joins=1), 0),
        WAIT,
    ),
    "unit that never joined goes at once": (dying(without_data(NO_QUORUM, last_started=0), 0), ()),
    "running member of a removed unit goes first": (
        dying(during(JOINING, old(0), 0, 1, 2), 0, 1),
        (RemoveMember(102),),
    ),
    "nobody stops before the takeover has ended": (dying(during(JOINING, 0, 1, me=1), 0, 1), WAIT),
    "raft leader hands over to an old member": (
        during(CANCELLING, 0, 1, old(0)),
        (MoveLeader(110), RemoveMember(100)),
    ),
    "raft leader hands over to a unit if the old members have left": (
        dying(during(JOINING, 1, 0, me=1), 1),
        (MoveLeader(100), RemoveMember(101)),
    ),
}


@pytest.mark.parametrize("phase", [JOINING, REMOVING, CANCELLING])
def test_leader_drops_the_endpoint_of_a_removed_member(phase: TakeoverPhase):
    (step,) = planner.decide(during(phase, old(0), old(1), 0, 1, etcd=etcd(0, old(1), 0, 1)))
    assert step.generation.takeover.endpoints == old(1).client_urls


def test_leader_adds_the_index_to_a_record_of_an_earlier_revision():
    current = during(JOINING).generation
    earlier = replace(current, takeover=replace(current.takeover, index=0))
    assert planner.decide(during(JOINING, generation=earlier)) == (Commit(current),)


def test_status_names_another_cluster():
    other = replace(silent(), other_cluster="https://old:2379")
    assert "runs at old:2379" in planner.plan(during(JOINING, etcd=other)).message


@pytest.mark.parametrize("name", STEPS)
def test_withdrawal_plans_steps(name: str):
    given, expected = STEPS[name]
    assert planner.plan(given).steps == expected
