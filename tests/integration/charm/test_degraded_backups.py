"""Backups of release 1.3 stay right after a refresh, while a member is dead and units are paused.

The cluster has a second remote and authentication. The tests continue each other.
"""

import re

import archives
import bucket
import protection
import pytest
import released_charms
import stored_backups
from cluster_under_test import Cluster, eventually
from protection import await_advisory, list_backups, write_and_await_promise
from stored_backups import COPIES, STORE

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

RELEASE_1_3 = "f747e0ea"
FOLDER = f"{bucket.FOLDER}/production"
ENCRYPTED_SINCE = "/root/encrypted-since"
OPTIONS = {
    "cluster-name": "production",
    "archive": True,
    "archive-interval": "2s",
    "authentication": True,
}


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    _, address = bucket.serve(juju)
    juju.deploy(released_charms.pack(RELEASE_1_3, etcd_charm), "etcd", num_units=3, config=OPTIONS)
    bucket.use(juju, address)
    juju.config("etcd", {"backup-copy-remote": "vault:copies"})
    made = Cluster(juju).wait_healthy(3, 300)
    made.put("/kept", "from 1.3")
    eventually(lambda: stored_backups.list_files(made, COPIES, "*.db*"), 60, every=3)
    made.run("export-credentials")
    released_charms.refresh(made, etcd_charm)
    return made


@pytest.fixture(scope="module")
def dead(cluster: Cluster) -> str:
    """Kill the unit that archives, and return it."""
    unit = archives.goes_on(cluster)
    cluster.kill(unit)
    eventually(lambda: any(v.leader for k, v in cluster.units().items() if k != unit), 60)
    cluster.juju.config("etcd", {"paused": True, "archive-retention": "a while"})
    return unit


def has_compared_backup(cluster: Cluster, revision: int) -> bool:
    return any(each["revision"] >= revision and each["compared"] for each in list_backups(cluster))


def test_archive_of_the_earlier_release_is_promised(cluster: Cluster):
    write_and_await_promise(cluster, "/refreshed", *cluster.units())
    await_advisory(cluster, "the export is from an earlier release")
    protection.save_export(cluster)
    await_advisory(cluster, "export-credentials", is_shown=False)


def test_survivors_keep_the_promise(cluster: Cluster, dead: str):
    await_advisory(cluster, "no backup expires")
    write_and_await_promise(cluster, "/one-dead", *cluster.units().keys() - {dead})
    assert "export-credentials" not in protection.read_advisories(cluster)


def test_first_passphrase_takes_a_compared_backup(cluster: Cluster, dead: str):
    revision = stored_backups.read_revision(cluster)
    secret = cluster.juju.add_secret("passphrase", {"passphrase": "the first passphrase"})
    cluster.juju.grant_secret(secret, "etcd")
    cluster.juju.config("etcd", {"backup-passphrase": secret})
    await_advisory(cluster, "the export lacks the new passphrase")
    for folder in (FOLDER, COPIES):
        eventually(lambda at=folder: stored_backups.list_files(cluster, at, "*.db*.bin"), 40, 3)
    assert has_compared_backup(cluster, revision)
    cluster.shell(STORE, f"touch {ENCRYPTED_SINCE}")
    protection.save_export(cluster)
    await_advisory(cluster, "export-credentials", is_shown=False)


def test_hole_in_the_encrypted_archive_is_closed(cluster: Cluster, dead: str):
    lost = write_and_await_promise(cluster, "/lost")
    write_and_await_promise(cluster, "/after")
    for name in stored_backups.list_segments(cluster, FOLDER):
        found = re.search(r"/(\d+)-(\d+)-.*\.seg\.bin$", name)
        if found and int(found[1]) <= lost <= int(found[2]):
            bucket.delete(cluster.juju, f"production/archive/{name}")
    protection.read_risk(cluster, cluster.leader())  # This has the keeper check at once.
    eventually(lambda: has_compared_backup(cluster, lost), 60, every=5)
    write_and_await_promise(cluster, "/closed")


def test_returning_unit_stores_nothing_in_clear_text(cluster: Cluster, dead: str):
    """Its keeper starts with the settings from before the passphrase."""
    cluster.start(dead)
    cluster.juju.config("etcd", reset=["paused", "archive-retention"])
    cluster.wait_healthy(3, 100)
    write_and_await_promise(cluster, "/returned", *cluster.units())
    for folder in (FOLDER, COPIES):
        stored_backups.assert_encrypted(cluster, folder, newer=ENCRYPTED_SINCE)


def test_newest_data_includes_a_change_to_the_users(cluster: Cluster):
    cluster.etcdctl(cluster.leader(), "user add latecomer --no-password")
    stored_backups.restore(cluster, time="latest")
    cluster.wait_healthy(3, 100)
    assert "latecomer" in cluster.etcdctl(cluster.leader(), "user list")
    assert [cluster.get(key) for key in ("/kept", "/lost")] == ["from 1.3", "written"]
    assert len(cluster.hashes()) == 1
    assert cluster.failed_hooks() == []
