"""The planner: `plan(view)` returns this unit's next steps and its status.

A rule is a function from a view to steps, or to None if it does not apply. Rules are tried in the
order listed here. The plan is the result of the first rule whose steps keep quorum.
"""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING

from cluster import pause
from cluster.analysis import learner_links, queries
from cluster.ca import rotation
from cluster.model import generation
from cluster.model.steps import ScheduleReconcile, Steps
from cluster.model.takeover_record import Phase
from cluster.model.view import View
from cluster.rules import (
    alarms,
    bootstrap,
    join,
    leave,
    local_member,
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

_SLOW_POLL_STATES = (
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
        message: the message for `juju status`.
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


# The Juju leader's changes to the shared records. Each ends the hook.
RECORD_RULES: tuple[Rule, ...] = (
    restore.withdraw,
    restore.commit,
    restore.roll_back,
    restore.confirm,
    takeover.advance,
    bootstrap.bootstrap,
    bootstrap.bootstrap_again,
    bootstrap.recover_from_survivor,
    bootstrap.recover_from_backup,
    rotation.advance,
    rotation.renew,
    rollout.advance,
    rollout.begin,
    rollout.enable_downgrade,
    rolling_restart.grant_lock,
)
# This unit's own data and service.
LOCAL_RULES: tuple[Rule, ...] = (
    local_member.stop_without_data,
    local_member.set_aside_old_data,
    restore.open_to_clients,
    restore.end_hold,
    direct_switch.switch_empty_unit,
    restore.prepare,
    restore.report_unusable_data,
    local_member.stop_for_recovery,
    rollout.switch_back,
    direct_switch.patch_failed_member,
    local_member.replace_bad_data,
    local_member.start_generation,
    local_member.start,
    restore.discard_prepared,
)
# The Juju leader's changes to etcd's membership.
MEMBERSHIP_RULES: tuple[Rule, ...] = (
    leave.remove_orphaned_member,
    join.remove_stuck_learner,
    alarms.compare_members,
    rollout.cancel_downgrade,
)
# This unit's own member.
OWN_MEMBER_RULES: tuple[Rule, ...] = (
    stalls.restart_hung,
    alarms.disarm_leftovers,
    join.promote,
    join.obtain_release,
    join.remove_previous_member,
    join.join,
    rollout.dry_run,
    rolling_restart.replace_marked_member,
    rolling_restart.restart,
    local_member.retry_start,
    stalls.yield_leadership,
    # These come last, because they keep failing while the disk is full.
    restore.finish,
    release_transfer.serve_release,
)
# While a takeover's old members exist, these replace all the rules above.
TAKEOVER_LEADER_RULES: tuple[Rule, ...] = (
    takeover.advance,
    takeover.update_endpoints,
    takeover.grant_lock,
    leave.remove_orphaned_member,
    takeover.remove_stuck_learner,
    takeover.remove_old_member,
)
TAKEOVER_UNIT_RULES: tuple[Rule, ...] = (
    local_member.stop_without_data,
    takeover.set_aside_removed,
    local_member.start,
    stalls.restart_hung,
    join.promote,
    takeover.join_old_cluster,
    rolling_restart.restart,
    takeover.retry_start,
    stalls.yield_leadership,
    release_transfer.serve_release,
)
# Until its promotion, which is a restore, a standby has only these.
STANDBY_RULES: tuple[Rule, ...] = (
    rotation.renew,
    direct_switch.switch_empty_unit,
    restore.discard_prepared,
)


def plan(view: View) -> Plan:
    """Return this unit's next steps and status."""
    steps, keys = decide(view), timer_keys(view)
    state, message = messages.describe(view)
    withheld = pause.list_withheld(view, _rules(view)) if view.policy.paused else ()
    if not steps and not view.dying and _needs_polling(view, state):
        steps = (ScheduleReconcile(SLOW),) if withheld else _schedule_poll(view, state)
    return Plan(steps, state, message, keys, withheld)


def _needs_polling(view: View, state: State) -> bool:
    """Return whether this unit waits for something that triggers no Juju event."""
    if queries.awaits_takeover(view):
        return state is State.INSTALLING or bool(takeover.join_problem(view))
    if state in (State.STANDBY, State.REPLACED):
        return False
    if view.policy.paused and state in (State.HEALTHY, State.UPGRADING, State.TAKEOVER_SERVING):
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
    if queries.awaits_takeover(view):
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
    """Return the steps of the first rule that applies and keeps quorum, or () if none does."""
    rules = _rules(view)
    for rule in pause.allowed_rules(view, rules) if view.policy.paused else rules:
        steps = rule(view)
        if steps and queries.keeps_quorum(view, steps):
            return steps
    return ()


def _rules(view: View) -> tuple[Rule, ...]:
    if queries.awaits_takeover(view):
        return ()
    if queries.awaits_promotion(view):
        return STANDBY_RULES
    if queries.has_old_members(view):
        return _takeover_rules(view)
    if view.dying:
        return (*RECORD_RULES, leave.leave) if view.leader else (leave.leave,)
    if view.leader:
        return (*RECORD_RULES, *LOCAL_RULES, *MEMBERSHIP_RULES, *OWN_MEMBER_RULES)
    return (*LOCAL_RULES, *OWN_MEMBER_RULES)


def _takeover_rules(view: View) -> tuple[Rule, ...]:
    if view.dying or queries.takeover_phase(view) is Phase.CANCELLING:
        records = (takeover.advance, takeover.update_endpoints) if view.leader else ()
        return (*records, takeover.withdraw)
    return (*TAKEOVER_LEADER_RULES, *TAKEOVER_UNIT_RULES) if view.leader else TAKEOVER_UNIT_RULES


def timer_keys(view: View) -> tuple[str, ...]:
    """Return the keys of the timers that should be running; see `Plan.timers`."""
    keys = takeover.timer_keys(view)
    generation = view.generation
    if queries.awaits_takeover(view) or queries.awaits_promotion(view):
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
    learner = queries.learner(view)
    if learner is not None:
        keys.append(join.stuck_timer_key(learner))
        keys += learner_links.timer_keys(view)
        if join.in_sync(view, learner):
            keys.append(join.sync_timer_key(learner))
    elif join.may_join(view):
        keys.append(join.queue_timer_key(view))
    if queries.lock_holder(view):
        keys.append(queries.lock_timer_key(view))
    # An upgrade must not time out while the pause keeps it from making progress.
    return (*keys, *(() if view.policy.paused else rollout.timer_keys(view)))
