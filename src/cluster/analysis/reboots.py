"""Which machine reboots next in a round of reboots, and what the status says about the round.

Each unit publishes a random ID of its machine's current boot. `restart reboot=true` records those
IDs, and a machine must reboot for as long as its ID is among them. So the round needs no record of
its progress: any Juju leader can continue it, and no machine reboots twice for one request. A
machine that was added or rebooted since the request is left alone.

A unit keeps the restart lock while its machine reboots, and releases it when it is back.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cluster.analysis import absence, queries, wording
from cluster.model.advisory import Advisory, Topic
from cluster.model.mode import RESTORES, Operation, Stage
from cluster.model.unit_record import Unit
from cluster.model.view import Member, View


def list_pending(view: View) -> list[Unit]:
    """Return the units whose machines have yet to reboot, or have not reported back.

    A restore, a recovery or the removal of a unit ends the round. Whatever kept one machine from
    returning could otherwise take a second one from a smaller cluster.
    """
    request = view.reboot_request
    if request is None or view.generation is None or view.generation.number != request.generation:
        return []
    units = queries.alive_units(view)
    if not {unit.name for unit in units}.issuperset(request.units):
        return []
    return [unit for unit in units if unit.boot.id in request.boots]


def is_next(view: View, unit: Unit) -> bool:
    """Return whether the unit's machine is the next to reboot. The raft leader's goes last."""
    pending = list_pending(view)
    if unit not in pending or view.mode.stage is not Stage.OWN_CLUSTER:
        return False
    if view.mode.has(Operation.BOOTSTRAP, Operation.UPGRADE, *RESTORES):
        return False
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
    return is_next(view, unit) and not list_unready(view.etcd.members or (), view.units)


def find_absent(view: View) -> Unit | None:
    """Return the unit that has the restart lock for a reboot, and has not reported back."""
    holder = queries.lock_holder(view)
    return holder if holder in list_pending(view) else None


def is_overdue(view: View) -> bool:
    """Return whether the holder of the restart lock has had enough time for a reboot."""
    return view.elapsed(queries.lock_timer_key(view)) > view.policy.reboot_wait


def describe_wait(view: View) -> str:
    """Return a message on the reboots that wait in a degraded cluster, or ""."""
    absent = find_absent(view)
    names = [unit.name for unit in list_pending(view) if unit != absent]
    if not names or not list_unready(view.etcd.members or (), view.units):
        return ""
    verb = "reboots" if len(names) == 1 else "reboot"
    return f"{wording.join_names(names)} {verb} only when every member is healthy"


def list_advisories(view: View) -> Iterator[Advisory]:
    """Name the machines that have yet to reboot, and those whose packages ask for a reboot."""
    pending = [unit.name for unit in list_pending(view)]
    if (absent := find_absent(view)) and is_overdue(view):
        yield Advisory(
            Topic.RESTART,
            f"the reboots have stopped, because {absent.name} does not report to Juju",
            f"Its etcd is healthy. Check its agent with `juju show-status-log {absent.name}`",
        )
    elif pending:
        yield Advisory(
            Topic.RESTART,
            f"reboot pending on {wording.join_names(pending)}",
            "The machines reboot one at a time, each when every member is healthy",
        )
    units = queries.alive_units(view)
    if names := [u.name for u in units if u.boot.outdated and u.name not in pending]:
        yield Advisory(
            Topic.REBOOT_REQUIRED,
            f"updated packages ask for a reboot of {wording.join_names(names)}",
            _suggest_reboot(view, names[0]),
        )


def _suggest_reboot(view: View, unit: str) -> str:
    if view.mode.stage is Stage.STANDBY:
        return f"Reboot the machines one at a time, as with `juju ssh {unit} sudo reboot`"
    command = wording.action_command(view, "restart reboot=true")
    return f"To reboot all machines one at a time, with everything else on them, run {command}"
