"""A route changes the address from which one of two members connects. Juju sends no event."""

import pytest
from cluster_under_test import Cluster, eventually

pytestmark = pytest.mark.minijuju

SOURCE = "198.51.100.7"
PEER_SANS = "openssl x509 -noout -ext subjectAltName -in /etc/etcd/tls/peer/cert.pem"


def test_peer_certificate_follows_a_new_source_address(juju, etcd_charm):
    juju.model_config({"update-status-hook-interval": "10s"})
    juju.deploy(etcd_charm, "etcd", num_units=2)
    cluster = Cluster(juju).wait_healthy(2)
    moved, other = cluster.units()
    eventually(lambda: cluster.shell(moved, "ls /run/etcd-charm/idle.json"))

    cluster.shell(other, f"ip route add {SOURCE} via {cluster.address(moved)}")
    target = cluster.address(other)
    device = cluster.shell(moved, f"ip -o route get {target}").partition(" dev ")[2].split()[0]
    cluster.shell(moved, f"ip address add {SOURCE}/32 dev lo")
    cluster.shell(moved, f"ip route add {target} dev {device} src {SOURCE}")

    eventually(lambda: SOURCE in cluster.shell(moved, PEER_SANS), 60, 2)
    with cluster.restarting():  # All connections are new afterwards.
        cluster.run("restart")
