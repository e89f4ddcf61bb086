"""The checks that must pass before an etcd upgrade or downgrade starts.

Every unit must have staged (received and unpacked) the same release, or the upgrade would end with
mixed versions. A route must lead to the release: etcd moves one minor version at a time, only from
certain patch releases, and can downgrade only from 3.6 on. All members must be healthy voters with
no alarm, because each restart takes a voter down, and a later failure must point to the new
release. Finally, no restore, removal, join, CA rotation or rolling restart may be in progress.

These checks use only the leader's view. Whether the release runs on each unit's data is tested
afterwards, by the dry run in `rollout`.
"""

from __future__ import annotations

import msgspec

from cluster.analysis import conflicts, queries, wording
from cluster.model import upgrade_record, versions
from cluster.model.actions import Flag
from cluster.model.mode import RESTORES, Operation
from cluster.model.unit_record import InstalledReport, Unit
from cluster.model.view import Member, View

FIRST_DOWNGRADABLE = (3, 6)
"""The first minor version that can convert its data for the previous one."""
MARKS_OBEYED_SINCE = (3, 6)
"""The first minor version that takes its members from the database."""


class UpgradeCheck(msgspec.Struct, frozen=True):
    """The result of one pre-upgrade check.

    Attributes:
        problem: why the condition is not met, "" if it is.
        repair: what the upgrade itself will do to meet the condition, "" if nothing is needed.
    """

    name: str
    problem: str = ""
    repair: str = ""


def staged_release(view: View) -> str:
    """Return the new etcd release that every unit has unpacked or runs, or "" if there is none."""
    if not any(unit.installed.staged for unit in view.units):
        return ""
    units = upgrade_units(view)
    found = {unit.installed.staged or unit.installed.release for unit in units}
    return found.pop() if len(found) == 1 and any(unit.installed.staged for unit in units) else ""


def route(view: View) -> tuple[str, ...]:
    """Return the releases that the `upgrade` action would run, in order, or () if it has no goal.

    The goal is the staged release, or else a bundled one. The route passes through the earlier
    bundled releases, unless the goal is the operator's own release and can be reached directly.
    """
    units = upgrade_units(view)
    runs = lowest_release(view)
    highest = max((versions.minor_of(unit.installed.release) for unit in units), default=(0, 0))
    shared = [
        r for r in view.releases.bundled if all(r in unit.installed.bundled for unit in units)
    ]
    ahead = [r for r in shared if versions.is_later(r, runs) and versions.minor_of(r) >= highest]
    if not (goal := staged_release(view)):
        here = view.releases
        has_resource = not here.packaged and here.offered not in here.bundled
        if has_resource or not units or any(unit.installed.staged for unit in units):
            return ()
        if view.downgrade:
            back = (r for r in shared if versions.minor_of(r) == versions.DEFAULT_MINOR)
            return tuple(r for r in back if versions.minor_of(r) < highest)
        # A minor version after the default takes a request of its own.
        usual = [r for r in ahead if versions.minor_of(r) <= versions.DEFAULT_MINOR]
        return tuple(usual or ahead[:1])
    if goal not in ahead and not _step_problem(runs, goal):
        return (goal,)
    return (*(r for r in ahead if versions.minor_of(r) < versions.minor_of(goal)), goal)


def is_optional(view: View) -> bool:
    """Return whether the route leads beyond the default version, although nothing is staged."""
    goal = (route(view) or ("",))[-1]
    return versions.minor_of(goal) > versions.DEFAULT_MINOR and not staged_release(view)


def check_goal(view: View, asked: str) -> tuple[UpgradeCheck, ...]:
    """Return a failed check unless the route ends at the version `asked`, such as `3.7`.

    An optional route needs that version. Otherwise a command that was meant for a patch, which has
    not arrived yet or is already installed, would change the minor version.
    """
    if not (releases := route(view)):
        return ()
    goal = upgrade_record.version_of(releases[-1])
    asked = asked.strip().lower().removeprefix("v")
    if asked in (goal, goal.rpartition(".")[0]) or not (asked or is_optional(view)):
        return ()
    start = "the route leads to another version" if asked else "no new etcd release is attached"
    command = wording.action_command(view, f"upgrade to={goal}")
    problem = f"{start}. To preview the move to etcd {goal}, run {command}"
    return (UpgradeCheck("the route leads to the requested version", problem),)


def run_checks(view: View) -> tuple[UpgradeCheck, ...]:
    """Return the results of all pre-upgrade checks."""
    return (
        UpgradeCheck("every unit has received the same new release", _staging_problem(view)),
        UpgradeCheck("a safe route leads to the new version", _path_problem(view)),
        UpgradeCheck(
            "all members are healthy voters, and no alarm is armed", _health_problem(view)
        ),
        UpgradeCheck("no other change to the cluster is in progress", conflicting_change(view)),
        *_check_marks(view),
    )


def _check_marks(view: View) -> tuple[UpgradeCheck, ...]:
    """Return a result if the route needs members to be replaced; see `marked_members`."""
    marked = marked_members(view, (route(view) or ("",))[-1])
    if not marked:
        return ()
    name = "no member is marked as removed"
    names = wording.join_names([m.name for m in marked])
    if len(queries.voters(view)) > 1:
        return (UpgradeCheck(name, repair=f"the upgrade first has {names} leave and join again"),)
    problem = (
        f"{names} is marked as removed, and the upgrade cannot replace the only member. "
        f"Run `juju add-unit {view.application}` first"
    )
    return (UpgradeCheck(name, problem),)


def upgrade_units(view: View) -> list[Unit]:
    """Return the units that take part in an upgrade: those with the current cluster's data."""
    return [unit for unit in queries.alive_units(view) if queries.has_committed_data(view, unit)]


def _staging_problem(view: View) -> str:
    if route(view):
        return ""
    staged = {
        unit.name: upgrade_record.version_of(unit.installed.staged) for unit in upgrade_units(view)
    }
    if not any(staged.values()):
        return f"no new etcd release is attached. {_describe_next_release(view)}"
    releases = ", ".join(f"{name} {release or 'none'}" for name, release in staged.items())
    return f"units have received different releases ({releases}). Wait until all have the same one"


def _describe_next_release(view: View) -> str:
    """Return how to get a later release. An attached resource hides the bundled releases."""
    here = view.releases
    application = view.application
    attach = "Attach one with `juju attach-resource`"
    select = f"run `juju config {application} etcd-source=bundled`"
    hides = here.offered not in here.bundled and not here.packaged
    if here.bundled and not (hides and versions.is_later(here.bundled[-1], here.offered)):
        return attach
    if here.packaged:
        return f"{attach}. For the charm's own etcd, {select}"
    return (
        f"For the charm's own etcd, {select}, and replace the attached release with an empty "
        f"file: `touch none.tar.gz && juju attach-resource {application} etcd=./none.tar.gz`"
    )


def _path_problem(view: View) -> str:
    """Return why the route is unsafe, and what to attach instead."""
    releases = route(view)
    runs = lowest_release(view)
    if releases and versions.minor_of(releases[0]) < versions.minor_of(runs):
        runs = max(
            (runs, *(u.installed.release for u in upgrade_units(view))), key=versions.minor_of
        )
    problems = map(_step_problem, (runs, *releases), releases)
    return next((problem for problem in problems if problem), "")


def _step_problem(runs: str, release: str) -> str:
    to = versions.parse(release)
    before = versions.parse(runs)
    if to is None or before is None or to[:2] == before[:2]:
        return ""
    name = versions.dotted(to)
    now = versions.dotted(before)
    if to < before:
        return _downgrade_problem(name, now)
    if to[:2] not in versions.MINORS:
        return f"this charm cannot upgrade etcd {now} to {name}. Refresh the charm"
    if len(versions.upgrade_path(before, to[:2])) == 1:
        return ""
    instructions = versions.upgrade_instructions(before, to[:2])
    return f"etcd {now} cannot be upgraded directly to {name}: {instructions}"


def _downgrade_problem(to: str, runs: str) -> str:
    minor = versions.minor_of(to)
    now = versions.minor_of(runs)
    if now < FIRST_DOWNGRADABLE:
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
    if all_healthy(view):
        return ""
    names = [
        member.name for member in view.etcd.members or () if not queries.is_caught_up(view, member)
    ]
    if names:
        return f"these members are unhealthy or catching up: {', '.join(names)}"
    return "the cluster is not healthy. See `juju status`"


def conflicting_change(view: View, *, newcomers: bool = True) -> str:
    """Return a description of another change to the cluster that is in progress, or "".

    `newcomers` counts units that have not joined yet. Pass False during a downgrade, because those
    units wait for the downgrade to finish.
    """
    obstacles = conflicts.list_obstacles("upgrade", view.mode)
    if Flag.PAUSED in obstacles:
        return f"the charm is paused. Run {wording.resume_command(view.application)}"
    # An upgrade takes the restart lock itself, so only restarts for another reason count.
    ignored = (Operation.UPGRADE, Operation.RESTART, *(() if newcomers else (Operation.JOIN,)))
    found = [each for each in obstacles if isinstance(each, Operation) and each not in ignored]
    if any(queries.needs_config_restart(view, unit) for unit in queries.alive_units(view)):
        found.append(Operation.RESTART)
    return conflicts.describe_wait(found[0], view.mode) if found else ""


def lowest_release(view: View) -> str:
    """Return the lowest etcd release that the cluster runs, or "" if none is known.

    The result lacks the digest if it comes from a member's status rather than a unit's databag.
    """
    releases = [
        u.installed.release
        for u in view.units
        if u.installed.release and queries.has_committed_data(view, u)
    ]
    releases += [m.version for m in view.etcd.members or () if m.version]
    return min(
        releases, key=lambda each: (versions.parse(each) or (), "-" not in each), default=""
    )


def all_healthy(view: View) -> bool:
    """Return whether all members are healthy voters that run the release their units report."""
    members = view.etcd.members or ()
    generation = view.generation
    units = [(member, queries.unit_of(view, member)) for member in members]
    return (
        bool(members)
        and generation is not None
        and not view.mode.has(Operation.BOOTSTRAP, *RESTORES)
        and view.etcd.leader is not None
        and not view.etcd.alarms
        and all(queries.is_caught_up(view, member) for member in members)
        and all(
            unit is not None and runs_reported_release(member, unit.installed)
            for member, unit in units
        )
    )


def runs_reported_release(member: Member, installed: InstalledReport) -> bool:
    """Return whether the member's version matches its unit's release, if the unit reports one."""
    return not installed.release or versions.parse(member.version) == versions.parse(
        installed.release
    )


def marked_members(view: View, release: str) -> list[Member]:
    """Return the members that must be replaced before any unit runs `release`.

    An upgrade from 3.4 can leave such a mark; see `etcd.release.stored_members`. etcd 3.5 ignores
    the mark, and no request deletes it. So before the dry run for 3.6, each marked member leaves
    the cluster and joins again under a new ID. The mark is then true, whichever databases hold it.

    This must not be done later in the upgrade. A member on 3.6 ignores the removal of a marked
    member, so its member list would differ from the others'.
    """
    if versions.minor_of(release) < MARKS_OBEYED_SINCE:
        return []
    marked = {member_id for unit in view.units for member_id in unit.installed.marked_removed}
    return [member for member in view.etcd.members or () if member.id in marked]
