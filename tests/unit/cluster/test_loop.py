"""The reconcile loop: its requests, their order, and when it ends."""

from __future__ import annotations

import dataclasses
import types
from typing import Any

import pytest

from cluster import loop, plan
from cluster.model import generation, steps
from cluster.model.generation import Generation
from cluster.plan import Plan

WAITS = Plan((steps.ScheduleReconcile(1.0),), plan.State.LEAVING, "leaving the cluster; it waits")
STOP = steps.Stop()
HEALTHY = Plan((), plan.State.HEALTHY, "Healthy")


@dataclasses.dataclass
class Machine:
    """A fake driver. Each observation yields the next plan, and each step takes time or fails."""

    plans: list[Plan]
    seconds: float = 0.0
    fails: dict[steps.Step, str] = dataclasses.field(default_factory=dict)
    now: float = 1000.0
    read_at: float = 1000.0
    leads: bool = True
    observations: int = 0
    done: list[steps.Step] = dataclasses.field(default_factory=list)
    statuses: list[str] = dataclasses.field(default_factory=list)
    scheduled: list[tuple[float, bool]] = dataclasses.field(default_factory=list)

    def run(self, *, leaves: bool = False, leader: bool = False) -> loop.Outcome:
        hook = loop.run(
            leaves=leaves,
            leader=leader,
            read_at=self.read_at,
            decide=lambda view: view.plan,  # type: ignore
        )
        answer: Any = None
        try:
            while True:
                answer = self.answer(hook.send(answer))
        except StopIteration as end:
            return end.value

    def answer(self, request: loop.Request) -> Any:
        match request:
            case loop.Observe():
                self.observations += 1
                plan = self.plans.pop(0) if len(self.plans) > 1 else self.plans[0]
                return types.SimpleNamespace(now=5.0, plan=plan, leader=self.leads)
            case loop.ReadClock():
                return self.now
            case loop.ShowStatus(message=message):
                self.statuses.append(message)
            case loop.ScheduleHook(seconds=seconds, exactly=exactly):
                self.scheduled.append((seconds, exactly))
            case loop.Execute(step=step):
                self.done.append(step)
                self.now += self.seconds
                return self.fails.get(step, "")


@pytest.mark.parametrize(
    ("leader", "most"), [(False, loop.LEAVE_WAIT), (True, loop.LEADER_LEAVE_WAIT)]
)
def test_member_needed_for_quorum_stays_after_waiting(leader: bool, most: float):
    machine = Machine([WAITS], seconds=1.0)
    assert machine.run(leaves=True, leader=leader) == loop.Outcome(WAITS, removal_blocked=True)
    assert machine.statuses == [WAITS.message], "the status is set only once"
    assert machine.now == 1000 + most
    assert machine.scheduled[-1] == (loop.RETRY_DELAY, True), (
        "an extra hook must publish the state"
    )


def test_slow_removal_succeeds_while_it_makes_progress():
    goes = [Plan((step,), plan.State.LEAVING, "") for step in (steps.MoveLeader(7), STOP)]
    machine = Machine(
        [*goes, Plan((), plan.State.LEAVING, "")], seconds=loop.LEADER_LEAVE_WAIT + 1
    )
    assert not machine.run(leaves=True, leader=True).removal_blocked
    assert machine.done == [steps.MoveLeader(7), STOP]


def test_removal_that_never_finishes_ends_the_hook():
    goes = Plan((steps.MoveLeader(7),), plan.State.LEAVING, "")
    machine = Machine([goes], seconds=loop.LEADER_LEAVE_WAIT + 1)
    assert machine.run(leaves=True, leader=True).removal_blocked
    assert len(machine.done) == loop.MAX_ROUNDS


def test_member_stays_if_removal_still_fails_at_timeout():
    goes = Plan((steps.MoveLeader(7),), plan.State.LEAVING, "")
    machine = Machine([goes], seconds=4.0, fails={steps.MoveLeader(7): "nobody answers"})
    assert machine.run(leaves=True, leader=True).removal_blocked
    assert machine.now < 1000 + loop.LEADER_LEAVE_WAIT + 4


@pytest.mark.parametrize(("turns", "blocked"), [(5, False), (loop.MAX_ROUNDS, True)])
def test_leader_waits_for_its_turn_among_leaving_units(turns: int, blocked: bool):
    removes = Plan((steps.RemoveMember(7),), plan.State.LEAVING, "")
    left = [Plan(last, plan.State.LEAVING, "") for last in ((STOP,), ())]
    machine = Machine(  # A removal is planned twice, because it is final.
        [removes] * 2 * turns + left, seconds=15.0, fails={steps.RemoveMember(7): "another leaves"}
    )
    assert machine.run(leaves=True, leader=True).removal_blocked == blocked


def test_extra_hook_of_leaving_unit_does_not_wait():
    machine = Machine([WAITS], seconds=1.0)
    ended = machine.run(leader=True)
    assert not ended.removal_blocked
    assert machine.done == list(WAITS.steps)
    assert machine.statuses == machine.scheduled == []


@pytest.mark.parametrize(
    ("seconds", "done"), [(0.0, 2), (plan.VIEW_MAX_AGE, 2), (plan.VIEW_MAX_AGE + 1, 1)]
)
def test_remaining_steps_are_replanned_when_view_is_too_old(seconds: float, done: int):
    planned = Plan((steps.MoveLeader(7), steps.Disarm(None)), plan.State.HEALTHY, "")  # type: ignore
    machine = Machine([planned, HEALTHY], seconds)
    assert machine.run().plan == HEALTHY
    assert machine.done == list(planned.steps[:done])


def test_scheduled_reconcile_is_kept_after_slow_step():
    planned = Plan((steps.Start(), steps.ScheduleReconcile(10.0)), plan.State.HEALTHY, "")
    machine = Machine([planned, HEALTHY], plan.VIEW_MAX_AGE + 1)
    assert machine.run().plan == planned
    assert machine.done == list(planned.steps)


def test_irreversible_step_is_rechecked_before_it_runs():
    planned = Plan((steps.RemoveMember(7),), plan.State.HEALTHY, "")
    machine = Machine([planned, HEALTHY])
    assert machine.run().plan == HEALTHY
    assert machine.done == []
    assert machine.observations == 3


BEGINS = Plan((steps.Start(),), plan.State.DOWN, "etcd is down")


@pytest.mark.parametrize(("old", "begun"), [(0.0, True), (loop.RECORD_MAX_AGE + 1, False)])
def test_start_is_deferred_if_generation_record_was_read_too_long_ago(old: float, begun: bool):
    machine = Machine([BEGINS, HEALTHY])
    machine.read_at -= old
    machine.run()
    assert machine.done == (list(BEGINS.steps) if begun else [])
    assert machine.scheduled == ([] if begun else [(loop.RETRY_DELAY, True)])


def test_slow_download_defers_start():
    fetches = Plan((steps.Discard("t"),), plan.State.RESTORING, "fetching")
    machine = Machine([fetches, BEGINS], seconds=loop.RECORD_MAX_AGE + 1)
    machine.run()
    assert machine.done == list(fetches.steps)
    assert machine.scheduled == [(loop.RETRY_DELAY, True)]


@pytest.mark.parametrize(
    "step", [s for s in vars(steps).values() if isinstance(s, type) and issubclass(s, steps.Step)]
)
def test_only_steps_that_start_data_check_generation_record_age(step: type[steps.Step]):
    begin = (steps.Bootstrap, steps.Join, steps.Adopt, steps.PutBack, steps.Start)
    assert step.starts_data == (step in begin)


@pytest.mark.parametrize("leaves", [False, True])
def test_failed_step_is_reported_and_retried(leaves: bool):
    planned = Plan((steps.Start(), steps.ScheduleReconcile(10.0)), plan.State.HEALTHY, "starting")
    machine = Machine([planned, HEALTHY], fails={steps.Start(): "no room"})
    ended = machine.run(leaves=leaves)
    assert machine.done == [steps.Start()], "later steps are skipped"
    assert machine.scheduled[0] == (loop.RETRY_DELAY, False)
    assert ended.plan.message == ("Healthy" if leaves else "no room")


@pytest.mark.parametrize(
    ("source", "confirmed", "delay"),
    [
        (generation.Source.NEW, False, loop.RETRY_DELAY),
        (generation.Source.NEW, True, None),
        (generation.Source.BACKUP, False, 0.0),
        (generation.Source.BACKUP, True, 0.0),
    ],
)
def test_leader_schedules_reconcile_after_committing_generation(source, confirmed, delay):
    record = Generation(1, "t", source, (), confirmed=confirmed)
    planned = Plan((steps.Commit(record), steps.Start()), plan.State.HEALTHY, "")
    machine = Machine([planned])
    machine.run(leader=True)
    assert machine.observations == 1, "Juju must store the record before the next plan"
    assert machine.scheduled == ([] if delay is None else [(delay, True)])


def test_round_limit_schedules_another_hook():
    machine = Machine([Plan((steps.Start(),), plan.State.HEALTHY, "")])
    machine.run()
    assert len(machine.done) == loop.MAX_ROUNDS
    assert machine.scheduled == [(loop.RETRY_DELAY, False)]


def test_lost_leadership_schedules_hook():
    machine = Machine([HEALTHY], leads=False)
    assert not machine.run(leader=True).removal_blocked
    assert machine.scheduled == [(loop.RETRY_DELAY, False)]
