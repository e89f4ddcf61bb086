"""What the status and the `restart` action say about a round of reboots."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cluster.analysis import queries, reboots, wording
from cluster.model.advisory import Advisory, Topic
from cluster.model.mode import RESTORES, Mode, Operation, Stage
from cluster.model.unit_record import RebootObstacle, Unit
from cluster.model.view import Member, View
from values import juju_run

_CAUSES = {
    RebootObstacle.NOT_REBOOTED: "Juju has not rebooted {unit}",
    RebootObstacle.CONTAINERS: "{unit} hosts LXD containers, which Juju would leave stopped",
    RebootObstacle.OLD_JUJU: "the Juju agent of {unit} cannot reboot before version 4.0.12",
    RebootObstacle.UNATTENDED_UPGRADES: "unattended upgrades are running on {unit}",
    RebootObstacle.DPKG: "apt or dpkg is running on {unit}",
    RebootObstacle.INTERRUPTED_DPKG: "dpkg was interrupted on {unit}",
    RebootObstacle.BACKUP: "{unit} waits for a new backup",
}


def describe_refusal(
    application: str, mode: Mode, units: Sequence[Unit], members: Sequence[Member]
) -> str:
    """Return why `restart reboot=true` may not begin a round and what to do instead, or "".

    Whether a unit has joined is judged by etcd's `members`. The leader's copy of a unit's databag
    can be minutes old.
    """
    follow = "Follow it in `juju status`"
    if mode.paused:
        return f"the charm is paused. Run {wording.resume_command(application)}"
    if mode.stage is not Stage.OWN_CLUSTER:
        return f"a {mode.stage.value} is in progress. {follow}"
    if mode.has(Operation.UPGRADE, *RESTORES):
        return f"this is in progress: {mode.summary}. {follow}"
    if leaving := [unit.name for unit in units if not unit.alive]:
        return f"Juju is removing {wording.join_names(leaving)}. {follow}"
    for unit in units:
        if (obstacle := unit.boot.obstacle) and obstacle.is_lasting:
            by_hand = _describe_steps_by_hand(application, unit.name)
            return f"{_CAUSES[obstacle].format(unit=unit.name)}. {by_hand}"
    if unready := reboots.list_unready(members, units):
        health = juju_run.quoted(application, "health")
        return f"not every member is healthy ({wording.join_names(unready)}). See {health}"
    return ""


def describe_wait(view: View) -> str:
    """Return a message on the reboots that wait in a degraded cluster, or ""."""
    absent = reboots.find_absent(view)
    names = [unit.name for unit in reboots.list_pending(view) if unit != absent]
    if not names or not reboots.list_unready(view.etcd.members or (), view.units):
        return ""
    verb = "reboots" if len(names) == 1 else "reboot"
    return f"{wording.join_names(names)} {verb} only when every member is healthy"


def list_advisories(view: View) -> Iterator[Advisory]:
    """Name the machines that have yet to reboot, and those whose packages ask for a reboot."""
    remaining = [unit.name for unit in reboots.list_remaining(view)]
    if remaining:
        yield _describe_round(view, remaining)
    units = queries.alive_units(view)
    if names := [u.name for u in units if u.boot.outdated and u.name not in remaining]:
        yield Advisory(
            Topic.REBOOT_REQUIRED,
            f"updated packages ask for a reboot of {wording.join_names(names)}",
            _suggest_reboot(view, names[0]),
        )


def _describe_round(view: View, remaining: list[str]) -> Advisory:
    names = wording.join_names(remaining)
    if failure := reboots.find_failure(view):
        unit, cause = failure
        return Advisory(
            Topic.FAILED_REBOOT,
            f"the reboots ended early: {_CAUSES[cause].format(unit=unit.name)}",
            f"Not rebooted: {names}. {_suggest_after_failure(view, unit.name, cause, remaining)}",
        )
    if (absent := reboots.find_absent(view)) and reboots.is_overdue(view):
        return Advisory(
            Topic.RESTART,
            f"the reboots have stopped, because {absent.name} does not report to Juju",
            f"Its etcd is healthy. Check its agent with `juju show-status-log {absent.name}`",
        )
    pending = f"reboot pending on {names}"
    detail = "The machines reboot one at a time, each when every member is healthy"
    if view.reboot_request and (unreported := list(view.reboot_request.unreported)):
        pending = f"reboot pending, waiting for the hooks of {wording.join_names(unreported)}"
    elif obstacles := reboots.find_obstacles(view):
        name, cause = next(iter(obstacles.items()))
        pending = f"reboot pending, waiting because {_CAUSES[cause].format(unit=name)}"
        detail = _suggest_repair(name, cause) or "The reboots end if that takes too long"
    return Advisory(Topic.RESTART, pending, detail)


def _suggest_after_failure(
    view: View, unit: str, cause: RebootObstacle, remaining: list[str]
) -> str:
    if cause.is_lasting or cause is RebootObstacle.NOT_REBOOTED:
        return _describe_steps_by_hand(view.application, remaining[0])
    repair = _suggest_repair(unit, cause) or "Wait until that has finished"
    return f"{repair}. Then run {wording.action_command(view, 'restart reboot=true')}"


def _suggest_repair(unit: str, cause: RebootObstacle) -> str:
    if cause is RebootObstacle.INTERRUPTED_DPKG:
        return f"Run `juju ssh {unit} sudo dpkg --configure -a`"
    return ""


def _suggest_reboot(view: View, unit: str) -> str:
    if view.mode.stage is Stage.STANDBY:
        return f"Reboot the machines one at a time, as with `juju ssh {unit} sudo reboot`"
    if any(u.boot.obstacle and u.boot.obstacle.is_lasting for u in queries.alive_units(view)):
        return _describe_steps_by_hand(view.application, unit)
    command = wording.action_command(view, "restart reboot=true")
    return f"To reboot all machines one at a time, with everything else on them, run {command}"


def _describe_steps_by_hand(application: str, unit: str) -> str:
    return (
        "Reboot one machine at a time by hand. Before each, check that "
        f"{juju_run.quoted(application, 'health')} says healthy, and that apt is not running "
        f"there. Then run, for example, `juju ssh {unit} sudo reboot`"
    )
