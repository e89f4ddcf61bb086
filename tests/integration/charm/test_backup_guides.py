"""The guide to backups and the table of recoveries work as they are written.

The tests continue each other, in order. `test_standby.py` runs the table's `promote`.
"""

import json

import bucket
import pytest
from cluster_under_test import Cluster
from reader import Shell, find_preview, follow, provide_bucket
from stored_backups import assert_encrypted

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

GUIDE = "how-to/backups.md"


@pytest.fixture(scope="module")
def shell(juju, etcd_charm, tmp_path_factory) -> Shell:
    """A shell with the guide's rclone.conf, which points at a bucket in the model."""
    home = tmp_path_factory.mktemp("reader")
    provide_bucket(juju, GUIDE, home)
    return Shell(juju, home, etcd_charm)


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, shell) -> Cluster:
    juju.deploy(etcd_charm, "etcd", num_units=3)
    return Cluster(juju).wait_healthy(3)


def test_backup_guide_ends_with_a_harmless_drill(cluster: Cluster, shell: Shell):
    cluster.put("/app/config", "first")
    follow(GUIDE, shell, cluster)
    follow("how-to/encrypt-backups.md", shell, cluster, "Decrypt a backup without the charm")
    owner = shell.run("rclone cat --include owner.json :crypt:")
    assert json.loads(owner)["application"] == "etcd"
    assert cluster.wait_healthy(3).get("/app/config") == "first"


def test_undelete_preview_finds_deleted_key(cluster: Cluster, shell: Shell):
    cluster.put("/app/deleted", "lost")
    cluster.etcdctl(cluster.leader(), "del /app/deleted")
    output = shell.run(find_preview("undelete prefix=/app/"))
    assert "/app/deleted" in output
    assert "confirm=true" in output
    assert cluster.get("/app/deleted") == ""


def test_restore_preview_accepts_revision_before_overwrite(cluster: Cluster, shell: Shell):
    response = cluster.etcdctl(cluster.leader(), "put /app/config second -w json")
    revision = json.loads(response)["header"]["revision"]
    shell.repeat("juju run etcd/leader history prefix=/app/config", rf"\| {revision} +\|")
    command = find_preview("restore revision=N").replace("=N", f"={revision - 1}")
    assert f'revision: "{revision - 1}"' in shell.run(command)
    assert cluster.get("/app/config") == "second"


def test_recover_preview_chooses_the_survivor(cluster: Cluster, shell: Shell):
    survivor = cluster.leader()
    lost = [unit for unit in cluster.units() if unit != survivor]
    cluster.kill(*lost)
    shell.repeat(find_preview("recover"), rf"(?s)data of {survivor},.*recover confirm=true")
    cluster.start(*lost)
    assert cluster.wait_healthy(3).get("/app/config") == "second"


def test_total_loss_guide_restores_archived_write(cluster: Cluster, shell: Shell):
    cluster.lose_every_machine()
    cluster.says(min(cluster.units()), "No unit has the cluster's data", 400)
    shell.repeat(find_preview("restore time=latest"), r"with\s+every\s+write\s+up\s+to")
    follow("how-to/recover-total-loss.md", shell, cluster, "Restore")
    assert cluster.wait_healthy(3, timeout=420).get("/app/config") == "second"
    assert_encrypted(cluster, f"{bucket.ROOT}/my-bucket")
