"""One hour on a medium cluster that nobody operates, watched by a real Prometheus."""

import json
import pathlib
import re
import tempfile
import time
from typing import TYPE_CHECKING

import bucket
import everyday
import prometheus

from benchmarks.report import client_table
from benchmarks.support import go_client, process_usage, resident, shared_cluster, workloads
from benchmarks.support.figures import MIB, Benchmark, Figure, log
from support import monitoring

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster_under_test import Cluster

    from benchmarks.support.shared_cluster import SharedCluster

_RUN = "busy hour"
_MINUTES = 60
_DELETE_AT = 15  # minutes
_DELETED = 90  # percent of the keys
_FLAT = 1.1  # the most growth of the keepers' memory
_TRUE_STATUS = re.compile(r"Healthy with 3 known peers$|.*etcd-\d is being defragmented")
_SIZE = "etcd_mvcc_db_total_size_in_bytes"


def measure() -> Iterator[Figure]:
    """Run the load with the archive, a backup every ten minutes, and one mass deletion."""
    go_client.build()
    with (
        shared_cluster.deploy(()) as shared,
        resident.databases(),
        tempfile.TemporaryDirectory() as folder,
    ):
        cluster = shared.cluster
        workloads.fill(shared, workloads.MEDIUM.keys)
        load = workloads.fit_reads(shared, workloads.MEDIUM.load)
        yield client_table.read_rate_figure(_RUN, load, workloads.MEDIUM.load)
        cluster.juju.model_config({"update-status-hook-interval": "5m"})
        workloads.enable_backups(shared, "10m")
        began, memory = time.time(), list[float]()
        with (
            monitoring.running(prometheus.configure(pathlib.Path(folder), cluster)) as server,
            go_client.running(load, cluster.endpoints(), shared.tls) as client,
        ):
            report = client.observe(lambda: memory.extend(_sample_hour(shared, server)))
            yield from client_table.row_figures("medium", "A busy hour", report, True)
            yield from _read_prometheus(server)
        # The least use in a period leaves out the short-lived children that take a backup.
        early, late = min(memory[10:20]), min(memory[-10:])
        name = f"Memory of all keepers and the archiver at the end, {_RUN}"
        yield Figure(name, late, early, _FLAT, "MiB", "after ten minutes")
        yield _count_uncompared_backups(cluster)
        yield Figure.expect_none(
            f"False statuses, {_RUN}", _count_false(cluster, began), "statuses"
        )
        yield client_table.gap_figure(_RUN, workloads.count_archive_gaps(shared))


def _sample_hour(shared: SharedCluster, server: monitoring.Prometheus) -> Iterator[float]:
    """Let the hour pass, with its deletion. Yield the keepers' memory in MiB for each minute."""
    began, keepers = time.monotonic(), process_usage.ProcessTable(process_usage.KEEPER)
    for minute in range(1, _MINUTES + 1):
        time.sleep(max(began + 60 * minute - time.monotonic(), 0))
        if minute == _DELETE_AT:
            workloads.delete_namespaces(shared, _DELETED)
        sizes = [round(size / MIB) for size in server.values(_SIZE, "juju_unit").values()]
        alerts, memory = list(server.values("ALERTS", "alertname")), sum(keepers.memories())
        log(f"Minute {minute}: databases {sizes} MiB, keepers {memory:.0f} MiB, pending {alerts}")
        yield memory


def _read_prometheus(server: monitoring.Prometheus) -> Iterator[Figure]:
    fired = server.values('max_over_time(ALERTS{alertstate="firing"}[2h])', "alertname")
    log(f"Fired: {list(fired)}")
    yield Figure.expect_none(f"Alerts, {_RUN}", len(fired), "alerts")
    now, peak = (
        max(server.values(query, "juju_unit").values()) / MIB
        for query in (_SIZE, f"max_over_time({_SIZE}[2h])")
    )
    yield Figure(f"Database at the end, {_RUN}", now, peak, 0.5, "MiB", "its peak")


def _count_uncompared_backups(cluster: Cluster) -> Figure:
    """Count the backups whose manifests name no majority of members that had the same data."""
    used = {unit.machine for unit in cluster.units().values()}
    (machine,) = cluster.juju.status().machines.keys() - used
    paths = cluster.shell(machine, f"find {bucket.FOLDER} -name '2*.json'").split()
    manifests = [json.loads(cluster.shell(machine, f"cat {path}")) for path in paths]
    missed = sum(not each.get("confirmed_members") for each in manifests)
    name = f"Backups that were not compared, {_RUN}"
    return Figure(name, missed, len(manifests), 0, "backups", "all")


def _count_false(cluster: Cluster, since: float) -> int:
    """Count the statuses since a Unix time that are neither healthy nor name a defragmentation."""
    statuses = everyday.read_statuses(cluster, since)
    for status in dict.fromkeys(statuses):
        log(" ".join(status))
    return sum(not _TRUE_STATUS.match(message) for *_, message in statuses)


BENCHMARKS = (Benchmark("busy-hour", "an hour under load, with no operator", measure),)
