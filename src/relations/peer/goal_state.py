"""Hook tools that list the application's units, including those that no hook has announced yet."""

from __future__ import annotations

import os
import subprocess
from typing import cast

from ops import hookcmds

from machine import processes, untrusted
from relations.peer import schema
from relations.peer.schema import PeerError

_GOAL_STATE_TIMEOUT = 60.0
_REMOVAL_HOOKS = tuple(
    f"hooks/{name}"
    for name in ("data-storage-detaching", "cluster-relation-broken", "stop", "remove")
)


class DanglingError(PeerError):
    """`goal-state` fails because a remote application is half removed.

    Juju 3.6 keeps failing until the controller is repaired (juju/juju#23212).
    """


def goal_state() -> dict[str, str]:
    """Return the goal status of every unit of the application.

    A unit that Juju is removing has the status `dying`. A removed unit is not listed.

    Raises:
        DanglingError: see that class. The failure is likely to last.
        PeerError: any other failure.
    """
    try:
        result = processes.hook_tool(["goal-state", "--format=json"], _GOAL_STATE_TIMEOUT)
        if result.returncode:
            reason = " ".join(result.stderr.split())
            dangling = "saas application" in reason and "not found" in reason
            kind = DanglingError if dangling else PeerError
            raise kind(f"Juju cannot list the application's units: {reason}")
        found = untrusted.json_object(result.stdout, schema.MAX_GOAL_STATE_BYTES)
        goals = cast("dict[str, dict[str, str]]", found.get("units") or {})
        return {name: str(goal["status"]) for name, goal in goals.items()}
    except (
        OSError,
        subprocess.SubprocessError,
        ValueError,
        KeyError,
        TypeError,
        AttributeError,
    ) as error:
        raise PeerError(f"Juju cannot list the application's units: {error!r}") from error


def units_from_status() -> frozenset[str]:
    """Return the units in `status-get`; none on failure, or if this unit is not the leader."""
    command = ["status-get", "--application", "--include-data", "--format=json"]
    try:
        result = processes.hook_tool(command, _GOAL_STATE_TIMEOUT)
        if result.returncode:
            return frozenset()
        found = untrusted.json_object(result.stdout, schema.MAX_GOAL_STATE_BYTES)
        return frozenset(map(str, found["application-status"]["units"]))
    except (OSError, subprocess.SubprocessError, ValueError, KeyError, TypeError):
        return frozenset()


def is_being_removed(unit: str) -> bool:
    """Return whether the current hook is part of the removal of `unit`, which must be this unit.

    Detaching only the storage counts too, because the cluster then loses this member as well.
    """
    removal = os.environ.get("JUJU_DISPATCH_PATH") in _REMOVAL_HOOKS
    return removal or os.environ.get("JUJU_DEPARTING_UNIT") == unit


def is_leader() -> bool:
    """Ask Juju, bypassing the cache of ops. True holds for 30 s. A failure counts as False."""
    try:
        return hookcmds.is_leader()
    except hookcmds.Error:
        return False


def read_unjoined_databag(relation: int, unit: str) -> dict[str, str]:
    """Return the databag of a unit whose `relation-joined` hook has not run here yet.

    Juju fetches it again in every hook until the unit appears in `relation-list`. The result is {}
    if the unit has not entered the relation with the ID `relation`.
    """
    try:
        return hookcmds.relation_get(relation, unit=unit)
    except hookcmds.Error:
        return {}
