"""The restore protocol: how one generation replaces another, for a restore or a recovery.

1. Propose. The Juju leader publishes the next generation as a proposal.
2. Prepare. Each initial member builds the new data in `prepared/` while the old cluster keeps
   serving. If an initial member fails, leaves or times out, the leader withdraws the proposal and
   nothing has changed.
3. Commit. When all initial members are prepared, the leader commits the generation and records
   which data it replaces. Each unit stops etcd, moves its old data to `kept/` and starts the new
   data, with client access blocked.
4. Confirm. When the new cluster is healthy, the leader marks the generation as confirmed. Only
   then do the units let clients in, and delete or move the old data if the operator asked for
   that.
5. Roll back, instead of step 4. If an initial member fails or no quorum forms in time, the leader
   commits one more generation with the old token, and the units put the old data back.

No client can reach an unconfirmed generation, so a rollback never loses an acknowledged write. A
confirmed generation is never rolled back. The units' part of step 3 is in `local_member`.

Until the confirmation, a restored member blocks clients in one of two ways:

- It starts "on hold", and rejects every connection to its client port, even the charm's. The
  leader learns of the quorum from the peer ports. Opening such a member needs no restart.
- If no confirmation comes in time, the charm must query etcd to find out why. `end_hold` restarts
  the member so that it accepts only the charm's certificates. Opening it takes another restart.
"""

from __future__ import annotations

import math

from msgspec import structs

from cluster.analysis import queries, quorum_loss, revision_bump, wording
from cluster.model import generation as generation_model
from cluster.model import steps
from cluster.model.generation import Generation, InitialMember, Rollback
from cluster.model.steps import Steps
from cluster.model.view import Policy, View
from cluster.upgrade import direct_switch

_SLOWEST_DOWNLOAD = 500e3  # bytes per second
HOLD_TIMEOUT = 30.0
"""Seconds that a restored member stays on hold. The time to read its database is added."""


def proposal_timer_key(proposal: Generation) -> str:
    """Return the key of the timer that runs while the proposal is being prepared."""
    return f"proposal:{proposal.token}"


def prepare_timeout(proposal: Generation, policy: Policy) -> float:
    """Return the seconds that units have to prepare a restore.

    This allows for a slow download, because `backup-bandwidth` also limits restores.
    """
    return policy.prepare_deadline + proposal.detail.size / _SLOWEST_DOWNLOAD


def prepare_time_left(view: View, proposal: Generation) -> float:
    """Return the seconds that the units have left to prepare a restore, negative once too late.

    The time limit is `prepare_timeout` until the first unit has prepared its data. A second limit
    then applies too: twice the time that the first unit took, plus `Policy.prepare_lag`. This
    second limit is never less than `Policy.prepare_deadline`.
    """
    waited = view.elapsed(proposal_timer_key(proposal))
    limit = prepare_timeout(proposal, view.policy)
    if any_prepared(view):
        took = waited - view.elapsed(ready_timer_key(proposal))
        limit = min(limit, max(view.policy.prepare_deadline, 2 * took + view.policy.prepare_lag))
    return limit - waited


def withdraw(view: View) -> Steps | None:
    """Leader: withdraw a proposal that cannot succeed. The running cluster is unaffected."""
    proposal = view.proposal
    if proposal is None:
        return None
    if proposal.number != queries.next_number(view):
        return (steps.Propose(None, "another operation replaced the cluster in the meantime"),)
    if proposal.follows_quorum_loss and view.etcd.members is not None:
        reason = "the cluster has quorum again, so no recovery is needed"
        return (steps.Propose(None, reason),)
    for initial_member in proposal.initial_members:
        unit = view.unit(initial_member.unit)
        if unit and (failure := unit.progress.failure_of(proposal.token)):
            return (steps.Propose(None, f"{unit.name}: {failure.reason}"),)
    if apart := direct_switch.version_conflict(
        u for u in view.units if u.disk.prepared == proposal.token
    ):
        return (steps.Propose(None, apart),)
    left = tuple(f for f in proposal.initial_members if _is_still_available(view, f))
    if left != proposal.initial_members:
        gone = wording.join_names([f.unit for f in proposal.initial_members if f not in left])
        reason = f"{gone} left the application or changed address. Try again"
        return (_drop_initial_members(view, proposal, left, reason),)
    silent = lagging_initial_members(view)
    if silent:
        left = tuple(f for f in proposal.initial_members if f.unit not in silent)
        names = ", ".join(silent)
        reason = (
            f"{names} did not prepare the data in time. Try again when every unit is running or "
            "has been removed"
        )
        return (_drop_initial_members(view, proposal, left, reason),)
    if prepare_time_left(view, proposal) < 0:
        late = ", ".join(f.unit for f in proposal.initial_members if not is_prepared(view, f.unit))
        return (steps.Propose(None, f"{late} did not prepare the data in time"),)
    return None


def commit(view: View) -> Steps | None:
    """Leader: commit a proposed restore or recovery once all initial members have its data."""
    proposal = view.proposal
    if proposal is None or not all(is_prepared(view, f.unit) for f in proposal.initial_members):
        return None
    if view.generation is not None:
        token, number = view.generation.last_served
        detail = structs.replace(proposal.detail, previous_token=token, previous_number=number)
        proposal = structs.replace(proposal, detail=detail)
    return (steps.Commit(structs.replace(proposal, confirmed=False)),)


def rollback_token(view: View) -> str:
    """Return the token of the data that the last restore replaced, or "" if no unit has that data.

    Without that data, no rollback is possible. Either the restored cluster starts, or the operator
    must restore again.
    """
    token = view.generation.detail.previous_token if view.generation is not None else ""
    held = {view.disk.token, *view.disk.retained}
    held |= {each for unit in view.units for each in (unit.disk.token, unit.disk.retained)}
    return token if token in held else ""


def roll_back(view: View) -> Steps | None:
    """Leader: undo a failed restore or recovery by telling all units to start the old data again.

    A timeout causes no rollback if another unit has seen the restored cluster reach quorum. The
    `confirm` rule applies instead, because a Juju leader that is cut off must not undo a restore
    that works for all other units.
    """
    generation = view.generation
    if generation is None or generation.confirmed or not generation.is_restored:
        return None
    token = rollback_token(view)
    failed = [u for u in view.units if u.progress.failure_of(generation.token)]
    silent = view.etcd.members is None and not queries.others_saw_quorum(view)
    undecided = view.etcd.held or view.initial_members_started
    late = view.is_confirm_overdue and silent and not undecided
    if not token or not (failed or late):
        return None
    reason = (
        f"{failed[0].name}: {failed[0].progress.failure.reason}"
        if failed and failed[0].progress.failure
        else ""
    )
    previous = Generation(
        generation.number + 1,
        token,
        generation_model.Source.PREVIOUS,
        generation.initial_members,
        Rollback(
            number=generation.detail.previous_number,
            first_revision=revision_bump.highest_known(generation),
            reason=reason or _timeout_reason(view),
        ),
    )
    return (steps.Commit(previous),)


def units_on_old_data(view: View) -> list[str]:
    """Return the other units that still report having the data from before the restore."""
    token = view.generation.detail.previous_token if view.generation else ""
    return [u.name for u in view.units if u.name != view.me and token and u.disk.token == token]


def _timeout_reason(view: View) -> str:
    """Return the reason for a rollback after a timeout, naming any units that caused it."""
    unreported = [u.name for u in queries.unreported_units(view)]
    staying = units_on_old_data(view)
    if not unreported and not staying:
        return "the new cluster did not become healthy in time"
    names = unreported or staying
    why = "never came up" if unreported else "did not stop serving the old data"
    # This reason stays in the status after the machine has returned, so it suggests no command.
    return (
        f"timed out because {', '.join(names)} {why}. Try again when every unit is running or "
        "has been removed"
    )


def confirm(view: View) -> Steps | None:
    """Leader: confirm a newly started cluster once it is healthy, which rules out a rollback.

    Normally every initial member must have started, or every initial member whose unit is alive
    must be a healthy voter. After the timeout, a quorum is enough, and missing members join or
    return later. The leader then also accepts another unit's report of a quorum, so that the
    timeout always ends in a confirmation or a rollback. A recovery has a single initial member, so
    a report of a quorum confirms it without waiting for the timeout.

    Confirmation lets clients in, so it waits until reachable members of earlier generations have
    stopped. Those members stop by themselves when they see the new generation.
    """
    generation = view.generation
    if generation is None or generation.confirmed:
        return None
    if view.old_members_serving and not view.is_confirm_overdue:
        return None
    if rollback_token(view) and any(u.progress.failure_of(generation.token) for u in view.units):
        return None
    healthy = view.is_confirm_overdue or _initial_members_healthy(view, generation)
    seen = view.etcd.members is not None and healthy
    alone = generation.source is generation_model.Source.SURVIVOR
    reported = queries.others_saw_quorum(view) and (alone or view.is_confirm_overdue)
    if not (view.initial_members_started or seen or reported):
        return None
    return (steps.Commit(structs.replace(generation, confirmed=True)),)


def prepare(view: View) -> Steps | None:
    """On an initial member, prepare a proposed restore's data alongside the running cluster's.

    In a recovery, the surviving unit must stop its etcd first. It refuses if it still reaches a
    quorum, because the leader that proposed the recovery may merely be cut off.
    """
    proposal = view.proposal
    if proposal is None or not proposal.initial_member(view.me) or not view.ready:
        return None
    if proposal.number != queries.next_number(view) or proposal.token in view.disk.prepared:
        return None
    if queries.own_unit(view).progress.failure_of(proposal.token):
        return None
    if proposal.follows_quorum_loss and view.etcd.members is not None:
        reason = "this unit still reaches a quorum, so no recovery is needed"
        return (steps.Fail(proposal.token, reason),)
    if proposal.source is generation_model.Source.SURVIVOR:
        return (steps.Stop(last=True), steps.Prepare(proposal))
    if direct_switch.has_incompatible_release(view):
        return (steps.Fail(proposal.token, direct_switch.describe_incompatible(view)),)
    return (steps.Prepare(proposal),)


def report_unusable_data(view: View) -> Steps | None:
    """Report that this unit's restored data is unusable, so that the leader rolls back at once."""
    generation = view.generation
    if (
        generation is None
        or generation.confirmed
        or not generation.is_restored
        or not generation.initial_member(view.me)
        or view.disk.token != generation.token
        or not view.disk.broken
        or not rollback_token(view)
        or queries.reported_failure(view)
    ):
        return None
    return (steps.Fail(generation.token, view.disk.broken),)


def discard_prepared(view: View) -> Steps | None:
    """Delete the data that was prepared for withdrawn proposals."""
    if not view.disk.prepared:
        return None
    wanted = {g.token for g in (view.proposal, view.generation) if g is not None}
    wanted -= {view.disk.token}
    return tuple(steps.Discard(t) for t in view.disk.prepared if t not in wanted) or None


def open_to_clients(view: View) -> Steps | None:
    """Allow client access to this unit's restored data once it can no longer be rolled back.

    All units do this at once, without the restart lock, because the cluster has no clients yet.
    """
    generation = view.generation
    if (
        generation is None
        or generation.blocks_clients
        or not (view.disk.blocks_clients or view.etcd.held)
    ):
        return None
    return (steps.Open(),) if view.disk.token == generation.token else None


def hold_time_left(view: View) -> float:
    """Return the seconds until this unit's restored etcd stops rejecting the charm.

    A restored etcd starts "on hold": it rejects every client, including the charm, until the
    restore is confirmed or this time runs out. Return infinity if etcd is not on hold.
    """
    generation = view.generation
    if generation is None or not generation.blocks_clients or not view.etcd.held:
        return math.inf
    limit = HOLD_TIMEOUT + generation.detail.size / queries.DISK_READ_RATE
    return limit - view.elapsed(generation.confirm_timer_key)


def end_hold(view: View) -> Steps | None:
    """Restart a restored etcd to let the charm in, if the restore is not confirmed in time.

    A restored etcd first rejects every connection. The charm must be able to query it to find out
    why the restored cluster is not healthy yet.
    """
    current = queries.has_own_data(view)
    return (steps.EndHold(),) if current and hold_time_left(view) <= 0 else None


def finish(view: View) -> Steps | None:
    """Delete or move the replaced data after a restore is confirmed. Each unit does this once."""
    generation = view.generation
    if (
        generation is None
        or not generation.confirmed
        or not generation.is_restored
        or view.disk.token != generation.token
        or view.disk.finished >= generation.number
    ):
        return None
    return (steps.Finish(generation),)


def _is_still_available(view: View, initial_member: InitialMember) -> bool:
    unit = view.unit(initial_member.unit)
    return unit is not None and unit.alive and unit.peer_url in (None, initial_member.peer_url)


def is_prepared(view: View, name: str) -> bool:
    """Return whether the named unit has prepared the proposal's data."""
    if view.proposal is None:
        return False
    if name == view.me:
        return view.proposal.token in view.disk.prepared
    unit = view.unit(name)
    return unit is not None and unit.disk.prepared == view.proposal.token


def _drop_initial_members(
    view: View,
    proposal: Generation,
    left: tuple[InitialMember, ...],
    reason: str,
) -> steps.Propose:
    """Withdraw a proposed restore or recovery that has lost one of its initial members.

    A restore is instead proposed again with the remaining initial members (`left`) if two
    conditions hold. The old cluster must have no quorum. And the units outside `left` must be too
    few to keep the old cluster running behind a network partition.
    """
    old = view.generation.token if view.generation is not None else ""
    alone = view.etcd.members is None and not quorum_loss.old_cluster_may_serve(view, old, left)
    if left and alone and proposal.source is generation_model.Source.BACKUP:
        again = structs.replace(proposal, token=view.fresh_token, initial_members=left)
        return steps.Propose(again, reason)
    return steps.Propose(None, reason)


def any_prepared(view: View) -> bool:
    """Return whether any initial member of the proposed cluster has prepared its data."""
    return view.proposal is not None and any(
        is_prepared(view, f.unit) for f in view.proposal.initial_members
    )


def ready_timer_key(proposal: Generation) -> str:
    """Return the key of the timer that starts when the first unit has prepared the restore."""
    return f"ready:{proposal.token}"


def lagging_initial_members(view: View) -> tuple[str, ...]:
    """Return the units that are presumed dead because they have not prepared the restore.

    Such a unit is still not ready long after the first unit was, and has no healthy member. A unit
    with a healthy member is only downloading slowly, and gets the full timeout.
    """
    proposal = view.proposal
    if proposal is None or not any_prepared(view):
        return ()
    lag = view.elapsed(ready_timer_key(proposal))
    took = view.elapsed(proposal_timer_key(proposal)) - lag
    if lag <= max(view.policy.prepare_lag, took):
        return ()
    return tuple(
        f.unit
        for f in proposal.initial_members
        if not is_prepared(view, f.unit) and not queries.is_healthy(view, f.unit)
    )


def _initial_members_healthy(view: View, generation: Generation) -> bool:
    for initial_member in generation.initial_members:
        unit = view.unit(initial_member.unit)
        if unit is None or not unit.alive:
            continue
        member = queries.member_of(view, unit)
        if member is None or not queries.counts_for_quorum(member):
            return False
    return True
