"""The second remote alone is enough once the first bucket is deleted.

The tests continue each other.
"""

import archives
import bucket
import protection
import pytest
import stored_backups
from cluster_under_test import Cluster, eventually
from stored_backups import STORE

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    _, address = bucket.serve(juju)
    config = {"cluster-name": "production", "archive-interval": "2s"}
    juju.deploy(etcd_charm, "etcd", config=config)
    juju.cli("add-machine")  # It boots while the cluster starts.
    bucket.use(juju, address)
    juju.config("etcd", {"backup-copy-remote": "vault:copies"})
    return Cluster(juju).wait_healthy(1)


@pytest.fixture(scope="module")
def export(cluster: Cluster) -> str:
    return cluster.juju.add_secret("export", protection.save_export(cluster))


@pytest.fixture(scope="module")
def copied(cluster: Cluster, export: str) -> str:
    """Have a backup copied, then delete the first bucket. Return the backup's ID."""
    cluster.put("/kept", "yes")
    backup = cluster.run("create-backup").results["backup"]["id"]
    cluster.run("verify-backup", backup_id=backup)
    manifest = f"{backup}.json"
    eventually(lambda: stored_backups.list_files(cluster, stored_backups.COPIES, manifest), 60, 3)
    # The server caches its folders.
    cluster.shell(STORE, f"rm -r {bucket.FOLDER} && systemctl kill --signal=HUP s3")
    return backup


def test_backup_fails_and_does_not_create_the_bucket(cluster: Cluster, copied: str):
    assert "no such bucket" in cluster.refusal("create-backup")
    assert "backups" not in cluster.shell(STORE, f"ls {bucket.ROOT}")


def test_restore_reads_the_copy(cluster: Cluster, copied: str):
    cluster.put("/kept", "overwritten")
    stored_backups.restore(cluster, backup_id=copied)
    eventually(lambda: cluster.serves("etcd/0"), 60, 3)
    assert cluster.get("/kept") == "yes"
    assert cluster.failed_hooks() == []


def test_export_alone_recovers_from_the_copy(cluster: Cluster, export: str, copied, etcd_charm):
    juju = cluster.juju
    juju.deploy(etcd_charm, "heir", to="2", config={"standby-of": export})
    juju.grant_secret(export, "heir")
    heir = Cluster(juju, "heir")
    heir.says("heir/0", "`juju config heir backup-remote=vault:copies`", 60)
    juju.config("heir", {"backup-remote": "vault:copies"})
    heir.says("heir/0", "proven at", 60)
    # The previous test restored the primary, which can take no backup without its first bucket.
    restored = "the primary was restored or recovered, and has no backup of its new data yet"
    heir.says("heir/0", restored, 60)
    cluster.kill("etcd/0")
    eventually(lambda: heir.run("promote").results["obstacles"] == restored, 100, every=10)
    heir.run("promote", confirm=True, force=True)
    assert heir.wait_healthy(1).get("/kept") == "yes"
    # A write from before the archiver's start is only in the first backup, and not in `history`.
    eventually(lambda: archives.writers(heir), 40, every=3)
    protection.write_and_await_promise(heir, "/again")
    assert heir.failed_hooks() == []
