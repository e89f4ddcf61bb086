"""Bootstrapping from a backup, after the loss of all disks or in a new application."""

import json
import re
from collections.abc import Callable, Iterator

import bucket
import pytest
from cluster_under_test import Cluster, chaos, eventually

UNITS = 3

pytestmark = [pytest.mark.minijuju, pytest.mark.timeout(1200)]


@pytest.fixture(scope="module")
def address(juju) -> str:
    """The address of a bucket that outlives all clusters in this module."""
    return bucket.serve(juju)[1]


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, address) -> Cluster:
    """Three units with automatic recovery, a verified backup, and a later unverified backup."""
    config = {"backup-interval": "0", "recover-total-loss": True, "cluster-name": "first"}
    juju.deploy(etcd_charm, "etcd", num_units=UNITS, config=config)
    bucket.use(juju, address)
    deployed = Cluster(juju).wait_healthy(UNITS)
    deployed.put("kept", "proven")
    made = deployed.run("create-backup", wait=180).results["backup"]["id"]
    deployed.run("verify-backup", wait=180, backup_id=made)
    deployed.put("kept", "later")
    deployed.run("create-backup", wait=180)
    return deployed


@pytest.fixture
def deploy(juju, etcd_charm, address) -> Iterator[Callable[..., Cluster]]:
    """Yield a function that deploys an application without a remote. All are removed afterwards.

    `cluster-name` identifies a cluster on a remote, wherever that cluster runs.
    """
    made: list[str] = []

    def deployed(app: str, units: int, **config: object) -> Cluster:
        named = {key.replace("_", "-"): value for key, value in config.items()}
        juju.deploy(etcd_charm, app, num_units=units, config={"backup-interval": "0", **named})
        made.append(app)
        return Cluster(juju, app)

    yield deployed
    juju.remove_application(*made, force=True, destroy_storage=True)
    eventually(lambda: not set(made) & set(juju.status().apps), timeout=240)


def wait_for_message(cluster: Cluster, words: str, current: str = "") -> None:
    """Wait until any unit's message contains `words`, with the status `current` if given."""
    eventually(
        lambda: [
            unit
            for unit in cluster.units().values()
            if words in unit.workload_status.message
            and unit.workload_status.current.startswith(current)
        ],
        timeout=240,
    )


def test_backup_of_another_application_needs_explicit_restore(
    cluster: Cluster, deploy: Callable[..., Cluster], address: str
):
    new = deploy("new", UNITS, cluster_name="first", recover_total_loss=True)
    wait_for_message(new, "Not bootstrapped")
    bucket.use(new.juju, address, new.app)
    wait_for_message(new, "none verified", "blocked")
    stopped = new.refusal("restore", backup_id="proven")  # The unverified backup is newer.
    (verified,) = re.findall(r"backup-id=(\S+)", stopped)
    answer = new.run("restore", backup_id=verified).results["message"]
    assert "not signed" in answer
    new.wait_healthy(UNITS)
    assert new.get("kept") == "proven"
    ids = {each.members(each.leader())["header"]["cluster_id"] for each in (new, cluster)}
    assert len(ids) == 2


def test_suggested_restore_command_bootstraps_application(
    cluster: Cluster, deploy: Callable[..., Cluster], address: str
):
    new = deploy("held", 1, cluster_name="first")
    bucket.use(new.juju, address, new.app)
    wait_for_message(new, "juju run held/leader restore time=latest", "blocked")
    new.run("restore", time="latest")
    new.wait_healthy(1)
    assert new.get("kept") == "later"


def test_running_cluster_restores_backup_of_another_application(
    cluster: Cluster, deploy: Callable[..., Cluster], address: str
):
    new = deploy("other", 1)
    new.wait_healthy(1)
    bucket.use(new.juju, address, new.app)
    leader = new.leader()
    eventually(lambda: "vault" in str(new.keeper_remote(leader)))
    shown = new.run("list-backups", cluster_name="first", format="json").results["backups"]
    oldest = json.loads(shown)[-1]["id"]
    assert oldest not in new.run("list-backups").results["backups"]
    new.run("restore", backup_id=oldest, cluster_name="first")
    eventually(lambda: "proven" in new.etcdctl(leader, "get kept 2>&1", ok=False), timeout=240)
    new.wait_healthy(1)


def test_one_lost_disk_does_not_trigger_restore(
    cluster: Cluster,
):
    leader = cluster.leader()
    units = cluster.units()
    before = cluster.members(leader)["header"]["cluster_id"]
    others = [units[name].machine for name in units if name != leader]
    with chaos(cluster.juju, "kill", *others, undo="start"):
        cluster.shell(leader, "systemctl stop etcd; rm -rf /var/lib/etcd/current")
        for _ in range(4):
            look = "JUJU_DISPATCH_PATH=hooks/update-status ./dispatch"
            cluster.juju.cli("exec", "--unit", leader, "--", look)
        assert "active" not in cluster.shell(leader, "systemctl is-active etcd", ok=False).split()
    cluster.wait_healthy(UNITS, timeout=420)
    assert cluster.members(leader)["header"]["cluster_id"] == before
    assert cluster.get("kept") == "later"


def test_total_loss_restores_the_newest_backup(cluster: Cluster):
    cluster.lose_every_machine()
    cluster.wait_healthy(UNITS, timeout=420)
    assert cluster.get("kept") == "later"
