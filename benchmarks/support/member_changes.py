"""Restart, upgrade, defragment, add and remove members, with the charm and by hand."""

from __future__ import annotations

import pathlib
import tempfile
import time
from typing import TYPE_CHECKING

import release
from cluster_under_test import ETCDCTL, eventually

from benchmarks.support import deployment
from benchmarks.support.shared_cluster import UNITS

if TYPE_CHECKING:
    from collections.abc import Callable

    from benchmarks.support.shared_cluster import SharedCluster

_STARTED = "systemctl show etcd --property=ActiveEnterTimestampMonotonic --value"
_SETTLE = 5.0  # seconds between two restarts by hand


def restart(shared: SharedCluster) -> None:
    """Change an option that needs a rolling restart."""
    juju, app = shared.cluster.juju, shared.cluster.app
    changed = {"max-txn-ops": int(juju.config(app)["max-txn-ops"]) + 1}
    _await_restarts(shared, lambda: juju.config(app, changed))


def restart_by_hand(shared: SharedCluster) -> None:
    """Restart each member with `systemctl`, which waits until it is ready. The leader is last."""
    leader = shared.cluster.raft_leader()
    for unit in sorted(shared.cluster.units(), key=lambda unit: unit == leader):
        shared.cluster.shell(unit, "systemctl restart etcd")
        time.sleep(_SETTLE)


def upgrade(shared: SharedCluster) -> None:
    """Attach the bundled etcd, relabelled as the next patch release, and wait until it runs."""
    cluster = shared.cluster
    minor, _, patch = cluster.status(cluster.leader())["version"].rpartition(".")
    with tempfile.TemporaryDirectory() as folder:
        tarball = pathlib.Path(folder, "etcd.tar.gz")
        release.renamed(tarball, release.BUNDLED, f"{minor}.{int(patch) + 1}")
        _await_restarts(shared, lambda: release.attach(cluster, tarball))


def _await_restarts(shared: SharedCluster, start: Callable[[], object]) -> None:
    cluster = shared.cluster
    before = set(cluster.everywhere(_STARTED).items())
    start()
    eventually(
        lambda: before.isdisjoint(cluster.everywhere(_STARTED).items()), deployment.TIMEOUT, 10
    )
    deployment.await_healthy_status(cluster, UNITS)


def defragment(shared: SharedCluster) -> None:
    """Run the `defrag` action."""
    shared.cluster.run("defrag", wait=UNITS * deployment.TIMEOUT)


def defragment_by_hand(shared: SharedCluster) -> None:
    """Run `etcdctl defrag --cluster`."""
    command = f"{ETCDCTL} --command-timeout={deployment.TIMEOUT}s defrag --cluster"
    shared.cluster.shell(shared.cluster.leader(), command)


def add_unit(shared: SharedCluster) -> None:
    """Add a fourth unit."""
    shared.cluster.juju.add_unit(shared.cluster.app)
    deployment.await_healthy_status(shared.cluster, UNITS + 1)


def remove_unit(shared: SharedCluster) -> None:
    """Remove the newest unit."""
    units = sorted(shared.cluster.units(), key=lambda unit: int(unit.partition("/")[2]))
    shared.cluster.juju.remove_unit(units[-1])
    deployment.await_healthy_status(shared.cluster, len(units) - 1)
