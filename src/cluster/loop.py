"""The reconcile loop of one hook: observe, plan and act until nothing is left to do.

The loop does no I/O. `run` is a generator that yields requests and is sent their results. A hook
drives it against the real machine, and the tests drive the same loop against a simulated cluster.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import structs

from cluster import plan as planner
from cluster.model import generation, steps
from cluster.model.view import View
from cluster.plan import Plan

if TYPE_CHECKING:
    from collections.abc import Callable, Generator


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
    steps.EnableDowngrade,
    steps.DryRun,
    steps.Rotate,
    steps.RenewCAs,
    steps.Grant,
)
"""Steps after which the unit schedules another hook soon, because it may have to act next."""
_OBSERVE = Observe()
_READ_CLOCK = ReadClock()
Request = Observe | Planned | ReadClock | ShowStatus | Execute | ScheduleHook


class Outcome(msgspec.Struct, frozen=True):
    """The result of one hook's loop.

    Attributes:
        plan: the last plan, with any steps that remain.
        removal_blocked: the unit is being removed, but the cluster still needs its member. The
            hook must fail, so that Juju removes nothing and runs the hook again.
    """

    plan: Plan
    removal_blocked: bool = False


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
    plan = yield from _observe_and_plan(decide, leader)
    until = (yield _READ_CLOCK) + (LEADER_LEAVE_WAIT if leader else LEAVE_WAIT)
    rounds = 0
    shown = ""
    # Counts consecutive rounds that made progress. Such rounds may run past a departing unit's
    # time limit, so that the unit can leave even on a slow machine.
    progress = 0
    while (
        ((yield _READ_CLOCK) < until or 0 < progress < MAX_ROUNDS)
        if leaves
        else rounds < MAX_ROUNDS
    ):
        rounds += 1
        if leaves and shown != plan.message:
            shown = plan.message
            yield ShowStatus(shown)
        observed_at: float = yield _READ_CLOCK
        if not plan.steps:
            break
        if observed_at > read_at + RECORD_MAX_AGE and _starts_data(plan):
            yield ScheduleHook(RETRY_DELAY, exactly=True)
            break
        done, error = yield from _execute_steps(plan, observed_at, decide, leader)
        acted = not error and any(not isinstance(step, steps.ScheduleReconcile) for step in done)
        progress = progress + 1 if acted else 0
        if error:
            plan = structs.replace(plan, message=error)
            yield ScheduleHook(RETRY_DELAY)
            if not leaves:
                break
        if any(step.ends_hook for step in done):
            if _commits_restore(plan):  # Clients are blocked until the next hook, so run it now.
                yield ScheduleHook(0.0, exactly=True)
            elif _needs_follow_up(plan):
                yield ScheduleHook(RETRY_DELAY, exactly=True)
            break
        if any(isinstance(step, steps.ScheduleReconcile) for step in done) and not leaves:
            break
        plan = yield from _observe_and_plan(decide, leader)
    else:
        yield ScheduleHook(RETRY_DELAY)
    removal_blocked = leaves and bool(plan.steps)
    # If the unit must stay, this hook fails and Juju discards its databag writes. So schedule an
    # extra hook, which can succeed and publish them.
    if removal_blocked:
        yield ScheduleHook(RETRY_DELAY, exactly=True)
    return Outcome(plan, removal_blocked)


def _observe_and_plan(
    decide: Callable[[View], Plan] | None, leader: bool
) -> Generator[Request, Any, Plan]:
    view: View = yield _OBSERVE
    if leader and not view.leader:  # Leadership lapsed, but the next hook may have it again.
        yield ScheduleHook(RETRY_DELAY)
    plan = (decide or planner.plan)(view)
    yield Planned(plan, view.now)
    return plan


def _execute_steps(
    plan: Plan,
    observed_at: float,
    decide: Callable[[View], Plan] | None,
    leader: bool,
) -> Generator[Request, Any, tuple[list[steps.Step], str]]:
    """Execute the plan's steps until one fails or the observations behind the plan are too old.

    A `ScheduleReconcile` step is exempt from the age limit, so that it still ends the hook when it
    follows a slow step.

    Returns:
        The completed steps, and the error message of the step that failed, or "".
    """
    done: list[steps.Step] = []
    for step in plan.steps:
        if (yield _READ_CLOCK) - observed_at > planner.VIEW_MAX_AGE and not isinstance(
            step, steps.ScheduleReconcile
        ):
            break
        if step.final and step not in (yield from _observe_and_plan(decide, leader)).steps:
            break
        error: str = yield Execute(step)
        if error:
            return done, error
        done.append(step)
    return done, ""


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


def bootstrap_token(step: steps.Step) -> str:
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
