"""Which clients etcd trusts when an external CA signs the server certificates."""

import contextlib
import http.client
import json
import subprocess
import urllib.parse

import etcd_cluster
import pytest

from etcd.client import https
from etcd.client.api import Client
from etcd.server import config as etcd_config
from etcd.server import service
from etcd.server.config import InitialClusterState
from support.any_record import replace
from tls import certificate, pem_files, store
from tls.ca import CA, ClusterCAs, Pair, Usage

LOOPBACK = ("127.0.0.1", "localhost")


class Served:
    """One member that serves a certificate from an external CA."""

    def __init__(self, cluster: etcd_cluster.Cluster) -> None:
        self.cluster = cluster
        self.ours = ClusterCAs.create("etcd")
        self.outside = CA.create("outside CA")
        self.disk = store.Store(cluster.folder / "unit", owner=None)
        root = cluster.folder / "unit"
        self._publish("peer", self.ours.peer.sign("etcd-0", LOOPBACK), self.ours.peer.ca)
        both = certificate.bundle(self.ours.client.ca, self.outside.ca)
        self._publish("server", self.outside.sign("etcd-0-1a2b3c4d", LOOPBACK), both)
        self.trust(self.ours.client.ca)
        self.node = etcd_cluster.Node("etcd-0", cluster.folder / "0", self.tls("peer"))
        cluster.nodes.append(self.node)
        self.node.config = replace(
            self.node.config,
            server_tls=etcd_config.server_tls_files(root),
            gateway_tls=etcd_config.tls_files(etcd_config.GATEWAY, root),
            gateway=service.version() >= etcd_config.GATEWAY_CERT_SINCE,
            initial_cluster=f"etcd-0={self.node.peer_url}",
            initial=InitialClusterState.NEW,
            token="t-1",
        )

    def _publish(self, name: str, pair: Pair, ca: bytes) -> None:
        self.disk.publish(name, pair.cert, pair.key, ca)

    def trust(self, ca: bytes) -> None:
        """Make the member trust client certificates from the CAs in this bundle."""
        self._publish("gateway", self.ours.client.sign("", (), Usage.CLIENT), ca)

    def tls(self, name: str) -> pem_files.TLSFiles:
        return etcd_config.tls_files(name, self.cluster.folder / "unit")

    def of(self, signer: CA, common_name: str) -> pem_files.TLSFiles:
        """Return the TLS files of a client that `signer` signed and that trusts both CAs."""
        disk = store.Store(self.cluster.folder / f"{common_name}-{signer.fingerprint[:8]}", None)
        pair = signer.sign(common_name, (), Usage.CLIENT)
        both = certificate.bundle(self.ours.client.ca, self.outside.ca)
        disk.publish("client", pair.cert, pair.key, both)
        return etcd_config.tls_files("client", disk.path("client").parent)

    def reach(self, tls: pem_files.TLSFiles) -> Client:
        made = Client([self.node.client_url], tls, 3.0)
        self.cluster.clients.append(made)
        return made

    def start(self, **changes: object) -> Client:
        self.node.start(**changes)
        return self.await_served()

    def await_served(self) -> Client:
        online = self.reach(self.of(self.ours.client, "root"))
        assert self.node.member
        self.node.member.await_healthy(online, lambda: None)
        return online

    def ctl(self, tls: pem_files.TLSFiles, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [
                str(service.binary("etcdctl")), f"--endpoints={self.node.client_url}",
                f"--cacert={tls.ca}", f"--cert={tls.cert}", f"--key={tls.key}",
                "--dial-timeout=4s", "--command-timeout=8s", *arguments,
            ],
            capture_output=True, text=True, timeout=60, check=False,
            env={"PATH": "/usr/bin:/bin", "ETCDCTL_API": "3"},
        )  # fmt: skip

    def refusals(self) -> list[str]:
        lines = self.node.log.read_text().splitlines()
        return [line for line in lines if "rejected connection" in line]


@pytest.fixture
def served(cluster):
    return Served(cluster)


def post(served: Served, tls: pem_files.TLSFiles, path: str, body: dict, **headers: str):
    """Return the JSON gateway's response to a request with only the given headers."""
    parts = urllib.parse.urlsplit(served.node.client_url)
    context = https.context(tls.ca, tls.cert, tls.key)
    connection = http.client.HTTPSConnection(
        parts.hostname, parts.port, context=context, timeout=5
    )
    with contextlib.closing(connection):
        connection.request("POST", path, json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


@pytest.mark.parametrize("name", ["root", "reader", "etcd-0"])
@pytest.mark.slow
def test_external_ca_clients_are_rejected(served, name):
    online = served.start()
    online.put("key", "value")
    attacker = served.of(served.outside, name)
    answered = served.ctl(attacker, "put", "key", "lost")
    assert answered.returncode != 0 and not answered.stdout.strip()
    assert any("unknown authority" in line for line in served.refusals())
    with pytest.raises(OSError):
        post(served, attacker, "/v3/maintenance/status", {})
    assert online.get("key").value == b"value"


@pytest.mark.parametrize("name", ["root", "reader"])
def test_clients_of_external_ca_are_trusted_when_option_is_set(served, name):
    served.trust(certificate.bundle(served.ours.client.ca, served.outside.ca))
    served.start()
    stranger = served.of(served.outside, name)
    assert served.ctl(stranger, "put", "key", "value").stdout == "OK\n"
    assert served.ctl(served.of(served.ours.client, "ours"), "get", "key").returncode == 0


def test_server_certificate_is_rejected_as_client_certificate(served):
    served.start()
    shown = replace(served.tls("server"), ca=served.of(served.outside, "x").ca)
    assert served.ctl(shown, "get", "key").returncode != 0


def test_charm_connects_with_external_ca(
    served,
):
    served.start()
    before = len(served.refusals())
    online = served.reach(served.of(served.ours.client, "root"))
    assert online.observe().members[0].healthy and online.health() > 0
    assert before == len(served.refusals()) == 0


def test_gateway_grants_no_access_by_certificate_when_auth_is_on(served):
    """Without an `Accept` header, etcd uses the gateway certificate's name as the user name."""
    online = served.start()
    online.put("key", "value")
    root = served.of(served.ours.client, "root")
    if service.version() >= (3, 5, 0):
        assert served.ctl(root, "user", "add", "root", "--no-password").returncode == 0
    else:
        added = ("user", "add", "root", "--interactive=false", "--new-user-password=x")
        assert served.ctl(root, *added).returncode == 0
    for arguments in (("user", "grant-role", "root", "root"), ("auth", "enable")):
        assert served.ctl(root, *arguments).returncode == 0
    for headers in ({}, {"Accept": "*/*"}):
        for tls in (root, served.of(served.ours.client, "etcd-0")):
            status, text = post(served, tls, "/v3/kv/range", {"key": "a2V5"}, **headers)
            assert status != 200 and "kvs" not in text
    assert served.ctl(root, "get", "key").stdout.split() == ["key", "value"]
    assert served.ctl(served.of(served.ours.client, "etcd-0"), "get", "key").returncode != 0


def test_gateway_serves_units_while_client_access_is_blocked(served):
    closed = etcd_config.closed_to_clients(served.node.config)
    founder = served.ours.peer.sign("root", (), Usage.CLIENT)
    served._publish("founder", founder, served.ours.peer.ca)
    served.node.config = closed
    served.node.start()
    online = served.reach(served.tls("founder"))
    served.node.member.await_healthy(online, lambda: None)
    status, _ = post(served, served.tls("founder"), "/v3/maintenance/status", {})
    assert status == 200 and online.health() > 0
    assert not served.refusals()


def test_clients_of_own_ca_keep_working_across_a_refresh(
    served,
):
    """The old configuration trusts the clients of `server/ca.pem`, which still has our CA."""
    earlier = {"server_tls": served.tls("server"), "gateway_tls": None, "gateway": True}
    served.start(**earlier)
    ours = served.of(served.ours.client, "consumer")
    assert served.ctl(ours, "put", "key", "1").returncode == 0
    assert served.ctl(served.of(served.outside, "root"), "get", "key").returncode == 0
    served.node.stop()  # simulate a crash before the new configuration is written
    served.start(**earlier)
    assert served.ctl(ours, "get", "key").returncode == 0
    served.node.stop()
    served.start()
    assert served.ctl(ours, "get", "key").stdout.split() == ["key", "1"]
    assert served.ctl(served.of(served.outside, "root"), "get", "key").returncode != 0
