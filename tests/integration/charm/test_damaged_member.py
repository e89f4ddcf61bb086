"""Members whose data is damaged or was replaced by an older copy, on real machines."""

import pathlib

import pytest
from cluster_under_test import Cluster, eventually

DATA = "/var/lib/etcd/current/etcd"
KEYS = 10


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """One unit. The second test adds two more."""
    juju.deploy(etcd_charm, "etcd")
    return Cluster(juju).wait_healthy(1)


def retained(cluster: Cluster, unit: str) -> list[str]:
    """Return the names of the data directories that a unit has moved aside."""
    return cluster.shell(unit, "ls /var/lib/etcd/kept").split()


def test_single_unit_recovers_from_damaged_wal(cluster: Cluster):
    unit = cluster.leader()
    for number in range(KEYS):
        cluster.put(f"key-{number}", f"value-{number}")
    revision = cluster.status(unit)["header"]["revision"]
    # `juju exec` holds the machine lock, so no hook restarts etcd before the damage is done.
    cluster.exec_all(
        f"systemctl stop etcd && wal=$(ls {DATA}/member/wal/*.wal | tail -n 1) && "
        "at=$(grep -abo value-3 $wal | head -n 1 | cut -d: -f1) && "
        "printf XXXX | dd of=$wal bs=1 seek=$at conv=notrunc status=none && "
        "systemctl start --no-block etcd"
    )

    cluster.says(unit, "juju run etcd/leader recover", timeout=420)
    preview = cluster.run("recover").results["message"]
    assert "write-ahead log" in preview and f"revision {revision}" in preview
    assert cluster.recover() == revision

    cluster.wait_healthy(1)
    assert [cluster.get(f"key-{n}") for n in range(KEYS)] == [f"value-{n}" for n in range(KEYS)]
    assert cluster.status(unit)["header"]["revision"] > revision
    assert len(retained(cluster, unit)) == 1
    assert cluster.failed_hooks() == []


def test_follower_with_outdated_disk_rejoins(cluster: Cluster, tmp_path: pathlib.Path):
    """Test both followers, because the outcome depends on the timing of the hooks."""
    cluster.juju.add_unit("etcd", num_units=2)
    cluster.wait_healthy(3, timeout=420)
    raft_leader = cluster.raft_leader()
    with cluster.writing(tmp_path) as load:
        for unit in [name for name in cluster.units() if name != raft_leader]:
            roll_back_disk(cluster, unit)
    cluster.check(3, load)
    assert cluster.failed_hooks() == []


def roll_back_disk(cluster: Cluster, unit: str) -> None:
    """Replace a follower's data with an older copy, and wait until the unit has rejoined."""
    before = retained(cluster, unit)
    cluster.juju.exec(
        f"systemctl stop etcd && cp -a {DATA} /var/tmp/old-etcd && systemctl start etcd", unit=unit
    )
    cluster.put("after-copy", unit)
    assert cluster.get("after-copy", unit) == unit  # the follower has acknowledged newer entries
    cluster.juju.exec(
        f"systemctl stop etcd && rm -r {DATA} && mv /var/tmp/old-etcd {DATA} && "
        "systemctl start --no-block etcd",
        unit=unit,
    )
    eventually(lambda: set(retained(cluster, unit)) - set(before), timeout=180)
    cluster.wait_healthy(3)
    assert cluster.get("after-copy", unit) == unit
