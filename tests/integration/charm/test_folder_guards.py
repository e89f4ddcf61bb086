"""A drill leaves production's folder alone, and a folder that is left or emptied says so.

The tests continue each other, in order.
"""

import time

import bucket
import pytest
from cluster_under_test import Cluster, eventually
from stored_backups import STORE, list_files, list_segments

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

FIRST, SECOND = f"{bucket.FOLDER}/production", f"{bucket.FOLDER}/moved"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    _, address = bucket.serve(juju)
    for app, interval in (("etcd", "24h"), ("drill", "off")):
        juju.deploy(etcd_charm, app, config={"backup-interval": interval})
        bucket.use(juju, address, app)
    juju.config("etcd", {"cluster-name": "production"})
    made = Cluster(juju).wait_healthy(1)
    made.put("key", "value")
    eventually(lambda: list_files(made, FIRST, "*.db*"), every=3)
    made.run("create-backup")
    return made


@pytest.fixture(scope="module")
def drill(cluster) -> Cluster:
    made = Cluster(cluster.juju, "drill").wait_healthy(1)
    cluster.juju.config("drill", {"cluster-name": "production"})
    keeper = "cat /etc/etcd/keeper.json"
    eventually(lambda: '"production"' in made.shell(made.leader(), keeper))
    return made


def delete(cluster: Cluster, path: str) -> None:
    """Delete objects. The server is restarted, because it caches its listings."""
    cluster.shell(STORE, f"rm -r {path} && systemctl restart s3")


def test_drill_cannot_take_the_folder(cluster: Cluster, drill: Cluster):
    owner = list_files(cluster, FIRST, "owner*")
    preview = drill.run("restore", time="latest", dry_run=True).results
    assert "only reads" in str(preview) and "take-over" not in str(preview)
    drill.run("restore", time="latest", wait=300)
    eventually(lambda: drill.get("key") == "value", 240)
    drill.wait_healthy(1)
    for params in ({}, {"take_over": True}, {"take_over": True, "stop_owner": True}):
        assert "backups are off" in drill.refusal("create-backup", **params)
    assert list_files(cluster, FIRST, "owner*") == owner


def test_running_owner_is_not_stopped_without_a_confirmation(cluster: Cluster, drill: Cluster):
    owner = list_files(cluster, FIRST, "owner*")
    backups = list_files(cluster, FIRST, "*.db*")
    cluster.juju.config("drill", {"backup-interval": "24h"})
    drill.put("unsaved", "from the drill")
    assert "take-over" not in drill.says(drill.leader(), "belongs to")
    assert "stop-owner" in drill.refusal("create-backup", take_over=True)
    assert list_files(cluster, FIRST, "owner*") == owner
    assert list_files(cluster, FIRST, "*.db*") == backups
    assert len({name.partition("/")[0] for name in list_segments(cluster, FIRST)}) == 1
    cluster.juju.config("drill", {"backup-interval": "off"})
    drill.wait_healthy(1)


def test_folder_that_was_left_names_the_new_one(cluster: Cluster, drill: Cluster):
    cluster.juju.config("etcd", {"cluster-name": "moved"})
    eventually(lambda: list_files(cluster, SECOND, "*Z-g*.json"), every=3)
    assert "cluster-name=moved" in drill.refusal("restore", time="latest")
    assert "continue in the folder moved" in str(drill.run("list-backups").results)


def test_removed_drill_leaves_a_folder_without_an_owner_alone(cluster: Cluster, drill: Cluster):
    delete(cluster, f"{FIRST}/snapshots/owner.json")
    drill.put("key", "from the drill")
    before = list_files(cluster, f"{FIRST}/snapshots")
    cluster.juju.remove_application("drill")
    eventually(lambda: "drill" not in cluster.juju.status().apps, 240)
    assert list_files(cluster, f"{FIRST}/snapshots") == before


def test_deleted_backups_are_reported_until_accepted(cluster: Cluster):
    unit = cluster.leader()
    delete(cluster, SECOND)
    began = time.monotonic()
    print(cluster.says(unit, "vanished"), f"after {time.monotonic() - began:.0f} s")
    assert "vanished" in str(cluster.run("health").results)
    cluster.run("create-backup", start_over=True)
    eventually(lambda: "vanished" not in cluster.units()[unit].workload_status.message, 240)
    assert cluster.failed_hooks() == []
