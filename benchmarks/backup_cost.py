"""A backup compared with one taken by hand: time, memory and write latency."""

from __future__ import annotations

import collections
import dataclasses
import json
import os
import pathlib
import statistics
import tempfile
import time
from typing import TYPE_CHECKING

import bucket

from benchmarks.support import deployment, writers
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
_SCHEDULER_FILE = "/tmp/scheduler.py"
# A resident process that takes a scheduled backup, as the keeper does, whenever it is asked to.
_SCHEDULER = """\
import dataclasses, pathlib
from keeper.backups import scheduler
from backup import keeper_files, worker
config = dataclasses.replace(keeper_files.Config.read(), workdir="/var/lib/etcd/due")
with worker.cluster_from_config(config).client() as client:
    while True:
        interval = float(pathlib.Path("/tmp/due").read_text())
        config = dataclasses.replace(config, interval=interval)
        manifest = scheduler.back_up(config, client, config.root())
        pathlib.Path("/tmp/done").write_text(manifest.id)
"""
_KEEPER_PRIORITY = (
    "-p Nice=10 -p IOSchedulingClass=best-effort -p IOSchedulingPriority=7 "
    "-p CPUWeight=20 -p IOWeight=20"
)
_BY_HAND = (
    "export ETCDCTL_API=3 TLS=/etc/etcd/tls/client; "
    "etcdctl --cacert=$TLS/ca.pem --cert=$TLS/cert.pem --key=$TLS/key.pem "
    "--endpoints=https://127.0.0.1:2379 snapshot save /var/lib/etcd/manual.db >/dev/null 2>&1 && "
    "rclone --config /root/manual.conf copyto /var/lib/etcd/manual.db vault:backups/manual.db; "
    "code=$?; rm -f /var/lib/etcd/manual.db; exit $code"
)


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
        _start_scheduler(cluster, unit, address)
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


def _start_scheduler(cluster: Cluster, unit: str, bucket_address: str) -> None:
    config = bucket.CONFIG.format(address=bucket_address, port=bucket.PORT)
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(_SCHEDULER)
        file.flush()
        cluster.juju.scp(file.name, f"{unit}:{_SCHEDULER_FILE}")
    cluster.shell(unit, f"echo '{config}' >/root/manual.conf; mkfifo /tmp/due /tmp/done")
    charm = json.loads(cluster.shell(unit, "cat /etc/etcd/keeper.json"))["charm_dir"]
    cluster.shell(
        unit,
        f"systemd-run --quiet {_KEEPER_PRIORITY} --setenv=PYTHONPATH={charm}/lib:{charm}/src "
        f"{charm}/venv/bin/python {_SCHEDULER_FILE}",
    )
    _time_scheduled(cluster, unit)  # The first backup also imports modules.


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
                scheduled.append(_time_scheduled(cluster, unit))
            os.sync()
            with writers.record_latencies(client, writes["idle"]):
                # Measure idle latency for as long as the backup took, so that a rare stall is
                # equally likely in both measurements.
                time.sleep(scheduled[-1])
        with writers.record_latencies(client, writes["`create-backup`"]):
            action.append(_time_action(cluster, unit))
        with writers.record_latencies(client, writes["a backup by hand"]), stopwatch() as seconds:
            cluster.shell(unit, _BY_HAND)
            manual.append(seconds())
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
    with PeakMemory(_SCHEDULER_FILE.encode()) as scheduled:
        _time_scheduled(cluster, unit, interval=60)  # A short interval allows a faster backup.
    with PeakMemory() as action:
        _time_action(cluster, unit)
    return max(scheduled.mib, action.mib)


def _time_scheduled(cluster: Cluster, unit: str, interval: float = 86400) -> float:
    """Return how many seconds a scheduled backup takes if `backup-interval` is `interval`."""
    with stopwatch() as seconds:
        cluster.shell(
            unit, f"timeout 900 sh -c 'echo {interval} > /tmp/due; cat /tmp/done' | grep -q ."
        )
        return seconds()


def _time_action(cluster: Cluster, unit: str) -> float:
    with stopwatch() as seconds:
        cluster.run("create-backup", unit, wait=deployment.TIMEOUT)
        return seconds()


BENCHMARKS = (Benchmark("backup", "a backup: time, memory and write latency", measure, "h"),)
