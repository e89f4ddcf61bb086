"""Scaling and member failures, with clients that record every acknowledged write."""

import pathlib
import time

import pytest
from cluster_under_test import Cluster, chaos, eventually

from etcd.admin import lease_locks
from etcd.client.api import Client
from tls import pem_files


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """One unit with the cluster's own CA. The first test adds more."""
    juju.deploy(etcd_charm, "etcd")
    return Cluster(juju).wait_healthy(1)


def a_follower(cluster: Cluster) -> str:
    """Return a unit that is neither the Juju leader nor the raft leader."""
    leaders = (cluster.leader(), cluster.raft_leader())
    return next(unit for unit in cluster.units() if unit not in leaders)


def test_no_write_is_lost_during_scaling(cluster: Cluster, tmp_path: pathlib.Path):
    with cluster.writing(tmp_path) as load:
        cluster.juju.add_unit("etcd", num_units=3)
        cluster.wait_healthy(4)
        cluster.juju.add_unit("etcd")
        cluster.wait_healthy(5)
        leaving = dict.fromkeys([cluster.raft_leader(), cluster.leader(), *cluster.units()])
        cluster.juju.remove_unit(*list(leaving)[:2])
        cluster.wait_healthy(3)
    cluster.check(3, load)
    assert cluster.failed_hooks() == []


def test_leaving_leader_waits_for_its_turn(cluster: Cluster, tmp_path: pathlib.Path):
    where = next(cluster.credentials(tmp_path).rglob("ca.crt")).parent
    tls = pem_files.TLSFiles(where / "ca.crt", where / "client.crt", where / "client.key")

    def count_refusals() -> int:
        return cluster.juju.debug_log().count("Step RemoveMember failed")

    cluster.juju.add_unit("etcd", num_units=4 - len(cluster.units()))
    cluster.wait_healthy(4)
    with (
        Client(cluster.endpoints(), tls) as client,
        lease_locks.acquire(client, lease_locks.STOP, wait=120) as held,
    ):
        assert held
        before = count_refusals()
        cluster.juju.remove_unit(cluster.leader())
        eventually(lambda: count_refusals() >= before + 2, every=3)
    cluster.wait_healthy(3)
    assert cluster.failed_hooks() == []


def test_dead_member_is_reported_and_removed(
    cluster: Cluster,
):
    """Juju announces neither change, and its `update-status` hooks are minutes apart."""
    dead = a_follower(cluster)
    member = dead.replace("/", "-")
    others = [unit for unit in cluster.units() if unit != dead]
    cluster.kill(dead)
    began = time.monotonic()
    for unit in others:
        cluster.says(unit, f"{member} is not responding", timeout=60)
    followed = time.monotonic() - began
    cluster.juju.cli("remove-unit", "--force", "--no-wait", "--no-prompt", dead)
    eventually(lambda: dead not in cluster.units(), timeout=240)
    began = time.monotonic()
    eventually(lambda: len(cluster.members(others[0])["members"]) == len(others), timeout=60)
    removed = time.monotonic() - began
    print(f"status followed after {followed:.0f} s, the member was removed after {removed:.0f} s")
    cluster.juju.add_unit("etcd")
    cluster.wait_healthy(len(others) + 1, timeout=420)


def test_new_unit_replaces_dead_unit(cluster: Cluster, tmp_path: pathlib.Path):
    dead = a_follower(cluster)
    with cluster.writing(tmp_path) as load:
        cluster.kill(dead)
        cluster.juju.add_unit("etcd")
        cluster.remove_dead(dead)
        cluster.wait_healthy(3, timeout=420)
    cluster.check(3, load)


@pytest.mark.minijuju
def test_partitioned_member_keeps_its_id(cluster: Cluster, tmp_path: pathlib.Path):
    before = {member["ID"] for member in cluster.members(cluster.leader())["members"]}
    lost = a_follower(cluster)
    with cluster.writing(tmp_path) as load:
        with chaos(cluster.juju, "cut", cluster.units()[lost].machine, undo="heal"):
            eventually(lambda: not cluster.serves(lost))
        cluster.wait_healthy(3)
    assert {member["ID"] for member in cluster.members(cluster.leader())["members"]} == before
    cluster.check(3, load)


def test_member_rejoins_after_wiped_disk(cluster: Cluster, tmp_path: pathlib.Path):
    victim = a_follower(cluster)
    with cluster.writing(tmp_path) as load:
        cluster.shell(victim, "systemctl stop etcd; rm -rf /var/lib/etcd/current")
        cluster.juju.cli("model-config", "update-status-hook-interval=10s")
        try:
            eventually(
                lambda: (
                    "member" in cluster.shell(victim, "ls /var/lib/etcd/current/etcd", ok=False)
                ),
                timeout=240,
            )
            cluster.wait_healthy(3, timeout=300)
        finally:
            cluster.juju.cli("model-config", "--reset", "update-status-hook-interval")
    cluster.check(3, load)


def test_member_rejoins_after_corrupt_database(cluster: Cluster, tmp_path: pathlib.Path):
    victim = a_follower(cluster)
    with cluster.writing(tmp_path) as load:
        cluster.shell(
            victim,
            "systemctl kill -s KILL etcd; f=/var/lib/etcd/current/etcd/member/snap/db; "
            "dd if=/dev/urandom of=$f bs=4096 count=8 conv=notrunc 2>/dev/null",
        )
        eventually(
            lambda: (
                "its database is corrupt"
                in cluster.shell(victim, "cat /var/lib/etcd/kept/*/kept.json", ok=False)
            ),
            timeout=240,
        )
        cluster.wait_healthy(3, timeout=300)
    cluster.check(3, load)


def test_no_write_is_lost_when_every_etcd_is_killed(cluster: Cluster, tmp_path: pathlib.Path):
    with cluster.writing(tmp_path) as load:
        cluster.exec_all("systemctl kill -s KILL etcd")
        eventually(lambda: cluster.serves(cluster.leader()))
    cluster.check(3, load)


def test_cluster_survives_full_power_loss(cluster: Cluster, tmp_path: pathlib.Path):
    before = {member["ID"] for member in cluster.members(cluster.leader())["members"]}
    units = list(cluster.units())
    with cluster.writing(tmp_path) as load:
        cluster.kill(*units)
        cluster.start(*units)
        eventually(lambda: cluster.serves(units[0]), timeout=240)
    cluster.check(3, load)
    assert {member["ID"] for member in cluster.members(cluster.leader())["members"]} == before


def test_recover_loses_only_the_writes_that_it_announced(cluster: Cluster, tmp_path: pathlib.Path):
    survivor = a_follower(cluster)
    with cluster.writing(tmp_path) as load:
        cluster.lose_all_but(survivor)
    cluster.says(survivor, "juju run etcd/leader recover")
    announced = cluster.recover()
    cluster.check(1, load, least=announced)
    with cluster.writing(tmp_path) as load:
        cluster.juju.add_unit("etcd", num_units=2)
        cluster.wait_healthy(3)
    cluster.check(3, load)


def test_application_removal_causes_no_hook_error(
    cluster: Cluster,
):
    cluster.juju.remove_application("etcd")
    eventually(lambda: "etcd" not in cluster.juju.status().apps, timeout=180)
    assert cluster.failed_hooks() == []
