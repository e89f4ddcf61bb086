"""Which machine reboots next in a round of reboots, and what holds the round up.

Each unit publishes a random ID of its machine's current boot. `restart reboot=true` records those
IDs, and a machine must reboot for as long as its ID is among them. So the round needs no record of
its progress: any Juju leader can continue it, and no machine reboots twice for one request. A
machine that was added or rebooted since the request is left alone.

A unit keeps the restart lock while its machine reboots, and releases it when it is back.

No machine reboots while any unit reports a `RebootObstacle`. If the obstacle lasts too long, that
unit publishes a `RebootFailure`, which ends the round. A reboot that Juju has accepted, but not
carried out, is such an obstacle too. So Juju is asked only once.
"""

from __future__ import annotations

from collections.abc import Sequence

from cluster.analysis import absence, queries, wording
from cluster.model.mode import RESTORES, Operation, Stage
from cluster.model.unit_record import RebootObstacle, Unit
from cluster.model.view import Member, View


def list_remaining(view: View) -> list[Unit]:
    """Return the units of the request whose machines have not rebooted, or not reported back.

    A restore, a recovery or the removal of a unit cancels the request. Whatever kept one machine
    from returning could otherwise take a second one from a smaller cluster.
    """
    request = view.reboot_request
    if request is None or view.generation is None or view.generation.number != request.generation:
        return []
    units = queries.alive_units(view)
    if not {unit.name for unit in units}.issuperset(request.units):
        return []
    return [unit for unit in units if request.covers(unit.name, unit.boot.id)]


def find_failure(view: View) -> tuple[Unit, RebootObstacle] | None:
    """Return the unit that has ended the round early and its reason, or None."""
    for unit in view.units if view.reboot_request else ():
        failure = unit.progress.reboot_failure
        if failure and view.reboot_request and failure.request == view.reboot_request.id:
            return unit, failure.cause
    return None


def list_pending(view: View) -> list[Unit]:
    """Return the units whose machines have yet to reboot, unless the round has ended."""
    return [] if find_failure(view) else list_remaining(view)


def find_obstacles(view: View) -> dict[str, RebootObstacle]:
    """Return what holds up the round, by the name of the unit that reports it.

    A needed backup counts on any unit, because it may be read from any member.
    """
    pending = list_pending(view)
    found: dict[str, RebootObstacle] = {}
    for unit in queries.alive_units(view) if pending else ():
        if unit in pending and unit.boot.obstacle:
            found[unit.name] = unit.boot.obstacle
        elif unit.boot.needs_backup:
            found[unit.name] = RebootObstacle.BACKUP
    return found


def has_asked_juju(view: View, unit: Unit) -> bool:
    """Return whether the unit has asked Juju for its reboot, and has reported no new boot."""
    return unit.boot.obstacle is RebootObstacle.NOT_REBOOTED and unit in list_pending(view)


def is_suspended(view: View) -> bool:
    """Return whether the round waits for an operation that has its own timeouts."""
    operations = (Operation.BOOTSTRAP, Operation.UPGRADE, *RESTORES)
    return view.mode.stage is not Stage.OWN_CLUSTER or view.mode.has(*operations)


def is_next(view: View, unit: Unit) -> bool:
    """Return whether the unit's machine is rebooting or next. The raft leader's goes last."""
    pending = list_pending(view)
    if unit not in pending or view.reboot_request is None or is_suspended(view):
        return False
    if view.reboot_request.unreported or find_obstacles(view):
        return has_asked_juju(view, unit)
    holder = queries.lock_holder(view)
    return unit == (holder if holder in pending else queries.raft_leader_last(view, pending)[0])


def list_unready(members: Sequence[Member], units: Sequence[Unit]) -> list[str]:
    """Return the names of the members and units that hold up every reboot.

    A machine may never return, so a reboot needs more than quorum: every unit must have a voter
    that has caught up.
    """
    return [
        *(wording.member_label(member) for member in absence.list_unready(members)),
        *(u.name for u in units if not any(queries.is_member_of(m, u) for m in members)),
    ]


def is_due(view: View, unit: Unit) -> bool:
    """Return whether the unit's machine may reboot now, given the restart lock."""
    if not is_next(view, unit) or has_asked_juju(view, unit):
        return False
    return not list_unready(view.etcd.members or (), view.units)


def find_absent(view: View) -> Unit | None:
    """Return the unit that has the restart lock for a reboot, and has not reported back."""
    holder = queries.lock_holder(view)
    return holder if holder in list_pending(view) else None


def is_overdue(view: View) -> bool:
    """Return whether the holder of the restart lock has had enough time for a reboot."""
    return view.elapsed(queries.lock_timer_key(view)) > view.policy.reboot_wait
