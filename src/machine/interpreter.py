"""Handles a machine whose default Python is not the version that the charm was packed for.

An upgrade of the distribution causes that. The charm's packages are then missing, so this module
must import none of them.
"""

from __future__ import annotations

import contextlib
import os
import pathlib
import sys

from machine import files, processes

_CHARM = pathlib.Path(__file__).resolve().parents[2]
_PROGRAMS = pathlib.Path("/usr/bin")
_SWITCHED = "ETCD_CHARM_SWITCHED_PYTHON"
_ESSENTIAL_HOOKS = ("install", "upgrade-charm", "stop", "/remove", "-storage-detaching")
"""The endings of the hooks whose work no later hook can do."""


def select() -> str:
    """Make sure that the charm's packages fit this Python. Return why they do not, or "".

    If the right version is installed too, this process is replaced by one that runs it.
    """
    switched = os.environ.pop(_SWITCHED, "")
    running = f"python{sys.version_info.major}.{sys.version_info.minor}"
    # Look for a file, because a refresh can leave the previous charm's folders behind.
    found = _CHARM.glob("venv/lib/python3.*/site-packages/ops/__init__.py")
    packed = [path.parents[2].name for path in found]
    if not packed or running in packed:
        return ""
    program = _PROGRAMS / packed[0]
    if not switched:
        with contextlib.suppress(OSError):
            processes.switch_interpreter(program, {_SWITCHED: "1"})
    return (
        f"The charm needs {packed[0]}, but this machine has {running}. etcd is unchanged, but "
        f"this unit does no backups or repairs. Install {program}, or replace the unit: see "
        '"Machine faults" in the manual'
    )


def report_to_juju(problem: str) -> int:
    """Report the result of `select` in a hook or an action, and return the exit code.

    A failed hook hides the status message, so a hook fails only if Juju must run it again. That
    includes this unit's departure: its member may be needed for quorum.
    """
    sys.stderr.write(f"{problem}\n")
    (files.MEMORY / "idle.json").unlink(missing_ok=True)  # Make the next hook run in full.
    processes.hook_tool(["status-set", "blocked", problem], 60)
    if "JUJU_ACTION_NAME" in os.environ:
        return processes.hook_tool(["action-fail", problem], 60).returncode
    departs = os.environ.get("JUJU_DEPARTING_UNIT") == os.environ["JUJU_UNIT_NAME"]
    return int(departs or os.environ["JUJU_DISPATCH_PATH"].endswith(_ESSENTIAL_HOOKS))
