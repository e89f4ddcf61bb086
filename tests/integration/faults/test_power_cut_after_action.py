"""Whatever an action has reported as stored survives a power cut just after the action."""

import json

import pytest
from cluster_under_test import Cluster, eventually

pytestmark = [pytest.mark.minijuju, pytest.mark.timeout(1500)]
UNIT = "etcd/0"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """One unit whose backups go to a folder on its own disk."""
    juju.deploy(etcd_charm, "etcd", config={"backup-interval": "1d"})
    secret = juju.add_secret("rclone", {"rclone-conf": "[disk]\ntype = local\n"})
    juju.grant_secret(secret, "etcd")
    juju.config("etcd", {"rclone-config": str(secret), "backup-remote": "disk:/srv/backups"})
    made = Cluster(juju).wait_healthy(1)
    made.put("key", "value")
    return made


def cut_power(cluster: Cluster) -> None:
    cluster.kill(UNIT)
    cluster.start(UNIT)
    eventually(lambda: cluster.serves(UNIT))


def check_file_survives(cluster: Cluster, path: str) -> None:
    before = cluster.shell(UNIT, f"test -s {path} && sha256sum {path}")
    cut_power(cluster)
    assert cluster.shell(UNIT, f"sha256sum {path}") == before


def test_backup_and_its_pin_in_a_local_folder(cluster: Cluster):
    backup = cluster.run("create-backup", UNIT).results["backup"]["id"]
    cut_power(cluster)
    cluster.run("verify-backup", UNIT, backup_id=backup)
    cluster.run("pin-backup", UNIT, backup_id=backup, label="before-the-cut")
    cut_power(cluster)
    assert "before-the-cut" in json.dumps(cluster.run("list-backups", UNIT).results)


@pytest.mark.parametrize("action", ["snapshot", "generate-client-certificates"])
def test_file_to_copy(cluster: Cluster, action: str):
    options = {} if action == "snapshot" else {"common_name": "client"}
    source = cluster.run(action, UNIT, **options).results["copy"]["cmd"].split()[2]
    check_file_survives(cluster, source.partition(":")[2])


def test_report(cluster: Cluster):
    check_file_survives(cluster, cluster.run("report", UNIT).results["path"])


def test_saved_differences(cluster: Cluster):
    snapshot = cluster.run("snapshot", UNIT).results["snapshot"]["path"]
    cluster.put("key", "another value")
    cluster.run("diff-backup", UNIT, path=snapshot, save_to="/root/differences")
    check_file_survives(cluster, "/root/differences")
