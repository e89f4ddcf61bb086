"""Data on Juju storage: at deployment, added to running units, and reused by a new unit."""

import json
from typing import TYPE_CHECKING

from cluster_under_test import Cluster, eventually

if TYPE_CHECKING:
    import pathlib


def data_dir(cluster: Cluster, unit: str) -> str:
    return cluster.shell(unit, "grep ^data-dir /etc/etcd/etcd.conf.yaml")


def test_data_moves_to_added_storage(cluster: Cluster, tmp_path: pathlib.Path):
    cluster.put("kept", "on the move")
    before = {member["ID"] for member in cluster.members(cluster.leader())["members"]}
    with cluster.writing(tmp_path) as load:
        for unit in cluster.units():
            cluster.juju.cli("add-storage", unit, "data=lxd,1G")
        eventually(
            lambda: all("/var/lib/juju/storage" in data_dir(cluster, u) for u in cluster.units()),
            timeout=300,
        )
        cluster.wait_healthy(3)
    cluster.check(3, load)
    assert {member["ID"] for member in cluster.members(cluster.leader())["members"]} == before
    assert cluster.get("kept") == "on the move"


def test_new_unit_joins_with_reused_storage(
    cluster: Cluster,
):
    leaving = next(name for name, unit in cluster.units().items() if not unit.leader)
    held = json.loads(cluster.juju.cli("storage", "--format", "json"))["storage"]
    (storage,) = [name for name, facts in held.items() if leaving in facts["attachments"]["units"]]
    cluster.juju.remove_unit(leaving)
    cluster.wait_healthy(2)
    cluster.juju.cli("add-unit", "etcd", "--attach-storage", storage)
    cluster.wait_healthy(3, timeout=420)
    assert cluster.get("kept") == "on the move"
    assert len(cluster.hashes()) == 1


def test_storage_at_deployment_holds_the_data(juju_model, etcd_charm):
    with juju_model() as juju:
        juju.deploy(etcd_charm, "etcd", storage={"data": "lxd,1G"})
        deployed = Cluster(juju).wait_healthy(1)
        (unit,) = deployed.units()
        assert "/var/lib/juju/storage" in data_dir(deployed, unit)
