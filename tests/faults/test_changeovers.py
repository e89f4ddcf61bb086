"""Moves between authorities, under an application that connects anew for each request.

It believes what an arbitrary unit last told it. Whoever refuses whom is counted on its machine.
"""

from __future__ import annotations

import json
import pathlib
from typing import Any

import pytest
from cluster_under_test import Cluster, eventually

from minijuju.machines import image
from minijuju.testing import packing

pytestmark = pytest.mark.minijuju
ROOT = pathlib.Path(__file__).parents[2]
PATIENCE = 400


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, easyrsa_charm, pack_charm, charms, tmp_path_factory) -> Cluster:
    """Three units, an application that writes, and two authorities that nobody is related to."""
    python = (image.ensure() / "usr/bin/python3").readlink().name.removeprefix("python")
    files = packing.libraries(
        ROOT / "requirements/charm-tls.txt", tmp_path_factory.mktemp("charm-tls"), python
    )
    juju.deploy(etcd_charm, "etcd", num_units=3)
    juju.deploy(easyrsa_charm, "easyrsa")
    juju.deploy(pack_charm(charms / "tls", files=files), "vault", config={"issuer": True})
    juju.deploy(pack_charm(ROOT / "tests" / "charms" / "consumer"), "consumer")
    juju.integrate("consumer:db", "etcd:db")
    deployed = Cluster(juju).wait_healthy(3)
    eventually(lambda: counts(deployed).get("written", 0) > 20)
    return deployed


def counts(cluster: Cluster) -> dict[str, Any]:
    """What the application has counted until now."""
    told = cluster.shell("consumer/0", "cat /var/lib/consumer/counts.json 2>/dev/null || echo {}")
    return json.loads(told)


def issuers(cluster: Cluster) -> set[str]:
    """Who signed what the members show."""
    look = (
        "openssl s_client -connect {}:2379 </dev/null 2>/dev/null"
        " | openssl x509 -noout -issuer -nameopt sep_comma_plus_space,space_eq"
    )
    return {
        cluster.shell(name, look.format(unit.public_address)).strip().removeprefix("issuer=")
        for name, unit in cluster.units().items()
    }


def serials(cluster: Cluster) -> set[str]:
    """Which certificates the members show."""
    look = "openssl s_client -connect {}:2379 </dev/null 2>/dev/null | openssl x509 -noout -serial"
    units = cluster.units().items()
    return {cluster.shell(name, look.format(unit.public_address)) for name, unit in units}


def processes(cluster: Cluster) -> dict[str, str]:
    """Each unit's etcd, by the process that it is."""
    return cluster.everywhere("systemctl show etcd --property=MainPID")


class Unrefused:
    """While it lasts, nobody refuses the application, and etcd is not restarted."""

    def __init__(self, cluster: Cluster, *, failures: bool = False) -> None:
        self._cluster = cluster
        self._failures = failures

    def __enter__(self) -> None:
        self._before, self._processes = counts(self._cluster), processes(self._cluster)

    def __exit__(self, kind: object, *_: object) -> None:
        if kind is not None:
            return
        eventually(lambda: counts(self._cluster)["written"] > self._before["written"] + 50)
        after = counts(self._cluster)
        print(f"{after['written'] - self._before['written']} written over new connections")
        assert after["refused"] == self._before["refused"], after
        assert self._failures or after["failed"] == self._before["failed"], after
        now = processes(self._cluster)
        assert self._failures or now == self._processes, "a move restarts nothing"


def shows(cluster: Cluster, issuer: str) -> None:
    """Wait until every member shows a certificate of this issuer, and all are healthy."""
    eventually(lambda: all(issuer in each for each in issuers(cluster)), timeout=PATIENCE, every=3)
    cluster.wait_healthy(len(cluster.units()))


def test_given_our_own_authority_when_easyrsa_is_related_then_nobody_is_refused(cluster: Cluster):
    with Unrefused(cluster):
        cluster.juju.integrate("etcd:certificates", "easyrsa:client")
        cluster.says(cluster.leader(), "New server certificate is waiting for")
        shows(cluster, "easyrsa test CA")


def test_given_easyrsa_when_one_that_signs_requests_replaces_it_then_nobody_is_refused(
    cluster: Cluster,
):
    with Unrefused(cluster):
        cluster.juju.remove_relation("etcd:certificates", "easyrsa:client")
        shows(cluster, "etcd client CA")
        cluster.juju.integrate("etcd:certificates", "vault:authority")
        shows(cluster, "an issuer")


def test_given_a_new_issuer_of_the_same_root_when_it_signs_then_shown_without_a_wait(
    cluster: Cluster,
):
    before = serials(cluster)
    with Unrefused(cluster):
        cluster.juju.run("vault/0", "renew-issuer")
        cluster.juju.run("vault/0", "sign-again")
        eventually(lambda: not serials(cluster) & before, timeout=45)


def test_given_a_new_root_when_a_unit_joins_and_the_leader_dies_for_a_while_then_all_move(
    cluster: Cluster,
):
    before, leader = serials(cluster), cluster.leader()
    with Unrefused(cluster, failures=True):
        cluster.juju.run("vault/0", "renew-root")
        cluster.juju.run("vault/0", "sign-again")
        cluster.juju.add_unit("etcd")
        cluster.kill(leader)
        eventually(lambda: cluster.leader() != leader, timeout=PATIENCE)
        cluster.start(leader)
        cluster.wait_healthy(4, timeout=600)
        eventually(lambda: not serials(cluster) & before, timeout=PATIENCE, every=3)
        shows(cluster, "an issuer")


def test_given_a_person_with_a_bundle_when_the_root_is_renewed_then_shown_when_said_so(
    cluster: Cluster, tmp_path: pathlib.Path
):
    with cluster.writing(tmp_path) as load, Unrefused(cluster):
        before = serials(cluster)
        cluster.juju.run("vault/0", "renew-root")
        cluster.juju.run("vault/0", "sign-again")
        said = cluster.says(cluster.leader(), "1 client certificate to be reissued")
        assert "`juju run etcd/leader finish-rotation`" in said
        assert serials(cluster) == before
        load.stop()
        assert not load.refused
        cluster.run("finish-rotation")
        eventually(lambda: not serials(cluster) & before, timeout=PATIENCE, every=3)
    (tmp_path / "new").mkdir()
    with cluster.writing(tmp_path / "new"):
        pass  # who is handed a bundle now believes what is shown


def test_given_an_authority_when_it_is_removed_then_nobody_is_refused(cluster: Cluster):
    with Unrefused(cluster):
        cluster.juju.remove_relation("etcd:certificates", "vault:authority")
        shows(cluster, "etcd client CA")
