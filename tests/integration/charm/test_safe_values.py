"""The archive runs by default, a slip deletes nothing, and a folder may have any name."""

import itertools
import json
import shlex

import archives
import pytest
import snapshots
from cluster_under_test import Cluster, eventually

UNIT = "etcd/0"
FOLDER = "/srv/Bob's backups"
# The keeper prunes the archive when it starts, and then only hourly.
PRUNE_NOW = "systemctl restart etcd-keeper"
WRITES = itertools.count()


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    juju.deploy(etcd_charm, "etcd", config={"local-snapshot-interval": "10s"})
    return Cluster(juju).wait_healthy(1)


def read_keeper_config(cluster: Cluster) -> dict:
    return json.loads(cluster.shell(UNIT, "cat /etc/etcd/keeper.json"))["config"]


def write_and_list(cluster: Cluster, command: str) -> set[str]:
    """Change a key, so that the next backup is not skipped, and return a command's lines."""
    cluster.put("key", str(next(WRITES)))
    return set(cluster.shell(UNIT, f"{command} 2>/dev/null || true").splitlines())


def await_plain_status(cluster: Cluster) -> None:
    healthy = "Healthy with 1 known peers"
    eventually(lambda: cluster.units()[UNIT].workload_status.message == healthy)


def test_slip_keeps_the_interval_and_every_local_snapshot(cluster):
    def list_snapshots() -> set[str]:
        return write_and_list(cluster, f"ls {snapshots.FOLDER}")

    await_plain_status(cluster)
    cluster.juju.config("etcd", {"local-snapshot-interval": "24"})
    print(cluster.says(UNIT, "24h for hours"))
    assert cluster.units()[UNIT].workload_status.current == "blocked"
    assert read_keeper_config(cluster)["local_snapshot_interval"] == 10
    eventually(lambda: len(list_snapshots()) >= 7, timeout=240, every=3)
    cluster.juju.config("etcd", {"local-snapshot-interval": "10s"})
    eventually(lambda: len(list_snapshots()) == 5, every=3)


def test_archive_runs_by_default_in_a_folder_with_a_space_and_an_apostrophe(cluster):
    cluster.shell(UNIT, f"mkdir {shlex.quote(FOLDER)}")
    options = {"backup-remote": FOLDER, "backup-interval": "15s"}
    cluster.juju.config("etcd", options, reset="local-snapshot-interval")
    archives.goes_on(cluster)
    cluster.put("archived", "yes")
    eventually(lambda: "archived" in str(cluster.run("history").results), every=3)
    await_plain_status(cluster)


def test_slip_keeps_the_interval_and_everything_on_the_remote(cluster):
    def find(*arguments: str) -> set[str]:
        return write_and_list(cluster, shlex.join(("find", FOLDER, "-type", "f", *arguments)))

    def list_backups() -> set[str]:
        return find("-name", "2*.json")

    backups = eventually(lambda: len(found := list_backups()) >= 2 and found, every=3)
    segments = find("-name", "*.seg")
    assert segments
    short = {"backup-retention": "last=1", "archive-retention": "1s"}
    cluster.juju.config("etcd", {"backup-interval": "24", **short})
    print(cluster.says(UNIT, "24h for hours"))
    assert read_keeper_config(cluster)["interval"] == 15
    cluster.shell(UNIT, PRUNE_NOW)
    eventually(lambda: len(list_backups() - backups) >= 4, timeout=240, every=3)
    assert backups | segments <= find()

    cluster.juju.config("etcd", {"backup-interval": "15s"})
    eventually(lambda: read_keeper_config(cluster)["retention"] == "last=1")
    cluster.shell(UNIT, PRUNE_NOW)
    eventually(lambda: not (backups | segments) & find(), timeout=240, every=3)
    await_plain_status(cluster)
    assert cluster.failed_hooks() == []
