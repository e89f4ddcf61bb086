"""The two smaller cluster sizes of etcd's hardware guide, with backups and the archive on."""

import dataclasses
import os
import re
import time
from typing import TYPE_CHECKING

from cluster_under_test import eventually

from benchmarks.support import deployment, go_client, kubernetes_data, process_usage
from benchmarks.support.figures import log
from benchmarks.support.go_client import Load
from etcd.client.api import Client

if TYPE_CHECKING:
    from benchmarks.support.shared_cluster import SharedCluster

_TRIAL = 8.0  # seconds for which a read rate is tried
# The most of the host's CPU time that a load may take. Above that, requests queue for the cores
# that the members share with the client, the S3 server and the work that is being measured.
_MAX_BUSY = 0.7


@dataclasses.dataclass(frozen=True)
class Workload:
    """A cluster size: its number of Kubernetes-like objects, and its clients."""

    name: str
    keys: int
    load: Load


SMALL = Workload("small", 23_000, Load(writes=40, reads=160, watchers=100))  # 100 MB
MEDIUM = Workload("medium", 115_000, Load(writes=200, reads=800, watchers=500))  # 500 MB


def fill(shared: SharedCluster, keys: int) -> None:
    """Write Kubernetes-like objects."""
    log(f"Writing {keys:,} keys")
    with Client(shared.cluster.endpoints(), shared.tls, timeout=120) as client:
        kubernetes_data.write_objects(client, 0, keys)
    os.sync()


def delete_namespaces(shared: SharedCluster, count: int) -> None:
    """Delete `count` percent of those objects."""
    log(f"Deleting {count} namespaces")
    with Client(shared.cluster.endpoints(), shared.tls, timeout=120) as client:
        for number in range(count):
            kubernetes_data.delete_namespace(client, number)


def fit_reads(shared: SharedCluster, load: Load) -> Load:
    """Return `load`, with its reads halved up to three times until it fits this host."""
    while True:
        with go_client.running(load, shared.cluster.endpoints(), shared.tls) as client:
            before = process_usage.host_cpu_seconds()
            report = client.observe(lambda: time.sleep(_TRIAL))
            cores = (process_usage.host_cpu_seconds() - before) / report.seconds
        log(f"The load takes {cores:.2f} cores")
        if cores <= _MAX_BUSY * (os.cpu_count() or 1) or load.reads <= load.writes // 2:
            return load
        load = dataclasses.replace(load, reads=load.reads // 2)
        log(f"Lowering the reads to {load.reads} per second")


def enable_backups(shared: SharedCluster, interval: str) -> None:
    """Take a verified backup, and turn on scheduled backups and the archive."""
    shared.create_backup()
    shared.run_action("verify-backup")
    shared.cluster.juju.config(shared.cluster.app, {"backup-interval": interval, "archive": True})
    shared.cluster.put("bench/archived", "yes")
    count_archive_gaps(shared)


def count_archive_gaps(shared: SharedCluster) -> int:
    """Wait until the current revision can be restored. Return the archive's gaps before it."""
    cluster, unit = shared.cluster, shared.cluster.leader()
    revision = cluster.status(unit)["header"]["revision"]

    def read_if_complete() -> dict[str, str] | None:
        found = cluster.run("list-backups", unit).results
        revisions = re.findall(r"revision (\d+)", found.get("recoverable", ""))
        return found if revisions and int(revisions[-1]) >= revision else None

    found = eventually(read_if_complete, deployment.TIMEOUT, every=5)
    if not found.get("gaps"):
        return 0
    log(found["gaps"])
    return int(found["recoverable"].split()[-2])  # It ends in "1 gap" or "2 gaps".
