"""The commands in the status bring the newest data back, after a total loss and after a revert."""

import json
import re
import shlex

import bucket
import pytest
from cluster_under_test import ETCDCTL, Cluster, eventually

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

KEYS = 20
STATE = "var/lib/etcd/current var/lib/etcd-keeper"
STOP, START = "systemctl stop etcd-keeper etcd", "systemctl start etcd etcd-keeper"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """One unit that has a backup in a bucket, and archives its changes."""
    _, address = bucket.serve(juju)
    config = {"archive": True, "archive-interval": "2s", "backup-interval": "24h"}
    juju.deploy(etcd_charm, "etcd", config={**config, "backup-retention": "last=2"})
    bucket.use(juju, address)
    return Cluster(juju).wait_healthy(1)


def write(cluster: Cluster, prefix: str, count: int = KEYS) -> None:
    put = f"{ETCDCTL} --endpoints=https://127.0.0.1:2379 put {prefix}$n x"
    cluster.shell(cluster.leader(), f"for n in $(seq {count}); do {put} || exit 1; done")


def count_keys(cluster: Cluster, prefix: str) -> int:
    return len(cluster.etcdctl(cluster.leader(), f"get --prefix --keys-only {prefix}").split())


def await_archive(cluster: Cluster) -> None:
    unit = cluster.leader()
    revision = cluster.status(unit)["header"]["revision"]
    read = "cat /var/lib/etcd-keeper/archive.json"
    eventually(lambda: json.loads(cluster.shell(unit, read))["stored"] >= revision, every=3)


def await_local_snapshot(cluster: Cluster) -> None:
    unit = cluster.leader()
    revision = cluster.status(unit)["header"]["revision"]
    cluster.juju.config("etcd", {"local-snapshot-interval": "30s"})

    def find_newest() -> int:
        names = cluster.shell(unit, "find /var/lib/etcd -path '*/local-snapshots/*'")
        return max(map(int, re.findall(r"-r(\d+)-", names)), default=0)

    eventually(lambda: find_newest() >= revision, every=5)


def preview_restore(cluster: Cluster, message: str) -> list[str]:
    """Run the dry run that a status names, and return the arguments of the command it prints."""
    (command,) = re.findall(r"`juju (run \S+ restore[^`]*)`", message)
    assert "dry-run=true" in command
    (task,) = json.loads(cluster.juju.cli(*command.split(), "--format=json")).values()
    assert task["status"] == "completed", task["message"]
    return shlex.split(task["results"]["run"])[1:]


def test_command_in_status_restores_every_archived_write(cluster):
    await_archive(cluster)
    write(cluster, "/archived/")
    await_archive(cluster)
    cluster.lose_every_machine()
    (unit,) = cluster.units()
    message = cluster.says(unit, "/leader restore", 400)
    stopped = cluster.refusal("restore", backup_id="latest")

    cluster.juju.cli(*preview_restore(cluster, message))

    assert count_keys(cluster.wait_healthy(1), "/archived/") == KEYS
    assert "time=latest" in stopped


def test_reverted_cluster_leaves_its_backups_alone_until_restored(cluster):
    unit = cluster.leader()
    await_archive(cluster)
    cluster.juju.exec(f"{STOP}; tar -C / -cf /root/disk.tar {STATE}; {START}", unit=unit)
    write(cluster, "/lost/")
    await_archive(cluster)
    revert = f"cd / && rm -r {STATE} && tar -xpf /root/disk.tar"
    cluster.juju.exec(f"{STOP}; {revert}; {START}", unit=unit)
    message = cluster.says(unit, "went back in time")

    write(cluster, "/fork/", 2 * KEYS)  # The cluster's revision passes that of the archive.
    cluster.shell(unit, "systemctl restart etcd-keeper")
    assert "went back in time" in cluster.refusal("create-backup")
    health = cluster.run("health").results
    assert "went back in time" in health["backups"] and "at most" not in health["abstract"]

    await_local_snapshot(cluster)
    restore = preview_restore(cluster, message)
    assert count_keys(cluster, "/fork/") == 2 * KEYS
    cluster.juju.cli(*restore)
    cluster.wait_healthy(1)
    assert (count_keys(cluster, "/lost/"), count_keys(cluster, "/fork/")) == (KEYS, 0)
    await_archive(cluster)
    assert cluster.failed_hooks() == []
