"""A refresh from 1.3 changes no value in force, and several mistakes at once stop no rescue."""

import json

import bucket
import pytest
import released_charms
from cluster_under_test import Cluster, eventually

RELEASE_1_3 = "f747e0ea"
IN_FORCE = {
    "backup-interval": "86400",
    "backup-retention": "count=30",
    "auto-compaction-retention": "24",
    "local-snapshot-interval": "600",  # Release 1.3 read this as seconds. It is now ambiguous.
    "cluster-name": "production",
}
MISTAKES = {
    "log-level": "loud",
    "extra-settings": "max-learners=0",
    "election-timeout": 100,
    "cluster-name": "pro duction",
    "backup-remote": "vault:copies",
}


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    _, address = bucket.serve(juju)
    config = bucket.CONFIG.format(address=address, port=bucket.PORT)
    secret = juju.add_secret("rclone", {"rclone-conf": config.replace("provider", "Provider")})
    juju.deploy(
        released_charms.pack(RELEASE_1_3, etcd_charm), "etcd", num_units=3, config=IN_FORCE
    )
    juju.grant_secret(secret, "etcd")
    juju.config("etcd", {"rclone-config": str(secret), "backup-remote": "vault:backups"})
    return Cluster(juju).wait_healthy(3, 900)


def read_keeper_config(cluster: Cluster, unit: str) -> dict:
    return json.loads(cluster.shell(unit, "cat /etc/etcd/keeper.json"))["config"]


def test_refresh_keeps_every_meaning(cluster: Cluster, etcd_charm):
    cluster.put("written", "before the refresh")
    released_charms.start_refresh(cluster, etcd_charm, 600)
    for unit in cluster.units():
        message = cluster.says(unit, "local-snapshot-interval='600s' applies", 900)
        assert "more, run" not in message
        config = read_keeper_config(cluster, unit)
        assert (config["interval"], config["local_snapshot_interval"]) == (86400, 600)
        assert (config["retention"], config["archive_interval"]) == ("last=30", 10)


def test_rescue_works_beside_several_mistakes(cluster: Cluster):
    cluster.juju.config("etcd", MISTAKES | {"certificate-extra-sans": "new.example.com"})
    for unit in cluster.units():
        cluster.says(unit, "for 4 more, run", 600)
        assert read_keeper_config(cluster, unit)["folder"] == "production"
    leader = cluster.leader()
    names = f"echo | openssl s_client -connect {cluster.address(leader)}:2379 2>/dev/null"
    names += " | openssl x509 -noout -text"
    eventually(lambda: "new.example.com" in cluster.shell(leader, names, ok=False))

    listed = cluster.run("health").results["advisories"]
    assert all(name in listed for name in MISTAKES.keys() - {"backup-remote"})
    assert "Backups still go to the previous remote" in listed
    assert cluster.run("snapshot").results and cluster.run("report").results
    backup = cluster.run("create-backup").results["backup"]["id"]
    assert backup in str(cluster.run("list-backups").results)
    cluster.etcdctl(leader, "del written")
    cluster.run("undelete", prefix="written", confirm=True)
    assert cluster.get("written") == "before the refresh"

    cluster.put("written", "after the backup")
    cluster.run("restore", backup_id=backup, wait=600)
    eventually(lambda: cluster.get("written") == "before the refresh", timeout=600, every=3)
    assert not cluster.juju.ssh("0", f"ls {bucket.ROOT}/copies").split()


def test_corrections_clear_the_status(cluster: Cluster):
    correct = {"backup-remote": "vault:backups", "cluster-name": "production"}
    reset = [*MISTAKES.keys() - correct.keys(), "local-snapshot-interval"]
    cluster.juju.config("etcd", correct, reset=reset)
    cluster.wait_healthy(3, 600)
    assert cluster.failed_hooks() == []
