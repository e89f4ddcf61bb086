"""A restored cluster rejects clients until it is confirmed. Unblocking needs no restart."""

import pathlib
import time

import bucket
import jubilant
import pytest
from cluster_under_test import Cluster, eventually
from restore_faults import (
    CLOSED,
    PAUSE,
    PAUSE_STARTS,
    UNITS,
    accepts,
    await_restored,
    start_restore,
)


@pytest.fixture(scope="module")
def cluster(juju: jubilant.Juju, etcd_charm: pathlib.Path) -> Cluster:
    _, address = bucket.serve(juju)
    config = {"recover-total-loss": True, "backup-interval": "0"}
    juju.deploy(etcd_charm, "etcd", num_units=UNITS, config=config)
    bucket.use(juju, address)
    return Cluster(juju).wait_healthy(UNITS)


def starts_since(cluster: Cluster, since: float) -> set[str]:
    """Return the distinct numbers of times that the units have started etcd."""
    journal = f"journalctl --unit=etcd --since=@{since:.0f}"
    return set(cluster.everywhere(f"{journal} | grep -c 'Starting etcd.service'").values())


def is_ready_and_closed(cluster: Cluster, unit: str) -> bool:
    """Return whether the unit runs unconfirmed data, and its member has reached a quorum."""
    check = f"test -e {CLOSED} && systemctl is-active --quiet etcd && echo READY"
    return "READY" in cluster.shell(unit, check, ok=False)


def test_restore_starts_each_member_once(cluster: Cluster, tmp_path: pathlib.Path):
    began = time.time()
    with cluster.writing(tmp_path) as load:
        start_restore(cluster)
        await_restored(cluster)
    print(f"longest gap between writes: {load.longest_gap():.2f} s")
    assert starts_since(cluster, began) == {"1"}
    assert accepts(cluster, cluster.leader(), "client")
    assert not accepts(cluster, cluster.leader(), "founder")


def test_unconfirmed_restore_blocks_clients(cluster: Cluster):
    leader = cluster.leader()
    paused, rebooted = (unit for unit in cluster.units() if unit != leader)
    cluster.shell(paused, PAUSE_STARTS)
    try:
        start_restore(cluster)
        eventually(lambda: is_ready_and_closed(cluster, leader), timeout=240, every=0.5)
        assert not accepts(cluster, leader, "client")
        assert not accepts(cluster, rebooted, "client")

        cluster.kill(rebooted)
        cluster.start(rebooted)
        # One unit's hold ends with the reboot, and the other's with a timeout.
        for unit in (rebooted, leader):
            eventually(lambda unit=unit: accepts(cluster, unit, "founder"))
            assert not accepts(cluster, unit, "client")
    finally:
        cluster.shell(paused, f"rm {PAUSE}")
    await_restored(cluster)
    assert all(accepts(cluster, unit, "client") for unit in cluster.units())


def test_cluster_recovers_from_total_loss_and_cleans_up(cluster: Cluster):
    cluster.put("key", "before")
    backup = cluster.run("create-backup").results["backup"]["id"]
    cluster.run("verify-backup", backup_id=backup)
    cluster.exec_all("systemctl stop etcd && rm -rf /var/lib/etcd/current")
    began = time.monotonic()
    cluster.everywhere("touch /run/etcd-charm/wake")
    await_restored(cluster)
    print(f"recovered after {time.monotonic() - began:.0f} s")
    assert set(cluster.everywhere("ls /var/lib/etcd | grep -c fetched || true").values()) == {"0"}
    assert not cluster.failed_hooks()
