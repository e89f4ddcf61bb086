"""A backup compared with one taken by hand: time, memory and write latency."""

import collections
import dataclasses
import os
import pathlib
import statistics
import tempfile
import time
from typing import TYPE_CHECKING

from benchmarks.support import deployment, manual_backup, scheduled_backup, writers
from benchmarks.support.figures import MIB, Benchmark, Figure, format_size, log, stopwatch
from benchmarks.support.process_usage import PeakMemory
from etcd.client.api import Client

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster_under_test import Cluster

_UNITS = 3
_SMALL, _LARGE = 64, 1024  # MiB
_ROUNDS = {_SMALL: 3, _LARGE: 2}
_TIME_GOALS = {_LARGE: 1.1}  # At the small size, the hook's own start-up dominates.
_MEMORY_LIMIT = 100  # MiB


def measure() -> Iterator[Figure]:
    """Measure backups on a follower at two database sizes.

    The charm's own backup schedule is turned off, so that no other backup runs meanwhile.
    """
    with (
        deployment.deploy_with_bucket(_UNITS, {"backup-interval": "0"}) as (cluster, _, address),
        tempfile.TemporaryDirectory() as folder,
    ):
        leader = cluster.raft_leader()
        unit = next(name for name in cluster.units() if name != leader)
        manual_backup.configure(cluster, address)
        scheduled_backup.start(cluster, unit)
        tls = deployment.client_certificate(cluster, pathlib.Path(folder))
        memory: dict[int, float] = {}
        with Client(cluster.endpoints(), tls, timeout=60) as client:
            for size in (_SMALL, _LARGE):
                log(f"Filling the database to {format_size(size)}")
                deployment.fill(cluster, (size - max(memory, default=0)) * MIB)
                for figure in _compare(cluster, unit, client, size):
                    yield dataclasses.replace(figure, size=size)
                memory[size] = _peak_memory(cluster, unit)
    name, large = "Memory of a backup's processes", memory[_LARGE]
    yield Figure(name, large, _MEMORY_LIMIT, 1, "MiB", "limit", size=_LARGE)
    yield Figure(name, large, memory[_SMALL], 1.2, "MiB", f"at {_SMALL} MiB", size=_LARGE)


def _compare(cluster: Cluster, unit: str, client: Client, size: int) -> Iterator[Figure]:
    """Compare backup methods by their duration and by their effect on write latency.

    The methods are a scheduled backup, the `create-backup` action and a backup by hand. The
    latency is compared with that of a period without a backup.
    """
    scheduled, action, manual = (list[float]() for _ in range(3))
    writes: dict[str, list[writers.Write]] = collections.defaultdict(list)
    for _ in range(_ROUNDS[size]):
        if size == _SMALL or not scheduled:  # A large scheduled backup takes minutes.
            os.sync()
            with writers.record_latencies(client, writes["a scheduled backup"]):
                scheduled.append(scheduled_backup.take(cluster, unit))
            os.sync()
            with writers.record_latencies(client, writes["idle"]):
                # Measure idle latency for as long as the backup took, so that a rare stall is
                # equally likely in both measurements.
                time.sleep(scheduled[-1])
        with writers.record_latencies(client, writes["`create-backup`"]):
            action.append(_time_action(cluster, unit))
        with writers.record_latencies(client, writes["a backup by hand"]):
            manual.append(manual_backup.take(cluster, unit, compress=False))
    baseline, idle = statistics.median(manual), writers.p99(writes.pop("idle"))
    yield Figure("`create-backup`", statistics.median(action), baseline, _TIME_GOALS.get(size))
    yield Figure("A scheduled backup", statistics.median(scheduled), baseline)
    for during, recorded in writes.items():
        goal = 1.2 if during == "a scheduled backup" else None
        name = f"Write latency (p99) during {during}"
        yield Figure(name, writers.p99(recorded), idle, goal, "ms", "without a backup")


def _peak_memory(cluster: Cluster, unit: str) -> float:
    """Return the peak memory of a backup, in MiB.

    A scheduled backup and the `create-backup` action are both measured. The larger peak counts.
    """
    with PeakMemory(scheduled_backup.FILE.encode()) as scheduled:
        scheduled_backup.take(cluster, unit, interval=60)  # A short interval makes it faster.
    with PeakMemory() as action:
        _time_action(cluster, unit)
    return max(scheduled.mib, action.mib)


def _time_action(cluster: Cluster, unit: str) -> float:
    with stopwatch() as seconds:
        cluster.run("create-backup", unit, wait=deployment.TIMEOUT)
        return seconds()


BENCHMARKS = (Benchmark("backup", "a backup: time, memory and write latency", measure),)
