"""A round of reboots after a refresh from 1.3, beside mistakes, a CA rotation and a standby.

Authentication is on, and backups are encrypted. The tests continue each other, in order.
"""

import json

import bucket
import pytest
import released_charms
import standbys
from cluster_under_test import Cluster, eventually
from unit_messages import all_say, messages

pytestmark = pytest.mark.slow

RELEASE_1_3 = "f747e0ea"
IN_FORCE = {
    "authentication": True,
    "archive": True,
    "archive-interval": "1s",
    "log-level": "warn",
    "local-snapshot-interval": "600",  # Release 1.3 read this as seconds. It is now ambiguous.
}
MISTAKES = {"log-level": "loud", "extra-settings": "max-learners=0"}
COUNT_BOOTS = """touch /var/boots; cat > /etc/systemd/system/count-boots.service <<'END'
[Service]
ExecStart=/bin/sh -c 'echo >> /var/boots'
[Install]
WantedBy=multi-user.target
END
systemctl enable --quiet count-boots"""
PEER_SIGNER = "openssl x509 -noout -ext authorityKeyIdentifier -in /etc/etcd/tls/peer/cert.pem"


@pytest.fixture(scope="module")
def store(juju) -> str:
    return bucket.serve(juju)[1]


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, store) -> Cluster:
    old = released_charms.pack(RELEASE_1_3, etcd_charm)
    juju.deploy(old, "etcd", num_units=3, config=IN_FORCE)
    bucket.use(juju, store)
    cluster = Cluster(juju).wait_healthy(3)
    cluster.everywhere(COUNT_BOOTS)
    released_charms.start_refresh(cluster, etcd_charm)
    secret = juju.add_secret("passphrase", {"passphrase": "staple-horse-battery-correct"})
    juju.grant_secret(secret, "etcd")
    juju.config("etcd", MISTAKES | {"backup-passphrase": str(secret)})
    all_say(cluster, "for 2 more, run")
    return cluster


@pytest.fixture(scope="module")
def standby(cluster, etcd_charm, store) -> Cluster:
    return standbys.deploy(cluster, etcd_charm, store, units=1)


def count_boots(cluster: Cluster) -> list[int]:
    return sorted(map(int, cluster.everywhere("wc -l < /var/boots").values()))


def pause_after_one_reboot(cluster: Cluster) -> None:
    """Start a round, and pause the charm while the first machine is away."""
    cluster.run("restart", reboot=True)
    eventually(lambda: any("Rebooting the machine" in each for each in messages(cluster)), 60, 0.2)
    cluster.juju.config("etcd", {"paused": True})
    all_say(cluster, "Paused")
    eventually(lambda: all(map(cluster.serves, cluster.units())), 60)
    eventually(lambda: sum("reboot this machine" in m for m in list_messages(cluster)) == 2, 60)


def list_messages(cluster: Cluster) -> list[str]:
    return [unit.workload_status.message for unit in cluster.units().values()]


def test_standby_is_told_to_reboot_by_hand(standby: Cluster):
    assert "is a standby" in standby.refusal("restart", reboot=True)
    standby.shell("standby/0", "touch /run/reboot-required")
    standby.says("standby/0", "ask for a reboot of standby/0", 60)


def test_round_survives_a_pause_and_a_ca_rotation(cluster: Cluster, standby, tmp_path):
    signers = set(cluster.everywhere(PEER_SIGNER).values())
    cluster.run("generate-client-certificates", common_name="leaked")
    with cluster.writing(tmp_path, rate=3) as load:
        pause_after_one_reboot(cluster)
        cluster.run("revoke-client-certificate", common_name="leaked")
        eventually(lambda: "may still read" in cluster.run("health").results["advisories"], 30, 3)
        assert count_boots(cluster) == [0, 0, 1]

        cluster.juju.config("etcd", {"paused": False})
        cluster.run("rotate-ca", domain="peer", confirm=True)
        eventually(lambda: count_boots(cluster) == [1, 1, 1], 150, 5)
        eventually(lambda: not signers & set(cluster.everywhere(PEER_SIGNER).values()), 100, 5)
        cluster.await_rotation("peer", 100)
    assert load.missing(cluster.endpoints()) == [] and load.longest_gap() < 15
    assert count_boots(cluster) == [1, 1, 1]
    advisories = cluster.run("health").results["advisories"]
    assert "reboot" not in advisories and "may still read" not in advisories
    assert "Status: true" in cluster.etcdctl(cluster.leader(), "auth status")


def test_refused_options_keep_their_values_through_the_reboots(cluster: Cluster):
    all_say(cluster, "for 2 more, run")
    for unit in cluster.units():
        config = cluster.shell(unit, "cat /etc/etcd/etcd.conf.yaml")
        assert "warn" in config and "max-learners: 0" not in config
        keeper = json.loads(cluster.shell(unit, "cat /etc/etcd/keeper.json"))["config"]
        assert keeper["local_snapshot_interval"] == 600
    cluster.juju.config("etcd", {"log-level": "warn"}, reset=list(MISTAKES.keys() - {"log-level"}))
    cluster.juju.config("etcd", {"local-snapshot-interval": "600s"})
    cluster.wait_healthy(3)


def test_round_is_cancelled_during_a_pause(cluster: Cluster):
    cluster.put("written", "after the reboots")
    pause_after_one_reboot(cluster)
    assert "cancelled" in cluster.run("restart").results["message"]
    with cluster.restarting():
        cluster.juju.config("etcd", {"paused": False})
    assert "reboot" not in cluster.run("health").results.get("advisories", "")
    assert count_boots(cluster) == [1, 1, 2]
    assert cluster.get("written") == "after the reboots"


def test_standby_has_followed_it_all(cluster: Cluster, standby: Cluster):
    standby.run("promote", rehearsal=True, confirm=True, wait=300)
    standby.wait_healthy(1)
    assert standby.get("written") == "after the reboots"
    assert cluster.failed_hooks() == standby.failed_hooks() == []
