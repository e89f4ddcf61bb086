"""A removed relation restarts only the members to which its client may still be connected."""

import time

import pytest
import requirers
from cluster_under_test import Cluster, eventually
from unit_messages import messages

from cluster.access import cutoff

CLIENT = "consumer/0"
FOLDER = "/var/lib/consumer"
STILL_READS = "a revoked client may still read from"
WATCH = """#!/usr/bin/python3
import http.client, ssl, sys

context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.load_verify_locations("ca.pem")
context.load_cert_chain("cert.pem", "key.pem")
member = http.client.HTTPSConnection(sys.argv[1], 2379, context=context)
member.request("POST", "/v3/watch", '{"create_request": {"key": "c2VjcmV0"}}')
for line in member.getresponse():
    print(line, flush=True)
"""


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, pack_charm) -> Cluster:
    """One unit, and an idle client application on a machine of its own."""
    juju.deploy(etcd_charm, "etcd")
    idle = {"src/write.py": "import signal\nsignal.pause()"}
    juju.deploy(pack_charm(requirers.CHARMS / "consumer", files=idle), "consumer")
    return Cluster(juju).wait_healthy(1)


def starts(cluster: Cluster) -> dict[str, str]:
    return cluster.everywhere("systemctl show etcd --property=InvocationID")


def relate(cluster: Cluster) -> None:
    cluster.shell(CLIENT, f"rm -f {FOLDER}/settings")
    cluster.juju.integrate("consumer:db", "etcd:db")
    eventually(lambda: "pem" in cluster.shell(CLIENT, f"ls {FOLDER}/settings/", ok=False), 120)


def unrelate(cluster: Cluster) -> None:
    cluster.juju.remove_relation("consumer:db", "etcd:db")


def start_watch(cluster: Cluster, unit: str) -> None:
    """Have the client watch a key on one member, whatever becomes of its relation."""
    requirers.install(cluster, "consumer", "watch", WATCH)
    cluster.shell(
        CLIENT,
        f"rm -f /run/seen; systemd-run --collect --unit=watch -p StandardOutput=file:/run/seen "
        f"--working-directory={FOLDER}/settings/ {FOLDER}/watch {cluster.address(unit)}",
    )
    eventually(lambda: "created" in cluster.shell(CLIENT, "cat /run/seen", ok=False), 60)


def is_watching(cluster: Cluster) -> bool:
    return cluster.shell(CLIENT, "systemctl is-active watch", ok=False).strip() == "active"


def await_cutoff(cluster: Cluster) -> None:
    """Wait until the relation is gone, and every unit has ruled out its connections."""
    eventually(lambda: not cluster.juju.status().apps["consumer"].relations, 120)
    cluster.wait_healthy(len(cluster.units()))
    eventually(lambda: not any(STILL_READS in each for each in messages(cluster)), 180)
    cluster.wait_healthy(len(cluster.units()))


def test_removals_fail_no_write_to_a_single_member(cluster, tmp_path):
    before = starts(cluster)
    with cluster.writing(tmp_path) as load:
        for _ in range(3):
            relate(cluster)
            unrelate(cluster)
            await_cutoff(cluster)
        cluster.check(1, load)
    assert starts(cluster) == before and load.unanswered == 0


def test_only_the_member_with_the_clients_watch_restarts(cluster):
    cluster.juju.add_unit("etcd", num_units=2)
    cluster.wait_healthy(3)
    before = starts(cluster)
    relate(cluster)
    start_watch(cluster, "etcd/1")
    unrelate(cluster)
    eventually(lambda: not is_watching(cluster), 180)
    await_cutoff(cluster)
    assert [unit for unit, start in starts(cluster).items() if start != before[unit]] == ["etcd/1"]


@pytest.mark.minijuju
def test_status_says_that_the_client_reads_while_the_restart_waits(cluster):
    leader = cluster.leader()
    watched, dead = (unit for unit in cluster.units() if unit != leader)
    relate(cluster)
    start_watch(cluster, watched)
    cluster.kill(dead)
    unrelate(cluster)
    cluster.says(leader, f"{STILL_READS} {' and '.join(sorted((watched, dead)))}")
    time.sleep(2 * cutoff.GRACE)
    assert is_watching(cluster)
    assert STILL_READS in cluster.units()[watched].workload_status.message

    cluster.start(dead)
    eventually(lambda: not is_watching(cluster), 240)
    await_cutoff(cluster)
    assert cluster.failed_hooks() == []
