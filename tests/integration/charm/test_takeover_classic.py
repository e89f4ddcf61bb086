"""Take over from a charm that behaves as the classic one does, in an application named etcd."""

from __future__ import annotations

import json
import pathlib

import jubilant
import pytest
import release
from cluster_under_test import Cluster, eventually
from test_takeover import all_say, await_restarts, start

pytestmark = [pytest.mark.slow, pytest.mark.minijuju]

CHARMS = pathlib.Path(__file__).parents[2] / "charms"


def test_classic_application_is_replaced(
    juju_model, etcd_charm, easyrsa_charm, pack_charm, tmp_path
):
    with juju_model() as juju:
        classic, cluster = Cluster(juju, "etcd"), Cluster(juju, "store")
        tarball = release.packed(tmp_path / "etcd.tar.gz", release.built("3.5"))
        juju.deploy(easyrsa_charm, "easyrsa")
        juju.deploy(
            pack_charm(CHARMS / "classic"), "etcd", num_units=3, resources={"etcd": str(tarball)}
        )
        juju.deploy(pack_charm(CHARMS / "consumer"), "consumer")
        juju.integrate("etcd:certificates", "easyrsa")
        juju.integrate("etcd:db", "consumer")
        juju.wait(lambda status: jubilant.all_active(status, "etcd"), successes=1)

        def counts() -> dict:
            text = classic.shell("consumer/0", "cat /var/lib/consumer/counts.json", ok=False)
            return json.loads(text) if text.startswith("{") else {"written": 0}

        def v2(arguments: str) -> None:
            tls = "--ca-file=ca.crt --cert-file=server.crt --key-file=server.key"
            etcdctl = f"ETCDCTL_API=2 ./etcdctl --endpoints=https://127.0.0.1:2379 {tls}"
            classic.shell("etcd/0", f"cd /var/snap/etcd && {etcdctl} {arguments}")

        eventually(lambda: counts()["written"])
        v2("set /coreos.com/network/config {}")
        config = {"take-over": ",".join(classic.endpoints())}
        juju.deploy(etcd_charm, "store", num_units=3, config=config)
        juju.integrate("store:certificates", "easyrsa")
        all_say(cluster, "has etcd 2 keys (/coreos.com)")
        v2("rm --recursive /coreos.com")
        before = counts()
        start(cluster)

        juju.remove_relation("etcd:db", "consumer")
        juju.integrate("store:db", "consumer")
        cluster_addresses = [url[8:] for url in cluster.endpoints()]
        used = "cat /var/lib/consumer/settings/endpoints"
        eventually(lambda: cluster_addresses[0] in classic.shell("consumer/0", used))
        assert cluster.run("finish-take-over").results["in-use"] == "none"

        cluster.run("move-leader", to="store-0")
        for unit in sorted(classic.units(), key=lambda unit: unit == classic.leader()):
            juju.remove_unit(unit)
            eventually(lambda unit=unit: unit not in classic.units(), every=2)
        juju.remove_application("etcd")
        cluster.run("finish-take-over")
        cluster.wait_healthy(3)
        trusted = "grep -c BEGIN /etc/etcd/tls/peer/ca.pem"
        eventually(lambda: set(cluster.everywhere(trusted).values()) == {"1"}, every=5)
        await_restarts(cluster)

        after = counts()
        print(f"the consumer's counts: {after}")
        assert after["written"] > before["written"]
        assert (after["failed"], after["refused"]) == (before["failed"], before["refused"])
        assert "etcd" not in juju.status().apps
        assert classic.failed_hooks() == cluster.failed_hooks() == []
