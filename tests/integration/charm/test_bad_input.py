"""Invalid certificates and resources block the unit with a short message, and change nothing."""

import pathlib

import pytest
import release as releases
from cluster_under_test import Cluster, eventually


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, easyrsa_charm) -> Cluster:
    """One unit whose CA issues a certificate for the wrong name."""
    juju.deploy(easyrsa_charm, "easyrsa", config={"fault": "wrong-name"})
    juju.deploy(etcd_charm, "etcd")
    juju.integrate("etcd:certificates", "easyrsa:client")
    return Cluster(juju)


def message(cluster: Cluster) -> str:
    (unit,) = cluster.units().values()
    return unit.workload_status.message


def until_blocked(cluster: Cluster, words: str) -> str:
    def blocked(status) -> bool:
        return all(
            unit.workload_status.current == "blocked" and words in unit.workload_status.message
            for unit in status.apps["etcd"].units.values()
        )

    cluster.juju.wait(blocked, timeout=240)
    return message(cluster)


@pytest.mark.parametrize("fault", ["wrong-name", "wrong-key", "garbage"])
def test_invalid_certificate_blocks_the_unit(cluster: Cluster, fault: str):
    cluster.juju.config("easyrsa", {"fault": fault})
    sentence = until_blocked(cluster, "easyrsa")
    assert "remove-relation" in sentence
    (unit,) = cluster.units()
    assert "inactive" in cluster.shell(unit, "systemctl is-active etcd || true")


def test_cluster_bootstraps_once_ca_is_fixed(cluster: Cluster):
    cluster.juju.config("easyrsa", reset="fault")
    cluster.wait_healthy(1)


@pytest.mark.parametrize(
    ("name", "members"),
    [
        ("other", {"README": b"not etcd"}),
        (
            "dead",
            {"etcd-v9.9.9/etcd": b"#!/bin/false\n", "etcd-v9.9.9/etcdctl": b"#!/bin/false\n"},
        ),
        ("escape", {"../../../../etc/escaped": b"x"}),
    ],
)
def test_invalid_resource_leaves_etcd_running(
    cluster: Cluster, tmp_path: pathlib.Path, name: str, members: dict[str, bytes]
):
    (unit,) = cluster.units()
    before = cluster.shell(unit, "etcd --version; systemctl show etcd -p MainPID")
    resource = releases.archive(tmp_path / f"{name}.tar.gz", members)
    cluster.juju.cli("attach-resource", "etcd", f"etcd={resource}")
    sentence = until_blocked(cluster, "resource")
    assert "\n" not in sentence
    assert cluster.shell(unit, "etcd --version; systemctl show etcd -p MainPID") == before
    assert cluster.shell(unit, "ls /etc/escaped 2>&1 || true", ok=False).strip() != "/etc/escaped"
    assert "true" in cluster.etcdctl(unit, "endpoint health 2>&1 | grep -c healthy && echo true")


def test_etcd_release_from_attached_resource_is_used(cluster: Cluster, tmp_path: pathlib.Path):
    cluster.put("before", "the release")
    before = releases.running(cluster)
    releases.attach(cluster, releases.rebuilt(cluster, tmp_path))
    eventually(lambda: releases.running(cluster) not in (before, {"etcd/0": ""}), timeout=240)
    cluster.wait_healthy(1)
    assert cluster.get("before") == "the release"
