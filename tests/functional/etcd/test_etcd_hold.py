"""Restored members reject clients until unblocked, which needs no restart."""

import json
import shutil
import ssl
import subprocess
import time
import urllib.error
import urllib.request

import pytest
from msgspec import structs
from restored_cluster import LOOPBACK, Restored

from etcd.admin import peer_port
from etcd.client import https
from etcd.datadir import inspection
from etcd.server import config as etcd_config
from etcd.server import hold, service
from support import start_script, waiting
from support.any_record import replace
from support.tls_probe import handshake
from tls import revocation, store
from tls.generation_uri import GenerationId

GENERATION = GenerationId.of(2, "t-2")


class Held(Restored):
    """Three restored members that start with clients blocked, as the systemd unit starts them."""

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.processes: list[subprocess.Popen[bytes]] = []
        etcd_config.CRL.write_bytes(revocation.render(self.ours.peer, {}))
        for node in self.nodes:
            disk = store.Store(node.config.peer_tls.cert.parents[1], owner=None)
            pair = self.ours.peer.sign(node.name, LOOPBACK, uris=(GENERATION.uri,))
            self._publish(disk, "peer", pair)

    def start_on_hold(self, node) -> None:
        held = self.cluster.folder / f"{node.name}.yaml"
        etcd_config.CONFIG.write_text(
            etcd_config.render(replace(node.config, revoked=etcd_config.CRL))
        )
        current = self.cluster.folder / "current"
        current.mkdir(exist_ok=True)
        inspection.CLOSED_MARKER.inside(current).path.touch()
        hold.request()
        shutil.copy(start_script.prepare_start(current.parent), held)
        with (self.cluster.folder / f"{node.name}.log").open("wb") as log:
            argv = [service.binary("etcd"), "--config-file", held]
            self.processes.append(subprocess.Popen(argv, stderr=log, env={}))

    def has_started(self, node, generation: GenerationId = GENERATION) -> bool:
        return peer_port.has_started(node.peer_url, generation, self.nodes[0].config.peer_tls)

    def gateway_status(self, node) -> dict | None:
        """Return a member's status through the JSON gateway, or None if the request fails."""
        context = https.context(*structs.astuple(self.client))
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        )
        try:
            with opener.open(f"{node.client_url}/v3/maintenance/status", b"{}", 3) as page:
                return json.load(page)
        except urllib.error.HTTPError as error:
            error.close()  # It holds the response.
            return None
        except OSError:
            return None


@pytest.fixture
def held(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(etcd_config, "CRL", tmp_path / "revoked.crl")
    monkeypatch.setattr(etcd_config, "CONFIG", tmp_path / "etcd.conf.yaml")
    monkeypatch.setattr(etcd_config, "TLS", tmp_path / "tls")
    start_script.redirect(monkeypatch, tmp_path)
    cluster.bootstrap(1)
    cluster.client().put("key", "before")
    made = Held(cluster)
    yield made
    for process in made.processes:
        process.kill()
        process.wait()


def wait_until(condition) -> None:
    until = time.monotonic() + waiting.TIMEOUT
    while not condition():
        assert time.monotonic() < until
        time.sleep(0.05)


def test_restored_members_reject_clients_until_unblocked(held):
    for node in held.nodes:
        held.start_on_hold(node)
    wait_until(lambda: all(map(held.has_started, held.nodes)))
    assert hold.is_active()
    for node in held.nodes:
        for certificate in (held.client, held.founder, None):
            with pytest.raises((ssl.SSLError, ConnectionError)):
                handshake(node.client_url, certificate)
        assert held.gateway_status(node) is None

    hold.release()
    assert all(handshake(node.client_url, held.client) for node in held.nodes)
    online = held.await_members(held.client)
    assert online.get("key").value == b"before"
    assert online.put("key", "after")
    wait_until(lambda: all(map(held.gateway_status, held.nodes)))
    with pytest.raises((ssl.SSLError, ConnectionError)):
        handshake(held.nodes[0].client_url, held.founder)
    assert all(process.poll() is None for process in held.processes)

    serial = store.Store(held.client.cert.parents[1], owner=None).load("client").serial
    etcd_config.CRL.write_bytes(revocation.render(held.ours.peer, {serial: 0}))
    with pytest.raises((ssl.SSLError, ConnectionError)):
        handshake(held.nodes[0].client_url, held.client)


def test_member_counts_as_started_only_once_it_has_quorum(held):
    first, second, third = held.nodes
    held.start_on_hold(first)

    def responds() -> bool:
        try:
            return bool(https.get(first.peer_url, "/members", first.config.peer_tls, 3))
        except OSError:
            return False

    wait_until(responds)
    assert not held.has_started(first)
    held.start_on_hold(second)
    wait_until(lambda: held.has_started(first) and held.has_started(second))
    assert not held.has_started(third)
    assert not held.has_started(first, GenerationId.of(3, "t-3"))
