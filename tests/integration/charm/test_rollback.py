"""A failed restore brings the previous cluster back on every unit."""

import pathlib

from cluster_under_test import ETCDCTL, Cluster, eventually
from load import running
from restore_faults import SPOIL

UNITS = 3


def runs_unconfirmed(cluster: Cluster, unit: str) -> bool:
    """Return whether the unit runs unconfirmed data, and its member has reached a quorum."""
    check = "test -e /var/lib/etcd/current/closed && systemctl is-active -q etcd && echo READY"
    return "READY" in cluster.shell(unit, check, ok=False)


def answers_clients(cluster: Cluster, unit: str, command: str) -> bool:
    """Return whether a client gets a response within 4 seconds. Some requests retry forever."""
    client = ETCDCTL.replace("etcdctl ", "timeout 4 etcdctl ", 1)
    asked = f"{client} --endpoints=https://127.0.0.1:2379 {command}"
    return "ANSWERED" in cluster.shell(unit, f"{asked} && echo ANSWERED", ok=False)


def test_damaged_restore_is_rolled_back(
    cluster: Cluster,
):
    cluster.put("kept", "before")
    leader = cluster.leader()
    taken = cluster.run("snapshot", leader).results["snapshot"]
    cluster.put("kept", "after")
    before = cluster.members(leader)["header"]["cluster_id"]
    for unit in cluster.units():
        if unit != leader:  # Damage two units, so that the new cluster has no quorum.
            cluster.shell(unit, SPOIL)

    cluster.run("restore", leader, path=taken["path"])
    eventually(
        lambda: (
            '"number": 3'
            in cluster.juju.cli("show-unit", leader, "--format", "json").replace("\\", "")
        ),
        timeout=420,
    )
    cluster.wait_healthy(UNITS, timeout=420)
    assert cluster.members(leader)["header"]["cluster_id"] == before
    assert cluster.get("kept") == "after"
    assert "was rolled back" in cluster.units()[cluster.leader()].workload_status.message
    assert len(cluster.hashes()) == 1


def test_rollback_loses_no_acknowledged_write(cluster: Cluster, tmp_path: pathlib.Path):
    credentials = cluster.credentials(tmp_path)
    leader = cluster.leader()
    taken = cluster.run("snapshot", leader).results["snapshot"]
    before = cluster.members(leader)["header"]["cluster_id"]
    spoiled = next(unit for unit in cluster.units() if unit != leader)
    cluster.shell(spoiled, SPOIL)  # The other two have quorum, and run until the rollback.

    with running(map(cluster.address, cluster.units()), credentials) as load:
        cluster.run("restore", leader, path=taken["path"])
        eventually(lambda: runs_unconfirmed(cluster, leader), timeout=240, every=0.1)
        for command in ("get kept", "put probe x", "user add lost:secret", "member list"):
            assert not answers_clients(cluster, leader, command), command
        assert runs_unconfirmed(cluster, leader), (
            "the restore was rolled back too early, so the checks above prove nothing"
        )
        written = len(load.writes)
        eventually(
            lambda: cluster.etcdctl(leader, "put probe x 2>&1", ok=False).strip() == "OK",
            timeout=420,
        )
        eventually(lambda: len(load.writes) > written + 50)

    cluster.wait_healthy(UNITS, timeout=420)
    assert cluster.members(leader)["header"]["cluster_id"] == before
    assert load.missing() == []


def test_full_disk_cancels_the_restore(
    cluster: Cluster,
):
    leader = cluster.leader()
    taken = cluster.run("snapshot", leader).results["snapshot"]
    before = cluster.members(leader)["header"]["cluster_id"]
    full = next(unit for unit in cluster.units() if unit != leader)
    cluster.shell(
        full, "fallocate -l $(($(df --output=avail -B1 / | tail -1) - 40000000)) /ballast"
    )
    try:
        cluster.run("restore", leader, path=taken["path"])
        eventually(
            lambda: "the restore needs" in cluster.units()[leader].workload_status.message,
            timeout=240,
        )
    finally:
        cluster.shell(full, "rm -f /ballast")
    cluster.wait_healthy(UNITS)
    assert cluster.members(leader)["header"]["cluster_id"] == before
