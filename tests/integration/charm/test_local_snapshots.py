"""The snapshots that three units take with no options at all."""

from __future__ import annotations

import json

from cluster_under_test import Cluster, eventually

UNITS = 3
FOLDER = "/var/lib/etcd/local-snapshots"


def await_snapshots(cluster: Cluster, unit: str, count: int = 1) -> list[dict]:
    def count_folders() -> int:
        return len(cluster.shell(unit, f"ls {FOLDER} 2>/dev/null || true").split())

    try:
        eventually(lambda: count_folders() >= count, timeout=240, every=3)
    finally:
        print(cluster.shell(unit, "journalctl -u etcd-keeper -n 30 --no-pager"))
    return json.loads(cluster.run("list-backups", unit, format="json").results["backups"])


def test_every_unit_takes_a_private_snapshot(cluster: Cluster):
    first = [await_snapshots(cluster, unit)[0] for unit in cluster.units()]
    assert all(each["local"] for each in first)
    assert len({each["taken-at"] for each in first}) == UNITS
    exposed = cluster.everywhere(f"find {FOLDER} -perm /077 -o ! -user root")
    assert not "".join(exposed.values()).strip()


def test_local_snapshots_are_not_remote_backups(cluster: Cluster):
    health = cluster.run("health").results
    assert "Backups are off" in health["backups"]
    assert "do not survive" in health["local-snapshots"]
    assert "no remote" in cluster.refusal("create-backup")


def test_deleted_and_compacted_key_comes_back(cluster: Cluster):
    leader = cluster.leader()
    cluster.put("precious", "still here")
    # A unit without snapshots takes one at once, which saves waiting for the schedule.
    cluster.shell(leader, f"rm -r {FOLDER}")
    (taken,) = await_snapshots(cluster, leader)
    cluster.etcdctl(leader, "del precious")
    cluster.run("compact")
    past = cluster.etcdctl(leader, f"get precious --rev={taken['revision']} 2>&1", ok=False)
    assert "compacted" in past

    preview = cluster.run("restore", leader, backup_id="latest", dry_run=True).results
    assert preview["backup-id"] == taken["id"]
    cluster.run("restore", leader, backup_id=taken["id"])
    eventually(
        lambda: "still here" in cluster.etcdctl(leader, "get precious 2>&1", ok=False), timeout=400
    )
    cluster.wait_healthy(UNITS)
    assert {cluster.get("precious", unit) for unit in cluster.units()} == {"still here"}
    newest, previous = await_snapshots(cluster, leader, 2)
    assert previous == taken and newest["generation"] == taken["generation"] + 1
    assert newest["id"] in cluster.shell(leader, "etcd-admin backup list")
