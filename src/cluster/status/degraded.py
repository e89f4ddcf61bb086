"""The problems that make a cluster with quorum `degraded`."""

from __future__ import annotations

from collections.abc import Iterator

from cluster.analysis import queries, reboots, wording
from cluster.model import generation
from cluster.model.unit_record import Unit
from cluster.model.view import Member, PeerPort, View
from cluster.rules import stalls


def list_problems(view: View) -> list[str]:
    """Return a message for each problem. The list is empty if the cluster is healthy."""
    return [*_member_problems(view), *_unit_problems(view), *_cluster_problems(view)]


def _member_problems(view: View) -> Iterator[str]:
    members = view.etcd.members or ()
    orphans = [m for m in members if m.name and queries.unit_of(view, m) is None]
    for member in orphans:
        yield _describe_orphan(view, member)
    for member in members:
        explained = member.learner or member.defragmenting or member in orphans
        if not member.healthy and not explained:
            yield stalls.describe_member(view, member) or _describe_unreachable(view, member)
    for member in members:
        if member.diverged:
            name = wording.member_label(member)
            yield f"{name} has different data from the majority. The charm will replace its data"
        elif member.corrupt:
            yield f"{wording.member_label(member)} has a CORRUPT alarm"
    for member in members:
        if member.learner:
            yield f"{wording.member_label(member)} is catching up as a learner"
        elif member.defragmenting:
            yield f"{member.name} is being defragmented. Clients use the other members"


def _describe_orphan(view: View, member: Member) -> str:
    if not queries.is_named_after_unit(view, member):
        command = wording.action_command(view, f"member-remove member={member.id:x}")
        return f"Member {member.name} belongs to no Juju unit. To remove it, run {command}"
    headline = f"The unit of member {member.name} was removed"
    if names := [u.name for u in queries.unreported_units(view)]:
        return (
            f"{headline}. Waiting for {wording.join_names(names)}, which may have that unit's "
            f"disk. See `juju show-status-log {names[0]}`"
        )
    if queries.may_remove(view, member):
        return f"{headline}. The charm will remove the member"
    return f"{headline}. The member stays for now, because removing it would cost quorum"


def _describe_unreachable(view: View, member: Member) -> str:
    unit = queries.unit_of(view, member)
    machine_is_up = member.peer_port is not PeerPort.UNREACHABLE
    headline = f"{wording.member_label(member)} is not responding"
    if unit is not None and unit == reboots.find_absent(view):
        if not reboots.is_overdue(view):
            return f"{unit.name} is rebooting"
        headline = f"{unit.name} has not returned from its reboot"
    if unit is not None and machine_is_up and not queries.has_moved(member, unit):
        return _describe_on_running_machine(view, member, unit)
    if unit is None or unit.name == view.me:
        return headline
    if not unit.alive:
        return (
            f"{headline}, which blocks its removal and all restarts. Start its machine. If it "
            f"is lost for good, run {wording.force_remove([unit.name])}"
        )
    stranded = _moved_without_restart(view)
    if stranded and unit is stranded[0]:
        return (
            f"{headline} since its address changed. It needs a restart, which may interrupt "
            f"quorum. Run `juju exec --unit {unit.name} -- systemctl restart etcd`"
        )
    if unit in stranded:
        return (
            f"{headline} since its address changed. The charm will restart it after "
            f"{stranded[0].name}"
        )
    advice = f"{headline}. Start the machine of {unit.name}, or fix the network"
    if not queries.may_remove(view, member):
        return advice
    # Remove first: etcd accepts no new member while one is unreachable.
    return (
        f"{advice}. If the machine is lost for good, run {wording.force_remove([unit.name])}, "
        f"then `juju add-unit {view.application}`"
    )


def _describe_on_running_machine(view: View, member: Member, unit: Unit) -> str:
    """Return why a member serves no clients although its machine responds."""
    name = generation.member_name(unit.name)
    if member.clock_ahead:
        return f"The certificate of {name} is not valid yet. Correct the clock of {unit.name}"
    if view.restart_lock.is_held_by(unit) and unit != reboots.find_absent(view):
        return f"{name} is restarting"
    if not queries.has_started(member):
        return f"{name} has not started yet"
    advice = f"See `juju ssh {unit.name} sudo journalctl -u etcd`"
    if member.peer_port is PeerPort.CLOSED:
        return f"{name} is stopped, or a firewall rejects its peer port. {advice}"
    if member.peer_port is PeerPort.SILENT:
        return f"{name} is hung or still loading its data. {advice}"
    if not unit.etcd.started or not queries.has_committed_data(view, unit):
        return f"{name} is starting"  # If that fails, its own unit's status gives the cause.
    return f"{name} is starting, or its client port is blocked. {advice}"


def _moved_without_restart(view: View) -> list[Unit]:
    """Return the units with new addresses whose members cannot restart without risking quorum.

    Their etcd still listens on the old address. It may still take part in raft over connections
    that it opened itself, which this unit cannot see.
    """
    pairs = [(m, queries.unit_of(view, m)) for m in queries.voters(view) if not m.healthy]
    return [
        unit
        for member, unit in pairs
        if unit is not None
        and unit.alive
        and queries.has_moved(member, unit)
        and not queries.may_restart(view, member)
    ]


def _unit_problems(view: View) -> Iterator[str]:
    units = queries.alive_units(view)
    if cut_off := [u.name for u in units if u.etcd.cut_off]:
        yield (
            f"{wording.join_names(cut_off)} cannot connect to other members, so rolling restarts "
            "are paused. Check for a proxy or a firewall on the peer port"
        )
    if missing := [u.name for u in units if queries.member_of(view, u) is None]:
        verb = "has" if len(missing) == 1 else "have"
        yield f"{wording.join_names(missing)} {verb} not joined yet"
    unreported, other = _on_other_generation(view, [u for u in units if u.name not in missing])
    if unreported:
        names = wording.join_names(unreported)
        yield f"Waiting for {names} to confirm the switch to the running cluster"
    if other:
        verb = "has" if len(other) == 1 else "have"
        yield f"{wording.join_names(other)} {verb} not switched to the running cluster yet"


def _on_other_generation(view: View, members: list[Unit]) -> tuple[list[str], list[str]]:
    """Return the units that report another generation's data, as two lists of names.

    The first list has units whose member is healthy, so only their databag is out of date. The
    second list has all other such units.
    """
    here = queries.has_own_data(view)
    unreported: list[str] = []
    other: list[str] = []
    for unit in members:
        if queries.has_committed_data(view, unit) or queries.token_of(view, unit) is None:
            continue  # A unit without data is joining, and the state of its member says so.
        healthy = queries.is_healthy(view, unit.name)
        (unreported if healthy and here else other).append(unit.name)
    return unreported, other


def _cluster_problems(view: View) -> Iterator[str]:
    if view.etcd.leader is None:
        yield "The cluster has no raft leader"
    names = {m.id: m.name for m in view.etcd.members or ()}
    full = [a.member_id for a in view.etcd.alarms if a.kind == "NOSPACE"]
    if full:
        where = ", ".join(sorted(names[each] for each in full if each in names)) or "a member"
        yield f"NOSPACE on {where} blocks writes. {_nospace_advice(view)}"


def _nospace_advice(view: View) -> str:
    if not view.policy.recover_nospace or view.mode.paused:
        first, second, last = (
            wording.action_command(view, a) for a in ("compact", "defrag", "alarm-disarm")
        )
        return (
            f"To free space by discarding old revisions, run {first}, then {second}, then {last}"
        )
    if any(member.learner and member.healthy for member in view.etcd.members or ()):
        return "The charm will free space once the learner has caught up"
    return "The charm is freeing space"
