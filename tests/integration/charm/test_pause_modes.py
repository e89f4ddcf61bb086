"""A pause survives a refresh, costs no quorum, and holds a takeover."""

import pytest
import released_charms
from cluster_under_test import Cluster, eventually
from plain_etcd import KUBEADM_FIELDS, PlainEtcd

pytestmark = pytest.mark.slow

NO_UPGRADE = {"upgrade-policy": "none"}


def refreshed_mode(cluster, charm):
    released_charms.start_refresh(cluster, charm)
    results = cluster.run("health").results
    return results["role"], results["operations"], results.get("paused")


def test_reboots_in_a_pause_keep_quorum_with_a_new_peer_port(juju_model, etcd_charm):
    with juju_model() as juju:
        old = released_charms.pack("d2d8de25", etcd_charm)
        juju.deploy(old, "etcd", num_units=3, config=NO_UPGRADE)
        cluster = Cluster(juju).wait_healthy(3)
        juju.config("etcd", {"paused": True})
        assert refreshed_mode(cluster, etcd_charm) == ("own-cluster", "none", "true")
        juju.config("etcd", {"peer-port": 12380})
        written = "grep -c listen-peer.*12380 /etc/etcd/etcd.conf.yaml || true"
        eventually(lambda: set(cluster.everywhere(written).values()) == {"1"}, every=3)
        for unit in cluster.units():
            cluster.kill(unit)
            cluster.start(unit)
            eventually(lambda: all(map(cluster.serves, cluster.units())), 60, every=3)
        cluster.put("written", "in the pause")

        juju.config("etcd", {"paused": False})
        old_port = "grep -c :2380 /run/etcd/listening || true"
        eventually(lambda: set(cluster.everywhere(old_port).values()) == {"0"}, 240, every=5)
        assert cluster.wait_healthy(3).get("written") == "in the pause"
        members = cluster.members("etcd/0")["members"]
        assert all(member["peerURLs"][0].endswith(":12380") for member in members)


def test_pause_holds_a_takeover_that_began_before_a_refresh(juju_model, etcd_charm, tmp_path):
    with juju_model() as juju:
        old = PlainEtcd.start(juju, tmp_path, "bundled", 1)
        charm = released_charms.pack("d2d8de25", etcd_charm)
        old.deploy_charm(charm, 1, old.secret(KUBEADM_FIELDS), config=NO_UPGRADE)
        cluster = Cluster(juju)
        cluster.says("etcd/0", "Ready to take over")
        cluster.run("take-over", confirm=True)
        cluster.says("etcd/0", "Serving alongside")
        assert refreshed_mode(cluster, etcd_charm) == ("takeover", "takeover", None)
        assert "during a takeover" in cluster.shell("etcd/0", "etcd-admin defrag", ok=False)

        juju.config("etcd", {"paused": True})
        cluster.run("finish-take-over", confirm=True, force=True)
        cluster.says("etcd/0", "would continue the takeover")
        assert len(cluster.members("etcd/0")["members"]) == 2
        juju.config("etcd", {"paused": False})
        assert cluster.wait_healthy(1).run("health").results["role"] == "own-cluster"
