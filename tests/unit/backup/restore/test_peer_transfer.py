"""Access control and robustness of the server that shares a file with other units."""

from __future__ import annotations

import contextlib
import http.client
import os
import pathlib
import select
import socket
import ssl
import threading

import pytest

from backup.restore import peer_server, peer_transfer
from etcd.server import config as etcd_config
from tls import certificate, revocation, store
from tls.ca import CA

SIGNER = CA.create("peers")


def folder(at: pathlib.Path, name: str) -> pathlib.Path:
    """Return the paths of a unit's peer certificate."""
    held, pair = store.Store(at / name, owner=None), SIGNER.sign(name, ["127.0.0.1"])
    held.publish("peer", pair.cert, pair.key, SIGNER.ca)
    return held.path("peer")


@pytest.mark.parametrize("revoked", [False, True])
def test_revoked_certificate_is_rejected(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, revoked: bool
):
    """The removed unit's machine may have another owner by now."""
    ours, theirs = folder(tmp_path, "etcd-0"), folder(tmp_path, "etcd-1")
    serial = certificate.parse((theirs / "cert.pem").read_bytes(), SIGNER.ca).serial
    listed = tmp_path / "revoked.crl"
    listed.write_bytes(revocation.render(SIGNER, {serial: 1} if revoked else {}))
    monkeypatch.setattr(etcd_config, "CRL", listed)
    (tmp_path / "snapshot.db").write_bytes(b"all keys")
    given = os.open(tmp_path / "snapshot.db", os.O_RDONLY)
    monkeypatch.setattr(peer_server, "_INPUT", given)
    files = [ours / f"{each}.pem" for each in ("cert", "key", "ca")]
    share = peer_transfer.Share(tmp_path / "snapshot.db", "127.0.0.1", "127.0.0.1", 0, *files)
    context = ssl.create_default_context(cafile=str(theirs / "ca.pem"))
    context.load_cert_chain(theirs / "cert.pem", theirs / "key.pem")
    with peer_server._Server(share) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        port = server.server_address[1]
        client = http.client.HTTPSConnection("127.0.0.1", port, timeout=10, context=context)
        try:
            client.request("GET", "/snapshot.db")
            answered = client.getresponse().read()
        except OSError:
            answered = b""
        client.close()
        server.shutdown()
    os.close(given)
    assert answered == (b"" if revoked else b"all keys")


def test_idle_handshake_times_out(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch):
    """About sixty idle connections would use all of the server's threads."""
    monkeypatch.setattr(peer_server, "_HANDSHAKE_TIMEOUT", 0.1)
    ours = folder(tmp_path, "etcd-0")
    files = [ours / f"{each}.pem" for each in ("cert", "key", "ca")]
    share = peer_transfer.Share(tmp_path / "snapshot.db", "127.0.0.1", "127.0.0.1", 0, *files)
    with peer_server._Server(share) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with socket.create_connection(server.server_address[:2], timeout=10) as stranger:
            assert stranger.recv(1) == b""
        server.shutdown()


def test_oldest_handshake_is_dropped_when_too_many_are_pending(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
):
    """With only a timeout, seven connections a second would lock out the peers."""
    monkeypatch.setattr(peer_server, "_HANDSHAKE_TIMEOUT", 600.0)
    monkeypatch.setattr(peer_server, "_MAX_HANDSHAKES", 2)
    ours = folder(tmp_path, "etcd-0")
    files = [ours / f"{each}.pem" for each in ("cert", "key", "ca")]
    share = peer_transfer.Share(tmp_path / "snapshot.db", "127.0.0.1", "127.0.0.1", 0, *files)
    with peer_server._Server(share) as server, contextlib.ExitStack() as held:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        address = server.server_address[:2]
        come = [held.enter_context(socket.create_connection(address, 10)) for _ in range(3)]
        gone, _, _ = select.select(come, [], [], 10)
        server.shutdown()
        assert [each.recv(1) for each in gone] == [b""]


def test_server_start_needs_no_dns(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch):
    """Peers connect at once, and abort the restore if the server is not listening."""
    asked: list[str] = []
    monkeypatch.setattr(socket, "getfqdn", lambda host="": asked.append(host) or host)
    ours = folder(tmp_path, "etcd-0")
    files = [ours / f"{each}.pem" for each in ("cert", "key", "ca")]
    share = peer_transfer.Share(tmp_path / "snapshot.db", "127.0.0.1", "127.0.0.1", 0, *files)
    peer_server._Server(share).server_close()
    assert not asked


def test_free_port_is_unused_and_not_ephemeral(
    monkeypatch: pytest.MonkeyPatch,
):
    """The port must stay free until the server starts, after all checks of the restore."""
    assert peer_transfer.free_port("127.0.0.1") < 32768, "Linux's ip_local_port_range"
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        used = taken.getsockname()[1]
        choices = iter([used, peer_transfer.free_port("127.0.0.1")])
        monkeypatch.setattr(peer_transfer.secrets, "choice", lambda _: next(choices))
        assert peer_transfer.free_port("127.0.0.1") != used
