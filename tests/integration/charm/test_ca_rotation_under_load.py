"""Rotation of the cluster's peer CA and client CA while clients write through every member."""

from typing import TYPE_CHECKING

import pytest
from cluster_under_test import Cluster, eventually

import errors
from etcd.client.api import Client

if TYPE_CHECKING:
    import pathlib

GAP = 10.0
"""The longest allowed pause in writes, in seconds: a member restarts and a leader is elected."""
SIGNER = "openssl x509 -noout -ext authorityKeyIdentifier -in /etc/etcd/tls/{}/cert.pem"


def status_messages(cluster: Cluster) -> list[str]:
    """Return the status message of each unit."""
    return [unit.workload_status.message for unit in cluster.units().values()]


def await_stage(cluster: Cluster, words: str) -> None:
    """Wait until any unit's status message contains `words`."""
    eventually(lambda: any(words in message for message in status_messages(cluster)), timeout=300)


def test_clients_keep_writing_during_peer_ca_rotation(
    cluster: Cluster, tmp_path: pathlib.Path
) -> None:
    before = set(cluster.everywhere(SIGNER.format("peer")).values())
    planned = cluster.run("rotate-ca", domain="peer").results
    assert planned["restarts"].startswith("6: ")
    assert planned["run"].endswith("rotate-ca domain=peer confirm=true")
    with cluster.writing(tmp_path) as load:
        cluster.run("rotate-ca", domain="peer", confirm=True)
        assert "replaced already" in cluster.refusal("rotate-ca", domain="peer", confirm=True)
        await_stage(cluster, "the peer CA")
        cluster.juju.add_unit("etcd")
        eventually(lambda: len(cluster.units()) == 4)
        cluster.await_rotation("peer")
        cluster.wait_healthy(4)
    cluster.check(4, load)
    assert load.longest_gap() < GAP
    after = set(cluster.everywhere(SIGNER.format("peer")).values())
    assert len(after) == 1
    assert not after & before


def test_client_ca_rotation_waits_for_clients(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    (tmp_path / "old").mkdir()
    (tmp_path / "new").mkdir()
    left = len(cluster.units()) - 1
    with cluster.writing(tmp_path / "old") as old:
        assert "client, 0 days old" in cluster.run("rotate-ca", domain="client").results["clients"]
        cluster.run("rotate-ca", domain="client", confirm=True)
        await_stage(cluster, "finish-rotation")
        cluster.juju.remove_unit(cluster.leader())  # The new leader continues the rotation.
        cluster.wait_healthy(left)
    cluster.check(left, old)
    assert old.longest_gap() < GAP
    with cluster.writing(tmp_path / "new") as new:
        cluster.run("finish-rotation")
        cluster.await_rotation("client")
    cluster.check(left, new)
    assert new.longest_gap() < GAP
    for endpoint in cluster.endpoints():
        refused = Client([endpoint], old.tls, timeout=5)
        with refused, pytest.raises((errors.EtcdError, OSError)):
            refused.revision()
        with Client([endpoint], new.tls, timeout=5) as online:
            assert online.revision() > 0
    states = cluster.run("list-client-certificates").results["certificates"]
    assert "replaced" in states
    assert "believed" in states
