"""Scheduled backups to a real S3 server in the model, and their verification and restore."""

import json

import bucket
import pytest
from cluster_under_test import Cluster, eventually

UNITS = 3


@pytest.fixture(scope="module")
def store(juju) -> str:
    """The address of a machine that runs an S3 server."""
    return bucket.serve(juju)[1]


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, store) -> Cluster:
    """Three units whose backups go to the S3 server every 30 seconds."""
    juju.deploy(etcd_charm, "etcd", num_units=UNITS, config={"backup-interval": "30s"})
    bucket.use(juju, store)
    return Cluster(juju).wait_healthy(UNITS)


def listed(cluster: Cluster) -> list[dict]:
    return json.loads(cluster.run("list-backups", format="json").results["backups"])


def test_created_backup_is_listed(cluster: Cluster):
    cluster.put("kept", "before")
    made = cluster.run("create-backup", wait=180).results["backup"]
    (found,) = [each for each in listed(cluster) if each["id"] == made["id"]]
    assert str(found["revision"]) == made["revision"]
    table = cluster.run("list-backups").results["backups"]
    assert made["id"] in table


def test_scheduled_backups_are_taken_and_verified(cluster: Cluster):
    before = len(listed(cluster))
    cluster.put("something", "changed")
    eventually(lambda: len(listed(cluster)) > before, timeout=180, every=3)
    eventually(lambda: any(each["proven-at"] for each in listed(cluster)), timeout=180, every=3)
    # A keeper that is not the elected backup unit checks the remote only once a minute.
    eventually(lambda: "Newest backup" in cluster.run("health").results["backups"], every=3)


def test_keeper_compares_a_created_backup(cluster: Cluster):
    task = cluster.run("create-backup", wait=180)
    assert any("The keeper will compare" in line for line in task.log)
    made = task.results["backup"]["id"]
    eventually(
        lambda: any(each["id"] == made and each["compared"] for each in listed(cluster)),
        timeout=300,
        every=3,
    )


def test_verified_backup_matches_cluster_hash(cluster: Cluster):
    made = cluster.run("create-backup", wait=180).results["backup"]
    proof = cluster.run("verify-backup", wait=180, backup_id=made["id"]).results["proof"]
    assert proof["hash"] == "equal to the cluster's"


def test_restore_brings_back_backed_up_data(cluster: Cluster):
    cluster.put("kept", "in the backup")
    made = cluster.run("create-backup", wait=180).results["backup"]
    cluster.put("kept", "after it")
    leader = cluster.leader()
    cluster.run("restore", leader, backup_id=made["id"])
    eventually(
        lambda: "in the backup" in cluster.etcdctl(leader, "get kept 2>&1", ok=False), timeout=240
    )
    cluster.wait_healthy(UNITS)
    assert len(cluster.hashes()) == 1


@pytest.mark.parametrize("action", ["restore", "verify-backup", "delete-backup"])
def test_unknown_backup_id_rejected(cluster: Cluster, action: str):
    message = cluster.refusal(action, backup_id="nonsense")
    assert "nonsense" in message
    assert "\n" not in message
    cluster.agree(UNITS)


def test_invalid_cluster_name_rejected(
    cluster: Cluster,
):
    for action in ("list-backups", "restore"):
        named = {"backup_id": "latest"} if action == "restore" else {}
        message = cluster.refusal(action, cluster_name="../else where", **named)
        assert "../else where" in message and "\n" not in message


def blocked(cluster: Cluster, words: str) -> None:
    """Wait until all units are blocked with these words, and assert that the cluster is intact."""
    cluster.juju.wait(
        lambda status: all(
            unit.workload_status.current == "blocked" and words in unit.workload_status.message
            for unit in status.apps["etcd"].units.values()
        ),
        timeout=180,
    )
    cluster.agree(UNITS)


def test_undefined_remote_blocks_units(
    cluster: Cluster,
):
    cluster.juju.config("etcd", {"backup-remote": "nowhere:backups"})
    try:
        blocked(cluster, "[nowhere]")
    finally:
        cluster.juju.config("etcd", {"backup-remote": "vault:backups"})
    cluster.wait_healthy(UNITS)


def test_previous_remote_is_used_if_new_one_fails(cluster: Cluster, store: str):
    before = cluster.juju.config("etcd")["rclone-config"]
    bucket.use(cluster.juju, store, port=9)
    try:
        blocked(cluster, "previous remote")
        for unit in cluster.units():
            output = cluster.keeper_remote(unit)["config"]
            assert f"{store}:{bucket.PORT}" in output
        assert ids(listed(cluster)) & ids(json.loads(admin(cluster, "backup list -o json")))
    finally:
        cluster.juju.config("etcd", {"rclone-config": before})
    cluster.wait_healthy(UNITS)
    shown = ids(json.loads(admin(cluster, "backup list -o json")))
    assert shown and shown <= ids(listed(cluster))


def ids(backups: list[dict]) -> set[str]:
    """Return the backups' IDs. Other fields can change between two listings."""
    return {each["id"] for each in backups}


def admin(cluster: Cluster, words: str, unit: str = "", ok: bool = True) -> str:
    return cluster.shell(unit or cluster.leader(), f"etcd-admin {words}", ok=ok)


def test_etcd_admin_and_actions_give_the_same_backup_results(
    cluster: Cluster,
):
    follower = next(unit for unit in cluster.units() if unit != cluster.leader())
    cluster.put("kept", "by hand")
    made = json.loads(admin(cluster, "backup create -o json", follower))
    assert made["id"] in ids(listed(cluster))
    assert made["id"] in ids(json.loads(admin(cluster, "backup list -o json", follower)))
    assert made["id"] in admin(cluster, "backup list", follower)
    assert "equal to the cluster's" in admin(cluster, f"backup verify {made['id']}", follower)
    spare = json.loads(admin(cluster, "backup create -o json"))["id"]
    assert spare in admin(cluster, f"backup delete {spare}")
    assert spare not in ids(listed(cluster))
    for verb in ("backup verify", "backup delete", "restore"):
        output = admin(cluster, f"{verb} nonsense", ok=False).strip()
        assert "nonsense" in output and len(output.splitlines()) == 1, output
    assert "juju run etcd/leader" in admin(cluster, f"restore {made['id']}", follower, ok=False)

    cluster.put("kept", "after it")
    leader = cluster.leader()
    assert made["id"] in admin(cluster, f"restore {made['id']}", leader)
    eventually(lambda: "by hand" in cluster.etcdctl(leader, "get kept 2>&1", ok=False), 240)
    cluster.wait_healthy(UNITS)
    assert len(cluster.hashes()) == 1


def test_total_loss_recovers_from_backup(
    cluster: Cluster,
):
    cluster.juju.config("etcd", {"recover-total-loss": True})
    cluster.put("outlives", "every machine")
    made = cluster.run("create-backup", wait=180).results["backup"]
    cluster.run("verify-backup", wait=180, backup_id=made["id"])
    cluster.lose_every_machine()
    cluster.wait_healthy(UNITS, timeout=420)
    assert cluster.get("outlives") == "every machine"
