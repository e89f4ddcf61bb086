"""The message for `juju status` in each state of the cluster.

A message puts the important part first, and aims to fit in 120 characters. Every message must also
be listed in `scripts/status_reasons.py`.
"""

from __future__ import annotations

import enum
import shlex

from cluster.analysis import (
    data_gate,
    join_limits,
    learner_links,
    machine_check,
    queries,
    quorum_loss,
    reboots,
    wording,
)
from cluster.analysis.data_gate import DataVerdict
from cluster.model import view as view_model
from cluster.model.generation import Generation, Source, TakeoverPhase, member_name
from cluster.model.mode import Operation, Role, Stage
from cluster.model.unit_record import Fault
from cluster.model.view import Service, View
from cluster.rules import alarms, bootstrap, join, leave, restore, stalls
from cluster.status import degraded, reboot_messages, takeover
from cluster.upgrade import direct_switch, rollout
from values import juju_run

CATCHING_UP = "Catching up as a learner"
"""The status of a learner. The hook appends the bytes received and the time left."""
_PREVIEW_RESTORE = "restore time=latest dry-run=true"
_PASSES = 6
"""How many times a recovery reads or writes the survivor's database."""


class State(enum.Enum):
    """The cluster states that the planner reports. Each value is a public reason key."""

    INSTALLING = "installing"
    BOOTSTRAPPING = "founding"
    AWAITING_DECISION = "held"  # backups or other volumes exist, so a start needs consent
    JOINING = "joining"
    HEALTHY = "healthy"
    DEGRADED = "degraded"
    UPGRADING = "upgrading"
    RESTORING = "restoring"
    ROLLED_BACK = "rolled-back"
    QUORUM_LOST = "quorum-lost"
    RECOVERING = "recovering"
    NOT_RECOVERED = "not-recovered"  # recovery from the newest data failed
    LEAVING = "leaving"
    CORRUPT = "corrupt"
    DIFFERENT = "different"  # members hold different data, and it is unknown which is wrong
    CLOCK = "clock"  # the other members' certificates are not valid by this machine's clock
    DOWN = "down"  # etcd exits at start-up although its data is usable
    HUNG = "hung"  # etcd serves no reads, and the charm will not restart it
    FENCED = "fenced"  # a newer generation is running, and this unit has not received its record
    STUCK = "stuck"  # the unit cannot become a voter without the operator's help
    CONFLICT = "conflict"  # attached disks hold data of several clusters
    DATA_LOST = "data-lost"  # no unit has the cluster's data any more
    RECORD_OUTDATED = "record-outdated"  # Juju's record is older than the units' disks
    AWAITING_REMOTE = "awaiting-remote"  # a primary's new unit cannot look for a promotion yet
    STANDBY = "standby"
    STANDBY_WAITING = "standby-waiting"
    STANDBY_BLOCKED = "standby-blocked"
    PROMOTION_BLOCKED = "promotion-blocked"
    REPLACED = "replaced"  # the application's standby was promoted
    TAKEOVER = takeover.BUSY
    TAKEOVER_BLOCKED = takeover.BLOCKED
    TAKEOVER_SERVING = takeover.SERVING  # the units serve alongside the old members

    @property
    def status(self) -> str:
        """The Juju status: active, waiting, maintenance or blocked."""
        return next((status for status, states in _UNBLOCKED.items() if self in states), "blocked")


_UNBLOCKED = {
    "active": (State.HEALTHY, State.STANDBY, State.TAKEOVER_SERVING),
    "waiting": (
        *(State.BOOTSTRAPPING, State.JOINING, State.DEGRADED, State.FENCED),
        *(State.AWAITING_REMOTE, State.STANDBY_WAITING),
    ),
    "maintenance": (
        *(State.INSTALLING, State.UPGRADING, State.RESTORING, State.ROLLED_BACK),
        *(State.RECOVERING, State.LEAVING, State.TAKEOVER),
    ),
}
"""The states that do not need the operator, by their Juju status."""

type Status = tuple[State, str]


def describe_last_failure(state: State, withdrawn: str, committed: Generation | None) -> str:
    """Return a status note on why the last restore or recovery failed, or "" if it did not.

    Some states already report the failure. `withdrawn` is why the last proposal was withdrawn, or
    "" if it was not.
    """
    if state is State.NOT_RECOVERED:
        return ""
    if withdrawn:
        return f"the last restore or recovery was cancelled and changed nothing: {withdrawn}"
    if committed is None or not committed.rollback_reason:
        return ""
    return f"the last restore or recovery failed and was rolled back: {committed.rollback_reason}"


def describe(view: View) -> Status:
    """Return the state and its message."""
    state, message = _run_checks(view)
    if where := view.etcd.other_cluster.removeprefix("https://"):
        message = _sentences(message, f"Another cluster runs at {where}: stop that etcd")
    return state, message


def _run_checks(view: View) -> Status:
    """Return the result of the first check that applies."""
    if data_gate.judge(view) is DataVerdict.RECORD_OUTDATED:
        return State.RECORD_OUTDATED, (
            "Juju's records are older than etcd's data. etcd is left as it is. To update the "
            f"records, run {wording.action_command(view, 'recover')}"
        )
    if view.ready and view.mode.role is Role.TAKEOVER:
        return _describe_takeover(view)
    if view.mode.role is Role.REPLACED:
        return State.REPLACED, (
            f"Stopped etcd: the {view.mode.orders[0].rpartition(' at ')[0]} was promoted. Move "
            f"all clients to it. The data is kept. To undo: "
            f"{wording.action_command(view, 'reinstate')}"
        )
    for check in (
        _check_foreign_data,
        _check_lifecycle,
        _check_clock,
        _check_gate,
        _check_full_disks,
        _check_copies,
        _check_data,
        _check_restore,
        _check_losses,
        _check_down,
        _check_stalled,
        _check_quorum,
        _check_consistency,
        _check_joining,
    ):
        if status := check(view):
            return status
    return _describe_cluster(view)


def _describe_takeover(view: View) -> Status:
    """Report a takeover. The other checks would suggest repairs that cannot work during one."""
    if not view.dying and (own := _check_clock(view) or _check_down(view) or _check_stalled(view)):
        return own
    if found := takeover.describe(view):
        return State(found[0]), found[1]
    return _check_joining(view) or (State.JOINING, "Joining the cluster")


def _check_foreign_data(view: View) -> Status | None:
    """Report data that was replaced by hand, if too few units have the cluster's own data left.

    Otherwise `_check_data` reports it like any data that the other members can replace.
    """
    names = [u.name for u in queries.alive_units(view) if queries.has_foreign_data(view, u)]
    if not names or view.dying or view.etcd.members is not None:
        return None
    if view.mode.has(Operation.RESTORE) or quorum_loss.disks_form_quorum(view):
        return None
    cause = view.disk.broken if view.disk.foreign else f"see the status of {names[0]}"
    return State.CORRUPT, (
        f"The data of {wording.join_names(names)} is not this cluster's, and is not served "
        f"({cause}). Nothing was deleted. Put the original back, or preview a recovery with "
        f"{wording.action_command(view, 'recover')}"
    )


def _check_lifecycle(view: View) -> Status | None:
    """Report a unit that is leaving or installing, or a cluster that does not exist yet."""
    if view.dying:
        why = leave.describe_wait(view)
        return State.LEAVING, f"Cannot leave yet: {why}" if why else "Leaving the cluster"
    if not view.ready:
        return State.INSTALLING, "Installing etcd"
    if view.generation is not None or view.proposal is not None:
        return None
    if view.mode.stage is Stage.STANDBY:
        return State.STANDBY, "Standby: waiting to be promoted"  # The hook adds the details.
    if bootstrap.data_without_record(view):
        return _describe_attached_disks(view)
    if view.bootstrap_blocker:
        return State.AWAITING_DECISION, f"Not bootstrapped: {view.bootstrap_blocker}"
    ready = len(queries.ready_initial_members(view))
    planned = max(view.planned, len(queries.alive_units(view)))
    return (
        State.BOOTSTRAPPING,
        f"Waiting to bootstrap the cluster: {ready} of {planned} units ready",
    )


def _check_clock(view: View) -> Status | None:
    if start := view.etcd.ca_valid_from:
        return State.CLOCK, (
            f"The CAs are not valid at this machine's time, {wording.format_time(view.now)}. "
            "Correct the clock. If it is right, a clock was ahead at deployment, and etcd cannot "
            f"serve until {wording.format_time(start)}. The data is unchanged"
        )
    # etcd keeps its peer connections, and so its quorum, when the clock is set back.
    voters = queries.voters(view)
    behind = 2 * sum(member.clock_ahead for member in voters) > len(voters)
    if not behind and not (view.etcd.clock_skewed and queries.quorum_timed_out(view)):
        return None
    return State.CLOCK, (
        "Peer certificates are not valid at this machine's time, "
        f"{wording.format_time(view.now)}. Correct the clocks. The data is unchanged"
    )


def _describe_attached_disks(view: View) -> Status:
    tokens = {queries.token_of(view, u) for u in view.units} - {None}
    if len(tokens) > 1:
        return State.CONFLICT, (
            "Not started: the disks hold data of different clusters. Choose which unit's data to "
            f"use with {wording.action_command(view, 'recover unit=UNIT')}"
        )
    missing = bootstrap.list_missing_volumes(view.units)
    if missing and len(queries.ready_initial_members(view)) >= view.planned:
        return State.AWAITING_DECISION, (
            f"Not started: waiting for the volume of {wording.join_names(missing)}, which may "
            f"have newer data. Run `juju add-unit {view.application} --attach-storage ID` for "
            f"each. If one is lost, start with {wording.action_command(view, 'recover')}"
        )
    return _describe_survivor_choice(view, "Recovering from the attached disks")


def _describe_survivor_choice(view: View, headline: str) -> Status:
    """Report the progress of choosing which unit's data a recovery starts from."""
    waiting = bootstrap.pending_conditions(view)
    best = bootstrap.best_survivor(view)
    if waiting:
        return State.RECOVERING, (
            f"{headline}. Waiting for {', '.join(waiting)}. "
            f"To recover without waiting, run {wording.action_command(view, 'recover')}"
        )
    if best is not None and view.bootstrap_blocker:
        return State.NOT_RECOVERED, (
            f"Not recovered: the backups are newer than {best.name}, but "
            f"{view.bootstrap_blocker}. For the choices, run "
            f"{wording.action_command(view, 'recover')}"
        )
    failures = [u.progress.failure.reason for u in view.units if u.progress.failure]
    if best is not None and failures and bootstrap.newer_backup(view):
        return State.NOT_RECOVERED, (
            f"Recovery from the backups, which are newer than {best.name}, failed: {failures[0]}. "
            "The data is unchanged. Retrying every five minutes. For other choices, run "
            f"{wording.action_command(view, 'recover')}"
        )
    if best is not None and best.progress.failure is not None:
        command = f"{wording.action_command(view, 'recover unit=UNIT')} to use older data"
        if not any(
            u.name != best.name and queries.token_of(view, u) for u in queries.alive_units(view)
        ):
            command = wording.action_command(view, _PREVIEW_RESTORE)
        return State.NOT_RECOVERED, (
            f"Recovery from the newest data ({best.name}) failed: "
            f"{best.progress.failure.reason}. The data is unchanged. Retrying every minute. "
            f"Fix the cause, or run {command}"
        )
    return State.RECOVERING, headline


def _check_full_disks(view: View) -> Status | None:
    """Report a full disk as the cause of an outage, because later checks may suggest `recover`.

    etcd's last exit is no guide here: between two exits, it looks like a member without quorum.
    """
    if view.mode.has(Operation.RESTORE):
        return None
    no_quorum = view.etcd.members is None
    if view.disk.full and queries.has_own_data(view) and (no_quorum or not view.etcd.local_id):
        return State.DOWN, f"etcd cannot run: {view.disk.full}. The data is unchanged"
    others = (u for u in queries.alive_units(view) if u.name != view.me)
    full = [u.name for u in others if u.disk.disk_full and queries.has_committed_data(view, u)]
    if not (full and no_quorum and queries.quorum_timed_out(view)) or view.etcd.failure:
        return None
    return State.QUORUM_LOST, (
        f"No quorum. The disk is full on {wording.join_names(full)}. Free up space there. "
        f"{_lost_machine_advice(view)}"
    )


def _lost_machine_advice(view: View) -> str:
    """Return what to do without quorum if a machine does not come back.

    Removing its unit needs `--force` and cannot be undone. The preview says whether that unit's
    data is needed, and when to remove it.
    """
    recover = wording.action_command(view, "recover")
    return f"If a machine is lost for good, first preview a recovery with {recover}"


def _check_copies(view: View) -> Status | None:
    """Report members whose data differs from a majority that depends on unchecked copies."""
    differing = [m for m in queries.voters(view) if m.diverged or m.corrupt]
    if not differing or view.disk.broken or view.mode.has(Operation.RESTORE):
        return None
    if not (copies := alarms.list_deciding_copies(view)):
        return None
    names, unchecked = (
        wording.join_names([wording.member_label(m) for m in each]) for each in (differing, copies)
    )
    unit = queries.unit_of(view, differing[0])
    name = unit.name if unit else "UNIT"
    return State.DIFFERENT, (
        f"The data of {names} differs, but may be right: {unchecked} only copied another member. "
        f"Save it with {juju_run.quoted(name, 'snapshot')}. Then "
        f"restore that file to keep this version, or remove {name} to keep the other"
    )


def _check_data(view: View) -> Status | None:
    """Report that this unit's own data is corrupt or has diverged."""
    member = queries.own_member(view)
    reason = view.disk.broken or ("CORRUPT alarm" if member and member.corrupt else "")
    if member is not None and member.diverged:
        reason = alarms.DIVERGED
    if not reason or not queries.has_own_data(view):
        return None
    headline = f"Data is unusable ({reason})"
    if view.mode.has(Operation.RESTORE):
        return State.CORRUPT, f"{headline}. Waiting for the restore or recovery to end"
    if view.etcd.members is None:
        facts = view.disk.facts
        # A raft index of 0 means that the write-ahead log is missing or unreadable.
        own_database = facts and facts.revision and (view.disk.wal_damaged or not facts.index)
        recoverable = own_database or _other_unit_has_data(view)
        action = "recover" if recoverable else _PREVIEW_RESTORE
        lost = len(view.units) == 1 or quorum_loss.no_unit_sees_quorum(view)
        advice = f"Run {wording.action_command(view, action)}" if lost else _reconnect_advice(view)
        return State.CORRUPT, _sentences(f"{headline} and there is no quorum", advice)
    if member and queries.may_remove(view, member) and not join_limits.may_replace(view):
        return State.STUCK, join_limits.describe(view)
    certain = member is None or view.disk.broken or alarms.corruption_reason(view, member)
    if certain and (member is None or queries.may_remove(view, member)):
        return (
            State.CORRUPT,
            f"{headline}. This unit will move the data aside and rejoin the cluster",
        )
    down = [m for m in queries.voters(view) if m != member and not queries.is_caught_up(view, m)]
    names = ", ".join(wording.member_label(m) for m in down)
    advice = f"Bring back {names}. If that is impossible, run" if down else "Run"
    return State.CORRUPT, (
        f"{headline}, and this member cannot be replaced safely. {advice} "
        f"{wording.action_command(view, _PREVIEW_RESTORE)}"
    )


def _other_unit_has_data(view: View) -> bool:
    others = (u for u in queries.alive_units(view) if u.name != view.me)
    return any(queries.has_committed_data(view, u) and not u.disk.broken for u in others)


def _check_gate(view: View) -> Status | None:
    """Report why this unit must not start the committed generation's data that it has."""
    verdict = data_gate.judge(view)
    where = view.disk.fenced.where
    if verdict is DataVerdict.AWAIT_ORDER:
        until = _time_in(view, data_gate.ORDER_WAIT - view.elapsed(data_gate.ORDER_TIMER))
        return State.AWAITING_REMOTE, (
            f"Waiting until {until} to start etcd, because {view.order_problem}"
        )
    if verdict is not DataVerdict.FENCED:
        return None
    place = f"at {where.removeprefix('https://')}" if where else "elsewhere"
    return State.FENCED, (
        f"Stopped etcd: a restored or recovered cluster runs {place}. "
        "This unit will join it. The old data is kept"
    )


def _check_down(view: View) -> Status | None:
    if not queries.has_own_data(view):
        return None
    stopped = view.etcd.service in (Service.STOPPED, Service.FAILED)
    if view.mode.paused and stopped and not view.etcd.failure:
        return State.DOWN, (
            f"etcd is stopped. To start it, run `juju exec --unit {view.me} -- systemctl start "
            "--no-block etcd`"
        )
    if not view.etcd.failure:
        return None
    return State.DOWN, (
        f"etcd cannot run: {view.etcd.failure}. The data is unchanged. "
        "Fix the cause, and the charm will start etcd"
    )


def _check_stalled(view: View) -> Status | None:
    """Report this unit's stalled member, so that a stall is not mistaken for a loss of quorum."""
    if lost := view.etcd.large_packets_lost:
        message = machine_check.describe_packet_loss(lost)
        return State.QUORUM_LOST if queries.quorum_timed_out(view) else State.DEGRADED, message
    own = queries.own_unit(view)
    if stalls.needs_operator(view, own):
        return State.HUNG, stalls.describe_unit(view, own)
    if view.etcd.members is None and (message := stalls.describe_unit(view, own)):
        return State.DEGRADED, message
    return None


def _check_restore(view: View) -> Status | None:
    """Report a restore, recovery or rollback in progress."""
    proposal = view.proposal
    generation = view.generation
    if proposal is not None and proposal.source is Source.SURVIVOR:
        return State.RECOVERING, _describe_survivor_preparation(view, proposal)
    if proposal is not None:
        return State.RESTORING, _describe_preparation(view, proposal)
    if generation is not None and not generation.blocks_clients and view.disk.blocks_clients:
        return State.RESTORING, "Opening the restored cluster to clients"
    if view.mode.stage is Stage.PROMOTION and view.is_confirm_overdue:
        return State.PROMOTION_BLOCKED, _sentences(
            "Not promoted yet: clients are still blocked",
            _reconnect_advice(view) if view.etcd.members is None else "",
            f"To try again, run {wording.action_command(view, 'promote')}",
        )
    if generation is None or generation.confirmed or view.is_confirm_overdue:
        return None
    waiting = _describe_confirm_wait(view, generation)
    if generation.source is Source.BACKUP:
        return State.RESTORING, _sentences("Starting the restored cluster", waiting)
    if generation.source is Source.SURVIVOR:
        unit = generation.initial_members[0].unit
        return State.RECOVERING, _sentences(
            f"Recovering the cluster from the data of {unit}", waiting
        )
    if generation.source is Source.PREVIOUS:
        # Old data without quorum is never confirmed. `recover` must still wait for the timeout,
        # because a unit that has not put its data back yet may have the newest.
        deadline = _describe_confirm_deadline(view, generation)
        return State.ROLLED_BACK, _sentences(
            f"Restore or recovery failed, returning to the old data: {generation.rollback_reason}",
            f"Waiting for the units{deadline}" if deadline else "",
        )
    return None


def _describe_preparation(view: View, proposal: Generation) -> str:
    """Return the progress of a restore's preparation. Once a unit is ready, name the others."""
    late = [f.unit for f in proposal.initial_members if not restore.is_prepared(view, f.unit)]
    total = len(proposal.initial_members)
    headline = f"Preparing the restore: {total - len(late)} of {total} units ready"
    if len(late) in (0, total):
        return headline
    slow = view.elapsed(restore.proposal_timer_key(proposal)) > view.policy.quorum_wait
    deadline = _deadline(view, restore.prepare_time_left(view, proposal)) if slow else ""
    return f"{headline}. Waiting for {wording.join_names(late)}{deadline}"


def _deadline(view: View, seconds: float) -> str:
    """Return the end of a sentence about a wait that times out in `seconds`.

    Use it only for a slow wait. Otherwise the timeout would be taken for the expected duration.
    """
    return f", at most until {_time_in(view, seconds)}"


def _describe_confirm_deadline(view: View, generation: Generation) -> str:
    """Return ", at most until TIME" once the wait for confirmation is slow, and "" before."""
    waited = view.elapsed(generation.confirm_timer_key)
    left = generation.confirm_timeout(view.policy.confirm_deadline) - waited
    return _deadline(view, left) if waited > view.policy.quorum_wait else ""


def _time_in(view: View, seconds: float) -> str:
    return wording.format_time(view.now + seconds, "%H:%M:%S")


def _describe_confirm_wait(view: View, generation: Generation) -> str:
    """Return the units that a new cluster waits for before it lets clients in.

    A lost machine never reports that it has stopped, so the message says how to remove its unit.
    """
    deadline = _describe_confirm_deadline(view, generation)
    slow = bool(deadline)
    if serving := ", ".join(view.old_members_serving):
        return f"Waiting for {serving} to stop serving the old data{deadline}"
    old = restore.units_on_old_data(view)
    if old and slow and view.etcd.members is None:
        return (
            f"Waiting for {wording.join_names(old)} to stop serving the old data{deadline}. If a "
            f"machine is permanently lost, run {wording.force_remove(old)}"
        )
    late = [
        u.name
        for u in queries.alive_units(view)
        if generation.initial_member(u.name)
        and not queries.is_healthy(view, u.name)
        and (view.etcd.members is not None or not queries.has_committed_data(view, u))
    ]
    advice = "Check the machine and its Juju agent" if slow else ""
    return _sentences(f"Waiting for {wording.join_names(late)}{deadline}", advice) if late else ""


def _describe_survivor_preparation(view: View, proposal: Generation) -> str:
    """Return the message for a recovery whose data is being prepared on the surviving unit.

    After a timeout, the message suggests removing that unit. The charm does not do this itself,
    because only the operator can know that the machine is permanently lost.
    """
    name = proposal.initial_members[0].unit
    timeout = view.policy.prepare_lag + _PASSES * proposal.detail.size / queries.DISK_READ_RATE
    if view.elapsed(restore.proposal_timer_key(proposal)) <= timeout:
        return f"Preparing the recovery from {name}"
    return (
        f"Recovery is waiting for {name}, which has the newest data. Start its machine. If the "
        f"machine is permanently lost, run {wording.force_remove([name])}"
    )


def _check_losses(view: View) -> Status | None:
    """Report that all data, the initial members, or a majority of the units are gone."""
    if quorum_loss.all_data_lost(view):
        return _describe_data_loss(view)
    unreported = _unreported_advice(view)
    if bootstrap.can_never_start(view):
        headline = "The new cluster lost too many units before its first start"
        return State.BOOTSTRAPPING, _sentences(
            headline, unreported or "Starting over with the current units"
        )
    if not quorum_loss.majority_removed(view):
        return None
    headline = "A majority of members was removed"
    if quorum_loss.may_auto_recover(view):
        return _describe_survivor_choice(view, f"{headline}. Recovering")
    if not unreported and not any(queries.token_of(view, unit) for unit in view.units):
        return State.QUORUM_LOST, _describe_suspected_data_loss(view)
    advice = unreported or f"To rebuild the cluster, run {wording.action_command(view, 'recover')}"
    return State.QUORUM_LOST, _sentences(f"{headline}, so quorum is lost", advice)


def _describe_suspected_data_loss(view: View) -> str:
    """Return the message while no unit reports data, so `recover` has nothing to start from."""
    headline = "No unit has found the cluster's data so far. Waiting for all to check their disks"
    if view.policy.recover_total_loss and not view.mode.paused:
        return f"{headline}. If none has it, the charm restores a backup"
    return f"{headline}. If `juju storage` lists a detached disk, attach it to a unit"


def _describe_data_loss(view: View) -> Status:
    headline = "No unit has the cluster's data"
    if view.policy.recover_total_loss and view.newest_backup and not view.mode.paused:
        return State.RECOVERING, f"{headline}. Restoring the newest stored data"
    if view.disk.stray and view.leader:
        restore = wording.action_command(
            view, f"restore path={shlex.quote(view.disk.stray)} dry-run=true"
        )
        return State.DATA_LOST, (
            f"{headline}. {view.disk.stray} was put there by hand. To use it, run {restore}"
        )
    if view.policy.recover_total_loss and not view.leader and not view.mode.paused:
        return State.DATA_LOST, f"{headline}. The leader looks for a backup: see its status"
    if view.bootstrap_blocker:
        return State.DATA_LOST, f"{headline}, and {view.bootstrap_blocker}"
    return State.DATA_LOST, (
        f"{headline}. Reattach a data disk (see `juju storage`), or run "
        f"{wording.action_command(view, _PREVIEW_RESTORE)}. Without a disk or a backup, redeploy"
    )


def _unreported_advice(view: View) -> str:
    """Return advice about new units that may have data but have published nothing, or ""."""
    names = [u.name for u in queries.unreported_units(view)]
    if not names:
        return ""
    return (
        f"Wait for {wording.join_names(names)} to come up. If the machine is permanently lost, "
        f"run {wording.force_remove(names)}"
    )


def _reconnect_advice(view: View) -> str:
    """Return advice on reconnecting other units that are unreachable but may be healthy."""
    unreported = {u.name for u in queries.unreported_units(view)}
    others = [u for u in view.units if u.name != view.me and u.name not in unreported]
    hung = [u for u in others if u.etcd.fault is Fault.HUNG]
    down = [u for u in others if not u.etcd.started and u not in hung] or ([] if hung else others)
    names = ", ".join(u.name for u in down)
    return _sentences(
        *(f"{member_name(u.name)} is hung: see the status of {u.name}" for u in hung),
        f"Start the machines of {names}, or fix the network" if names else "",
        _firewall_advice(view),
        _unreported_advice(view),
    )


def _describe_quorum_wait(view: View) -> str:
    """Return the message for a short loss of quorum, with its cause if that is known."""
    causes = [f"{member_name(u.name)} is hung" for u in view.units if u.etcd.fault is Fault.HUNG]
    if not causes and (holder := queries.lock_holder(view)):
        causes = [f"{member_name(holder.name)} is restarting"]
    return _sentences("Waiting for quorum", *causes, _firewall_advice(view))


def _check_quorum(view: View) -> Status | None:
    """Return the status if no quorum responds. It suggests `recover` only as a last resort."""
    generation = view.generation
    if generation is None or view.etcd.members is not None:
        return None
    if quorum_loss.never_served(view) and direct_switch.has_incompatible_release(view):
        return State.JOINING, direct_switch.describe_incompatible(view)
    if quorum_loss.never_served(view) and not view.is_confirm_overdue:
        return State.BOOTSTRAPPING, _sentences("Bootstrapping the cluster", _firewall_advice(view))
    if status := _check_overdue_restore(view, generation):
        return status
    if (absent := reboots.find_absent(view)) and not reboots.is_overdue(view):
        return State.DEGRADED, f"No quorum while {absent.name} reboots"
    # A new unit may not know the other members' addresses yet.
    is_new = (
        queries.own_unit(view).progress.last_started < generation.number
        and view.disk.token is None
    )
    if is_new or not queries.quorum_timed_out(view) or _may_be_loading(view, generation):
        return State.JOINING if is_new else State.DEGRADED, _describe_quorum_wait(view)
    recover = wording.action_command(view, "recover")
    if moved := quorum_loss.units_with_new_addresses(view):
        known = ", ".join(u.etcd.registered_peer_url for u in moved if u.etcd.registered_peer_url)
        advice = f"Restore the old addresses ({known}), or run" if known else "Run"
        return State.QUORUM_LOST, f"No quorum: all members have new addresses. {advice} {recover}"
    advice = _reconnect_advice(view)
    if not quorum_loss.no_unit_sees_quorum(view):
        if_lost = _lost_machine_advice(view) if advice else ""
        return State.QUORUM_LOST, _sentences("No quorum", advice, if_lost)
    if quorum_loss.disks_form_quorum(view) and advice:
        return State.QUORUM_LOST, f"No quorum. {advice}. As a last resort, run {recover}"
    return (
        State.QUORUM_LOST,
        f"No quorum on any unit. To rebuild the cluster from the surviving data, run {recover}",
    )


def _check_overdue_restore(view: View, generation: Generation) -> Status | None:
    """Report a restore that has timed out but has no old data to roll back to."""
    if generation.source is not Source.BACKUP or restore.rollback_token(view):
        return None
    if not view.is_confirm_overdue or not queries.quorum_timed_out(view):
        return None
    token = generation.token
    advice = _reconnect_advice(view)
    failures = [f"{u.name}: {f.reason}" for u in view.units if (f := u.progress.failure_of(token))]
    why = f" ({'; '.join(failures)})" if failures else ""
    return State.QUORUM_LOST, _sentences(
        f"The restored cluster has no quorum{why}, and there is no old data to roll back to",
        advice,
        "If that fails, restore again" if advice else "Restore again",
    )


def _may_be_loading(view: View, generation: Generation) -> bool:
    """Return whether this unit's etcd may still be reading its database after a start."""
    facts = view.disk.facts
    etcd = view.etcd
    if facts is None or etcd.local_id is not None or etcd.service is not Service.RUNNING:
        return False
    timeout = view.policy.quorum_wait + facts.size / queries.DISK_READ_RATE
    return view.elapsed(queries.no_quorum_timer_key(generation)) <= timeout


def _check_consistency(view: View) -> Status | None:
    """Report members with different data, while it is unknown which of them is wrong."""
    if alarms.is_disputed(view):
        names = wording.join_names(
            [wording.member_label(m) for m in queries.voters(view) if m.healthy]
        )
        if down := [wording.member_label(m) for m in queries.voters(view) if not m.healthy]:
            advice = f"Bring back {wording.join_names(down)} to break the tie"
        else:
            health = wording.action_command(view, "health")
            advice = f"Compare them with {health}, then remove the unit with the wrong data"
        return State.DIFFERENT, f"{names} hold different data, and no majority agrees. {advice}"
    if view_model.UNATTRIBUTED_CORRUPT not in view.etcd.alarms:
        return None
    return State.DIFFERENT, (
        "Members hold different data, so writes are blocked. If this persists, remove the unit "
        f"that differs in {wording.action_command(view, 'health')}, or run "
        f"{wording.action_command(view, _PREVIEW_RESTORE)}"
    )


def _check_joining(view: View) -> Status | None:
    member = queries.own_member(view)
    if member is not None and not member.learner and view.disk.token is not None:
        return None
    if member is not None and view.disk.token is not None:
        failure = learner_links.describe_failure(view)
        return (State.STUCK, failure) if failure else (State.JOINING, CATCHING_UP)
    if not join_limits.may_replace(view):
        return State.STUCK, join_limits.describe(view)
    if message := join.describe_release_wait(view):
        return State.JOINING, message
    learner = queries.learner(view)
    if learner is not None and learner is not member:
        return State.JOINING, f"Waiting for {learner.name or 'another unit'} to join first"
    return State.JOINING, "Joining the cluster"


def _describe_cluster(view: View) -> Status:
    """Report a cluster with quorum. It is healthy if units, members and voters all match."""
    starting = [
        wording.member_label(m) for m in queries.voters(view) if not (m.healthy or m.clock_ahead)
    ]
    if starting and quorum_loss.never_served(view) and not view.is_confirm_overdue:
        return State.BOOTSTRAPPING, (
            f"Bootstrapping the cluster. Waiting for {wording.join_names(starting)} to start"
        )
    if problems := degraded.list_problems(view):
        waiting = reboot_messages.describe_wait(view)
        return State.DEGRADED, "; ".join(filter(None, (*problems, waiting)))
    if view.mode.has(Operation.STALLED_RESTORE):  # Only the leader's hook is late.
        return State.RESTORING, "Waiting for the Juju leader to confirm the running cluster"
    if queries.takeover_phase(view) is TakeoverPhase.SWITCHING:
        return State.TAKEOVER, takeover.describe_switch(view)
    if progress := rollout.describe_progress(view):
        return State.UPGRADING, progress
    return State.HEALTHY, f"Healthy with {len(view.etcd.members or ())} known peers"


def _sentences(*parts: str) -> str:
    """Join the non-empty parts with full stops."""
    return ". ".join(filter(None, parts))


def _firewall_advice(view: View) -> str:
    """Return the ports to open if a new cluster or unit cannot reach the others, otherwise ""."""
    if view.generation is None or not queries.quorum_timed_out(view):
        return ""
    others = [u for u in view.units if u.name != view.me and queries.has_committed_data(view, u)]
    own = queries.own_unit(view)
    if not quorum_loss.never_served(view):
        others = (
            []
            if own.progress.last_started
            else [u for u in others if u.etcd.started and not u.cluster.no_quorum]
        )
    if not others or not own.client_url or not own.peer_url:
        return ""
    client, peer = (url.rpartition(":")[2] for url in (own.client_url, own.peer_url))
    return (
        f"If a firewall separates this unit from {wording.join_names([u.name for u in others])}, "
        f"allow TCP ports {client} and {peer} in both directions"
    )
