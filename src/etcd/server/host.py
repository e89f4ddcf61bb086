"""Find faults of the machine that keep etcd or the charm's helper processes from working."""

from __future__ import annotations

import pathlib

from etcd.server import service
from machine import disks, processes, users


def find_problem() -> str:
    """Return the first fault with its remedy, or "". This is cheap enough for every hook."""
    root = service.configured_data_root()
    if root is None:
        return ""
    return (
        disks.find_problem(root)
        # The charm sets the permissions of its own folders, but not of those above them.
        or users.find_access_problem(service.USER, root.resolve().parent)
        or users.find_access_problem(service.USER, service.INSTALLED.parent)
        or users.find_access_problem(processes.WORKER, service.INSTALLED.parent)
        or users.find_access_problem(processes.WORKER, pathlib.Path(__file__).parent)
    )
