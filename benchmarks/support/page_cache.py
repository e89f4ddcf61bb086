"""Move the members' databases into the page cache, or out of it."""

from __future__ import annotations

import ctypes
import os
import pathlib
import subprocess
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster_under_test import Cluster

_PROCESS_MADVISE = 440  # the system call's number on all architectures
_MADV_PAGEOUT = 21
_STEP = 1 << 30  # bytes; one call handles less than 2 GiB


def set_cached(cluster: Cluster, cached: bool) -> float:
    """Load or evict each member's database. Return the share of their bytes that is now cached."""
    os.sync()
    resident = total = 0
    for pid in _find_members(cluster):
        maps = pathlib.Path(f"/proc/{pid}/maps").read_text().splitlines()
        addresses, *_, name = next(line for line in maps if line.endswith("/snap/db")).split()
        path = pathlib.Path(f"/proc/{pid}/root{name}")
        size = path.stat().st_size
        with path.open("rb") as file:
            if cached:
                while file.read(1 << 20):
                    pass
            else:
                _page_out(pid, int(addresses.partition("-")[0], 16), size)
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        resident += int(subprocess.check_output(["fincore", "-bno", "RES", path], timeout=60))
        total += size
    return resident / total


def _find_members(cluster: Cluster) -> list[int]:
    """Return the IDs that the members' processes have on the host."""
    namespaces = set(cluster.everywhere("stat -Lc %i /proc/self/ns/pid").values())
    listed = subprocess.check_output(["ps", "-C", "etcd", "-o", "pid=,pidns="], text=True)
    return [int(pid) for pid, ns in map(str.split, listed.splitlines()) if ns in namespaces]


def _page_out(pid: int, start: int, size: int) -> None:
    """Evict the pages that a process has mapped, which `posix_fadvise` leaves in the cache."""
    libc, process = ctypes.CDLL(None, use_errno=True), os.pidfd_open(pid)
    try:
        for offset in range(0, size, _STEP):
            vector = (ctypes.c_size_t * 2)(start + offset, min(_STEP, size - offset))
            if libc.syscall(_PROCESS_MADVISE, process, vector, 1, _MADV_PAGEOUT, 0) < 0:
                raise OSError(ctypes.get_errno(), "process_madvise failed")
    finally:
        os.close(process)
