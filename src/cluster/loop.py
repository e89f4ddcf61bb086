"""The reconcile loop of one hook: observe, plan and act until nothing is left to do.

The loop does no I/O. `run` is a generator that yields requests and is sent their results. A hook
drives it against the real machine, and the tests drive the same loop against a simulated cluster.

An ordinary hook (`_converge`) ends as soon as a step fails or has to wait, and leaves the rest to
a later hook. A departing unit (`_leave`) may get no later hook, so it keeps trying.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any

import msgspec
from msgspec import structs

from cluster import plan as planner
from cluster.model import generation, steps
from cluster.model.view import View
from cluster.plan import Plan

MAX_ROUNDS = 12
"""How many times one hook may observe, plan and act."""
LEAVE_WAIT = 300.0
"""Seconds that one hook of a departing unit waits. Juju runs actions only between hooks."""
LEADER_LEAVE_WAIT = 10.0
"""`LEAVE_WAIT` for the Juju leader. Its databag writes reach others only when the hook ends."""
RETRY_DELAY = 5.0
"""Seconds until a failed step is retried."""
RECORD_MAX_AGE = 60.0
"""Seconds for which a hook trusts the generation record enough to start etcd on new data."""


class Observe(msgspec.Struct, frozen=True):
    """Request to observe everything. The driver sends back a `View`."""


class Planned(msgspec.Struct, frozen=True):
    """Notification of a new plan. The driver updates its timers.

    Timers that the plan does not list are dropped. New timers start at `now`, in Unix seconds.
    """

    plan: Plan
    now: float


class ReadClock(msgspec.Struct, frozen=True):
    """Request for the time. The driver sends back monotonic seconds."""


class ShowStatus(msgspec.Struct, frozen=True):
    """Request to show a status at once, because this hook may run for a long time."""

    message: str


class Execute(msgspec.Struct, frozen=True):
    """Request to execute a step. The driver sends back "" or an error message."""

    step: steps.Step


class ScheduleHook(msgspec.Struct, frozen=True):
    """Request to schedule another hook.

    Unless `exactly` is set, the delay grows while hooks are slow and nothing changes.
    """

    seconds: float
    exactly: bool = False


_FOLLOW_UP_STEPS = (
    steps.RecordRole,
    steps.RecordUpgrade,
    steps.RecordReboots,
    steps.EnableDowngrade,
    steps.DryRun,
    steps.Rotate,
    steps.RenewCAs,
    steps.Grant,
)
"""Steps after which the unit schedules another hook soon, because it may have to act next."""
_OBSERVE = Observe()
_READ_CLOCK = ReadClock()
type Request = Observe | Planned | ReadClock | ShowStatus | Execute | ScheduleHook


class Outcome(msgspec.Struct, frozen=True):
    """The result of one hook's loop.

    Attributes:
        plan: the last plan, with any steps that remain.
        removal_blocked: the unit is being removed, but the cluster still needs its member. The
            hook must fail, so that Juju removes nothing and runs the hook again.
    """

    plan: Plan
    removal_blocked: bool = False


class _Hook(msgspec.Struct, frozen=True):
    """The arguments of `run` that every round needs."""

    leader: bool
    read_at: float
    decide: Callable[[View], Plan]


def run(
    *,
    leaves: bool,
    leader: bool,
    read_at: float,
    decide: Callable[[View], Plan] | None = None,
) -> Generator[Request, Any, Outcome]:
    """Run the loop for one hook. Drive the generator with `send`.

    It returns when nothing is left to do, or when a databag write needs the hook to end.

    Args:
        leaves: this hook is part of the unit's removal, which continues if the hook succeeds.
        leader: this unit is the Juju leader.
        read_at: when the hook read Juju's records, in the monotonic seconds of `ReadClock`.
        decide: the planner; `plan` by default.
    """
    hook = _Hook(leader, read_at, decide or planner.plan)
    plan = yield from _observe_and_plan(hook)
    began: float = yield _READ_CLOCK
    if not leaves:
        plan = yield from _converge(hook, plan)
        return Outcome(plan)

    deadline = began + (LEADER_LEAVE_WAIT if leader else LEAVE_WAIT)
    plan = yield from _leave(hook, plan, deadline)
    removal_blocked = bool(plan.steps)
    if removal_blocked:
        # This hook fails, and Juju discards its databag writes. So schedule an extra hook, which
        # can succeed and publish them.
        yield ScheduleHook(RETRY_DELAY, exactly=True)
    return Outcome(plan, removal_blocked)


def _converge(hook: _Hook, plan: Plan) -> Generator[Request, Any, Plan]:
    """Act and plan again, for at most `MAX_ROUNDS` rounds. Return the last plan."""
    for _ in range(MAX_ROUNDS):
        observed_at: float = yield _READ_CLOCK
        if not plan.steps:
            return plan
        if _needs_fresh_records(hook, plan, observed_at):
            yield ScheduleHook(RETRY_DELAY, exactly=True)
            return plan

        done, error = yield from _execute_steps(hook, plan, observed_at)
        if error:
            yield ScheduleHook(RETRY_DELAY)
            return structs.replace(plan, message=error)
        if any(step.ends_hook for step in done):
            yield from _schedule_follow_up(plan)
            return plan
        if any(_is_wait(step) for step in done):
            return plan
        plan = yield from _observe_and_plan(hook)

    yield ScheduleHook(RETRY_DELAY)
    return plan


def _leave(hook: _Hook, plan: Plan, deadline: float) -> Generator[Request, Any, Plan]:
    """Act and plan again until the monotonic time `deadline`. Return the last plan.

    Rounds that make progress continue past the deadline, so that the unit can leave even on a slow
    machine. A failed attempt to remove a member also counts as progress, because units that leave
    together take turns. `MAX_ROUNDS` such rounds in a row no longer count.
    """
    shown = ""
    rounds_with_progress = 0
    while True:
        now: float = yield _READ_CLOCK
        is_progressing = 0 < rounds_with_progress < MAX_ROUNDS
        if now >= deadline and not is_progressing:
            yield ScheduleHook(RETRY_DELAY)
            return plan
        if plan.message != shown:
            shown = plan.message
            yield ShowStatus(shown)

        observed_at: float = yield _READ_CLOCK
        if not plan.steps:
            return plan
        if _needs_fresh_records(hook, plan, observed_at):
            yield ScheduleHook(RETRY_DELAY, exactly=True)
            return plan

        done, error = yield from _execute_steps(hook, plan, observed_at)
        if error:
            yield ScheduleHook(RETRY_DELAY)
            plan = structs.replace(plan, message=error)
        if any(step.ends_hook for step in done):
            yield from _schedule_follow_up(plan)
            return plan
        removes = any(isinstance(step, steps.RemoveMember) for step in plan.steps)
        advanced = not error and not all(_is_wait(step) for step in done)
        rounds_with_progress = rounds_with_progress + 1 if removes or advanced else 0
        plan = yield from _observe_and_plan(hook)


def _observe_and_plan(hook: _Hook) -> Generator[Request, Any, Plan]:
    view: View = yield _OBSERVE
    if hook.leader and not view.leader:  # Leadership lapsed, but the next hook may have it again.
        yield ScheduleHook(RETRY_DELAY)
    plan = hook.decide(view)
    yield Planned(plan, view.now)
    return plan


def _execute_steps(
    hook: _Hook, plan: Plan, observed_at: float
) -> Generator[Request, Any, tuple[list[steps.Step], str]]:
    """Execute the plan's steps until one fails or the observations behind the plan are too old.

    A wait is exempt from the age limit, so that it still ends the hook when it follows a slow
    step. A final step is executed only if a new observation still leads to it.

    Returns:
        The completed steps, and the error message of the step that failed, or "".
    """
    done: list[steps.Step] = []
    for step in plan.steps:
        now: float = yield _READ_CLOCK
        if now - observed_at > planner.VIEW_MAX_AGE and not _is_wait(step):
            break
        if step.final:
            latest = yield from _observe_and_plan(hook)
            if step not in latest.steps:
                break
        error: str = yield Execute(step)
        if error:
            return done, error
        done.append(step)
    return done, ""


def _schedule_follow_up(plan: Plan) -> Generator[Request, Any, None]:
    """Schedule the next hook, if this unit must act on the record that the plan has written."""
    if _commits_restore(plan):  # Clients are blocked until the next hook, so run it now.
        yield ScheduleHook(0.0, exactly=True)
    elif _needs_follow_up(plan):
        yield ScheduleHook(RETRY_DELAY, exactly=True)


def _is_wait(step: steps.Step) -> bool:
    return isinstance(step, steps.ScheduleReconcile)


def _needs_fresh_records(hook: _Hook, plan: Plan, now: float) -> bool:
    """Return whether the plan must be left to a new hook, which reads Juju's records again."""
    return now > hook.read_at + RECORD_MAX_AGE and _starts_data(plan)


def _starts_data(plan: Plan) -> bool:
    """Return whether the plan installs the current cluster's data or starts etcd on that data."""
    return any(step.starts_data for step in plan.steps)


def _commits_restore(plan: Plan) -> bool:
    """Return whether the plan commits, confirms or rolls back a restore or a recovery."""
    return any(
        isinstance(step, steps.Commit) and step.generation.source is not generation.Source.NEW
        for step in plan.steps
    )


def _needs_follow_up(plan: Plan) -> bool:
    """Return whether the plan writes a record that this same unit must act on in a later hook.

    The unit must then schedule that hook itself. Confirming a new, empty cluster as healthy leaves
    nothing to act on, so it needs no further hook.
    """
    if any(isinstance(step, _FOLLOW_UP_STEPS) for step in plan.steps):
        return True
    committed = [step.generation for step in plan.steps if isinstance(step, steps.Commit)]
    return any(not g.confirmed for g in committed)


def token_being_started(step: steps.Step) -> str:
    """Return the token of the new cluster whose data the step prepares or starts.

    Return "" for any other step. If a step with a token fails, the unit publishes the failure, so
    that the Juju leader can cancel or roll back the start of that cluster.
    """
    match step:
        case steps.Prepare(proposal=record) | steps.Bootstrap(generation=record):
            return record.token
        case steps.Adopt(token=token) | steps.PutBack(token=token):
            return token
        case _:
            return ""
