"""Restart, upgrade, defragment, add and remove members with the charm."""

import pathlib
import tempfile
from typing import TYPE_CHECKING

import release
from cluster_under_test import eventually

from benchmarks.support import deployment
from benchmarks.support.shared_cluster import UNITS

if TYPE_CHECKING:
    from collections.abc import Callable

    from benchmarks.support.shared_cluster import SharedCluster

_STARTED = "systemctl show etcd --property=ActiveEnterTimestampMonotonic --value"
_BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


def restart(shared: SharedCluster) -> None:
    """Change an option that needs a rolling restart."""
    juju, app = shared.cluster.juju, shared.cluster.app
    changed = {"max-txn-ops": int(juju.config(app)["max-txn-ops"]) + 1}
    _await_restarts(shared, lambda: juju.config(app, changed))


def reboot(shared: SharedCluster) -> None:
    """Run `restart reboot=true`."""
    _await_restarts(shared, lambda: shared.cluster.run("restart", reboot=True), _BOOT_ID)


def upgrade(shared: SharedCluster) -> None:
    """Attach the bundled etcd, relabelled as the next patch release, and wait until it runs."""
    cluster = shared.cluster
    minor, _, patch = cluster.status(cluster.leader())["version"].rpartition(".")
    with tempfile.TemporaryDirectory() as folder:
        tarball = pathlib.Path(folder, "etcd.tar.gz")
        release.renamed(tarball, release.BUNDLED, f"{minor}.{int(patch) + 1}")
        _await_restarts(shared, lambda: release.attach(cluster, tarball))


def _await_restarts(
    shared: SharedCluster, start: Callable[[], object], command: str = _STARTED
) -> None:
    """Call `start`, and wait until the output of a command has changed on every unit."""
    cluster = shared.cluster
    before = set(cluster.everywhere(command).items())
    start()
    eventually(
        lambda: before.isdisjoint(cluster.everywhere(command).items()), deployment.TIMEOUT, 10
    )
    deployment.await_healthy_status(cluster, UNITS)


def defragment(shared: SharedCluster) -> None:
    """Run the `defrag` action."""
    shared.cluster.run("defrag", wait=UNITS * deployment.TIMEOUT)


def add_unit(shared: SharedCluster) -> None:
    """Add a fourth unit."""
    shared.cluster.juju.add_unit(shared.cluster.app)
    deployment.await_healthy_status(shared.cluster, UNITS + 1)


def remove_raft_leader(shared: SharedCluster) -> None:
    """Remove the raft leader's unit from a cluster of four."""
    shared.cluster.juju.remove_unit(shared.cluster.raft_leader())
    deployment.await_healthy_status(shared.cluster, UNITS)


def add_two_units(shared: SharedCluster) -> None:
    """Add a fourth and a fifth unit at once."""
    shared.cluster.juju.add_unit(shared.cluster.app, num_units=2)
    deployment.await_healthy_status(shared.cluster, UNITS + 2)


def remove_three(shared: SharedCluster) -> None:
    """Remove three of five units at once. The client knows the oldest follower, which stays."""
    cluster, leader = shared.cluster, shared.cluster.raft_leader()
    followers = sorted(set(cluster.units()) - {leader}, key=lambda u: int(u.partition("/")[2]))
    cluster.juju.remove_unit(leader, *followers[1:3])
    deployment.await_healthy_status(cluster, 2)
