"""A restore also brings back users, passwords, leases and an active alarm."""

import json

import bucket
import pytest
from cluster_under_test import ETCDCTL, Cluster, eventually

UNITS = 3
LOOPBACK = "--endpoints=https://127.0.0.1:2379"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """Three units with a small quota, a backup bucket, and no backup schedule."""
    config = {"backup-interval": "0", "quota-backend-bytes": 64 * 1024**2}
    config["recover-nospace"] = False  # The alarm must stay active until the restore.
    _, address = bucket.serve(juju)
    juju.deploy(etcd_charm, "etcd", num_units=UNITS, config=config)
    bucket.use(juju, address)
    return Cluster(juju).wait_healthy(UNITS)


def restored(cluster: Cluster, **source: str) -> str:
    """Run a restore, wait until it has finished, and return the action's message."""
    results = cluster.run("restore", **source).results
    eventually(lambda: generations(cluster) == {results["generation"]}, timeout=420)
    cluster.wait_healthy(UNITS)
    return results["message"]


def generations(cluster: Cluster) -> set[str]:
    """Return the generation numbers in the units' stamps, with "" for a missing stamp."""
    command = "cat /var/lib/etcd/current/stamp.json 2>/dev/null || echo {}"
    stamps = [json.loads(cluster.shell(unit, command)) for unit in cluster.units()]
    return {str(stamp.get("generation", "")) for stamp in stamps}


def fill(cluster: Cluster, leader: str) -> None:
    """Write until the quota is used up."""
    cluster.shell(
        leader,
        "head -c 1000000 /dev/urandom | base64 -w0 > /tmp/value; for n in $(seq 60); do "
        f"{ETCDCTL} {LOOPBACK} put big/$n < /tmp/value "
        ">/dev/null 2>&1 || break; done",
    )


def test_restore_clears_alarm_and_keeps_leases(cluster: Cluster):
    leader = cluster.leader()
    lease = cluster.etcdctl(leader, "lease grant 3600").split()[1]
    cluster.etcdctl(leader, f"put leased yes --lease={lease}")
    fill(cluster, leader)
    assert "NOSPACE" in eventually(lambda: cluster.etcdctl(leader, "alarm list"))
    taken = cluster.run("snapshot", leader).results["snapshot"]
    backup = cluster.run("create-backup", wait=180).results["backup"]["id"]
    cluster.juju.config("etcd", {"quota-backend-bytes": 256 * 1024**2})
    for source in ({"backup_id": backup}, {"path": taken["path"]}):
        assert "active alarm" in restored(cluster, **source)
        cluster.put("writes", f"go on {source}")
        assert "go on" in cluster.get("writes")
        assert "remaining(3" in cluster.etcdctl(leader, f"lease timetolive {lease}")
        assert cluster.get("leased") == "yes"


def test_restore_brings_back_users_and_passwords(
    cluster: Cluster,
):
    leader = cluster.leader()
    cluster.etcdctl(leader, "del --prefix big/")
    for command in (
        "user add root:old-root",
        "user grant-role root root",
        "role add app",
        "role grant-permission app --prefix=true readwrite app/",
        "user add alice:old-alice",
        "user grant-role alice app",
        "auth enable",
    ):
        cluster.etcdctl(leader, command)
    cluster.wait_healthy(UNITS)
    assert "cluster is healthy" in cluster.run("health").results["summary"]
    backup = cluster.run("create-backup", wait=180).results["backup"]["id"]
    cluster.run("verify-backup", wait=180, backup_id=backup)

    cluster.etcdctl(leader, "user passwd root --interactive=false <<E\nnew-root\nE\n")
    cluster.etcdctl(leader, "user delete alice")
    cluster.etcdctl(leader, "put app/key after")
    message = restored(cluster, backup_id=backup)
    assert "users, passwords and roles" in message

    # etcd prefers a password to the name in the client certificate.
    as_alice = f"{ETCDCTL} {LOOPBACK} --user=alice:old-alice"
    assert "OK" in cluster.shell(leader, f"{as_alice} put app/key hers")
    assert "permission denied" in cluster.shell(leader, f"{as_alice} put other/key x", ok=False)
    assert cluster.get("app/key") == "hers"


def test_unit_added_during_restore_becomes_voter(
    cluster: Cluster,
):
    cluster.put("app/key", "lost again")
    cluster.juju.add_unit("etcd")
    cluster.run("restore", backup_id="latest")
    assert "in progress" in cluster.refusal("restore", backup_id="latest")
    cluster.wait_healthy(UNITS + 1, timeout=420)
    assert cluster.get("app/key") == ""
    assert len(cluster.hashes()) == 1
