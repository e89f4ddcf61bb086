"""Automatic recovery from quorum loss: which units may recover, and from which data."""

import re
import time
from typing import TYPE_CHECKING

import pytest
from cluster_under_test import Cluster, chaos, eventually

if TYPE_CHECKING:
    import pathlib

pytestmark = pytest.mark.minijuju

LONG = 150
"""Twice the time after which the charm treats an unreachable member as lost, in seconds."""


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """Five units with automatic recovery from quorum loss."""
    config = {"recover-quorum-loss": True}
    juju.deploy(etcd_charm, "etcd", num_units=5, config=config)
    return Cluster(juju).wait_healthy(5, timeout=600)


def read_stamps(cluster: Cluster) -> set[str]:
    """Return the distinct stamps of the units' data, which identify their generation."""
    return {
        cluster.shell(unit, "cat /var/lib/etcd/current/stamp.json") for unit in cluster.units()
    }


def test_partitioned_minority_never_recovers(cluster: Cluster, tmp_path: pathlib.Path):
    before = cluster.members(cluster.leader())
    stamps = read_stamps(cluster)
    minority = [cluster.leader()]
    minority += [unit for unit in cluster.units() if unit not in minority][:1]
    known = cluster.units()
    majority = [unit for unit in known if unit not in minority]
    away = ",".join(known[unit].machine for unit in majority)
    with cluster.writing(tmp_path) as load:
        for unit in minority:
            cluster.juju.cli("chaos", "cut", known[unit].machine, "--from", away)
        try:
            messages = [cluster.says(unit, "No quorum") for unit in minority]
            time.sleep(LONG)
            since = time.monotonic()
            assert read_stamps(cluster) == stamps
            eventually(lambda: any(at > since for at in load.times), timeout=30)
        finally:
            for unit in minority:
                cluster.juju.cli("chaos", "heal", known[unit].machine)
        cluster.wait_healthy(5, timeout=300)
    cluster.check(5, load)
    after = cluster.members(cluster.leader())
    assert after["header"]["cluster_id"] == before["header"]["cluster_id"]
    assert {m["ID"] for m in after["members"]} == {m["ID"] for m in before["members"]}
    assert all("Start the machines of" in words for words in messages)


def test_isolated_survivor_joins_recovered_cluster(cluster: Cluster, tmp_path: pathlib.Path):
    known = cluster.units()
    alone = cluster.leader()  # Isolate the Juju leader, which writes the generation record.
    with cluster.writing(tmp_path) as load:
        with chaos(cluster.juju, "cut", known[alone].machine, undo="heal"):
            eventually(lambda: not cluster.serves(alone))
            other = cluster.raft_leader()
            written = len(load.writes)
            eventually(lambda: len(load.writes) > written + 100)
            cluster.lose_all_but(alone, other)
            load.stop()
            eventually(lambda: cluster.serves(other), timeout=600)
        cluster.wait_healthy(2, timeout=600)
    # The raft leader has every acknowledged write, so nothing may be lost.
    cluster.check(2, load)
    kept = cluster.shell(alone, "cat /var/lib/etcd/kept/*/kept.json")
    assert "replaced by generation" in kept


def test_two_unit_cluster_recovers_from_survivor(cluster: Cluster, tmp_path: pathlib.Path):
    survivor = cluster.raft_leader()
    with cluster.writing(tmp_path) as load:
        cluster.lose_all_but(survivor)
        load.stop()
        cluster.wait_healthy(1, timeout=600)
    cluster.check(1, load)
    with cluster.writing(tmp_path) as load:
        cluster.juju.add_unit("etcd", num_units=2)
        cluster.wait_healthy(3, timeout=600)
    cluster.check(3, load)


def test_recovery_retries_after_full_disk(cluster: Cluster, tmp_path: pathlib.Path):
    survivor = cluster.raft_leader()
    machine = cluster.units()[survivor].machine
    dead = [unit for unit in cluster.units() if unit != survivor]
    with cluster.writing(tmp_path) as load:
        cluster.kill(*dead)
        load.stop()
    with chaos(cluster.juju, "fill-disk", machine, undo="free-disk"):
        cluster.remove_dead(*dead)  # The hooks for the departures must run on the full disk.
        words = cluster.says(survivor, "recovery was cancelled and changed nothing", timeout=400)
        assert "the disk is full" in words
        diagnosis = cluster.run("health", survivor).results["abstract"]
        assert "the disk is full" in diagnosis
        suggested_actions = set(re.findall(r"juju run \S+ ([\w-]+)", f"{words} {diagnosis}"))
        # Freeing space is enough, and a restore would lose writes.
        assert suggested_actions <= {"health"}
        assert cluster.shell(survivor, "ls /var/lib/etcd/prepared") == ""
    cluster.check(1, load, timeout=600)
