"""Defragmentation under a few hundred writes a second, as etcd's Go client sees it."""

import contextlib
import os
import time

import long_copy
import pytest
from benchmarks.support import go_client
from cluster_under_test import Cluster, eventually

import errors
from cluster.analysis import absence
from etcd.client.api import Client

pytestmark = pytest.mark.alone  # Another cluster's load makes the client lose its leases.
MIB = 1 << 20
LIVE, GARBAGE = 48, 100  # MiB
METRICS = (
    "python3 -c 'import ssl, urllib.request as r; print(r.urlopen("
    '"https://127.0.0.1:2381/metrics", context=ssl._create_unverified_context()).read())\''
)
LOAD = go_client.Load(writes=200, reads=10, watchers=10)


@pytest.fixture(scope="module")
def load(cluster, tmp_path_factory):
    go_client.build()
    cluster.juju.config(cluster.app, {"auto-defrag": False, "local-snapshot-interval": "off"})
    with cluster.writing(tmp_path_factory.mktemp("client"), clients=8, rate=5) as running:
        yield running


@pytest.fixture(scope="module")
def online(load):
    with Client(load.endpoints, load.tls, timeout=30) as client:
        for number in range(LIVE):
            client.put(f"live/{number}", os.urandom(MIB))
        yield client


@pytest.fixture(autouse=True)
def logs(cluster):
    """Print the services' logs, which pytest shows if the test fails."""
    yield
    for unit in cluster.units():
        print(unit, cluster.shell(unit, "journalctl -u etcd-keeper -n 25 --no-pager", ok=False))


def list_followers(cluster: Cluster) -> list[str]:
    return sorted(set(cluster.units()) - {cluster.raft_leader()})


def await_writes(load, count: int) -> None:
    goal = len(load.writes) + count
    eventually(lambda: len(load.writes) > goal)


def test_automatic_defrag_frees_space_unnoticed(cluster: Cluster, load, online):
    for _ in range(GARBAGE):
        online.put("garbage", bytes(MIB))
    online.compact(online.delete("garbage"), physical=True)
    limit = online.status().db_size - GARBAGE * MIB // 2
    options = {
        "auto-defrag": True,
        "auto-defrag-free-bytes": GARBAGE * MIB // 2,
        "auto-defrag-free-percent": 10,
    }
    first = list_followers(cluster)[0]

    def has_shrunk() -> bool:
        return all(probe.status and probe.status.db_size < limit for probe in online.statuses())

    def work() -> None:
        with long_copy.running(cluster, first, lambda: cluster.juju.config(cluster.app, options)):
            goal = online.revision() + absence.CATCH_UP + 1000
            eventually(lambda: online.revision() > goal)
            for unit in cluster.units():
                cluster.says(unit, f"{first.replace('/', '-')} is being defragmented")
            assert "being defragmented" in cluster.shell(first, "etcd-admin health; true")
            pages = cluster.everywhere(METRICS)
            assert "etcd_charm_member_closed 1" in pages.pop(first)
            assert all("etcd_charm_quorum_margin 1" in page for page in pages.values())
        eventually(has_shrunk, timeout=600, every=3)

    with go_client.running(LOAD, load.endpoints, load.tls) as client:
        seen = client.observe(work)
    assert not (seen.other_errors or seen.lost_leases or seen.lost_events), seen


def test_cluster_serves_after_a_second_machine_dies(cluster: Cluster, load, online):
    unit, victim = list_followers(cluster)
    member = unit.replace("/", "-")
    with long_copy.running(cluster, unit):
        began = time.monotonic()
        cluster.kill(victim)
        message = cluster.says(unit, f"{victim.replace('/', '-')} is not responding")
        assert f"{member} is being defragmented" in message
        await_writes(load, 400)
        assert load.longest_gap(began) < 5

        # A change of members stalls the hidden member's raft loop, so quorum is lost.
        with Client(load.endpoints, load.tls) as client, contextlib.suppress(errors.EtcdError):
            client.rewrite_voters()
        eventually(lambda: cluster.serves(unit))
        await_writes(load, 200)
        print(f"Writes stopped for {load.longest_gap(began):.0f} s")
    assert "db.tmp" not in cluster.shell(unit, "ls /var/lib/etcd/current/etcd/member/snap")
    cluster.start(victim)
    cluster.check(3, load)
