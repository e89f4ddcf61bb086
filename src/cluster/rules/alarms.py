"""Rules for CORRUPT alarms, diverged members, and alarms that removed members leave behind.

A member's data is replaced only if a majority disagrees with it. A new or lagging member
gets its data from the raft leader, including any damage, so their agreement shows nothing. Such an
*unchecked copy* counts towards that majority only after its keeper has found all voters equal.

A keeper's report can be late. So a member counts only if the transfers that its etcd reports now
are the ones that its unit has published as checked.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import structs

from cluster.analysis import queries
from cluster.model import steps
from cluster.model import view as view_model
from cluster.model.steps import Steps
from cluster.model.unit_record import Fault, Unit
from cluster.model.view import Disk, Etcd, Member, View

DIVERGED = "it differs from the majority"


def mark_diverged(etcd: Etcd, units: Iterable[Unit]) -> Etcd:
    """Return `etcd` with `diverged` set on each member whose unit reports diverged data."""
    reported = {u.member_id for u in units if u.etcd.fault is Fault.DIVERGED}
    if not reported or etcd.members is None:
        return etcd
    members = (structs.replace(m, diverged=True) if m.id in reported else m for m in etcd.members)
    return structs.replace(etcd, members=tuple(members))


def is_disputed(view: View) -> bool:
    """Return whether members hold different data, and no majority shows which copy is right."""
    voters = {member.id for member in queries.voters(view)}
    reported = (u.etcd.fault is Fault.DISPUTED and u.member_id in voters for u in view.units)
    return len(voters) > 1 and (view.etcd.disputed or any(reported))


def is_any_data_suspect(members: Iterable[Member], disk: Disk) -> bool:
    """Return whether there is a sign that some member's data differs from that of the others."""
    return bool(disk.differs) or any(member.diverged or member.corrupt for member in members)


def list_deciding_copies(view: View) -> list[Member]:
    """Return the unchecked copies among the agreeing voters, if those need them for a majority."""
    voters = queries.voters(view)
    # An etcd that has failed its check at start-up is not running, so it has no `diverged` mark.
    own = queries.own_member(view) if view.disk.differs else None
    agreeing = [m for m in voters if not (m.diverged or m.corrupt or m == own)]
    if not queries.quorum(len(voters)) <= len(agreeing) < len(voters):
        return []
    copies = [m for m in agreeing if _may_be_unchecked_copy(view, m)]
    return copies if len(agreeing) - len(copies) < queries.quorum(len(voters)) else []


def _may_be_unchecked_copy(view: View, member: Member) -> bool:
    if (unit := queries.unit_of(view, member)) is None:
        return False
    # A member can be promoted before its unit's hook ends and publishes anything about it.
    outdated = (
        unit.disk.token is None or unit.disk.broken or unit.member_id not in (None, member.id)
    )
    unreported = member.transfers not in ("", unit.disk.checked_transfers)
    return unit.disk.unchecked_copy or unreported or (member.healthy and outdated)


def compare_members(view: View) -> Steps | None:
    """Leader: compare the members' data if a CORRUPT alarm does not say which member is corrupt.

    The comparison runs only if a majority of the voters is healthy.
    """
    if view_model.UNATTRIBUTED_CORRUPT not in view.etcd.alarms:
        return None
    voters = queries.voters(view)
    able = sum(member.healthy for member in voters)
    return (steps.Compare(),) if able >= queries.quorum(len(voters)) else None


def disarm_leftovers(view: View) -> Steps | None:
    """Disarm the alarms of removed members. etcd keeps such alarms, and they block writes."""
    if not view.etcd.alarms or view.etcd.members is None:
        return None
    there = {
        view_model.UNATTRIBUTED_CORRUPT.member_id,
        *(member.id for member in view.etcd.members),
    }
    gone = (alarm for alarm in view.etcd.alarms if alarm.member_id not in there)
    return tuple(steps.Disarm(alarm) for alarm in gone) or None


def start_and_arm(view: View) -> Steps:
    """Start an etcd that failed its initial corruption check, and have all members compared.

    The check shows only that members differ, so this member's data may be the correct copy. The
    alarm blocks writes until the comparison is done.
    """
    arm = steps.Arm(view_model.UNATTRIBUTED_CORRUPT)
    start = steps.Start(compare=False)
    return (start, arm) if view.etcd.members is None else (arm, start)


def corruption_reason(view: View, member: Member) -> str:
    """Return why this unit's data is known to be wrong, or "" if it is not.

    The data counts as wrong only if a majority of the voters disagrees with it. Either this member
    has a CORRUPT alarm and most voters have none, or its data differs from that of most voters.
    """
    if not (member.diverged or member.corrupt or view.disk.differs) or list_deciding_copies(view):
        return ""
    if member.diverged:
        return DIVERGED
    voters = queries.voters(view)
    needed = queries.quorum(len(voters))
    if member.corrupt and sum(not m.corrupt for m in voters) >= needed:
        return "etcd reports the data as corrupt"
    if view.disk.differs >= needed:
        return DIVERGED
    return ""
