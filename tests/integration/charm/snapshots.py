"""Wait for a unit's local snapshots, and restore them."""

import json

from cluster_under_test import Cluster, eventually

FOLDER = "/var/lib/etcd/local-snapshots"


def await_count(cluster: Cluster, unit: str, count: int = 1) -> list[dict]:
    def count_folders() -> int:
        return len(cluster.shell(unit, f"ls {FOLDER} 2>/dev/null || true").split())

    try:
        eventually(lambda: count_folders() >= count, timeout=240, every=3)
    finally:
        print(cluster.shell(unit, "journalctl -u etcd-keeper -n 30 --no-pager"))
    listed = json.loads(cluster.run("list-backups", unit, format="json").results["backups"])
    return [each for each in listed if each.get("unit", unit) == unit]


def take(cluster: Cluster, unit: str) -> dict:
    """Return a new snapshot. A unit without any takes one without waiting for the schedule."""
    await_count(cluster, unit)
    cluster.shell(unit, f"rm -r {FOLDER}")
    return await_count(cluster, unit)[0]


def restore_and_expect(cluster: Cluster, key: str, value: str, **source) -> None:
    leader, units = cluster.leader(), cluster.units()
    cluster.run("restore", leader, **source)
    eventually(lambda: value in cluster.etcdctl(leader, f"get {key} 2>&1", ok=False), timeout=400)
    cluster.wait_healthy(len(units))
    assert {cluster.get(key, unit) for unit in units} == {value}
