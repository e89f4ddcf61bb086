"""A member with `http-port`, started by the start script. Both ports are equally closed."""

import json
import ssl
import subprocess

import etcd_cluster
import pytest

from etcd import listening
from etcd.admin import peer_links
from etcd.client import https
from etcd.datadir import inspection
from etcd.server import config as etcd_config
from etcd.server import connections, hold, service
from etcd.server.config import InitialClusterState
from machine.waiting import wait_until
from support import start_script, state_files, waiting
from support.any_record import replace
from support.tls_probe import handshake
from tls import ca, certificate, revocation

REJECTED = (ssl.SSLError, ConnectionError)


class Member:
    """One member with both ports, and an empty CRL."""

    def __init__(self, cluster: etcd_cluster.Cluster) -> None:
        self.cluster, self.node = cluster, cluster.node()
        self.grpc = self.node.client_url
        self.http = etcd_config.url("127.0.0.1", etcd_cluster.free_ports(1)[0])
        self.process: subprocess.Popen[bytes] | None = None
        self.revoke()

    def revoke(self, *serials: str) -> None:
        crl = revocation.render(ca.CA.create("any"), dict.fromkeys(serials, 0))
        etcd_config.CRL.write_bytes(crl)

    def start(self, *, on_hold: bool = False) -> None:
        node, root = self.node, self.cluster.folder
        config = replace(
            node.config,
            listen_http_urls=(self.http,),
            gateway=True,
            revoked=etcd_config.CRL,
            initial=InitialClusterState.NEW,
            initial_cluster=f"{node.name}={node.peer_url}",
        )
        etcd_config.CONFIG.write_text(etcd_config.render(config))
        if on_hold:
            (root / "current").mkdir()
            inspection.CLOSED_MARKER.inside(root / "current").path.touch()
            hold.request()
        command = [service.binary("etcd"), "--config-file", start_script.prepare_start(root)]
        with node.log.open("wb") as log:
            self.process = subprocess.Popen(command, stderr=log, env={})
        assert wait_until(lambda: "serving client" in node.log.read_text(), waiting.TIMEOUT)

    def read_through_gateway(self) -> dict:
        connection = https.connect(self.http, self.cluster.tls, 10)
        try:
            connection.request("POST", "/v3/kv/range", json.dumps({"key": "aw=="}))
            return json.load(connection.getresponse())
        finally:
            connection.close()


@pytest.fixture
def member(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(etcd_config, "CRL", tmp_path / "revoked.crl")
    monkeypatch.setattr(etcd_config, "CONFIG", tmp_path / "etcd.conf.yaml")
    start_script.redirect(monkeypatch, tmp_path)
    state_files.redirect(monkeypatch, tmp_path, listening.HTTP_URLS)
    made = Member(cluster)
    yield made
    if made.process:
        made.process.kill()
        made.process.wait()


def is_fixed() -> bool:
    return service.version() >= (3, 5, 32)  # The tests have no release of 3.6 before 3.6.13.


def test_http_moves_to_its_port(member: Member, cluster):
    member.start()
    cluster.client().put("k", "v")
    assert member.read_through_gateway()["kvs"][0]["value"] == "dg=="
    assert '"health":"true"' in https.get(member.http, "/health", cluster.tls, 10)
    assert service.joins_ports() is not is_fixed()
    if is_fixed():
        with pytest.raises(OSError):
            https.get(member.grpc, "/health", cluster.tls, 10)
    else:
        assert https.get(member.grpc, "/health", cluster.tls, 10)


def test_own_requests_find_the_http_port(member: Member, cluster):
    member.start()
    client = cluster.client()
    assert "etcd_server_has_leader" in client.metrics(member.grpc)
    assert peer_links.connected_peers(member.grpc, cluster.tls) == frozenset()
    listening.RUNNING.unlink()  # As on another unit's machine.
    listening.record_http_urls({member.grpc: member.http})
    assert "etcd_server_has_leader" in client.metrics(member.grpc)
    assert wait_until(client.cluster_version, waiting.TIMEOUT)


def test_revoked_certificate_is_rejected_on_both_ports(member: Member, cluster):
    member.start()
    stolen = cluster.authority.issue("stolen")
    assert handshake(member.grpc, stolen) and handshake(member.http, stolen)
    (leaf,) = certificate.load_all(stolen.cert.read_bytes(), "the certificate")
    member.revoke(f"{leaf.serial_number:x}")
    for url in (member.grpc, member.http):
        for tls in (stolen, None):
            with pytest.raises(REJECTED):
                handshake(url, tls)
        assert handshake(url, cluster.tls)


def test_hold_rejects_clients_on_both_ports(member: Member, cluster):
    member.start(on_hold=True)
    for url in (member.grpc, member.http):
        with pytest.raises(REJECTED):
            handshake(url, cluster.tls)
    hold.release()
    assert cluster.client().put("k", "v")
    assert wait_until(lambda: "kvs" in member.read_through_gateway(), waiting.TIMEOUT)


def test_connection_to_the_http_port_can_be_a_suspect(member: Member, cluster):
    member.start()
    member.read_through_gateway()  # The gateway's own connection stays open.
    before = connections.list_open()
    connection = https.connect(member.http, cluster.tls, 10)
    connection.connect()
    assert len(connections.list_open() - before) == 1
    connection.close()
