"""Six operations on data like a large Kubernetes cluster's, and on a tenth of that data."""

from __future__ import annotations

import collections
import os
import statistics
from typing import TYPE_CHECKING

from cluster_under_test import ETCDCTL

from benchmarks import add_unit, restore_time
from benchmarks.support import figures, kubernetes_data, shared_cluster
from benchmarks.support.figures import MIB, Benchmark, Figure, log, stopwatch
from etcd.client.api import Client

if TYPE_CHECKING:
    from collections.abc import Iterator

    from benchmarks.support.shared_cluster import Cost, SharedCluster

KEYS = (50_000, 500_000)
_RUNS = 3
_MEMORY_LIMIT = 200.0  # MiB
_MANUAL_RESTORE, _MANUAL_DOWNTIME, _READ_ALL = "restore by hand", "downtime by hand", "etcdctl get"
_BASELINES = {
    figures.FILE_RESTORE: (_MANUAL_RESTORE, 1.3, "by hand"),
    figures.DOWNTIME: (_MANUAL_DOWNTIME, None, "by hand"),
    figures.USAGE: (_READ_ALL, 2.0, "`etcdctl get` of all keys"),
}
_OPERATIONS = (
    *(figures.BACKUP, figures.VERIFICATION, figures.FILE_RESTORE),
    *(figures.ADD_UNIT, figures.USAGE, figures.UNDELETE),
)


class _Runs:
    """The measurements at one size."""

    def __init__(self) -> None:
        self._values: dict[str, list[float]] = collections.defaultdict(list)
        self.memory: dict[str, float] = collections.defaultdict(float)

    def add(self, name: str, value: float) -> None:
        log(f"{name}: {value:.1f}")
        self._values[name].append(value)

    def add_cost(self, name: str, cost: Cost) -> None:
        self.add(name, cost.seconds)
        self.memory[name] = max(self.memory[name], cost.memory)

    def median(self, name: str) -> float:
        return statistics.median(self._values[name])


def measure() -> Iterator[Figure]:
    """Measure each operation three times at both sizes, and compare the medians."""
    measured: list[_Runs] = []
    with shared_cluster.deploy(()) as shared:
        for before, keys in zip((0, *KEYS), KEYS, strict=False):
            log(f"Writing {keys:,} keys")
            with Client(shared.cluster.endpoints(), shared.tls, timeout=120) as client:
                kubernetes_data.write_objects(client, before, keys)
            os.sync()
            measured.append(runs := _Runs())
            _measure_online(shared, runs)
            _measure_restores(shared, runs)
            # Add units after the restores, so that etcd sends them a snapshot at both sizes. A
            # cluster that was never restored may send its raft log instead.
            for _ in range(_RUNS):
                runs.add_cost(figures.ADD_UNIT, add_unit.add_and_remove_once(shared))
            yield from _figures(runs, keys)
    (small, large), against = measured, f"at {KEYS[0]:,} keys"
    for name in _OPERATIONS:
        times = large.median(name), small.median(name)
        yield Figure(f"Growth: {name}", *times, KEYS[1] / KEYS[0], against=against, keys=KEYS[1])


def _measure_online(shared: SharedCluster, runs: _Runs) -> None:
    """Measure the operations that leave the history in place."""
    cluster, leader = shared.cluster, shared.cluster.leader()
    read_all = f"{ETCDCTL} --command-timeout=600s get --prefix '' > /dev/null"
    runs.add(figures.DATABASE_SIZE, cluster.status(leader)["dbSize"] / MIB)
    for run in range(_RUNS):
        runs.add_cost(figures.USAGE, shared.run_action("usage", sample=0)[1])
        with stopwatch() as seconds:
            cluster.shell(leader, read_all)
        runs.add(_READ_ALL, seconds())

        backup_id, cost = shared.create_backup()
        runs.add_cost(figures.BACKUP, cost)
        _, cost = shared.run_action("verify-backup", backup_id=backup_id)
        runs.add_cost(figures.VERIFICATION, cost)

        with Client(cluster.endpoints(), shared.tls, timeout=120) as client:
            count = client.count(prefix="/registry/")
            kubernetes_data.delete_namespace(client, run)
            name = kubernetes_data.namespace(run)
            _, cost = shared.run_action("undelete", namespace=name, confirm=True)
            assert client.count(prefix="/registry/") == count
        runs.add_cost(figures.UNDELETE, cost)


def _measure_restores(shared: SharedCluster, runs: _Runs) -> None:
    """Restore one snapshot, alternately by hand and with the charm."""
    path = shared.run_action("snapshot")[0]["snapshot"]["path"]
    for _ in range(_RUNS):
        manual = restore_time.restore_file_by_hand(shared, path)
        runs.add(_MANUAL_RESTORE, manual.seconds)
        runs.add(_MANUAL_DOWNTIME, manual.downtime)
        cost = restore_time.restore_once(shared, path=path)
        runs.add_cost(figures.FILE_RESTORE, cost)
        runs.add(figures.DOWNTIME, cost.downtime)
        runs.add(figures.MEMBER_MEMORY, restore_time.member_memory(shared))
    shared.cluster.shell(shared.cluster.leader(), f"rm {path}")


def _figures(runs: _Runs, keys: int) -> Iterator[Figure]:
    for name in (figures.DATABASE_SIZE, figures.MEMBER_MEMORY):
        yield Figure(name, runs.median(name), unit="MiB", keys=keys)
    for name in (*_OPERATIONS, figures.DOWNTIME):
        other, goal, against = _BASELINES.get(name, ("", None, ""))
        baseline = runs.median(other) if other else None
        yield Figure(name, runs.median(name), baseline, goal, against=against, keys=keys)
    log(f"Peak memory in MiB: {dict(runs.memory)}")
    peak = max(runs.memory.values())
    name = "Peak memory of the charm in any of these"
    yield Figure(name, peak, _MEMORY_LIMIT, 1, "MiB", "limit", keys=keys)


BENCHMARKS = (Benchmark("many-keys", "six operations on 50,000 and 500,000 small keys", measure),)
