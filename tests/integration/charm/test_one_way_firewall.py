"""A unit whose peer port the voters cannot reach stays a learner, and says why."""

import concurrent.futures

import plain_etcd
import pytest
from cluster_under_test import Cluster, eventually
from plain_etcd import KUBEADM_FIELDS, PlainEtcd

from etcd.client.api import Client
from tls.pem_files import TLSFiles

pytestmark = [pytest.mark.slow, pytest.mark.minijuju]

BLOCK = (
    "sudo nft 'add table inet test; add chain inet test in { type filter hook input priority 0; };"
    " add rule inet test in tcp dport 2380 drop'"
)
UNBLOCK = "sudo nft delete table inet test"


def add_blocked_machine(juju) -> tuple[str, str]:
    ((machine, address),) = plain_etcd.add_machines(juju, 1).items()
    juju.ssh(machine, "sudo apt-get update -q && sudo apt-get install -qy nftables")
    juju.ssh(machine, BLOCK)
    return machine, address


def test_unit_behind_a_firewall_is_promoted_once_it_opens(juju_model, etcd_charm, tmp_path):
    with juju_model() as juju:
        old = PlainEtcd.start(juju, tmp_path, "3.5", 1)
        old.enable_authentication()
        machine, address = add_blocked_machine(juju)
        old.deploy_charm(etcd_charm, 1, old.secret(KUBEADM_FIELDS), to=machine)
        cluster = Cluster(juju)
        eventually(cluster.units)
        cluster.says("etcd/0", "Ready to take over")
        cluster.run("take-over", confirm=True)

        def is_reported() -> bool:
            voters = [m["name"] for m in old.state()["members"] if not m.get("isLearner")]
            assert voters == old.names
            status = cluster.units()["etcd/0"].workload_status
            return status.current == "blocked" and f"{address}:2380" in status.message

        eventually(is_reported, 240, every=5)
        juju.ssh(machine, UNBLOCK)
        cluster.says("etcd/0", "Serving alongside the old members")
        assert cluster.failed_hooks() == []


def test_added_unit_that_cannot_receive_a_snapshot_names_the_port(
    juju_model, etcd_charm, tmp_path
):
    with juju_model() as juju:
        juju.deploy(etcd_charm, "etcd", config={"snapshot-count": 1000})
        machine, address = add_blocked_machine(juju)
        cluster = Cluster(juju).wait_healthy(1)
        keys = next(cluster.credentials(tmp_path).rglob("ca.crt")).parent
        tls = TLSFiles(keys / "ca.crt", keys / "client.crt", keys / "client.key")
        with (
            Client(cluster.endpoints(), tls, timeout=20) as client,
            concurrent.futures.ThreadPoolExecutor(8) as pool,
        ):
            # etcd truncates its raft log to the last 5,000 entries.
            list(pool.map(lambda _: client.put("key", "value"), range(6500)))

        juju.add_unit("etcd", to=machine)
        cluster.says("etcd/1", f"etcd-0 cannot connect to the peer port {address}:2380")
        assert not cluster.serves("etcd/1")
        juju.ssh(machine, UNBLOCK)
        cluster.wait_healthy(2)
        assert cluster.failed_hooks() == []
