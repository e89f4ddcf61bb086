"""An external CA on tls-certificates that renews its root, revokes and denies requests."""

import base64
import json
import pathlib
from typing import Any

import pytest
from cluster_under_test import Cluster, eventually

from minijuju.machines import image
from minijuju.testing import packing

pytestmark = pytest.mark.minijuju
ROOT = pathlib.Path(__file__).parents[3]
PYTHON = "3.12"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, pack_charm, charms, on_minijuju, tmp_path_factory) -> Cluster:
    """Two units, a CA that uses the published library, and an application related on `db`."""
    python = PYTHON
    if on_minijuju:
        python = (image.ensure() / "usr/bin/python3").readlink().name.removeprefix("python")
    files = packing.locked_libraries(
        ROOT, "charm-tls", tmp_path_factory.mktemp("charm-tls"), python
    )
    juju.deploy(pack_charm(charms / "tls", files=files), "authority")
    juju.deploy(etcd_charm, "etcd", num_units=2)
    requires = {"requires": {"db": {"interface": "etcd"}}}
    juju.deploy(pack_charm(charms / "probe", metadata=requires), "user")
    juju.integrate("user:db", "etcd:db")
    juju.integrate("etcd:certificates", "authority:authority")
    return Cluster(juju).wait_healthy(2)


def read_published(cluster: Cluster) -> dict[str, dict[str, str]]:
    """Return the databag that each unit publishes to the related application."""
    shown = json.loads(cluster.juju.cli("show-unit", "user/0", "--format", "json"))
    relation = next(r for r in shown["user/0"]["relation-info"] if r["endpoint"] == "db")
    return {name: unit["data"] for name, unit in relation["related-units"].items()}


def published(cluster: Cluster) -> dict[str, str]:
    """Return the CA bundle that each unit publishes to the related application, as PEM."""
    return {name: data.get("client_ca", "") for name, data in read_published(cluster).items()}


def root(cluster: Cluster) -> str:
    """Return the external CA's current root certificate as PEM."""
    return cluster.shell("authority/0", "cat /var/lib/tls-authority/ca.pem").strip()


def agree(cluster: Cluster, count: int) -> str:
    """Wait until all units publish the same bundle of `count` CAs, and return it."""

    def agreed() -> str:
        found = published(cluster)
        same = len(found) == len(cluster.units()) and len(set(found.values())) == 1
        (first, *_) = found.values()
        return first if same and first.count("BEGIN CERT") == count else ""

    return eventually(agreed, timeout=180, every=2)


def verifies(cluster: Cluster, authorities: str) -> None:
    """Assert that a client that trusts only these CAs can use every member."""
    unit = cluster.leader()
    text = base64.b64encode(authorities.encode()).decode()
    cluster.shell(unit, f"echo {text} | base64 -d > /run/authorities.pem")
    endpoints = ",".join(cluster.endpoints())
    answer = cluster.etcdctl(
        unit, "--cacert=/run/authorities.pem endpoint health 2>&1", endpoints=endpoints
    )
    assert answer.count("is healthy") == len(cluster.units()), answer


def issuers(cluster: Cluster) -> dict[str, str]:
    """Return the authority key identifier of each unit's server certificate."""
    look = (
        "openssl s_client -connect {}:2379 -showcerts </dev/null 2>/dev/null"
        " | openssl x509 -noout -ext authorityKeyIdentifier | tail -1"
    )
    units = cluster.units()
    return {
        name: cluster.shell(name, look.format(unit.public_address)).strip()
        for name, unit in units.items()
    }


def waits(cluster: Cluster, status: str, *words: str) -> dict[str, str]:
    """Wait until every unit has this status and these words, and return their messages."""

    def check() -> dict[str, str]:
        said = {name: unit.workload_status for name, unit in cluster.units().items()}
        fits = [s.current == status and all(w in s.message for w in words) for s in said.values()]
        return {name: s.message for name, s in said.items()} if all(fits) else {}

    return eventually(check, timeout=180)


def test_old_and_renewed_root_are_both_trusted(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    old = root(cluster)
    verifies(cluster, agree(cluster, 2))
    cluster.juju.run("authority/0", "renew-root")
    with cluster.writing(tmp_path) as load:
        cluster.juju.add_unit("etcd")
        cluster.wait_healthy(3)
        both = agree(cluster, 3)
    cluster.check(3, load)
    assert old in both
    assert root(cluster) in both
    assert len(set(issuers(cluster).values())) == 2
    verifies(cluster, both)
    (tmp_path / "later").mkdir()
    folder = cluster.credentials(tmp_path / "later", "later")
    handed_out = next(folder.rglob("ca.crt")).read_text()
    assert handed_out.split("-----BEGIN")[1:] == both.split("-----BEGIN")[1:]
    # The new unit serves a certificate from the cluster's own CA until clients trust the new root.
    said = {name: unit.workload_status.message for name, unit in cluster.units().items()}
    (added,) = (
        name for name, message in said.items() if "certificate is not in use yet" in message
    )
    shown = issuers(cluster)[added]
    cluster.run("finish-rotation")
    eventually(lambda: issuers(cluster)[added] != shown)


def test_members_keep_serving_after_revocation(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    cluster.juju.config("authority", {"answers": "nothing"})
    with cluster.writing(tmp_path) as load:
        cluster.juju.run("authority/0", "revoke")
        said = waits(cluster, "active", "Healthy with 3", "revoked")
        assert all("until 20" in s for s in said.values())
        assert not any("remove-relation" in s for s in said.values())
        before = len(load.writes)
        eventually(lambda: len(load.writes) > before + 100)
        cluster.juju.config("authority", reset="answers")
        cluster.wait_healthy(3)
        cluster.says(cluster.leader(), "is no longer used")
        cluster.run("finish-rotation")
        new = agree(cluster, 2)
    cluster.check(3, load)
    assert root(cluster) in new
    assert len(set(issuers(cluster).values())) == 1
    verifies(cluster, new)


def test_denied_certificate_request_blocks_only_its_unit(
    cluster: Cluster,
) -> None:
    before = set(cluster.units())
    cluster.juju.config("authority", {"answers": "DOMAIN_NOT_ALLOWED"})
    cluster.juju.add_unit("etcd")
    cluster.juju.wait(lambda status: len(status.apps["etcd"].units) == 4)
    (new,) = set(cluster.units()) - before

    def denied() -> Any:
        status = cluster.units()[new].workload_status
        return status.message if status.current == "blocked" else ""

    message = eventually(denied, timeout=240)
    assert "denied" in message
    _, _, names = message.partition("to sign for ")
    assert cluster.address(new) in names
    assert "remove-relation" not in message  # The other units still use this CA's certificates.
    said = {name: unit.workload_status for name, unit in cluster.units().items()}
    assert not any(said[name].current == "blocked" for name in before)
    cluster.put("served", "by three")
    cluster.juju.config("authority", reset="answers")
    cluster.wait_healthy(4)


def test_removed_relation_revokes_its_certificate(
    cluster: Cluster,
) -> None:
    unit = cluster.leader()
    files = {"ca": "client_ca", "cert": "client_cert", "key": "client_key"}
    for name, key in files.items():
        text = base64.b64encode(read_published(cluster)[unit][key].encode()).decode()
        cluster.shell(unit, f"umask 77; echo {text} | base64 -d > /run/user-{name}.pem")
    own = "--cacert=/run/user-ca.pem --cert=/run/user-cert.pem --key=/run/user-key.pem"
    endpoints = ",".join(cluster.endpoints())

    def healthy() -> int:
        asked = f"{own} --command-timeout=5s endpoint health 2>&1"
        answer = cluster.etcdctl(unit, asked, ok=False, endpoints=endpoints)
        return answer.count("is healthy")

    assert healthy() == len(cluster.units())
    cluster.juju.remove_relation("user:db", "etcd:db")
    eventually(lambda: healthy() == 0, timeout=120)
    cluster.put("served", "to others")
