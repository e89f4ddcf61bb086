"""Rules for removing members.

A departing unit removes its own member. The Juju leader removes members that have no unit. If no
unit remains, the members stop.
"""

from __future__ import annotations

from cluster.analysis import queries, quorum_loss, wording
from cluster.model import steps
from cluster.model.mode import Operation
from cluster.model.steps import Steps
from cluster.model.view import Member, Service, View
from cluster.rules import join, local_member, restore

_WAIT = steps.ScheduleReconcile(1.0)


def leave(view: View) -> Steps | None:
    """Remove this departing unit's member as soon as the others have quorum without it.

    Until then the unit stays, however long that takes: it may hold the only copy of acknowledged
    writes. It also keeps its etcd running, because the other members depend on it after a restore
    or a rollback. If all units are leaving, membership and data stay unchanged, so that the
    storage can be reused.
    """
    stop: Steps = (steps.Stop(last=True),) if view.etcd.service is Service.RUNNING else ()
    if not queries.alive_units(view):
        return stop
    if opened := restore.open_to_clients(view) or restore.end_hold(view):
        return opened
    if view.etcd.members is None:
        if not queries.is_data_needed(view) or _recovery_can_spare(view):
            return stop
        if not queries.quorum_timed_out(view):
            return (_WAIT,)
        return (
            local_member.stop_for_recovery(view)
            or local_member.start(view)
            or local_member.retry_start(view)
            or (_WAIT,)
        )
    member = queries.own_member(view)
    if member is None:
        return stop
    if queries.another_may_be_restarting(view):
        return (_WAIT,)
    if not queries.may_remove(view, member) or _lacks_successor(view, member):
        # This unit may still be the Juju leader, so it must remove members that block new joins.
        return remove_orphaned_member(view) or join.remove_stuck_learner(view) or (_WAIT,)
    return (*local_member.transfer_leadership(view, member), steps.RemoveMember(member.id))


def _lacks_successor(view: View, member: Member) -> bool:
    """Return whether the member is the raft leader, and only leaving members could take over."""
    others = local_member.list_successors(view, member)
    return view.etcd.leader == member.id and all(local_member.is_leaving(view, m) for m in others)


def describe_wait(view: View) -> str:
    """Return why this departing unit cannot leave yet and what to do, or "" if it can."""
    member = queries.own_member(view)
    if not queries.alive_units(view):
        return ""
    if view.etcd.members is None:
        if not queries.is_data_needed(view):
            return ""
        if view.mode.has(Operation.RESTORE):
            return "this unit's data may be needed until the restore or recovery ends"
        if quorum_loss.majority_removed(view) or quorum_loss.no_unit_sees_quorum(view):
            return (
                "quorum is lost and this unit may have the newest data. To recover from another "
                f"unit's data, run {wording.action_command(view, 'recover')}"
            )
        stopped = ", ".join(u.name for u in view.units if u.name != view.me and not u.etcd.started)
        return (
            "there is no quorum and this unit's data may be needed. "
            f"Start the machines of {stopped or 'the other units'}"
        )
    if member is None:
        return ""
    if queries.may_remove(view, member):
        stay = wording.join_names([unit.name for unit in queries.alive_units(view)])
        waits = _lacks_successor(view, member)
        return f"this raft leader needs a healthy voter among {stay} to take over" if waits else ""
    if view.mode.has(Operation.DEFRAG):
        return "a defragmentation is in progress"
    others = [m for m in queries.voters(view) if m.id != member.id]
    behind = [m.name for m in others if not queries.is_caught_up(view, m)]
    unhealthy = sorted(m.name for m in others if not queries.counts_for_quorum(m))
    if behind and not unhealthy:
        late = wording.join_names(sorted(behind))
        return f"this member is needed for quorum until {late} has caught up"
    if not unhealthy:
        return (
            f"this is the only voting member. Add another with `juju add-unit {view.application}`"
        )
    missing = queries.quorum(len(others)) - sum(map(queries.counts_for_quorum, others))
    return (
        f"this member is needed for quorum. Bring back {missing} of {', '.join(unhealthy)}, or "
        "force-remove permanently lost units"
    )


def _recovery_can_spare(view: View) -> bool:
    """Return whether this departing unit may leave so that an automatic recovery can proceed.

    The recovery waits for departing units. This unit may leave if its data is not needed: either a
    remaining unit has data that is at least as new, or the cluster never served clients.
    """
    if not quorum_loss.is_choosing_survivor(view):
        return False
    own = queries.facts_of(view, queries.own_unit(view))
    others = (
        queries.facts_of(view, u)
        for u in queries.alive_units(view)
        if queries.has_committed_data(view, u)
    )
    held = own is not None and any(facts is not None and facts >= own for facts in others)
    return held or quorum_loss.never_served(view)


def remove_orphaned_member(view: View) -> Steps | None:
    """Leader: remove a member whose unit no longer exists in Juju."""
    for member in view.etcd.members or ():
        if not member.name or not queries.is_gone(view, member):
            continue
        if queries.is_named_after_unit(view, member) and queries.may_remove(view, member):
            return (steps.RemoveMember(member.id),)
    return None
