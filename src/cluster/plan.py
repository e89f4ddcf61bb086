"""The planner: `plan(view)` returns this unit's next steps and its status.

A rule is a function from a view to steps, or to None if it does not apply. Rules are tried in the
order listed here. The plan is the result of the first rule whose steps keep quorum and pass
`data_gate`.
"""

from __future__ import annotations

import dataclasses
import functools
from typing import TYPE_CHECKING

from cluster import pause
from cluster.analysis import data_gate, queries
from cluster.analysis.data_gate import Verdict
from cluster.ca import rotation
from cluster.model import generation
from cluster.model.mode import Mode, Stage
from cluster.model.steps import ScheduleReconcile, Steps
from cluster.model.takeover_record import Phase
from cluster.model.view import View
from cluster.modes import promotion
from cluster.modes.table import Modes
from cluster.rules import (
    alarms,
    bootstrap,
    join,
    leave,
    local_member,
    outdated_record,
    restore,
    rolling_restart,
    stalls,
)
from cluster.status import degraded, messages
from cluster.takeover import rules as takeover
from cluster.upgrade import direct_switch, release_transfer, rollout

if TYPE_CHECKING:
    from collections.abc import Callable

    Rule = Callable[[View], Steps | None]

State = messages.State
QUICK, SLOW = 2.0, 15.0
"""Polling intervals, in seconds, for changes that trigger no Juju event."""

VIEW_MAX_AGE = 20.0
"""Seconds within which a step must follow its observation, in case the machine was paused."""

_IDLE_STAGES = (Stage.BEFORE_TAKEOVER, Stage.STANDBY, Stage.REPLACED)
"""No etcd runs in these stages, and only an action ends them."""
_SLOW_POLL_STATES = (
    State.PROMOTION_BLOCKED,
    State.AWAITING_REMOTE,
    State.DEGRADED,
    State.AWAITING_DECISION,
    State.QUORUM_LOST,
    State.NOT_RECOVERED,
    State.CORRUPT,
    State.DIFFERENT,
    State.CLOCK,
    State.DOWN,
    State.HUNG,
    State.FENCED,
    State.STUCK,
    State.CONFLICT,
    State.DATA_LOST,
    State.TAKEOVER_BLOCKED,
)


@dataclasses.dataclass(frozen=True)
class Plan:
    """The steps to execute now, and the status to show meanwhile.

    Attributes:
        steps: executed in order. The caller then observes and plans again, unless a step has
            `ends_hook` set or is a `ScheduleReconcile`.
        state: the status reason.
        timers: keys of the timers that should be running. The caller keeps these in `View.timers`,
            starts those that are new, and drops all others.
        withheld: what this unit would do if the charm were not paused.
    """

    steps: Steps
    state: State
    message: str
    timers: tuple[str, ...] = ()
    withheld: tuple[str, ...] = ()

    @property
    def status(self) -> str:
        """The Juju status: active, waiting, maintenance or blocked."""
        return self.state.status


# The units that try a rule, as pairs of (is the Juju leader, is leaving).
RECORDS = {(True, False), (True, True)}
LEADER = {(True, False)}
UNIT = {(True, False), (False, False)}
LEAVER = {(True, True), (False, True)}
ALL = UNIT | LEAVER

# `cluster.modes.table` explains the cells.
# fmt: off
_TABLE: tuple[tuple[Rule, set[tuple[bool, bool]], str], ...] = (
    #                                                new own pre tko sby pro rep pause
    # The Juju leader's changes to the shared records. Each ends the hook.
    (promotion.record_replacement,          RECORDS, "-   -   -   -   -   -   y   y"),
    (restore.withdraw,                      RECORDS, "y   y   -   -   -   y   -   y"),
    (restore.commit,                        RECORDS, "y   y   -   -   -   y   -   y"),
    (restore.roll_back,                     RECORDS, "-   y   -   -   -   -   -   y"),
    (restore.confirm,                       RECORDS, "-   y   -   -   -   -   -   y"),
    (takeover.advance,                      RECORDS, "-   y   -   y   -   -   -   y"),
    (takeover.update_endpoints,             RECORDS, "-   -   -   y   -   -   -   y"),
    (bootstrap.bootstrap,                   RECORDS, "y   -   -   -   -   -   -   y"),
    (bootstrap.bootstrap_again,             RECORDS, "-   y   -   -   -   -   -   -"),
    (bootstrap.recover_from_survivor,       RECORDS, "y   y   -   -   -   -   -   y"),
    (bootstrap.recover_from_backup,         RECORDS, "-   y   -   -   -   -   -   -"),
    (rotation.advance,                      RECORDS, "y   y   -   -   -   -   -   -"),
    (rotation.renew,                        RECORDS, "-   y   -   -   y   -   -   -"),
    (rollout.advance,                       RECORDS, "-   y   -   -   -   -   -   -"),
    (rollout.begin,                         RECORDS, "-   y   -   -   -   -   -   -"),
    (rollout.enable_downgrade,              RECORDS, "-   y   -   -   -   -   -   -"),
    (rolling_restart.grant_lock,            RECORDS, "-   y   -   -   -   y   -   -"),
    (takeover.grant_lock,                   LEADER,  "-   -   -   y   -   -   -   -"),
    # The Juju leader's changes to a cluster that has old members.
    (leave.remove_orphaned_member,          LEADER,  "-   -   -   y   -   -   -   -"),
    (takeover.remove_stuck_learner,         LEADER,  "-   -   -   y   -   -   -   -"),
    (takeover.remove_old_member,            LEADER,  "-   -   -   y   -   -   -   -"),
    # This unit's own data and service.
    (promotion.fence_replaced,              ALL,     "-   -   -   -   -   -   y   y"),
    (promotion.lift_fence,                  ALL,     "-   y   -   -   -   -   -   y"),
    (local_member.stop_without_data,        UNIT,    "y   y   -   y   -   y   -   y"),
    (local_member.set_aside_old_data,       UNIT,    "-   y   -   -   -   y   -   y"),
    (restore.open_to_clients,               UNIT,    "-   y   -   -   -   -   -   y"),
    (restore.end_hold,                      UNIT,    "-   y   -   -   -   y   -   y"),
    (direct_switch.switch_empty_unit,       UNIT,    "y   y   -   -   y   y   -   y"),
    (restore.prepare,                       UNIT,    "y   y   -   -   -   y   -   y"),
    (restore.report_unusable_data,          UNIT,    "-   y   -   -   -   -   -   y"),
    (local_member.stop_for_recovery,        UNIT,    "-   y   -   -   -   -   -   -"),
    (rollout.switch_back,                   UNIT,    "-   y   -   -   -   -   -   -"),
    (direct_switch.patch_failed_member,     UNIT,    "-   y   -   -   -   y   -   -"),
    (local_member.replace_bad_data,         UNIT,    "-   y   -   -   -   y   -   -"),
    (takeover.set_aside_removed,            UNIT,    "-   -   -   y   -   -   -   -"),
    (local_member.start_generation,         UNIT,    "-   y   -   -   -   y   -   y"),
    (local_member.start,                    UNIT,    "-   y   -   y   -   y   -   -"),
    (restore.discard_prepared,              UNIT,    "y   y   -   -   y   y   -   y"),
    # This rule fails while the remote does, so it must not come before the leader's own start.
    (promotion.confirm,                     RECORDS, "-   -   -   -   -   y   -   y"),
    # The Juju leader's changes to etcd's membership.
    (leave.remove_orphaned_member,          LEADER,  "-   y   -   -   -   y   -   -"),
    (join.remove_stuck_learner,             LEADER,  "-   y   -   -   -   y   -   -"),
    (alarms.compare_members,                LEADER,  "-   y   -   -   -   y   -   -"),
    (rollout.cancel_downgrade,              LEADER,  "-   y   -   -   -   y   -   -"),
    # This unit's own member.
    (stalls.restart_hung,                   UNIT,    "-   y   -   y   -   y   -   -"),
    (alarms.disarm_leftovers,               UNIT,    "-   y   -   -   -   y   -   -"),
    (join.promote,                          UNIT,    "-   y   -   -   -   y   -   y"),
    (join.obtain_release,                   UNIT,    "-   y   -   -   -   y   -   y"),
    (join.remove_previous_member,           UNIT,    "-   y   -   -   -   y   -   -"),
    (join.join,                             UNIT,    "-   y   -   -   -   y   -   y"),
    (join.promote,                          UNIT,    "-   -   -   y   -   -   -   -"),
    (takeover.join_old_cluster,             UNIT,    "-   -   -   y   -   -   -   -"),
    (rollout.dry_run,                       UNIT,    "-   y   -   -   -   -   -   -"),
    (rolling_restart.replace_marked_member, UNIT,    "-   y   -   -   -   -   -   -"),
    (rolling_restart.restart,               UNIT,    "-   y   -   y   -   y   -   -"),
    (local_member.retry_start,              UNIT,    "-   y   -   -   -   y   -   -"),
    (takeover.retry_start,                  UNIT,    "-   -   -   y   -   -   -   -"),
    (stalls.yield_leadership,               UNIT,    "-   y   -   y   -   y   -   -"),
    (pause.register_new_address,            UNIT,    "-   y   -   y   -   y   -   o"),
    # These come late, because they keep failing while the disk is full.
    (restore.finish,                        UNIT,    "-   y   -   -   -   -   -   y"),
    (release_transfer.serve_release,        UNIT,    "-   y   -   y   -   y   -   y"),
    (leave.leave,                           LEAVER,  "y   y   -   -   -   y   -   y"),
    (takeover.withdraw,                     LEAVER,  "-   -   -   y   -   -   -   y"),
    (pause.release_lock,                    ALL,     "-   y   -   y   -   y   -   o"),
)
# fmt: on
RULES = tuple((rule, units, Modes(row)) for rule, units, row in _TABLE)


def plan(view: View) -> Plan:
    """Return this unit's next steps and status."""
    steps, keys = decide(view), timer_keys(view)
    state, message = messages.describe(view)
    withheld = pause.list_withheld(view, _rules) if view.mode.paused else ()
    if not steps and not view.dying and _needs_polling(view, state):
        steps = (ScheduleReconcile(SLOW),) if withheld else _schedule_poll(view, state)
    return Plan(steps, state, message, keys, withheld)


def _needs_polling(view: View, state: State) -> bool:
    """Return whether this unit waits for something that triggers no Juju event."""
    if state is State.RECORD_OUTDATED:
        return False
    if view.mode.stage in _IDLE_STAGES:
        return state is State.INSTALLING or bool(takeover.join_problem(view))
    if view.mode.paused and state in (State.HEALTHY, State.UPGRADING, State.TAKEOVER_SERVING):
        return False
    if state is State.TAKEOVER_SERVING:
        return rolling_restart.needs_polling(view)
    quiet = state in (State.DEGRADED, State.UPGRADING) and (
        only_awaits_new_units(view) or _only_awaits_departures(view)
    )
    if state is not State.HEALTHY and not quiet:
        return True
    return (
        rolling_restart.needs_polling(view)
        or rollout.needs_polling(view)
        or rotation.needs_polling(view)
    )


def _schedule_poll(view: View, state: State) -> Steps:
    """Return a step that schedules the next reconcile, if one is needed.

    Before the cluster is bootstrapped, only the leader polls, because only it has a timeout to
    watch. Other units are woken by databag changes. While a restore is being prepared, polling is
    slow, because each extra hook delays the relation events that report progress.
    """
    proposal = view.proposal
    if view.mode.stage in _IDLE_STAGES:
        return (ScheduleReconcile(SLOW),)
    if view.generation is None and proposal is None:
        return (ScheduleReconcile(SLOW),) if view.leader else ()
    preparing = proposal is not None and proposal.source is generation.Source.BACKUP
    if state is State.UPGRADING and queries.lock_holder(view) and not queries.holds_lock(view):
        # Slow polling is enough: the unit that holds the restart lock triggers a relation event
        # when it has restarted.
        return (ScheduleReconcile(SLOW),)
    seconds = SLOW if preparing or state in _SLOW_POLL_STATES else QUICK
    deadlines = (rollout.settles_in, restore.hold_time_left, bootstrap.loss_wait_left)
    return (ScheduleReconcile(seconds, min(left(view) for left in deadlines)),)


def only_awaits_new_units(view: View) -> bool:
    """Return whether this non-leader only waits for new units to join.

    Such a unit need not poll: a new unit triggers a relation event, and the Juju leader watches
    the timeouts.
    """
    members, own = view.etcd.members, queries.own_member(view)
    if view.leader or members is None or own is None or own.id != view.etcd.local_id:
        return False
    if queries.own_unit(view).cut_off:
        return False
    settled = all(
        m.learner or (queries.counts_for_quorum(m) and queries.unit_of(view, m) is not None)
        for m in members
    )
    return settled and not own.learner and not view.etcd.alarms and bool(view.etcd.leader)


def _only_awaits_departures(view: View) -> bool:
    """Return whether the only problem is departing units whose members do not respond.

    No polling is needed then. Juju sends an event when such a machine returns, or when its unit is
    removed by force.
    """
    leaving = [u for u in view.units if not u.alive and u.name != view.me]
    silent = [m for u in leaving if (m := queries.member_of(view, u)) and not m.healthy]
    return bool(silent) and len(degraded.list_problems(view)) == len(silent)


def decide(view: View) -> Steps:
    """Return the steps of the first rule that applies and is safe, or () if none does."""
    for rule in _rules(view):
        steps = rule(view)
        if steps and queries.keeps_quorum(view, steps) and data_gate.permits(view, steps):
            return steps
    return ()


def depends_on_order(view: View) -> bool:
    """Return whether the hook must look for a promotion order before it plans from this view."""
    return bool(view.role_record.folders) and (
        bootstrap.depends_on_backups(view) or data_gate.needs_order_check(view, decide(view))
    )


def _rules(view: View) -> tuple[Rule, ...]:
    """Return the rules that this unit tries, in order."""
    if data_gate.judge(view) is Verdict.RECORD_OUTDATED:
        return outdated_record.RULES
    leaving = view.dying or queries.takeover_phase(view) is Phase.CANCELLING
    paused = view.mode.paused
    exempt = pause.STARTS if paused and queries.is_first_start(view) else ()
    return _select(view.mode.stage, paused, (view.leader, leaving), exempt)


@functools.cache
def _select(
    stage: Stage, paused: bool, unit: tuple[bool, bool], exempt: tuple[Rule, ...]
) -> tuple[Rule, ...]:
    return tuple(
        rule
        for rule, units, modes in RULES
        if unit in units and modes.allow(Mode(stage, paused=paused and rule not in exempt))
    )


def timer_keys(view: View) -> tuple[str, ...]:
    """Return the keys of the timers that should be running; see `Plan.timers`."""
    keys = takeover.timer_keys(view)
    generation = view.generation
    if view.mode.stage in _IDLE_STAGES or data_gate.units_ahead(generation, view.units):
        return tuple(keys)
    if generation is None and queries.ready_initial_members(view):
        keys.append("founding")
    if view.proposal is not None:
        keys.append(restore.proposal_timer_key(view.proposal))
        if restore.any_prepared(view):
            keys.append(restore.ready_timer_key(view.proposal))
    if generation is not None and not generation.confirmed:
        keys.append(queries.confirm_timer_key(generation))
    if generation is not None and view.etcd.members is None:
        keys.append(queries.no_quorum_timer_key(generation))
    if view.proposal is None and any(u.failure for u in view.units):
        keys.append(bootstrap.RETRY_TIMER)
    keys += data_gate.timer_keys(view)
    if queries.learner(view) is not None:
        keys += join.learner_timer_keys(view)
    elif join.may_join(view):
        keys.append(join.queue_timer_key(view))
    if queries.lock_holder(view):
        keys.append(queries.lock_timer_key(view))
    # An upgrade must not time out while the pause keeps it from making progress.
    return (*keys, *(() if view.mode.paused else rollout.timer_keys(view)))
