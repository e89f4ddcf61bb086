"""List the application's units with hook tools, including units that have not joined yet."""

from __future__ import annotations

import os
import re
import subprocess

import msgspec
from ops import hookcmds

from machine import processes
from relations.peer.schema import PeerError

_GOAL_STATE_TIMEOUT = 60.0
_REMOVAL_HOOKS = tuple(
    f"hooks/{name}"
    for name in ("data-storage-detaching", "cluster-relation-broken", "stop", "remove")
)
_UNKNOWN_UNIT = re.compile(r"\b(unit|application)\b.* not found|permission denied")
"""Juju's errors for a call from a unit that it has deleted. The wording depends on the version."""


class DanglingError(PeerError):
    """`goal-state` fails because a cross-model application was only partly removed.

    On Juju 3.6, `goal-state` keeps failing until the controller is repaired (juju/juju#23212).
    """


class _Goal(msgspec.Struct):
    status: str


class _GoalState(msgspec.Struct):
    units: dict[str, _Goal] | None = None


class _ApplicationStatus(msgspec.Struct):
    units: dict[str, object] | None = None


def goal_state() -> dict[str, str]:
    """Return the goal status of every unit of the application.

    A unit that Juju is removing has the status `dying`. A removed unit is not listed.

    Raises:
        DanglingError: a cross-model application was only partly removed. This is likely to last.
        PeerError: any other failure.
    """
    try:
        result = processes.hook_tool(["goal-state", "--format=json"], _GOAL_STATE_TIMEOUT)
        if result.returncode:
            reason = " ".join(result.stderr.split())
            dangling = "saas application" in reason and "not found" in reason
            kind = DanglingError if dangling else PeerError
            raise kind(f"Juju cannot list the application's units: {reason}")
        goals = msgspec.json.decode(result.stdout, type=_GoalState).units or {}
        return {name: goal.status for name, goal in goals.items()}
    except (OSError, subprocess.SubprocessError, ValueError, RecursionError) as error:
        raise PeerError(f"Juju cannot list the application's units: {error!r}") from error


def units_from_status() -> frozenset[str]:
    """Return the unit names that `status-get` lists.

    The result is empty if the hook tool fails, as it does on a unit that is not the leader.
    """
    command = ["status-get", "--application", "--include-data", "--format=json"]
    try:
        result = processes.hook_tool(command, _GOAL_STATE_TIMEOUT)
        if result.returncode:
            return frozenset()
        found = msgspec.json.decode(result.stdout, type=dict[str, _ApplicationStatus])
        return frozenset(found["application-status"].units or ())
    except (OSError, subprocess.SubprocessError, ValueError, KeyError, RecursionError):
        return frozenset()


def is_being_removed(unit: str) -> bool:
    """Return whether the current hook is part of the removal of `unit`, which must be this unit.

    Detaching the unit's storage counts as a removal, because the cluster then loses this member.
    """
    removal = os.environ.get("JUJU_DISPATCH_PATH") in _REMOVAL_HOOKS
    return removal or os.environ.get("JUJU_DEPARTING_UNIT") == unit


def is_deleted(unit: str) -> bool:
    """Ask Juju whether it has deleted `unit`, which must be this unit. Other errors give False.

    Juju 4 can delete a unit while one of its hooks runs, even without `--force`.
    """
    try:
        return unit not in goal_state()
    except DanglingError:
        return False
    except PeerError as error:
        return _UNKNOWN_UNIT.search(str(error)) is not None


def is_leader() -> bool:
    """Ask Juju whether this unit is the leader, bypassing the cache of ops.

    Juju guarantees a result of True for 30 seconds. If the hook tool fails, the result is False.
    """
    try:
        return hookcmds.is_leader()
    except hookcmds.Error:
        return False


def read_unjoined_databag(relation: int, unit: str) -> dict[str, str]:
    """Return the databag of a unit whose `relation-joined` hook has not run on this unit yet.

    Juju lists a new peer several hooks late, so reading its databag early speeds up the bootstrap.

    Juju does not cache such a databag between hooks, so the content is current. The result is {}
    if the unit has not entered the relation with the ID `relation`.
    """
    try:
        return hookcmds.relation_get(relation, unit=unit)
    except hookcmds.Error:
        return {}
