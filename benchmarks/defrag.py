"""Automatic defragmentation of 2.1 GiB at 200 writes per second, as etcd's own client sees it."""

from typing import TYPE_CHECKING

from cluster_under_test import eventually

from benchmarks import many_keys
from benchmarks.report import client_table
from benchmarks.support import go_client, resident, shared_cluster, workloads
from benchmarks.support.figures import MIB, Benchmark, Figure
from etcd.client.api import Client

if TYPE_CHECKING:
    from collections.abc import Iterator

_LOAD = go_client.Load(writes=200, reads=10, watchers=100)
_DELETED = 10  # percent of the keys
_TIMEOUT = 1800.0  # seconds for all members to be defragmented


def measure() -> Iterator[Figure]:
    """Lower the threshold for automatic defragmentation, and wait until every file has shrunk."""
    go_client.build()
    with shared_cluster.deploy(()) as shared, resident.databases():
        cluster, urls = shared.cluster, shared.cluster.endpoints()
        workloads.fill(shared, many_keys.KEYS[-1])
        workloads.delete_namespaces(shared, _DELETED)
        with Client(urls, shared.tls, timeout=120) as online:
            online.compact(online.revision(), physical=True)
            before = min(online.status(url).db_size for url in urls)

            def have_shrunk() -> bool:
                probes = online.statuses(timeout=2)
                return all(probe.status and probe.status.db_size < before for probe in probes)

            with go_client.running(_LOAD, urls, shared.tls) as client:
                cluster.juju.config(cluster.app, {"auto-defrag-free-percent": _DELETED})
                report = client.observe(lambda: eventually(have_shrunk, _TIMEOUT, every=5))
            after = max(online.status(url).db_size for url in urls)
    yield from client_table.row_figures("large", "Automatic defragmentation", report, True)
    name = "Database after the defragmentation, large"
    yield Figure(name, after / MIB, before / MIB, 1, "MiB", "before")


BENCHMARKS = (
    Benchmark("defrag", "what clients see in a large defragmentation", measure, group="clients"),
)
