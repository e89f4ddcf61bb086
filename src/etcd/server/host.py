"""Find faults of the machine that keep etcd or the charm's helper processes from working."""

from __future__ import annotations

import contextlib
import pathlib

from etcd.datadir import space
from etcd.datadir.root import DataRoot
from etcd.server import config, service
from machine import disks, processes, procfs, users
from values import juju_run


def find_problem() -> str:
    """Return the first fault with its remedy, or "". This is cheap enough for every hook."""
    root = service.configured_data_root()
    if root is None:
        return ""
    return (
        disks.find_problem(root)
        or disks.describe_full(root)
        # The charm sets the permissions of its own folders, but not of those above them.
        or users.find_access_problem(service.USER, root.resolve().parent)
        or users.find_access_problem(service.USER, service.INSTALLED.parent)
        or users.find_access_problem(processes.WORKER, service.INSTALLED.parent)
        or users.find_access_problem(processes.WORKER, pathlib.Path(__file__).parent)
    )


def describe_low_space(unit: str) -> str:
    """Return a warning if etcd has outgrown its disk, or "". This is cheap too."""
    root = service.configured_data_root()
    with contextlib.suppress(OSError):  # Other checks report data that cannot be read.
        if root and space.measure(DataRoot(root).etcd_dir, config.quota()).needs_warning:
            return (
                f"low disk space on {procfs.describe_disk(root)}. Free up space, grow the volume, "
                f"or see {juju_run.quoted(unit, 'usage')}"
            )
    return ""
