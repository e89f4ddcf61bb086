"""A removed old member bootstraps an empty cluster with the same ID. No unit may follow it."""

import plain_etcd
import pytest
from cluster_under_test import Cluster, eventually
from plain_etcd import HOME, KUBEADM_FIELDS, PlainEtcd

pytestmark = pytest.mark.slow

UNIT = "etcd/0"
SERVING = "Serving alongside the old members"
STOP = "sudo systemctl stop plain-etcd; sudo systemctl reset-failed"


def test_unit_waits_for_quorum_and_ignores_the_twin(juju_model, etcd_charm, tmp_path):
    with juju_model() as juju:
        # As with kubeadm, the first member bootstraps alone, and keeps the flags for that.
        old = PlainEtcd.start(juju, tmp_path, "bundled", 1)
        old.machines |= plain_etcd.add_machines(juju, 1)
        (first, first_at), (second, second_at) = old.machines.items()
        alone = f"cp{first}=https://{first_at}:2380"
        both = f"{alone},cp{second}=https://{second_at}:2380"
        start_second = old.start_command(second, second_at, both, "existing")
        old.install(second, second_at)
        old.etcdctl("put written before")
        old.etcdctl(f"member add cp{second} --peer-urls=https://{second_at}:2380")
        juju.ssh(second, start_second)
        old.deploy_charm(etcd_charm, 1, old.secret(KUBEADM_FIELDS))
        cluster = Cluster(juju)
        cluster.says(UNIT, "Ready to take over")
        cluster.run("take-over", confirm=True)
        cluster.says(UNIT, SERVING)
        with old.client() as client:
            before = client.members()
        juju.model_config({"update-status-hook-interval": "20s"})

        # The first member is still listed, so the unit knows its endpoint.
        for machine in old.machines:
            juju.ssh(machine, STOP)
        juju.ssh(first, f"sudo rm -r {HOME}/data")
        start_twin = old.start_command(first, first_at, alone, "new")
        # Keep the unit's raft messages away from the twin. Depending on their timing, it would
        # stop responding, or give up its own cluster and follow the unit.
        listen = "--listen-peer-urls=https://"
        juju.ssh(first, start_twin.replace(f"{listen}{first_at}", f"{listen}127.0.0.1"))
        eventually(lambda: old.etcdctl("put written twin", check=False))
        cluster.says(UNIT, f"Another cluster runs at {first_at}:2379")
        cluster.refusal("member-list")

        juju.ssh(first, STOP)
        juju.ssh(second, start_second)
        cluster.says(UNIT, f"cp{first} is not responding")
        cluster.run("member-remove", member=f"cp{first}")
        cluster.says(UNIT, SERVING)
        juju.ssh(first, start_twin)
        juju.ssh(second, STOP)
        assert "Another cluster" not in cluster.says(UNIT, "No quorum during the takeover")
        with old.client(old.endpoints[0]) as twin:
            assert twin.members().cluster_id == before.cluster_id
            assert len(twin.members().members) == 1

        juju.ssh(second, start_second)
        cluster.says(UNIT, SERVING)
        with old.client(*cluster.endpoints()) as client:
            assert client.get("written").value == b"before"
            assert client.status().member_id in before.member_ids
        assert cluster.failed_hooks() == []
