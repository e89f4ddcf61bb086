"""Patch day: `restart reboot=true` under writes, and a machine that does not return."""

import archives
import bucket
import pytest
from cluster_under_test import Cluster, eventually

from support import short_waits

BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
DELAY_SHUTDOWN = "systemd-run --remain-after-exit --property='ExecStop=/bin/sleep 80' true"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """Three units that archive their changes every second."""
    store = bucket.serve(juju)[1]
    config = {"archive": "true", "archive-interval": "1s"}
    juju.deploy(short_waits.pack(etcd_charm, reboot_wait=60), "etcd", num_units=3, config=config)
    bucket.use(juju, store)
    return Cluster(juju).wait_healthy(3)


def advisories(cluster: Cluster) -> str:
    return cluster.run("health").results.get("advisories", "")


def raft_term(cluster: Cluster) -> int:
    return cluster.status(cluster.leader())["raftTerm"]


def await_reboots(cluster: Cluster, before: dict[str, str]) -> None:
    eventually(lambda: not before.items() & cluster.everywhere(BOOT_ID).items(), 400, 5)
    cluster.wait_healthy(3)


def test_health_names_the_machine_whose_packages_ask_for_a_reboot(cluster):
    boots = cluster.everywhere(BOOT_ID)
    patched = next(unit for unit in boots if unit != cluster.leader())
    assert "reboot" not in advisories(cluster)
    cluster.shell(patched, "touch /run/reboot-required")
    eventually(lambda: f"ask for a reboot of {patched}. " in advisories(cluster), 60, 3)
    assert cluster.everywhere(BOOT_ID) == boots


def test_round_changes_the_raft_leader_once_and_leaves_no_gap(cluster, tmp_path):
    with cluster.writing(tmp_path) as load:
        archives.goes_on(cluster)
        # This is the worst case for an order by unit number.
        cluster.run("move-leader", to=min(cluster.units()))
        boots, term = cluster.everywhere(BOOT_ID), raft_term(cluster)
        results = cluster.run("restart", reboot=True).results
        assert "Everything else on those machines restarts too" in results["message"]
        await_reboots(cluster, boots)
        archives.goes_on(cluster)
        cluster.check(3, load)
    assert raft_term(cluster) == term + 1
    assert not cluster.run("list-backups").results.get("gaps")
    assert "reboot" not in advisories(cluster)
    assert not cluster.failed_hooks()


def test_round_waits_for_a_lost_juju_leader_and_then_continues(cluster):
    boots, lost = cluster.everywhere(BOOT_ID), cluster.leader()
    last = max(unit for unit in boots if unit != lost)
    cluster.run("move-leader", to=last)
    cluster.shell(lost, DELAY_SHUTDOWN)
    cluster.run("restart", reboot=True)
    cluster.says(lost, "Rebooting the machine")
    cluster.kill(lost)

    message = cluster.says(last, f"{lost} has not returned from its reboot")
    assert f"{last} reboot" in message
    eventually(lambda: any(it.leader for name, it in cluster.units().items() if name != lost))
    assert "not every member is healthy" in cluster.refusal("restart", reboot=True)
    assert cluster.shell(last, BOOT_ID).strip() == boots[last]

    cluster.start(lost)
    await_reboots(cluster, boots)


def test_rolling_restart_changes_the_raft_leader_once(cluster):
    # The Juju leader is the first to know that it must restart.
    cluster.run("move-leader", to=cluster.leader())
    boots, term = cluster.everywhere(BOOT_ID), raft_term(cluster)
    with cluster.restarting():
        cluster.run("restart")
    assert raft_term(cluster) == term + 1
    assert cluster.everywhere(BOOT_ID) == boots
