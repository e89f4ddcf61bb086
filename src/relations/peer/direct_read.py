"""Read Juju's state with hook tools directly, for code that runs before `ops` is imported."""

from __future__ import annotations

import json
import os
import subprocess
from typing import TYPE_CHECKING, Any, Literal

from machine import processes
from relations.peer import schema
from relations.peer.schema import PeerError

if TYPE_CHECKING:
    from cluster.model.generation import Generation
    from cluster.model.view import Unit

_TIMEOUT = 10.0  # seconds


def read_record(application: str, key: Literal["generation", "proposal"]) -> Generation:
    """Return the committed or the proposed generation from the application databag.

    A generation is one start of the cluster from some data, such as a restored backup.

    Raises:
        PeerError: the record is missing or cannot be read.
    """
    try:
        return schema.decode_generation(_read_databag("--app", "-", application)[key])
    except (KeyError, TypeError, ValueError) as error:
        raise PeerError(f"Cannot read the {key} record: {error!r}") from error


def read_unit(name: str) -> Unit:
    """Return the state that another unit has published.

    Raises:
        PeerError: the state cannot be read.
    """
    try:
        return schema.decode_unit(name, _read_databag("-", name) or {})
    except (AttributeError, TypeError, ValueError) as error:
        raise PeerError(f"Cannot read the state of {name}: {error!r}") from error


def is_leader() -> bool:
    """Return whether this unit is the Juju leader.

    Raises:
        PeerError: the `is-leader` hook tool failed.
    """
    return _call("is-leader") is True


def _read_databag(*arguments: str) -> Any:
    # In a hook of the peer relation, Juju sets the relation ID in the environment. Using it saves
    # a call to `relation-ids`.
    if os.environ.get("JUJU_RELATION") == "cluster":
        relation = os.environ["JUJU_RELATION_ID"]
    else:
        (relation,) = _call("relation-ids", "cluster")
    return _call("relation-get", "-r", relation, *arguments)


def _call(tool: str, *arguments: str) -> Any:
    try:
        completed = processes.hook_tool([tool, "--format=json", *arguments], _TIMEOUT)
        completed.check_returncode()
        return json.loads(completed.stdout)
    except (OSError, subprocess.SubprocessError, ValueError) as error:
        raise PeerError(f"{tool} failed: {error}") from error
