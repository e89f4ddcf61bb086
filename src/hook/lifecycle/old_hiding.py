"""Removes the means by which release 1.2 hid a member for its defragmentation.

That release restarted etcd through two systemd units. etcd then read its certificate through a
link, which named the peer certificate until a helper process replaced it with a second link.
"""

from __future__ import annotations

import contextlib
import os
import pathlib

import errors
from etcd.server import hiding
from machine import files, processes, systemd

PATH_UNIT = "etcd-defrag.path"
UNIT = "etcd-defrag.service"
_UNITS = (PATH_UNIT, UNIT)
_FLAGS = ("hide", "defrag-requested", "defrag-running")  # in `files.MEMORY`
_LINK = pathlib.Path("/run/etcd/presented")  # systemd deletes it when etcd stops


def remove() -> None:
    """Remove the units and their files, and give a hidden member its own certificate back.

    Raises:
        errors.ToolError: `systemctl` failed.
    """
    units = [systemd.SYSTEM_UNITS / name for name in _UNITS]
    if not any(unit.exists() for unit in units):
        return
    processes.run_tool(["systemctl", "disable", "--now", "--no-reload", PATH_UNIT])
    _end_hiding()
    for path in (*(files.MEMORY / name for name in _FLAGS), *units):
        path.unlink(missing_ok=True)
    systemd.systemctl("daemon-reload")
    processes.run_tool(["systemctl", "reset-failed", *_UNITS])


def _end_hiding() -> None:
    """Do the helper's work, because it may have died.

    The member may still be copying its database, so the firewall rule takes over first. The keeper
    restarts in this refresh, and renews the rule until the copy ends.
    """
    successor = _LINK.with_suffix(".next")
    if os.path.lexists(successor):
        with contextlib.suppress(errors.ToolError):
            hiding.refuse_connections()
        with contextlib.suppress(FileNotFoundError):  # The helper was quicker.
            successor.replace(_LINK)
