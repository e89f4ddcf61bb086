"""Which units Juju has, and what those tell whom no hook has announced yet."""

from __future__ import annotations

import os
import subprocess
from typing import cast

from ops import hookcmds

from machine import processes, untrusted
from relations.peer import schema
from relations.peer.schema import PeerError

_GOAL_STATE_TIMEOUT = 60.0
_REMOVAL = tuple(
    f"hooks/{name}"
    for name in ("data-storage-detaching", "cluster-relation-broken", "stop", "remove")
)


class DanglingError(PeerError):
    """Juju 3.6 lists no unit while it has a remote application that is half removed.

    It does so until that is mended in the controller (juju/juju#23212).
    """


def goal_state() -> dict[str, str]:
    """Every unit of the application that Juju still has, with its goal status.

    A unit that Juju is removing has the status `dying`; a removed one is not there.

    Raises:
        DanglingError: Juju cannot say it, and will not for long.
        PeerError: Juju did not answer.
    """
    try:
        answer = processes.hook_tool(["goal-state", "--format=json"], _GOAL_STATE_TIMEOUT)
        if answer.returncode:
            reason = " ".join(answer.stderr.split())
            dangling = "saas application" in reason and "not found" in reason
            kind = DanglingError if dangling else PeerError
            raise kind(f"Juju does not say which units there are: {reason}")
        found = untrusted.json_object(answer.stdout, schema.MAX_GOAL_STATE_BYTES)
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
        raise PeerError(f"Juju does not say which units there are: {error!r}") from error


def units_from_status() -> frozenset[str]:
    """Every unit of the application that Juju still has, as it tells its leader; else nothing."""
    asked = ["status-get", "--application", "--include-data", "--format=json"]
    try:
        answer = processes.hook_tool(asked, _GOAL_STATE_TIMEOUT)
        if answer.returncode:
            return frozenset()
        found = untrusted.json_object(answer.stdout, schema.MAX_GOAL_STATE_BYTES)
        return frozenset(map(str, found["application-status"]["units"]))
    except (OSError, subprocess.SubprocessError, ValueError, KeyError, TypeError):
        return frozenset()


def is_being_removed(unit: str) -> bool:
    """Whether this hook is one of the removal of `unit`, which runs it.

    That of its storage alone is taken for one, too: the others have to spare its member then.
    """
    removal = os.environ.get("JUJU_DISPATCH_PATH") in _REMOVAL
    return removal or os.environ.get("JUJU_DEPARTING_UNIT") == unit


def is_leader() -> bool:
    """Whether Juju says now that this unit leads: for 30 s from here on. No answer is no."""
    try:
        return hookcmds.is_leader()
    except hookcmds.Error:
        return False


def read_unjoined_databag(relation: int, unit: str) -> dict[str, str]:
    """The databag of a unit that is in scope and whose `joined` hook is still to run here.

    Juju reads it afresh for each hook, for as long as the unit is not in `relation-list`.

    Args:
        relation: its number.
        unit: a unit that the goal state names.

    Returns:
        Its databag, {} while it has not entered the relation.
    """
    try:
        return hookcmds.relation_get(relation, unit=unit)
    except hookcmds.Error:
        return {}
