"""Reads from Juju with the hook tools alone, for code that runs before `ops` is imported."""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING, Any

from machine import processes
from relations.peer import schema
from relations.peer.schema import PeerError

if TYPE_CHECKING:
    from cluster.model.generation import Generation

_TIMEOUT = 10.0  # seconds


def read_generation(application: str) -> Generation:
    """Return the committed generation.

    Raises:
        PeerError: there is none, or it cannot be read.
    """
    try:
        (relation,) = _call("relation-ids", "cluster")
        databag = _call("relation-get", "-r", relation, "--app", "-", application)
        return schema.decode_generation(databag["generation"])
    except (KeyError, TypeError, ValueError) as error:
        raise PeerError(f"Cannot read the committed generation: {error!r}") from error


def is_leader() -> bool:
    """Return whether this unit is the Juju leader.

    Raises:
        PeerError: Juju does not say.
    """
    return _call("is-leader") is True


def _call(tool: str, *arguments: str) -> Any:
    try:
        completed = processes.hook_tool([tool, "--format=json", *arguments], _TIMEOUT)
        completed.check_returncode()
        return json.loads(completed.stdout)
    except (OSError, subprocess.SubprocessError, ValueError) as error:
        raise PeerError(f"{tool} failed: {error}") from error
