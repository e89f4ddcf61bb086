"""The snapshots that three units take with no options at all."""

import snapshots
from cluster_under_test import Cluster, eventually

UNITS = 3


def test_every_unit_takes_a_private_snapshot(cluster: Cluster):
    first = [snapshots.await_count(cluster, unit)[0] for unit in cluster.units()]
    assert all(each["local"] for each in first)
    assert len({each["taken-at"] for each in first}) == UNITS
    exposed = cluster.everywhere(f"find {snapshots.FOLDER} -perm /077 -o ! -user root")
    assert not "".join(exposed.values()).strip()


def test_local_snapshots_are_not_remote_backups(cluster: Cluster):
    health = cluster.run("health").results
    assert health["backups"] == "No remote is configured"
    assert "do not survive" in health["local-snapshots"]
    assert "no remote" in cluster.refusal("create-backup")


def test_latest_does_not_empty_a_new_cluster(cluster: Cluster):
    cluster.shell(cluster.leader(), "systemctl kill --signal=STOP etcd-keeper")
    try:
        cluster.put("first", "data")
        assert "holds no keys" in cluster.refusal("restore", time="latest")
    finally:
        cluster.shell(cluster.leader(), "systemctl kill --signal=CONT etcd-keeper")


def test_deleted_and_compacted_key_comes_back(cluster: Cluster):
    leader = cluster.leader()
    cluster.put("precious", "still here")
    taken = snapshots.take(cluster, leader)
    cluster.etcdctl(leader, "del precious")
    cluster.run("compact")
    past = cluster.etcdctl(leader, f"get precious --rev={taken['revision']} 2>&1", ok=False)
    assert "compacted" in past
    revision = int(cluster.run("undelete", leader, prefix="precious").results["revision"])
    cluster.run("undelete", leader, revision=revision, prefix="precious", confirm=True)
    assert cluster.get("precious") == "still here"
    assert taken["id"] in cluster.shell(leader, f"etcd-admin backup verify {taken['id']}")

    cluster.put("precious", "overwritten")
    snapshots.restore_and_expect(cluster, "precious", "still here", backup_id=taken["id"])
    newest, previous = snapshots.await_count(cluster, leader, 2)
    assert previous["id"] == taken["id"] and newest["generation"] == taken["generation"] + 1
    assert newest["id"] in cluster.shell(leader, "etcd-admin backup list")


def test_restore_takes_another_units_snapshot(cluster: Cluster):
    other = min(cluster.units().keys() - {cluster.leader()})
    cluster.put("precious", "on another unit")
    taken = snapshots.take(cluster, other)
    cluster.put("precious", "overwritten")
    eventually(lambda: taken["id"] in str(cluster.run("list-backups").results), timeout=60)
    snapshots.restore_and_expect(cluster, "precious", "on another unit", backup_id=taken["id"])
    eventually(lambda: "inactive" in cluster.shell(other, "systemctl is-active etcd-share || :"))
