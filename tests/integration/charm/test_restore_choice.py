"""`restore` stops before it loses data, and damage costs only the data that depends on it."""

import json
import re
import shlex

import bucket
import pytest
import snapshots
import stored_backups
from cluster_under_test import Cluster, eventually
from stored_backups import STORE

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

FOLDER = f"{bucket.FOLDER}/choice"


@pytest.fixture(scope="module")
def address(juju) -> str:
    return bucket.serve(juju)[1]


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, address) -> Cluster:
    """One unit without a remote."""
    juju.deploy(etcd_charm, "etcd", config={"archive-interval": "2s"})
    return Cluster(juju).wait_healthy(1)


def write(cluster: Cluster, key: str) -> None:
    """Write a key, and wait until it is archived."""
    cluster.put(key, "x")
    revision = stored_backups.read_revision(cluster)
    read = "cat /var/lib/etcd-keeper/archive.json 2>/dev/null || echo {}"
    leader = cluster.leader()
    eventually(lambda: json.loads(cluster.shell(leader, read)).get("stored", 0) >= revision, 180)


def damage(cluster: Cluster, path: str) -> None:
    cluster.shell(STORE, f"printf damage | dd of={path} bs=1 seek=40 conv=notrunc status=none")


def follow(cluster: Cluster, command: str) -> dict:
    words = shlex.split(command)[1:]
    (task,) = json.loads(cluster.juju.cli(*words, "--format=json")).values()
    return task["results"]


def await_verified(cluster: Cluster) -> None:
    """Wait until the running cluster has a verified backup."""
    revision = stored_backups.read_revision(cluster)

    def is_verified() -> bool:
        listed = json.loads(cluster.run("list-backups", format="json").results["backups"])
        stored = (each for each in listed if not each.get("local") and each["proven-at"])
        return any(revision - each["revision"] < 1000 for each in stored)

    eventually(is_verified, 240, every=5)


def test_empty_file_does_not_empty_the_cluster(cluster: Cluster):
    empty = snapshots.await_count(cluster, cluster.leader())[0]["path"]
    cluster.shell(cluster.leader(), f"cp {empty} /root/empty")
    cluster.put("/before", "x")
    message = cluster.refusal("restore", path="/root/empty")
    assert "holds no keys" in message
    assert "allow-empty=true" in follow(cluster, re.findall("`(.*?)`", message)[-1])["run"]
    assert cluster.get("/before") == "x"


def test_latest_backup_stops_and_its_advice_keeps_the_archive(cluster: Cluster, address: str):
    cluster.juju.config("etcd", {"cluster-name": "choice"})
    bucket.use(cluster.juju, address)
    write(cluster, "/first")
    await_verified(cluster)
    cluster.put("/second", "x")
    newer = cluster.run("create-backup", wait=180).results["backup"]["id"]
    cluster.run("verify-backup", wait=180, backup_id=newer)
    write(cluster, "/archived")

    message = cluster.refusal("restore", backup_id="latest")
    print(message)
    previews = [follow(cluster, each) for each in re.findall("`(.*?)`", message)]
    assert int(previews[0]["revision"]) > int(previews[1]["revision"])
    assert {each["backup-id"] for each in previews} == {newer}

    # The unit finds the backup damaged, so the next restore starts from the previous one.
    damage(cluster, f"$(ls {FOLDER}/snapshots/{newer}.db*)")
    follow(cluster, previews[0]["run"])
    print(cluster.says(cluster.leader(), "was cancelled"))
    assert stored_backups.restore(cluster, time="latest")["backup-id"] != newer
    cluster.wait_healthy(1)
    assert cluster.get("/second") == cluster.get("/archived") == "x"


def test_recovery_keeps_the_archive_up_to_a_damaged_last_segment(cluster: Cluster):
    cluster.juju.config("etcd", {"recover-total-loss": True})
    await_verified(cluster)
    write(cluster, "/kept")
    write(cluster, "/damaged")
    revision = stored_backups.read_revision(cluster)
    segments = stored_backups.list_segments(cluster, FOLDER)
    (last,) = (each for each in segments if f"/{revision:016}-{revision:016}-" in each)
    damage(cluster, f"{FOLDER}/archive/{last}")

    cluster.lose_every_machine()

    cluster.wait_healthy(1, timeout=420)
    assert (cluster.get("/kept"), cluster.get("/damaged")) == ("x", "")
    assert cluster.failed_hooks() == []
