"""Find faults of the machine that keep etcd or the charm's helper processes from working."""

from __future__ import annotations

import contextlib
import pathlib

from msgspec import structs

from cluster.analysis.memory import Memory
from cluster.maintenance.room import Room
from etcd.datadir import inspection
from etcd.datadir.root import DataRoot
from etcd.server import config, service
from machine import disks, processes, procfs, systemd, users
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
        if root and inspection.measure_room(DataRoot(root).etcd_dir, config.quota()).needs_warning:
            return (
                f"low disk space on {procfs.describe_disk(root)}. Free up space, grow the volume, "
                f"or see {juju_run.quoted(unit, 'usage')}"
            )
    return ""


def data_root() -> pathlib.Path:
    """Return the folder in which etcd has its data, or will have it."""
    return service.configured_data_root() or service.DATA_ROOT


def measure_room(data_dir: pathlib.Path, in_use: int = 0) -> Room:
    """Return the room of this machine's member. See `inspection.measure_room`."""
    room = inspection.measure_room(data_dir, config.quota(), in_use)
    memory = measure_memory()
    if not memory.total:
        return room
    heap = systemd.anonymous_memory(service.UNIT)
    return structs.replace(room, memory_limit=memory.largest_database(heap))


def measure_memory() -> Memory:
    """Return the memory that etcd may use, and the size of its database. This is cheap too."""
    size = 0
    with contextlib.suppress(OSError):  # Other checks report data that cannot be read.
        if root := service.configured_data_root():
            folder = DataRoot(root).etcd_dir
            with users.reading_as_owner(folder):
                size = inspection.database_size(folder)
    return Memory(min([procfs.total_memory(), *systemd.memory_limits(service.UNIT)]), size)
