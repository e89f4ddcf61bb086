"""Migrations between CAs, while an application opens a new connection for each request.

The application trusts the CA bundle that any one unit last published, and counts the handshakes
that either side rejects.
"""

import json
import pathlib
from typing import Any

import pytest
from cluster_under_test import Cluster, eventually

from minijuju.machines import image
from minijuju.testing import packing

pytestmark = pytest.mark.minijuju
ROOT = pathlib.Path(__file__).parents[3]
PATIENCE = 400


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, easyrsa_charm, pack_charm, charms, tmp_path_factory) -> Cluster:
    """Three units, an application that writes, and two CAs that are not related yet."""
    python = (image.ensure() / "usr/bin/python3").readlink().name.removeprefix("python")
    files = packing.locked_libraries(
        ROOT, "charm-tls", tmp_path_factory.mktemp("charm-tls"), python
    )
    juju.deploy(etcd_charm, "etcd", num_units=3)
    juju.deploy(easyrsa_charm, "easyrsa")
    juju.deploy(pack_charm(charms / "tls", files=files), "vault", config={"issuer": True})
    juju.deploy(pack_charm(ROOT / "tests" / "support" / "charms" / "consumer"), "consumer")
    juju.integrate("consumer:db", "etcd:db")
    deployed = Cluster(juju).wait_healthy(3)
    eventually(lambda: counts(deployed).get("written", 0) > 20)
    return deployed


def counts(cluster: Cluster) -> dict[str, Any]:
    """Return the application's counts of writes, failures and rejected handshakes."""
    output = cluster.shell(
        "consumer/0", "cat /var/lib/consumer/counts.json 2>/dev/null || echo {}"
    )
    return json.loads(output)


def issuers(cluster: Cluster) -> set[str]:
    """Return the issuers of the members' server certificates."""
    look = (
        "openssl s_client -connect {}:2379 </dev/null 2>/dev/null"
        " | openssl x509 -noout -issuer -nameopt sep_comma_plus_space,space_eq"
    )
    return {
        cluster.shell(name, look.format(unit.public_address)).strip().removeprefix("issuer=")
        for name, unit in cluster.units().items()
    }


def serials(cluster: Cluster) -> set[str]:
    """Return the serial numbers of the members' server certificates."""
    look = "openssl s_client -connect {}:2379 </dev/null 2>/dev/null | openssl x509 -noout -serial"
    units = cluster.units().items()
    return {cluster.shell(name, look.format(unit.public_address)) for name, unit in units}


def processes(cluster: Cluster) -> dict[str, str]:
    """Return the PID of each unit's etcd."""
    return cluster.everywhere("systemctl show etcd --property=MainPID")


class NoRejections:
    """A context manager that asserts that no handshake is rejected during its block.

    Unless `failures` is set, it also asserts that no request fails and that etcd is not restarted.
    """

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
        assert self._failures or now == self._processes, "a CA migration must not restart etcd"


def wait_for_issuer(cluster: Cluster, issuer: str) -> None:
    """Wait until every member serves a certificate from this issuer, and all are healthy."""
    eventually(lambda: all(issuer in each for each in issuers(cluster)), timeout=PATIENCE, every=3)
    cluster.wait_healthy(len(cluster.units()))


def test_clients_keep_working_during_migration_from_own_ca_to_easyrsa(cluster: Cluster):
    with NoRejections(cluster):
        cluster.juju.integrate("etcd:certificates", "easyrsa:client")
        cluster.says(cluster.leader(), "certificate is not in use yet")
        wait_for_issuer(cluster, "easyrsa test CA")


def test_clients_keep_working_during_migration_from_easyrsa_to_csr_provider(
    cluster: Cluster,
):
    with NoRejections(cluster):
        cluster.juju.remove_relation("etcd:certificates", "easyrsa:client")
        wait_for_issuer(cluster, "etcd client CA")
        cluster.juju.integrate("etcd:certificates", "vault:authority")
        wait_for_issuer(cluster, "an issuer")


def test_certificate_from_new_intermediate_ca_is_served_at_once(
    cluster: Cluster,
):
    before = serials(cluster)
    with NoRejections(cluster):
        cluster.juju.run("vault/0", "renew-issuer")
        cluster.juju.run("vault/0", "sign-again")
        eventually(lambda: not serials(cluster) & before, timeout=45)


def test_migration_to_new_root_ca_survives_join_and_leader_loss(
    cluster: Cluster,
):
    before, leader = serials(cluster), cluster.leader()
    with NoRejections(cluster, failures=True):
        cluster.juju.run("vault/0", "renew-root")
        cluster.juju.run("vault/0", "sign-again")
        cluster.juju.add_unit("etcd")
        cluster.kill(leader)
        eventually(lambda: cluster.leader() != leader, timeout=PATIENCE)
        cluster.start(leader)
        cluster.wait_healthy(4, timeout=600)
        eventually(lambda: not serials(cluster) & before, timeout=PATIENCE, every=3)
        wait_for_issuer(cluster, "an issuer")


def test_migration_to_new_root_ca_waits_for_finish_rotation(
    cluster: Cluster, tmp_path: pathlib.Path
):
    with cluster.writing(tmp_path) as load, NoRejections(cluster):
        before = serials(cluster)
        cluster.juju.run("vault/0", "renew-root")
        cluster.juju.run("vault/0", "sign-again")
        message = cluster.says(cluster.leader(), "1 issued client bundle")
        assert "`juju run etcd/leader finish-rotation`" in message
        assert serials(cluster) == before
        load.stop()
        assert not load.refused
        cluster.run("finish-rotation")
        eventually(lambda: not serials(cluster) & before, timeout=PATIENCE, every=3)
    (tmp_path / "new").mkdir()
    with cluster.writing(tmp_path / "new"):
        pass  # A newly issued bundle trusts the new server certificates.


def test_clients_keep_working_during_migration_back_to_own_ca(cluster: Cluster):
    with NoRejections(cluster):
        cluster.juju.remove_relation("etcd:certificates", "vault:authority")
        wait_for_issuer(cluster, "etcd client CA")
