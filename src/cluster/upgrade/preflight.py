"""What has to hold before another release of etcd takes over: each gate is one sentence."""

from __future__ import annotations

import dataclasses

from cluster.analysis import queries
from cluster.ca import rotation
from cluster.model import upgrade_record, versions
from cluster.model.view import Member, Unit, View

FIRST_DOWN = (3, 6)
"""The first minor version that can write its store as the one before it reads it."""


@dataclasses.dataclass(frozen=True)
class Gate:
    """One condition of an upgrade.

    Attributes:
        name: what is asked.
        problem: why it is not met, one sentence; "" where it is.
    """

    name: str
    problem: str = ""


def offered(view: View) -> str:
    """The release that all units have staged or run, "" where they have not, or all run it."""
    if not any(unit.staged for unit in view.units):
        return ""
    units = units_of(view)
    found = {unit.staged or unit.release for unit in units}
    return found.pop() if len(found) == 1 and any(unit.staged for unit in units) else ""


def of(view: View) -> tuple[Gate, ...]:
    """What has to hold before an upgrade, as far as Juju's leader can see it."""
    return (
        Gate("every unit has staged the same release", _not_staged(view)),
        Gate("it is one minor version away at most, by a way that etcd knows", _no_way(view)),
        Gate("all members are healthy voters, and no alarm is armed", _unwell(view)),
        Gate("nothing else changes the cluster", busy(view)),
    )


def units_of(view: View) -> list[Unit]:
    """The units that an upgrade is about: those with data of the committed generation."""
    return [unit for unit in queries.alive(view) if queries.committed(view, unit)]


def _not_staged(view: View) -> str:
    if offered(view):
        return ""
    staged = {unit.name: upgrade_record.shown(unit.staged) for unit in units_of(view)}
    if not any(staged.values()):
        return "no unit has another release than it runs: attach one with `juju attach-resource`"
    told = ", ".join(f"{name} {release or 'nothing'}" for name, release in staged.items())
    return f"units have staged different releases: {told}; wait for them"


def _no_way(view: View) -> str:
    """Why the staged release cannot follow the one that runs; names the stop-over."""
    to, before = versions.parse(offered(view)), versions.parse(lowest(view))
    if to is None or before is None or to[:2] == before[:2]:
        return ""
    name, now = versions.dotted(to), versions.dotted(before)
    if to < before:
        highest = max((unit.release for unit in units_of(view)), key=versions.minor_of)
        return _no_way_down(name, upgrade_record.shown(highest) or now)
    if to[:2] not in versions.MINORS:
        return f"this charm knows no way from etcd {now} to {name}: refresh the charm"
    if len(versions.stops(before, to[:2])) == 1:
        return ""
    return f"etcd {now} cannot go to {name} at once: {versions.road(before, to[:2])}"


def _no_way_down(to: str, runs: str) -> str:
    minor, now = versions.minor_of(to), versions.minor_of(runs)
    if now < FIRST_DOWN:
        return (
            f"etcd {to} cannot read the data of {runs}: attach a release of "
            f"{versions.dotted(now)}, or restore a backup from before the upgrade"
        )
    below = (now[0], now[1] - 1)
    if minor < below:
        over = versions.dotted(below)
        return f"etcd {runs} cannot go to {to} at once: attach a release of {over} first"
    return ""


def _unwell(view: View) -> str:
    if all_well(view):
        return ""
    names = [
        member.name for member in view.etcd.members or () if not queries.keeps_up(view, member)
    ]
    return f"not well: {', '.join(names)}" if names else "the cluster does not answer as it should"


def busy(view: View, *, newcomers: bool = True) -> str:
    """What else changes the cluster now, one sentence; "" for nothing.

    Args:
        view: what is known.
        newcomers: units that have yet to join count; not where they wait for a downgrade's end.
    """
    if view.proposal is not None or (view.generation and not view.generation.confirmed):
        return "a restore or a recovery is under way: wait for its end"
    if queries.somebody_leaves(view):
        return "a unit is being removed: wait for its end"
    if newcomers and len(units_of(view)) < len(queries.alive(view)):
        return "a unit has yet to join: wait for it"
    if rotation.under_way(view):
        return "one of the cluster's authorities is being replaced: wait for its end"
    if any(queries.wants_turn(view, unit) for unit in queries.alive(view)):
        return "etcd restarts for new options: wait for its end"
    return ""


def lowest(view: View) -> str:
    """The lowest release that runs, a mere version where its unit told nothing, "" for none."""
    releases = [u.release for u in view.units if u.release and queries.committed(view, u)]
    releases += [m.version for m in view.etcd.members or () if m.version]
    return min(
        releases, key=lambda each: (versions.parse(each) or (), "-" not in each), default=""
    )


def all_well(view: View) -> bool:
    """All members are voters that answer, lead or follow, and run what their units tell."""
    members, generation = view.etcd.members or (), view.generation
    units = [(member, queries.unit_of(view, member)) for member in members]
    return (
        bool(members)
        and generation is not None
        and generation.confirmed
        and view.proposal is None
        and view.etcd.leader is not None
        and not view.etcd.alarms
        and all(queries.keeps_up(view, member) for member in members)
        and all(unit is not None and runs(member, unit) for member, unit in units)
    )


def runs(member: Member, unit: Unit) -> bool:
    """Whether a member answers with the version that its unit tells, if that tells any."""
    return not unit.release or versions.parse(member.version) == versions.parse(unit.release)
