#!/usr/bin/env python3
"""Replace the etcd units whose machines have died. See docs/how-to/scale.md.

A charm cannot add or remove units, so this runs wherever the `juju` command works. It needs the
Python package jubilant. Each poll makes at most one change, and depends only on what Juju and etcd
report. So you can stop and start the watcher at any time.
"""

from __future__ import annotations

import argparse
import dataclasses
import json
import logging
import sys
import time
from collections.abc import Mapping, Sequence

import jubilant

log = logging.getLogger("replace-dead-units")


@dataclasses.dataclass(frozen=True)
class Cluster:
    """What Juju and etcd report. Members are named like their units.

    Attributes:
        units: all units.
        lost: the units whose Juju agents do not respond.
        members: whether each member is a healthy voter, or None if no quorum responded.
        paused: the charm's option `paused` is set.
        busy: the role is not `own-cluster`, or an operation other than a CA rotation is running.
    """

    units: frozenset[str]
    lost: frozenset[str]
    members: Mapping[str, bool] | None
    paused: bool = False
    busy: bool = False

    @property
    def dead(self) -> set[str]:
        """The units that neither Juju nor the other members can reach."""
        return {unit for unit in self.lost if self.members and self.members.get(unit) is False}


def decide(cluster: Cluster, overdue: Sequence[str], size: int) -> tuple[str, str]:
    """Return (`remove`, a unit), (`add`, "") or (`wait`, why).

    `overdue` lists the units that have been dead for long enough. Every dead member is removed
    before a unit is added, because etcd accepts no new member while one is unreachable.
    """
    members = cluster.members
    if cluster.paused:
        return "wait", "the charm is paused"
    if members is None:
        return "wait", "no quorum responds. See `juju status`"
    if cluster.busy:
        return "wait", "the charm is in the middle of an operation"
    if orphans := sorted(members.keys() - cluster.units):
        return "wait", f"the member of {orphans[0]} has not been removed yet"
    if overdue:
        return "remove", overdue[0]
    if unready := sorted(unit for unit in cluster.units if not members.get(unit)):
        return "wait", f"{unready[0]} is not a healthy voter"
    return ("add", "") if len(cluster.units) < size else ("wait", "all members are healthy")


def is_busy(health: Mapping[str, str]) -> bool:
    """Return `Cluster.busy` for a result of the `health` action."""
    if "role" not in health:  # An earlier charm revision reports only its status reason.
        busy = ("restoring", "recovering", "rolled-back", "upgrading", "takeover")
        return health["reason"].startswith(busy)
    return health["role"] != "own-cluster" or health["operations"] not in ("none", "ca-rotation")


def responds(unit: jubilant.statustypes.UnitStatus) -> bool:
    """Return whether a unit has a machine on which its Juju agent runs."""
    return bool(unit.machine) and unit.juju_status.current not in ("lost", "allocating")


def pin_model(juju: jubilant.Juju) -> None:
    """Name the controller and the model, so that a later `juju switch` has no effect."""
    model = juju.show_model()
    juju.model = f"{model.controller_name}:{model.name}"


def observe(juju: jubilant.Juju, app: str) -> Cluster:
    """Ask Juju for the units and the option, and a unit that responds for the members."""
    units = juju.status().apps[app].units
    lost = frozenset(name for name, unit in units.items() if not responds(unit))
    paused = bool(juju.config(app).get("paused"))
    for name in sorted(units.keys() - lost):
        try:
            health = juju.run(name, "health", wait=120).results
            listed = juju.run(name, "member-list", {"format": "json"}, wait=120).results["members"]
        except (jubilant.TaskError, jubilant.CLIError, TimeoutError, ValueError):
            continue
        members = {
            "/".join(each["name"].rsplit("-", 1)): each["healthy"] and not each["learner"]
            for each in json.loads(listed)
            if each["name"]
        }
        return Cluster(frozenset(units), lost, members, paused, is_busy(health))
    return Cluster(frozenset(units), lost, None, paused)


class Watcher:
    """Keeps an application at `size` units, and removes a unit after `after` seconds dead."""

    def __init__(self, juju: jubilant.Juju, app: str, size: int, after: float):
        self._juju, self._app, self._size, self._after = juju, app, size, after
        self._dead_since: dict[str, float] = {}

    def poll(self) -> str:
        """Make at most one change, and return a line for the log."""
        units = self._juju.status().apps[self._app].units.values()
        if len(units) >= self._size and all(map(responds, units)):
            self._dead_since = {}
            return "Waiting: all units respond"  # Run no actions, which would fill Juju's log.
        cluster, now = observe(self._juju, self._app), time.monotonic()
        # The wait starts again after a pause, because machines may still be booting.
        dead = set[str]() if cluster.paused else cluster.dead
        self._dead_since = {unit: self._dead_since.get(unit, now) for unit in dead}
        overdue = sorted(u for u, since in self._dead_since.items() if now - since >= self._after)
        verb, detail = decide(cluster, overdue, self._size)
        if verb == "wait":
            return f"Waiting: {detail}"
        if self._juju.config(self._app).get("paused"):  # The actions may have taken minutes.
            return "Waiting: the charm is paused"
        if verb == "remove":
            self._juju.cli("remove-unit", "--force", "--no-wait", "--no-prompt", detail)
            return f"Removed {detail}"
        self._juju.add_unit(self._app)
        return "Added a unit"


def main() -> int:
    """Poll until interrupted."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--units", type=int, required=True, help="how many units to keep")
    parser.add_argument("--model", help="the Juju model (default: the current model)")
    parser.add_argument("--app", default="etcd", help="the application (default: etcd)")
    parser.add_argument(
        "--after", type=float, default=600, help="seconds that a unit must be dead (default: 600)"
    )
    parser.add_argument("--interval", type=float, default=30, help="seconds between polls")
    options = parser.parse_args()
    if options.units < 3 or options.after < 0 or options.interval < 1:
        parser.error("--units must be at least 3, --after at least 0, and --interval at least 1")
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    logging.getLogger("jubilant").setLevel(logging.WARNING)
    juju = jubilant.Juju(model=options.model)
    try:
        pin_model(juju)
        if options.app not in juju.status().apps:
            parser.error(f"the model has no application {options.app}")
    except (jubilant.CLIError, OSError) as error:
        parser.error(f"cannot read the model: {str(getattr(error, 'stderr', error)).strip()}")
    watcher, last = Watcher(juju, options.app, options.units, options.after), ""
    while True:
        try:
            line = watcher.poll()
        except (jubilant.CLIError, KeyError) as error:
            line = f"Waiting: Juju failed, or the application is gone: {error}"
        if line != last:
            log.info("%s", line)
        last = line
        time.sleep(options.interval)


if __name__ == "__main__":
    sys.exit(main())
