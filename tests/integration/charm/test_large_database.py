"""Routine work on a database that is too large to scan while its member serves clients."""

import os

import pytest
from cluster_under_test import Cluster, eventually
from large_database import LIVE, MIB, PID

from etcd.admin import lease_locks
from etcd.client import metrics
from etcd.client.api import Client
from tls import pem_files

DATABASE = "/var/lib/etcd/current/etcd/member/snap/db"


@pytest.fixture(scope="module")
def online(cluster, tmp_path_factory):
    where = next(cluster.credentials(tmp_path_factory.mktemp("client")).rglob("ca.crt")).parent
    tls = pem_files.TLSFiles(where / "ca.crt", where / "client.crt", where / "client.key")
    with Client(cluster.endpoints(), tls, timeout=60) as client:
        client.put("kept", "original-value")
        for number in range(LIVE):
            client.put(f"live/{number}", os.urandom(MIB))
        yield client


@pytest.fixture(autouse=True)
def logs(cluster):
    """Print the services' logs, which pytest shows if the test fails."""
    yield
    command = "journalctl -u etcd-keeper -n 25 --no-pager"
    for unit, log in cluster.everywhere(command).items():
        print(unit, log, sep="\n")


def count_scans(online: Client) -> float:
    pages = [online.metrics(url) for url in online.endpoints]
    return sum(metrics.total(page, "etcd_mvcc_hash_rev_duration_seconds_count") for page in pages)


def fragment(online: Client) -> None:
    for _ in range(16):
        online.put("garbage", bytes(MIB))
    online.compact(online.delete("garbage"), physical=True)


def has_shrunk(online: Client) -> bool:
    online.put("written", "yes")
    probes = online.statuses(timeout=2)
    return all(probe.status and probe.status.db_size < (LIVE + 6) * MIB for probe in probes)


def test_defrag_action_hides_each_member(cluster: Cluster, online):
    fragment(online)
    results = cluster.run("defrag", wait=600).results
    assert int(results["reclaimed"]) > 3 * 10 * MIB and "warning" not in results
    assert has_shrunk(online) and count_scans(online) == 0
    assert online.get_prefix("/etcd-charm/defrag/") == ()


def test_restart_waits_for_stop_lock_and_scans_nothing(cluster: Cluster, online):
    before = set(cluster.everywhere(PID).items())
    with lease_locks.acquire(online, lease_locks.STOP, wait=120) as held:
        assert held
        cluster.juju.config(cluster.app, {"max-txn-ops": 129})
        eventually(lambda: "Step Restart failed" in cluster.juju.debug_log(), every=3)
        assert set(cluster.everywhere(PID).items()) == before
    eventually(lambda: before.isdisjoint(cluster.everywhere(PID).items()), every=3)
    cluster.wait_healthy(3)
    assert count_scans(online) == 0


def test_member_damaged_while_down_is_replaced(cluster: Cluster, online):
    unit = min(set(cluster.units()) - {cluster.raft_leader()})
    cluster.juju.exec(
        f"systemctl stop etcd; for at in $(grep -abo original-value {DATABASE} | cut -d: -f1); "
        f"do printf X | dd of={DATABASE} bs=1 seek=$at conv=notrunc status=none; done; "
        "systemctl start etcd",
        unit=unit,
    )
    eventually(lambda: cluster.shell(unit, "ls /var/lib/etcd/kept").split(), every=3)
    cluster.wait_healthy(3)
    assert cluster.get("kept", unit) == "original-value"
    assert count_scans(online) == 0


def test_departing_member_stops_before_its_removal(cluster: Cluster, online):
    leaving, staying, _ = sorted(cluster.units(), key=lambda unit: unit != cluster.leader())
    member = f"{cluster.status(leaving)['header']['member_id']:x}"
    since = cluster.shell(staying, "date +@%s").strip()
    cluster.juju.remove_unit(leaving)
    cluster.wait_healthy(2)
    log = cluster.shell(staying, f"journalctl -u etcd -o cat --since={since} | grep {member}")
    assert log.index("lost TCP streaming connection") < log.index('"removed member"')
    assert cluster.failed_hooks() == []
