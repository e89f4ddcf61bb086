"""Neither a restore nor a redeployment expires the backups that the operator may still need."""

import bucket
import pytest
from cluster_under_test import Cluster, eventually
from stored_backups import list_files, read_revision, restore

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

# The archive would keep some backups for its own sake.
FREQUENT = {"backup-interval": "10s", "archive": False}


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    _, address = bucket.serve(juju)
    retention = "daily=7 weekly=4 monthly=12"
    juju.deploy(etcd_charm, "etcd", config={**FREQUENT, "backup-retention": retention})
    bucket.use(juju, address)
    return Cluster(juju).wait_healthy(1)


def list_ids(cluster: Cluster) -> set[str]:
    found = list_files(cluster, f"{bucket.FOLDER}/*/etcd/snapshots", "*Z-g*-r*.json")
    return {each.partition(".json")[0] for each in found}


def back_up(cluster: Cluster) -> str:
    """Write a key, and return the ID of the scheduled backup that has it."""
    cluster.put("key", "x")
    revision = read_revision(cluster)

    def find() -> list[str]:
        return [each for each in list_ids(cluster) if int(each.split("-")[2][1:]) >= revision]

    eventually(find, every=3)
    return max(find())


def test_restore_keeps_the_replaced_and_the_requested_backups(cluster: Cluster):
    back_up(cluster)
    requested = cluster.run("create-backup", wait=180).results["backup"]["id"]
    back_up(cluster)
    good = back_up(cluster)
    restore(cluster, backup_id=good)
    cluster.wait_healthy(1)

    expiring = back_up(cluster)
    eventually(lambda: back_up(cluster) and expiring not in list_ids(cluster))

    assert list_ids(cluster) >= {requested, good}


def test_heir_keeps_the_retention_of_its_predecessor(cluster: Cluster, juju, etcd_charm):
    juju.config("etcd", {"backup-retention": "last=50"})
    cluster.wait_healthy(1)
    back_up(cluster)
    back_up(cluster)
    remote = {key: juju.config("etcd")[key] for key in ("rclone-config", "backup-remote")}
    juju.remove_application("etcd")
    eventually(lambda: "etcd" not in juju.status().apps, 300)
    inherited = list_ids(cluster)

    juju.deploy(etcd_charm, "etcd", config={**FREQUENT, "backup-retention": "last=1"})
    unit = cluster.wait_healthy(1).leader()
    juju.grant_secret(remote["rclone-config"], "etcd")
    juju.config("etcd", remote)
    cluster.says(unit, "restore time=latest")
    restore(cluster, time="latest")
    cluster.wait_healthy(1, timeout=400)
    own = {back_up(cluster) for _ in range(4)}

    assert list_ids(cluster) >= inherited | own
    assert "previous owner (last=50)" in str(cluster.run("list-backups").results)
