"""Eight operations on data like a large Kubernetes cluster's, and on a tenth of that data."""

import collections
import contextlib
import functools
import itertools
import os
import statistics
from typing import TYPE_CHECKING

from cluster_under_test import ETCDCTL, eventually

from backup import keeper_status
from benchmarks import add_unit, restore_time
from benchmarks.support import (
    deployment,
    figures,
    kubernetes_data,
    manual_backup,
    scheduled_backup,
    shared_cluster,
    steady_load,
    writers,
)
from benchmarks.support.figures import MIB, Benchmark, Figure, log, stopwatch
from benchmarks.support.process_usage import PeakMemory
from benchmarks.support.shared_cluster import Cost
from etcd.client import metrics
from etcd.client.api import Client

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator

    from benchmarks.support.shared_cluster import SharedCluster

KEYS = (50_000, 500_000)
_RUNS = 3
_MEMORY_LIMIT = 200.0  # MiB
_READ_LIMIT = 2
_WRITE_RATE = 20  # writes per second during a backup
_LATENCY = "Write latency (p99) during a scheduled backup"
_READS = "Whole reads of a member for a verified backup"
_VERIFIED_BACKUP = "Backup and verification together"
_UNITS = {
    _READS: "reads",
    _LATENCY: "ms",
    figures.DATABASE_SIZE: "MiB",
    figures.MEMBER_MEMORY: "MiB",
}
_AGAINST = {
    _READS: "limit",
    figures.USAGE: "`etcdctl get` of all keys",
    figures.USAGE_SINCE: "`etcdctl get` of all keys",
    figures.REVERT: "`undelete` of as many",
}
_GOALS = {
    figures.BACKUP: 1.0,
    _VERIFIED_BACKUP: 1.0,
    _READS: 1.0,
    _LATENCY: 1.0,
    figures.FILE_RESTORE: 1.3,
    figures.DOWNTIME: 1.3,
    figures.USAGE: 2.0,
    figures.USAGE_SINCE: 2.0,
    figures.REVERT: 1.0,
}
_OPERATIONS = (
    *(figures.BACKUP, figures.VERIFICATION, figures.FILE_RESTORE),
    *(figures.ADD_UNIT, figures.USAGE, figures.USAGE_SINCE, figures.UNDELETE, figures.REVERT),
)


class _Runs:
    """The measurements at one size, and their baselines, by the name of the figure."""

    def __init__(self, keys: int) -> None:
        self.keys = keys
        self._values: dict[str, list[float]] = collections.defaultdict(list)
        self._baselines: dict[str, list[float]] = collections.defaultdict(list)
        self._memory = 0.0

    def add(self, name: str, value: float) -> None:
        log(f"{name}: {value:.1f}")
        self._values[name].append(value)

    def add_baseline(self, name: str, value: float) -> None:
        log(f"{name}, baseline: {value:.1f}")
        self._baselines[name].append(value)

    def add_cost(self, name: str, cost: Cost) -> None:
        self.add(name, cost.seconds)
        self._memory = max(self._memory, cost.memory)

    def has(self, name: str) -> bool:
        return name in self._values

    def median(self, name: str) -> float:
        return statistics.median(self._values[name])

    def to_figures(self) -> Iterator[Figure]:
        for name in self._values:
            baseline = statistics.median(others) if (others := self._baselines[name]) else None
            goal = _GOALS.get(name)
            unit, against = _UNITS.get(name, "s"), _AGAINST.get(name, "by hand")
            yield Figure(name, self.median(name), baseline, goal, unit, against, keys=self.keys)
        if figures.VERIFICATION not in self._values:
            return
        scope = "any of these" if figures.BACKUP in self._values else "a verification"
        name = f"Peak memory of the charm in {scope}"
        yield Figure(name, self._memory, _MEMORY_LIMIT, 1, "MiB", "limit", keys=self.keys)


def measure(
    sizes: tuple[int, ...], *steps: Callable[[SharedCluster, _Runs], None]
) -> Iterator[Figure]:
    """Run the steps for each number of keys in `sizes`. Each step measures three times."""
    measured = list(map(_Runs, sizes))
    with shared_cluster.deploy(()) as shared:
        cluster, leader = shared.cluster, shared.cluster.leader()
        manual_backup.configure(cluster, shared.bucket_address)
        scheduled_backup.start(cluster, leader)
        for before, runs in zip((0, *sizes), measured, strict=False):
            log(f"Writing {runs.keys:,} keys")
            with Client(cluster.endpoints(), shared.tls, timeout=120) as client:
                kubernetes_data.write_objects(client, before, runs.keys)
            os.sync()
            runs.add(figures.DATABASE_SIZE, cluster.status(leader)["dbSize"] / MIB)
            for step in steps:
                step(shared, runs)
            yield from runs.to_figures()
    for small, large in itertools.pairwise(measured):
        yield from _compare_sizes(small, large)


def _compare_sizes(small: _Runs, large: _Runs) -> Iterator[Figure]:
    against = f"at {small.keys:,} keys"
    for name in filter(large.has, _OPERATIONS):
        times = large.median(name), small.median(name)
        yield Figure(
            figures.GROWTH + name,
            *times,
            large.keys / small.keys,
            against=against,
            keys=large.keys,
        )


def _measure_reads(shared: SharedCluster, runs: _Runs) -> None:
    """Measure `usage` and `undelete`, and then each again with `since` or `overwrite`."""
    cluster, leader = shared.cluster, shared.cluster.leader()
    read_all = f"{ETCDCTL} --command-timeout=600s get --prefix '' > /dev/null"
    for run in range(_RUNS):
        runs.add_cost(figures.USAGE, shared.run_action("usage", sample=0)[1])
        with stopwatch() as seconds:
            cluster.shell(leader, read_all)
        runs.add_baseline(figures.USAGE, seconds())
        runs.add_baseline(figures.USAGE_SINCE, seconds())

        with Client(cluster.endpoints(), shared.tls, timeout=120) as client:
            count = client.count(prefix="/registry/")
            kubernetes_data.delete_namespace(client, run)
            name = kubernetes_data.namespace(run)
            _, cost = shared.run_action("undelete", namespace=name, confirm=True)
            assert client.count(prefix="/registry/") == count
            runs.add_cost(figures.UNDELETE, cost)
            runs.add_baseline(figures.REVERT, cost.seconds)

            good = client.revision()
            changed = kubernetes_data.overwrite_namespace(client, run)
            revisions = {"revision": good, "until": client.revision()}
        results, cost = shared.run_action(
            "undelete", namespace=name, overwrite=True, confirm=True, **revisions
        )
        assert int(results["restored"]) == changed
        runs.add_cost(figures.REVERT, cost)
        runs.add_cost(figures.USAGE_SINCE, shared.run_action("usage", sample=0, since=good)[1])


def _measure_backups(shared: SharedCluster, runs: _Runs) -> None:
    """Take and verify backups on one unit, alternately by hand and with the charm."""
    cluster, unit = shared.cluster, shared.cluster.leader()
    with _schedule_without_keepers(shared):
        for _ in range(_RUNS):
            seconds, p99 = _under_load(
                shared, lambda: manual_backup.take(cluster, unit, compress=True)
            )
            runs.add_baseline(figures.BACKUP, seconds)
            runs.add_baseline(_LATENCY, p99)
            before = _count_snapshots(shared)
            (backup_id, cost), _ = _under_load(shared, shared.create_backup)
            runs.add_cost(figures.BACKUP, cost)
            verifying, by_hand = _measure_verification(shared, runs, backup_id)
            runs.add(_VERIFIED_BACKUP, cost.seconds + verifying)
            runs.add_baseline(_VERIFIED_BACKUP, seconds + by_hand)
            runs.add(_READS, _count_snapshots(shared) - before)
            runs.add_baseline(_READS, _READ_LIMIT)


@contextlib.contextmanager
def _schedule_without_keepers(shared: SharedCluster) -> Generator[None]:
    """Turn scheduled backups on, as they are by default, but stop the keepers.

    `create-backup` then leaves its comparison to a verification. Without keepers, that is the
    verification which is timed.
    """
    cluster = shared.cluster
    is_on = f"grep -owE 'holder|candidate' {keeper_status.FILE.path} || true"
    cluster.juju.config(cluster.app, {"backup-interval": "1h"})
    eventually(lambda: cluster.shell(cluster.leader(), is_on), deployment.TIMEOUT)
    shared.await_healthy()
    cluster.everywhere("systemctl stop etcd-keeper 'etcd-wake-*.timer' etcd-wake.path")
    yield
    cluster.juju.config(cluster.app, {"backup-interval": "0"})
    shared.await_healthy()
    cluster.everywhere("systemctl start etcd-keeper etcd-wake.path")


def _measure_scheduled_backups(shared: SharedCluster, runs: _Runs) -> None:
    """Run this after `_measure_backups`, which measures the baseline."""
    if runs.keys != KEYS[-1]:  # A small backup by hand is too short for a percentile.
        return
    cluster, unit = shared.cluster, shared.cluster.leader()
    for _ in range(_RUNS):
        with PeakMemory(scheduled_backup.FILE.encode()) as peak:
            seconds, p99 = _under_load(shared, lambda: scheduled_backup.take(cluster, unit))
        runs.add_cost(figures.SCHEDULED_BACKUP, Cost(seconds, peak.mib))
        runs.add(_LATENCY, p99)


def _count_snapshots(shared: SharedCluster) -> float:
    """Return how many snapshots the members have sent, according to their own metrics."""
    started = "grpc_server_started_total", 'grpc_method="Snapshot"'
    with Client(shared.cluster.endpoints(), shared.tls, timeout=120) as client:
        return sum(metrics.total(client.metrics(url), *started) for url in client.endpoints)


def _measure_verification(
    shared: SharedCluster, runs: _Runs, backup_id: str
) -> tuple[float, float]:
    """Return the seconds of a verification by the charm, and of one by hand."""
    os.sync()
    seconds = manual_backup.verify(shared.cluster, shared.cluster.leader())
    runs.add_baseline(figures.VERIFICATION, seconds)
    os.sync()
    results, cost = shared.run_action("verify-backup", backup_id=backup_id)
    assert "not compared" not in str(results), results
    runs.add_cost(figures.VERIFICATION, cost)
    return cost.seconds, seconds


def _measure_verifications(shared: SharedCluster, runs: _Runs) -> None:
    """Verify the same two backups repeatedly."""
    manual_backup.take(shared.cluster, shared.cluster.leader(), compress=True)
    backup_id, _ = shared.create_backup()
    for _ in range(_RUNS):
        _measure_verification(shared, runs, backup_id)


def _under_load[T](shared: SharedCluster, work: Callable[[], T]) -> tuple[T, float]:
    """Return the result of `work`, and the p99 latency in milliseconds of writes meanwhile."""
    os.sync()
    endpoints = shared.cluster.endpoints()
    result, writes = steady_load.write_during(work, endpoints, shared.tls, _WRITE_RATE)
    return result, writers.p99(writes)


def _measure_restores(shared: SharedCluster, runs: _Runs) -> None:
    """Restore one snapshot, alternately by hand and with the charm."""
    path = shared.run_action("snapshot")[0]["snapshot"]["path"]
    for _ in range(_RUNS):
        manual = restore_time.restore_file_by_hand(shared, path)
        runs.add_baseline(figures.FILE_RESTORE, manual.seconds)
        runs.add_baseline(figures.DOWNTIME, manual.downtime)
        cost = restore_time.restore_once(shared, path=path)
        runs.add_cost(figures.FILE_RESTORE, cost)
        runs.add(figures.DOWNTIME, cost.downtime)
        runs.add(figures.MEMBER_MEMORY, restore_time.member_memory(shared))
    shared.cluster.shell(shared.cluster.leader(), f"rm {path}")


def _measure_joins(shared: SharedCluster, runs: _Runs) -> None:
    """Add units. Run this after a restore, or etcd may send its raft log and not a snapshot."""
    for _ in range(_RUNS):
        runs.add_cost(figures.ADD_UNIT, add_unit.add_and_remove_once(shared))


BENCHMARKS = (
    Benchmark(
        "many-keys",
        "eight operations on 50,000 and 500,000 small keys",
        functools.partial(
            measure,
            KEYS,
            _measure_reads,
            _measure_backups,
            _measure_scheduled_backups,
            _measure_restores,
            _measure_joins,
        ),
    ),
    Benchmark(
        "usage-undelete",
        "only usage, usage since, undelete and revert of many-keys",
        functools.partial(measure, KEYS, _measure_reads),
        partial=True,
    ),
    Benchmark(
        "backup-restore",
        "only the on-demand backups, verifications and restores of many-keys",
        functools.partial(measure, KEYS, _measure_backups, _measure_restores),
        partial=True,
    ),
    Benchmark(
        "restore-keys",
        "only the restores of many-keys",
        functools.partial(measure, KEYS, _measure_restores),
        partial=True,
    ),
    Benchmark(
        "verified-backup",
        "only the backups and verifications of many-keys, on 50,000 keys",
        functools.partial(measure, KEYS[:1], _measure_backups),
        partial=True,
    ),
    Benchmark(
        "verify",
        "only the verifications of many-keys, on 500,000 keys",
        functools.partial(measure, KEYS[-1:], _measure_verifications),
        partial=True,
    ),
)
