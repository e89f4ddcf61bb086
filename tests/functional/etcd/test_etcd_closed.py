"""Restored members with client access blocked, tested with real handshakes and a real quorum."""

import json
import ssl
import subprocess
import time
import urllib.request

import pytest
from msgspec import structs
from restored_cluster import Restored

from etcd.client import https
from etcd.server import service
from support.tls_probe import handshake
from tls import pem_files

REFUSED = r"alert (bad certificate|unknown ca)|alert certificate|reset by peer|EOF"


@pytest.fixture
def restored(cluster):
    cluster.bootstrap(1)
    online = cluster.client()
    for number in range(10):
        online.put(f"key-{number}", "before")
    return Restored(cluster, bump=1000)


def etcdctl(restored: Restored, tls: pem_files.TLSFiles, *arguments: str, patience: int = 60):
    """Return the result of a request from a client that also trusts this server."""
    trusted = restored.cluster.folder / "trusted.pem"
    trusted.write_bytes(restored.ours.client.ca + restored.ours.peer.ca)
    return subprocess.run(
        [
            str(service.binary("etcdctl")), f"--endpoints={restored.nodes[0].client_url}",
            f"--cacert={trusted}", f"--cert={tls.cert}", f"--key={tls.key}",
            f"--dial-timeout={patience}s", f"--command-timeout={patience}s", *arguments,
        ],
        capture_output=True, text=True, timeout=3 * patience, check=False,
        env={"PATH": "/usr/bin:/bin", "ETCDCTL_API": "3"},
    )  # fmt: skip


def is_refused(restored: Restored, *arguments: str) -> bool:
    """Return whether a request fails. etcdctl retries some requests for ever."""
    try:
        answered = etcdctl(restored, restored.client, *arguments, patience=1)
    except subprocess.TimeoutExpired as waited:
        return not waited.stdout
    return answered.returncode != 0 and not answered.stdout.strip()


@pytest.mark.slow
def test_only_units_can_connect_while_client_access_is_blocked(restored):
    for node in restored.nodes:
        restored.start(node, closed=True)
    units = restored.await_members(restored.founder)
    revision = units.revision()
    assert revision == 11 + 1000

    for node in restored.nodes:
        for stranger in (restored.client, restored.cluster.tls, None):
            with pytest.raises((ssl.SSLError, ConnectionError), match=f"(?i){REFUSED}"):
                handshake(node.client_url, stranger)
        assert handshake(node.client_url, restored.founder), (
            "the server must send its HTTP/2 settings"
        )
    for arguments in (
        ("put", "key-0", "lost"),
        ("get", "key-0"),
        ("watch", "--rev=1", "key-0"),
        ("user", "add", "somebody:secret"),
        ("member", "list"),
        ("alarm", "disarm"),
    ):
        assert is_refused(restored, *arguments), arguments
    assert units.revision() == revision
    assert etcdctl(restored, restored.founder, "get", "key-0").stdout.split() == [
        "key-0",
        "before",
    ]
    context = https.context(*structs.astuple(restored.founder))
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
    )
    with opener.open(f"{restored.nodes[1].client_url}/v3/maintenance/status", b"{}", 3) as page:
        assert int(json.load(page)["header"]["revision"]) == revision
    assert units.health() > 0, "a linearizable read must succeed"

    began = time.monotonic()
    for node in restored.nodes:
        node.stop()
        restored.start(node, closed=False)
    opened = restored.await_members(restored.client)
    print(f"opened one after another in {time.monotonic() - began:.1f} s")
    assert opened.revision() == revision
    assert opened.get("key-0").value == b"before"
    assert opened.put("key-0", "after") == revision + 1
    assert etcdctl(restored, restored.client, "user", "add", "somebody:secret").returncode == 0
    for node in restored.nodes:
        with pytest.raises((ssl.SSLError, ConnectionError), match=f"(?i){REFUSED}"):
            handshake(node.client_url, restored.founder)


def test_cluster_serves_clients_when_only_some_members_are_unblocked(restored):
    for number, node in enumerate(restored.nodes):
        restored.start(node, closed=number == 2)
    late = restored.nodes[2]
    online = restored.await_members(restored.client, *restored.nodes[:2])
    written = online.put("key-1", "after")
    inside = restored.reach(restored.founder, late)
    assert inside.get("key-1").value == b"after"
    assert inside.revision() == written
