"""Client trust and client credentials on clusters that the first release deployed."""

import calendar
import json
import pathlib
import shlex
import subprocess
import time

import client_trust
import pytest
import release
import released_charms
from cluster_under_test import Cluster, eventually

from tls import inventory

FIRST, SECOND = released_charms.RELEASED[:2]
ETCD_3_4 = release.PACKAGED.with_name("etcd-3.4")


@pytest.fixture(scope="module")
def clusters(juju, etcd_charm, easyrsa_charm, tmp_path_factory) -> dict[str, Cluster]:
    """Two single units of the first release with one EasyRSA; `etcd` runs etcd 3.4."""
    if not (ETCD_3_4 / "etcd").exists():
        pytest.skip("etcd 3.4 has not been fetched")
    first = released_charms.pack(FIRST, etcd_charm)
    tarball = release.packed(tmp_path_factory.mktemp("release") / "etcd.tar.gz", ETCD_3_4)
    juju.deploy(easyrsa_charm, "easyrsa")
    juju.deploy(first, "etcd", resources={"etcd": str(tarball)})
    juju.deploy(first, "twice")
    found = {name: Cluster(juju, name) for name in ("etcd", "twice")}
    for name in found:
        juju.integrate(f"{name}:certificates", "easyrsa:client")
    return {name: cluster.wait_healthy(1) for name, cluster in found.items()}


def trusted_client(cluster: Cluster, folder: pathlib.Path):
    client = client_trust.easyrsa_client(cluster, folder)
    eventually(lambda: client_trust.gateway_access(cluster, client) == {True})
    return client


def test_only_the_option_keeps_client_trust_after_a_refresh(clusters, etcd_charm, tmp_path):
    cluster = clusters["etcd"]
    client = trusted_client(cluster, tmp_path)
    released_charms.refresh(cluster, etcd_charm)
    assert all(version.startswith("3.4.") for version in release.versions(cluster))
    eventually(lambda: client_trust.gateway_access(cluster, client) == {False})
    cluster.juju.config(cluster.app, {"trust-client-authority": True})
    eventually(lambda: client_trust.gateway_access(cluster, client) == {True})


def test_refresh_through_second_release_ends_client_trust(clusters, etcd_charm, tmp_path):
    """A refresh to the second release never completes."""
    cluster = clusters["twice"]
    client = trusted_client(cluster, tmp_path)
    cluster.juju.refresh(cluster.app, path=released_charms.pack(SECOND, etcd_charm))
    cluster.says(cluster.leader(), "another program listens")
    released_charms.refresh(cluster, etcd_charm)
    eventually(lambda: client_trust.gateway_access(cluster, client) == {False})
    cluster.wait_healthy(1)
    assert cluster.run("generate-client-certificates").results["common-name"] == "operator"


def test_generated_certificate_matches_action_results(clusters, tmp_path):
    cluster = clusters["twice"]
    results = cluster.run("generate-client-certificates", common_name="/CN=alice").results
    fetch(cluster, results, tmp_path)
    (issued,) = inventory.details((tmp_path / "client.crt").read_bytes())
    assert (issued.subject, issued.serial) == ("alice", results["serial"])
    assert results["common-name"] == "alice"
    assert calendar.timegm(time.strptime(results["expires"], "%Y-%m-%dT%XZ")) == issued.not_after


def test_credentials_from_classic_action_can_connect_to_etcd(clusters, tmp_path):
    cluster = clusters["twice"]
    results = cluster.run("package-client-credentials").results
    assert fetch(cluster, results, tmp_path) == "etcd_credentials.tar.gz"
    etcdctl = shlex.quote(str(release.BUNDLED / "etcdctl"))
    command = ["sh", "-c", f". ./env && {etcdctl} put greeting hello"]
    subprocess.run(command, cwd=tmp_path / "etcd_credentials", check=True, timeout=60)
    assert cluster.get("greeting") == "hello"
    listed = cluster.run("list-client-certificates", format="json").results["certificates"]
    assert results["serial"] in {each["serial"] for each in json.loads(listed)}


def fetch(cluster: Cluster, results: dict, folder: pathlib.Path) -> str:
    """Copy and unpack the tarball that an action's results name, and return its file name."""
    name = cluster.download(results, folder).name
    subprocess.run(["tar", "xzf", name], cwd=folder, check=True)
    return name
