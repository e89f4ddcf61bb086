"""The planner: `plan(view)` returns this unit's next steps and its status.

A rule is a function from a view to steps, or to None if it does not apply. Rules are tried in the
order listed here. The plan is the result of the first rule whose steps keep quorum and pass
`data_gate`.
"""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

from cluster import pause
from cluster.analysis import data_gate, queries
from cluster.analysis.data_gate import DataVerdict
from cluster.ca import rotation
from cluster.model import generation
from cluster.model.advisory import Advisory
from cluster.model.generation import TakeoverPhase
from cluster.model.mode import Mode, Stage
from cluster.model.steps import Commit, Propose, ScheduleReconcile, Steps
from cluster.model.view import View
from cluster.modes import promotion
from cluster.modes.table import (
    NEW,
    ONLY,
    OWN,
    PROMOTION,
    REPLACED,
    RUNS,
    STANDBY,
    TAKEOVER,
    WAITS,
    Modes,
)
from cluster.rules import (
    alarms,
    bootstrap,
    join,
    leave,
    local_member,
    outdated_record,
    reboot_round,
    restore,
    rolling_restart,
    stalls,
)
from cluster.status import advisories, degraded, messages, reboot_messages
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


class Plan(msgspec.Struct, frozen=True):
    """The steps to execute now, and the status to show meanwhile.

    Attributes:
        steps: executed in order. The caller then observes and plans again, unless a step has
            `ends_hook` set or is a `ScheduleReconcile`.
        timers: keys of the timers that should be running. The caller keeps these in `View.timers`,
            starts those that are new, and drops all others.
        withheld: what this unit would do if the charm were not paused.
        advisories: what needs attention. Most are listed only for a healthy cluster.
    """

    steps: Steps
    state: State
    message: str
    timers: tuple[str, ...] = ()
    withheld: tuple[str, ...] = ()
    advisories: tuple[Advisory, ...] = ()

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

RULES: tuple[tuple[Rule, set[tuple[bool, bool]], Modes], ...] = (
    # The Juju leader's changes to the shared records. Each ends the hook.
    (promotion.record_replacement, RECORDS, Modes(REPLACED, paused=RUNS)),
    (restore.withdraw, RECORDS, Modes(NEW, OWN, PROMOTION, paused=RUNS)),
    (restore.commit, RECORDS, Modes(NEW, OWN, PROMOTION, paused=RUNS)),
    (restore.roll_back, RECORDS, Modes(OWN, paused=RUNS)),
    (restore.confirm, RECORDS, Modes(OWN, paused=RUNS)),
    (takeover.advance, RECORDS, Modes(OWN, TAKEOVER, paused=RUNS)),
    (takeover.update_endpoints, RECORDS, Modes(TAKEOVER, paused=RUNS)),
    (bootstrap.bootstrap, RECORDS, Modes(NEW, paused=RUNS)),
    (bootstrap.bootstrap_again, RECORDS, Modes(OWN, paused=WAITS)),
    (bootstrap.recover_from_survivor, RECORDS, Modes(NEW, OWN, paused=RUNS)),
    (bootstrap.recover_from_backup, RECORDS, Modes(OWN, paused=WAITS)),
    (rotation.advance, RECORDS, Modes(NEW, OWN, paused=WAITS)),
    (rotation.renew, RECORDS, Modes(OWN, STANDBY, paused=WAITS)),
    (rollout.advance, RECORDS, Modes(OWN, paused=WAITS)),
    (rollout.begin, RECORDS, Modes(OWN, paused=WAITS)),
    (rollout.enable_downgrade, RECORDS, Modes(OWN, paused=WAITS)),
    (reboot_round.record_boots, RECORDS, Modes(OWN, paused=RUNS)),
    (rolling_restart.grant_lock, RECORDS, Modes(OWN, PROMOTION, paused=WAITS)),
    (takeover.grant_lock, LEADER, Modes(TAKEOVER, paused=WAITS)),
    # The Juju leader's changes to a cluster that has old members.
    (leave.remove_orphaned_member, LEADER, Modes(TAKEOVER, paused=WAITS)),
    (takeover.remove_stuck_learner, LEADER, Modes(TAKEOVER, paused=WAITS)),
    (takeover.remove_old_member, LEADER, Modes(TAKEOVER, paused=WAITS)),
    # This unit's own data and service.
    (promotion.fence_replaced, ALL, Modes(REPLACED, paused=RUNS)),
    (promotion.lift_fence, ALL, Modes(OWN, paused=RUNS)),
    (local_member.stop_without_data, UNIT, Modes(NEW, OWN, TAKEOVER, PROMOTION, paused=RUNS)),
    (local_member.stop_foreign_data, ALL, Modes(NEW, OWN, TAKEOVER, PROMOTION, paused=RUNS)),
    (local_member.set_aside_old_data, UNIT, Modes(OWN, PROMOTION, paused=RUNS)),
    (restore.open_to_clients, UNIT, Modes(OWN, paused=RUNS)),
    (restore.end_hold, UNIT, Modes(OWN, PROMOTION, paused=RUNS)),
    (direct_switch.switch_empty_unit, UNIT, Modes(NEW, OWN, STANDBY, PROMOTION, paused=RUNS)),
    (direct_switch.switch_for_volume, UNIT, Modes(NEW, OWN, paused=RUNS)),
    (restore.prepare, UNIT, Modes(NEW, OWN, PROMOTION, paused=RUNS)),
    (restore.report_unusable_data, UNIT, Modes(OWN, paused=RUNS)),
    (local_member.stop_for_recovery, UNIT, Modes(OWN, paused=WAITS)),
    (rollout.switch_back, UNIT, Modes(OWN, paused=WAITS)),
    (direct_switch.patch_failed_member, UNIT, Modes(OWN, PROMOTION, paused=WAITS)),
    (local_member.replace_bad_data, UNIT, Modes(OWN, PROMOTION, paused=WAITS)),
    (takeover.set_aside_removed, UNIT, Modes(TAKEOVER, paused=WAITS)),
    (local_member.start_generation, UNIT, Modes(OWN, PROMOTION, paused=RUNS)),
    (local_member.start, UNIT, Modes(OWN, TAKEOVER, PROMOTION, paused=WAITS)),
    (restore.discard_prepared, UNIT, Modes(NEW, OWN, STANDBY, PROMOTION, paused=RUNS)),
    # This rule fails while the remote does, so it must not come before the leader's own start.
    (promotion.confirm, RECORDS, Modes(PROMOTION, paused=RUNS)),
    # The Juju leader's changes to etcd's membership.
    (leave.remove_orphaned_member, LEADER, Modes(OWN, PROMOTION, paused=WAITS)),
    (join.remove_stuck_learner, LEADER, Modes(OWN, PROMOTION, paused=WAITS)),
    (alarms.compare_members, LEADER, Modes(OWN, PROMOTION, paused=WAITS)),
    (rollout.cancel_downgrade, LEADER, Modes(OWN, PROMOTION, paused=WAITS)),
    # This unit's own member.
    (stalls.restart_hung, UNIT, Modes(OWN, TAKEOVER, PROMOTION, paused=WAITS)),
    (alarms.disarm_leftovers, UNIT, Modes(OWN, PROMOTION, paused=WAITS)),
    (join.promote, UNIT, Modes(OWN, PROMOTION, paused=RUNS)),
    (join.obtain_release, UNIT, Modes(OWN, PROMOTION, paused=RUNS)),
    (join.remove_previous_member, UNIT, Modes(OWN, PROMOTION, paused=WAITS)),
    (join.join, UNIT, Modes(OWN, PROMOTION, paused=RUNS)),
    (join.promote, UNIT, Modes(TAKEOVER, paused=WAITS)),
    (takeover.join_old_cluster, UNIT, Modes(TAKEOVER, paused=WAITS)),
    (rollout.dry_run, UNIT, Modes(OWN, paused=WAITS)),
    (rolling_restart.replace_marked_member, UNIT, Modes(OWN, paused=WAITS)),
    (reboot_round.end_round, UNIT, Modes(OWN, paused=RUNS)),
    (rolling_restart.reboot, UNIT, Modes(OWN, paused=WAITS)),
    (rolling_restart.restart, UNIT, Modes(OWN, TAKEOVER, PROMOTION, paused=WAITS)),
    (local_member.retry_start, UNIT, Modes(OWN, PROMOTION, paused=WAITS)),
    (takeover.retry_start, UNIT, Modes(TAKEOVER, paused=WAITS)),
    (stalls.yield_leadership, UNIT, Modes(OWN, TAKEOVER, PROMOTION, paused=WAITS)),
    (pause.register_new_address, UNIT, Modes(OWN, TAKEOVER, PROMOTION, paused=ONLY)),
    # These come late, because they keep failing while the disk is full.
    (restore.finish, UNIT, Modes(OWN, paused=RUNS)),
    (release_transfer.serve_release, UNIT, Modes(OWN, TAKEOVER, PROMOTION, paused=RUNS)),
    (leave.leave, LEAVER, Modes(NEW, OWN, PROMOTION, paused=RUNS)),
    (takeover.withdraw, LEAVER, Modes(TAKEOVER, paused=RUNS)),
    (pause.release_lock, ALL, Modes(OWN, TAKEOVER, PROMOTION, paused=ONLY)),
)


def plan(view: View) -> Plan:
    """Return this unit's next steps and status."""
    steps = decide(view)
    keys = timer_keys(view)
    state, message = messages.describe(_view_for_status(view, steps))
    withheld = pause.list_withheld(view, _rules) if view.mode.paused else ()
    if not steps and not view.dying and _needs_polling(view, state):
        steps = (ScheduleReconcile(SLOW),) if withheld else _schedule_poll(view, state)
    advice = advisories.list_advisories(view) if state is State.HEALTHY else ()
    if state is State.STANDBY:
        advice = tuple(reboot_messages.list_advisories(view))
    return Plan(steps, state, message, keys, withheld, (*advisories.check_builds(view), *advice))


def _view_for_status(view: View, steps: Steps) -> View:
    """Return the view, including any restore, recovery or rollback that the steps start.

    The hook ends after such a step without planning again. A status from before the step could
    still suggest `recover` or `restore`, which are refused from then on.
    """
    match steps:
        case (Propose(proposal=generation.Generation() as proposal),):
            return structs.replace(view, proposal=proposal)
        case (Commit(generation=record),) if record.rollback_reason:
            return structs.replace(view, generation=record)
        case _:
            return view


def _needs_polling(view: View, state: State) -> bool:
    """Return whether this unit waits for something that triggers no Juju event."""
    if state is State.RECORD_OUTDATED:
        return False
    if view.mode.stage in _IDLE_STAGES:
        return state is State.INSTALLING or bool(takeover.join_problem(view))
    if reboot_round.needs_polling(view):
        return True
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
    members = view.etcd.members
    own = queries.own_member(view)
    if view.leader or members is None or own is None or own.id != view.etcd.local_id:
        return False
    if queries.own_unit(view).etcd.cut_off:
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
    if data_gate.judge(view) is DataVerdict.RECORD_OUTDATED:
        return outdated_record.RULES
    leaving = view.dying or queries.takeover_phase(view) is TakeoverPhase.CANCELLING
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
        keys.append(generation.confirm_timer_key)
    if generation is not None and view.etcd.members is None:
        keys.append(queries.no_quorum_timer_key(generation))
    if view.proposal is None and any(u.progress.failure for u in view.units):
        keys.append(bootstrap.RETRY_TIMER)
    keys += data_gate.timer_keys(view)
    if queries.learner(view) is not None:
        keys += join.learner_timer_keys(view)
    elif join.may_join(view):
        keys.append(join.queue_timer_key(view))
    keys += rolling_restart.timer_keys(view)
    keys += reboot_round.timer_keys(view)
    # An upgrade must not time out while the pause keeps it from making progress.
    return (*keys, *(() if view.mode.paused else rollout.timer_keys(view)))
