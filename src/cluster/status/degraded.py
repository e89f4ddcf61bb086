"""What keeps a cluster that answers from being healthy: what `degraded` says in `juju status`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.analysis import queries, wording
from cluster.model.view import Member, Unit, View
from cluster.rules import stalls

if TYPE_CHECKING:
    from collections.abc import Iterator


def found(view: View) -> list[str]:
    """Each of them, one sentence; none when units, members and voters are the same."""
    return [*_members(view), *_units(view), *_etcd(view)]


def _members(view: View) -> Iterator[str]:
    members = view.etcd.members or ()
    foreign = [m for m in members if m.name and queries.unit_of(view, m) is None]
    for member in foreign:
        yield _foreign(view, member)
    for member in members:
        if not member.healthy and not member.learner and member not in foreign:
            yield stalls.describe_member(view, member) or _silent(view, member)
    for member in members:
        if member.diverged:
            name = wording.name_of(member)
            yield f"the data of {name} differs from the majority's, and its unit will replace it"
        elif member.corrupt:
            yield f"etcd reports the data of {wording.name_of(member)} as corrupt"
    for member in members:
        if member.learner:
            yield f"{wording.name_of(member)} catches up as a learner"


def _foreign(view: View, member: Member) -> str:
    if not queries.ours(view, member):
        order = f"member-remove member={member.id:x}"
        return f"{member.name} is the member of no unit: {wording.run(view, order)} removes it"
    coming = [u.name for u in queries.untold(view)]
    if coming:
        disks = "has told what its disk holds" if len(coming) == 1 else "have told what they hold"
        return (
            f"{member.name} has no unit any more, and stays until {wording.listed(coming)} "
            f"{disks}; `juju show-status-log {coming[0]}` says how far {coming[0]} is"
        )
    if queries.may_remove(view, member):
        return f"{member.name} has no unit any more: Juju's leader removes it"
    return f"{member.name} has no unit any more, and the others cannot spare it yet"


def _silent(view: View, member: Member) -> str:
    unit = queries.unit_of(view, member)
    if unit is None or unit.name == view.me:
        return f"{wording.name_of(member)} does not answer"
    if not unit.alive:
        return (
            f"{wording.name_of(member)} does not answer, and {unit.name} cannot leave: start its "
            f"machine, or run `juju remove-unit --force {unit.name}` if that is gone; no other "
            "member restarts before"
        )
    if stranded := _stranded(view):
        restart = f"`juju exec --unit {stranded[0].name} -- systemctl restart etcd`"
        if unit is stranded[0]:
            return (
                f"{wording.name_of(member)} does not answer where it was, and nobody sees whether "
                f"the others can spare it: {restart} brings it to its new address"
            )
        if unit in stranded:
            return f"{wording.name_of(member)} does not answer where it was, and follows by itself"
    return (
        f"{wording.name_of(member)} does not answer: start the machine of {unit.name}, "
        "or mend the network to it"
    )


def _stranded(view: View) -> list[Unit]:
    """Units that have moved together, none of which gets a turn to restart for that.

    Etcd still listens where they were: it may take part by connections that it has made itself.
    """
    pairs = [(m, queries.unit_of(view, m)) for m in queries.voters(view) if not m.healthy]
    return [
        unit
        for member, unit in pairs
        if unit is not None
        and unit.alive
        and queries.moved(member, unit)
        and not queries.may_restart(view, member)
    ]


def _units(view: View) -> Iterator[str]:
    units = queries.alive(view)
    if cut_off := [u.name for u in units if u.cut_off]:
        yield (
            f"etcd on {wording.listed(cut_off)} cannot dial other members, and no other one "
            "restarts meanwhile: look for a proxy, or a firewall in front of their peer ports"
        )
    if missing := [u.name for u in units if queries.member_of(view, u) is None]:
        is_none = "is not a member" if len(missing) == 1 else "are not members"
        yield f"{wording.listed(missing)} {is_none} yet"
    silent, other = _elsewhere(view, [u for u in units if u.name not in missing])
    if silent:
        where = wording.listed(silent)
        yield f"no word yet from {where} that the committed generation runs there"
    if other:
        does = "does not run" if len(other) == 1 else "do not run"
        yield f"{wording.listed(other)} {does} the committed generation"


def _elsewhere(view: View, members: list[Unit]) -> tuple[list[str], list[str]]:
    """The units that told of other data: those that etcd knows to be well here, and the rest."""
    here = queries.committed(view, queries.me(view))
    silent: list[str] = []
    other: list[str] = []
    for unit in members:
        if queries.committed(view, unit):
            continue
        well = queries.is_healthy(view, unit.name)
        if not well or queries.token_of(view, unit) is not None:  # else it is new
            (silent if well and here else other).append(unit.name)
    return silent, other


def _etcd(view: View) -> Iterator[str]:
    if view.etcd.leader is None:
        yield "no member leads"
    names = {m.id: m.name for m in view.etcd.members or ()}
    if full := [names.get(a.member_id, "") for a in view.etcd.alarms if a.kind == "NOSPACE"]:
        first, second, last = (wording.run(view, a) for a in ("compact", "defrag", "alarm-disarm"))
        yield (
            f"alarm NOSPACE on {', '.join(full)}, whose database is full, and nobody can write: "
            f"run {first}, then {second}, then {last}"
        )
