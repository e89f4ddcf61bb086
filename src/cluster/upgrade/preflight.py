"""The checks that must pass before an etcd upgrade or downgrade starts.

Every unit must have staged the same release, or the upgrade would end with mixed versions. The
release must be reachable in one step: etcd moves one minor version at a time, only from certain
patch releases, and can downgrade only from 3.6 on. All members must be healthy voters with no
alarm, because each restart takes one away and later failures must be attributable to the release.
Finally, no restore, removal, join, CA rotation or rolling restart may be in progress.

These checks use only the leader's view. Whether the release runs on each unit's data is tested
afterwards, by the dry run in `rollout`.
"""

from __future__ import annotations

import dataclasses

from cluster.analysis import queries
from cluster.ca import rotation
from cluster.model import upgrade_record, versions
from cluster.model.view import Member, Unit, View

FIRST_DOWN = (3, 6)
"""The first minor version that can convert its data for the previous one."""


@dataclasses.dataclass(frozen=True)
class Gate:
    """The result of one pre-upgrade check.

    Attributes:
        name: the condition.
        problem: why the condition is not met, "" if it is.
    """

    name: str
    problem: str = ""


def offered(view: View) -> str:
    """Return the new release that every unit has staged or runs, or "" if there is none."""
    if not any(unit.staged for unit in view.units):
        return ""
    units = units_of(view)
    found = {unit.staged or unit.release for unit in units}
    return found.pop() if len(found) == 1 and any(unit.staged for unit in units) else ""


def of(view: View) -> tuple[Gate, ...]:
    """Return the results of all pre-upgrade checks."""
    return (
        Gate("every unit has staged the same release", _staging_problem(view)),
        Gate("etcd supports the step from the running version", _path_problem(view)),
        Gate("all members are healthy voters, and no alarm is armed", _health_problem(view)),
        Gate("no other change to the cluster is in progress", busy(view)),
    )


def units_of(view: View) -> list[Unit]:
    """Return the units in an upgrade: those with data of the committed generation."""
    return [unit for unit in queries.alive(view) if queries.committed(view, unit)]


def _staging_problem(view: View) -> str:
    if offered(view):
        return ""
    staged = {unit.name: upgrade_record.shown(unit.staged) for unit in units_of(view)}
    if not any(staged.values()):
        return "no new release is staged. Attach one with `juju attach-resource`"
    releases = ", ".join(f"{name} {release or 'none'}" for name, release in staged.items())
    return f"units have staged different releases ({releases}). Wait until they match"


def _path_problem(view: View) -> str:
    """Return why the staged release cannot follow the running one, and what to attach instead."""
    to, before = versions.parse(offered(view)), versions.parse(lowest(view))
    if to is None or before is None or to[:2] == before[:2]:
        return ""
    name, now = versions.dotted(to), versions.dotted(before)
    if to < before:
        highest = max((unit.release for unit in units_of(view)), key=versions.minor_of)
        return _downgrade_problem(name, upgrade_record.shown(highest) or now)
    if to[:2] not in versions.MINORS:
        return f"this charm cannot upgrade etcd {now} to {name}. Refresh the charm"
    if len(versions.stops(before, to[:2])) == 1:
        return ""
    return f"etcd {now} cannot be upgraded directly to {name}: {versions.road(before, to[:2])}"


def _downgrade_problem(to: str, runs: str) -> str:
    minor, now = versions.minor_of(to), versions.minor_of(runs)
    if now < FIRST_DOWN:
        return (
            f"etcd {to} cannot read the data of {runs}. Attach a release of "
            f"{versions.dotted(now)}, or restore a backup from before the upgrade"
        )
    below = (now[0], now[1] - 1)
    if minor < below:
        over = versions.dotted(below)
        return f"etcd {runs} cannot be downgraded directly to {to}. Attach etcd {over} first"
    return ""


def _health_problem(view: View) -> str:
    if all_well(view):
        return ""
    names = [
        member.name for member in view.etcd.members or () if not queries.keeps_up(view, member)
    ]
    if names:
        return f"unhealthy or catching up: {', '.join(names)}"
    return "the cluster is not healthy. See `juju status`"


def busy(view: View, *, newcomers: bool = True) -> str:
    """Return a description of another change to the cluster that is in progress, or "".

    Args:
        view: the current view.
        newcomers: count units that have not joined yet. Pass False during a downgrade, which they
            must wait for.
    """
    if view.proposal is not None or (view.generation and not view.generation.confirmed):
        return "a restore or recovery is in progress. Wait for it to finish"
    if queries.somebody_leaves(view):
        return "a unit is being removed. Wait for it to leave"
    if newcomers and len(units_of(view)) < len(queries.alive(view)):
        return "a unit is joining. Wait for it to finish"
    if rotation.under_way(view):
        return "a CA rotation is in progress. Wait for it to finish"
    if any(queries.wants_turn(view, unit) for unit in queries.alive(view)):
        return "a rolling restart is in progress. Wait for it to finish"
    return ""


def lowest(view: View) -> str:
    """Return the lowest running release, or "". It is a bare version if only etcd reports it."""
    releases = [u.release for u in view.units if u.release and queries.committed(view, u)]
    releases += [m.version for m in view.etcd.members or () if m.version]
    return min(
        releases, key=lambda each: (versions.parse(each) or (), "-" not in each), default=""
    )


def all_well(view: View) -> bool:
    """Return whether all members are healthy voters that run the release their units report."""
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
    """Return whether the member's version matches its unit's release, if the unit reports one."""
    return not unit.release or versions.parse(member.version) == versions.parse(unit.release)
