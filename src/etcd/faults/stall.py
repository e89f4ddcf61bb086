"""Diagnose a member that runs but serves no linearizable read.

A restart helps only if the member is hung. It does harm if the member is waiting for its disk,
catching up, receiving a snapshot or being defragmented. This module tells these cases apart by
sampling the member's progress and metrics.
"""

from __future__ import annotations

import contextlib
import pathlib
import time

import msgspec

import errors
from cluster.analysis import queries
from cluster.model.unit_record import Fault
from etcd.client import metrics, responses
from etcd.client.api import Client

_SLOW_SYNC = 0.1  # seconds per sync, on average; etcd's guidance is 0.01
_TASK_TIMEOUT = 600.0  # seconds for a long task, in addition to the time to read the database
_SYNCS = ("etcd_disk_wal_fsync_duration_seconds", "etcd_disk_backend_commit_duration_seconds")
_RECEIVING = "etcd_network_snapshot_receive_inflights_total"
_TASKS = ("etcd_disk_defrag_inflight", "etcd_server_snapshot_apply_in_progress_total")


class StallSample(msgspec.Struct, frozen=True):
    """A stalled member at one instant.

    Attributes:
        at: monotonic seconds.
        applied: its applied raft index, or 0 if it did not report its status.
        size: bytes of its database, as last reported, or 0 if that is unknown.
        syncs: total seconds and count of WAL syncs, and of database commits. Empty if the member
            did not serve its metrics.
        receiving: it is receiving a snapshot from the raft leader.
        working: it is defragmenting or installing a snapshot.
    """

    at: float
    applied: int = 0
    size: int = 0
    syncs: tuple[tuple[float, float], ...] = ()
    receiving: bool = False
    working: bool = False


def take_sample(
    client: Client, endpoint: str, status: responses.EndpointStatus | None, last_size: int = 0
) -> StallSample:
    """Return a sample of the member at `endpoint`, with as much as it still reports."""
    applied, size = (status.raft_applied, status.db_size) if status else (0, last_size)
    try:
        page = client.metrics(endpoint)
    except errors.EtcdError:
        return StallSample(time.monotonic(), applied, size)
    return StallSample(
        time.monotonic(),
        applied,
        size,
        tuple(
            (metrics.total(page, f"{name}_sum"), metrics.total(page, f"{name}_count"))
            for name in _SYNCS
        ),
        receiving=metrics.total(page, _RECEIVING) > 0,
        working=any(metrics.total(page, name) > 0 for name in _TASKS),
    )


def is_busy(page: str) -> bool:
    """Return whether a member's metrics show a defragmentation, or a snapshot from the leader."""
    return any(metrics.total(page, name) > 0 for name in (_RECEIVING, *_TASKS))


def diagnose(older: StallSample, newer: StallSample, stalled_for: float) -> Fault:
    """Return why a member served no read between two samples.

    Both samples are of one stall, which began `stalled_for` seconds ago. A long task that never
    ends counts as hung.
    """
    if newer.receiving:
        return Fault.BUSY
    read_time = newer.size / queries.DISK_READ_RATE
    if newer.working and stalled_for < _TASK_TIMEOUT + read_time:
        return Fault.BUSY
    for (seconds_before, count_before), (seconds, count) in zip(
        older.syncs, newer.syncs, strict=False
    ):
        spent = seconds - seconds_before
        syncs = count - count_before
        if syncs > 0 and spent / syncs >= _SLOW_SYNC and spent >= (newer.at - older.at) / 2:
            return Fault.SLOW_DISK
    return Fault.BUSY if 0 < older.applied < newer.applied else Fault.HUNG


def waits_for_disk(pid: int) -> bool:
    """Return whether a thread of the process stays in uninterruptible sleep.

    etcd's metrics count a sync only when it has finished, so they miss a disk that has stopped.
    """
    waiting = _threads_in_disk_wait(pid)
    for _ in range(4):
        if not waiting:
            break
        time.sleep(0.05)
        waiting &= _threads_in_disk_wait(pid)
    return bool(waiting)


def _threads_in_disk_wait(pid: int) -> set[str]:
    found: set[str] = set()
    with contextlib.suppress(OSError):
        for thread in pathlib.Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):
                if (thread / "stat").read_text().rpartition(") ")[2].startswith("D"):
                    found.add(thread.name)
    return found
