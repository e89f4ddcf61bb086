"""Rules and messages for a member that runs but serves no reads.

The member's own unit diagnoses the stall and publishes it as `EtcdReport.fault`. A stalled member
transfers raft leadership. A hung member is also restarted, under the restart lock and at most
`RESTART_LIMIT` times an hour.
"""

from __future__ import annotations

from cluster.analysis import absence, queries, wording
from cluster.model import steps
from cluster.model.generation import member_name
from cluster.model.steps import Steps
from cluster.model.unit_record import Fault, Unit
from cluster.model.view import Member, View
from cluster.rules import local_member
from values import juju_run

RESTART_LIMIT = 3
_RETRY = 10.0  # seconds
_CAUSES = {
    Fault.HUNG: "is hung and serves no reads",
    Fault.SLOW_DISK: "serves no reads because its disk is too slow",
    Fault.BUSY: "serves no reads while it catches up or does maintenance",
}


def needs_restart(view: View, unit: Unit) -> bool:
    """Return whether the unit's member is hung and may still be restarted."""
    if unit.etcd.fault is not Fault.HUNG or unit.etcd.hung_restarts >= RESTART_LIMIT:
        return False
    member = queries.member_of(view, unit)
    return queries.has_committed_data(view, unit) and (member is None or not member.healthy)


def can_spare(view: View, member: Member) -> bool:
    """Return whether this hung member may restart, as any member may or because it is hung."""
    if queries.may_restart(view, member):
        return True
    return absence.may_be_away(view.etcd.members or (), member, absence.Absence.HUNG)


def restart_hung(view: View) -> Steps | None:
    """Kill and restart this unit's hung etcd.

    A hung member may still acknowledge raft entries, so it is restarted only if the other voters
    have quorum without it. Without a quorum there is no restart lock. The restart then waits until
    the cluster has served no reads for `Policy.quorum_wait`.
    """
    own = queries.own_unit(view)
    if not view.ready or not needs_restart(view, own):
        return None
    restart = steps.Restart(hung=True)
    if view.etcd.members is None:
        return (
            (restart, steps.ScheduleReconcile(_RETRY)) if queries.quorum_timed_out(view) else None
        )
    member = queries.own_member(view)
    if member is None or not can_spare(view, member):
        return None
    if not member.learner and not queries.holds_lock(view):
        return None
    return (*_transfer(view, member), restart)


def yield_leadership(view: View) -> Steps | None:
    """Move raft leadership away from this unit's stalled member."""
    member = queries.own_member(view)
    if view.etcd.fault not in _CAUSES or member is None:
        return None
    transfer = _transfer(view, member)
    return (*transfer, steps.ScheduleReconcile(_RETRY)) if transfer else None


def _transfer(view: View, member: Member) -> Steps:
    moves = local_member.transfer_leadership(view, member)
    return tuple(steps.YieldLeadership(m.to) for m in moves if isinstance(m, steps.MoveLeader))


def needs_operator(view: View, unit: Unit) -> bool:
    """Return whether the unit's member is hung and the charm will not restart it."""
    if unit.etcd.fault is not Fault.HUNG:
        return False
    member = queries.member_of(view, unit)
    return unit.etcd.hung_restarts >= RESTART_LIMIT or not (
        member is None or can_spare(view, member)
    )


def describe_member(view: View, member: Member) -> str:
    """Return a status message if the member is stalled, otherwise an empty string."""
    unit = queries.unit_of(view, member)
    if unit is not None and (message := describe_unit(view, unit)):
        return message
    return f"{wording.member_label(member)} responds but serves no reads" if member.stalled else ""


def describe_unit(view: View, unit: Unit) -> str:
    """Return a status message if the unit reports a stall, otherwise an empty string."""
    if unit.etcd.fault not in _CAUSES:
        return ""
    if unit.etcd.fault is Fault.SLOW_DISK:
        advice = (
            f"Check the disk of {unit.name} with {juju_run.quoted(unit.name, 'check-machine')}"
        )
    elif unit.etcd.fault is Fault.BUSY:
        advice = "Wait for it to finish"
    elif unit.etcd.hung_restarts >= RESTART_LIMIT:
        advice = (
            f"{unit.etcd.hung_restarts} restarts did not help. "
            f"Check journald, the disk and the network on {unit.name}"
        )
    elif needs_operator(view, unit):
        advice = (
            "A restart would cost quorum. Start the other members, or force a restart with `juju "
            f"exec --unit {unit.name} -- systemctl kill -s KILL etcd`"
        )
    else:
        advice = "The charm will restart it"
    return f"{member_name(unit.name)} {_CAUSES[unit.etcd.fault]}. {advice}"
