"""The charm's certificates, and their replacement, with a real etcd on loopback."""

import contextlib
import os
import pathlib
import shutil
import socket
import ssl
import subprocess
import time
from typing import TYPE_CHECKING

import pytest

from etcd.server import temporary
from support import waiting
from tls import certificate, client_archive, store
from tls.ca import ClusterCAs, Pair, Usage

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.skipif(
    not (shutil.which("etcd") and shutil.which("etcdctl")), reason="etcd is not installed"
)
SANS = ["127.0.0.1", "localhost"]


class Etcd:
    """One member on loopback with certificates from a store, as the charm runs it."""

    def __init__(self, at: pathlib.Path):
        self.at = at
        self.cas = ClusterCAs.create("etcd")
        self.disk = store.Store(at / "tls", owner=None)
        self.port, self.peer_port = temporary.free_ports(2)
        self.url = f"https://127.0.0.1:{self.port}"
        peer = self.cas.peer.sign("etcd-0", SANS)
        self.disk.publish("peer", peer.cert, peer.key, self.cas.peer.ca)
        self.serve(self.cas.client.sign("etcd-0", SANS))

    def serve(self, pair: Pair) -> None:
        self.disk.publish("server", pair.cert, pair.key, self.cas.client.ca)

    def command(self) -> list[str]:
        peer = f"https://127.0.0.1:{self.peer_port}"
        flags = {
            "name": "etcd-0",
            "data-dir": self.at / "data",
            "listen-client-urls": self.url,
            "advertise-client-urls": self.url,
            "listen-peer-urls": peer,
            "initial-advertise-peer-urls": peer,
            "initial-cluster": f"etcd-0={peer}",
            "client-cert-auth": "true",
            "peer-client-cert-auth": "true",
            "cert-file": self.disk.path("server") / "cert.pem",
            "key-file": self.disk.path("server") / "key.pem",
            "trusted-ca-file": self.disk.path("server") / "ca.pem",
            "peer-cert-file": self.disk.path("peer") / "cert.pem",
            "peer-key-file": self.disk.path("peer") / "key.pem",
            "peer-trusted-ca-file": self.disk.path("peer") / "ca.pem",
        }
        return ["etcd", *(f"--{key}={value}" for key, value in flags.items())]

    def ctl(self, directory: pathlib.Path, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [
                "etcdctl",
                f"--endpoints={self.url}",
                f"--cacert={directory / 'ca.pem'}",
                f"--cert={directory / 'cert.pem'}",
                f"--key={directory / 'key.pem'}",
                "--command-timeout=3s",
                *arguments,
            ],
            env={"ETCDCTL_API": "3", "PATH": os.environ["PATH"]},
            capture_output=True,
            text=True,
            check=False,
            timeout=20,
        )

    def admin(self) -> pathlib.Path:
        pair = self.cas.client.sign("root", (), Usage.CLIENT)
        self.disk.publish("client", pair.cert, pair.key, self.cas.client.ca)
        return self.disk.path("client")

    def log(self) -> str:
        return (self.at / "log").read_text()


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Etcd]:
    server = Etcd(tmp_path_factory.mktemp("etcd"))
    with (
        (server.at / "log").open("w") as log,
        subprocess.Popen(server.command(), stdout=log, stderr=log) as process,
    ):
        try:
            admin = server.admin()
            deadline = time.monotonic() + waiting.TIMEOUT
            while server.ctl(admin, "endpoint", "health").returncode:
                assert process.poll() is None, server.log()
                assert time.monotonic() < deadline, server.log()
            yield server
        finally:
            process.terminate()
            process.wait(timeout=20)


def presented_fingerprint(port: int, directory: pathlib.Path) -> str:
    """Return the fingerprint of the certificate that the server presents on this port."""
    context = ssl.create_default_context(cafile=str(directory / "ca.pem"))
    context.load_cert_chain(directory / "cert.pem", directory / "key.pem")
    with (
        socket.create_connection(("127.0.0.1", port), timeout=5) as raw,
        context.wrap_socket(raw, server_hostname="127.0.0.1") as sock,
    ):
        der = sock.getpeercert(binary_form=True)
    assert der is not None
    return certificate.fingerprint(ssl.DER_cert_to_PEM_cert(der).encode())


def test_client_can_write_and_read(etcd):
    admin = etcd.disk.path("client")
    assert etcd.ctl(admin, "put", "key", "value").returncode == 0
    assert etcd.ctl(admin, "get", "key", "--print-value-only").stdout == "value\n"


def test_gateway_certificate_is_accepted(etcd):
    assert "bad certificate" not in etcd.log()


def test_client_of_another_ca_is_rejected(etcd, tmp_path):
    other = ClusterCAs.create("other").client
    disk = store.Store(tmp_path, owner=None)
    pair = other.sign("root", (), Usage.CLIENT)
    disk.publish("client", pair.cert, pair.key, other.ca)
    (disk.path("client") / "ca.pem").write_bytes(etcd.cas.client.ca)
    assert etcd.ctl(disk.path("client"), "get", "key").returncode != 0


def get_version(port: int, directory: pathlib.Path, ca: bytes) -> bytes:
    """Send a request with the certificate in `directory`, and return the raw response.

    With TLS 1.3, a client learns that its certificate was rejected only when it reads.
    """
    context = ssl.create_default_context(cadata=ca.decode())
    context.load_cert_chain(directory / "cert.pem", directory / "key.pem")
    with (
        socket.create_connection(("127.0.0.1", port), timeout=5) as raw,
        context.wrap_socket(raw, server_hostname="127.0.0.1") as sock,
    ):
        sock.sendall(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n")
        return sock.recv(4096)


def test_peer_port_accepts_own_peers(etcd):
    response = get_version(etcd.peer_port, etcd.disk.path("peer"), etcd.cas.peer.ca)
    assert b"etcdserver" in response


@pytest.mark.parametrize("who", ["our client", "another cluster's peer"])
def test_peer_port_rejects_other_certificates(etcd, tmp_path, who):
    directory = etcd.disk.path("client")
    if who != "our client":
        other = ClusterCAs.create("etcd").peer
        disk = store.Store(tmp_path, owner=None)
        pair = other.sign("etcd-0", SANS)
        disk.publish("peer", pair.cert, pair.key, other.ca)
        directory = disk.path("peer")
    with pytest.raises((ssl.SSLError, ConnectionError), match=r"alert|reset|EOF|closed"):
        get_version(etcd.peer_port, directory, etcd.cas.peer.ca)


@pytest.mark.parametrize("which", ["port", "peer_port"])
def test_plaintext_is_rejected(etcd, which):
    with socket.create_connection(("127.0.0.1", getattr(etcd, which)), timeout=5) as sock:
        sock.sendall(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n")
        response = b""
        with contextlib.suppress(ConnectionError):
            response = sock.recv(4096)
    assert b"etcdserver" not in response
    assert b"200 OK" not in response


def test_new_certificate_needs_no_restart(etcd):
    admin = etcd.disk.path("client")
    for _ in range(3):
        etcd.serve(etcd.cas.client.sign("etcd-0", SANS))
        facts = etcd.disk.load("server")
        assert facts is not None
        assert presented_fingerprint(etcd.port, admin) == facts.fingerprint
        assert etcd.ctl(admin, "get", "key").returncode == 0


def test_client_tarball_works_with_etcdctl(etcd, tmp_path):
    pair = etcd.cas.client.sign("reader", (), Usage.CLIENT, days=1)
    path = tmp_path / "etcd_client_credentials.tar.gz"
    client_archive.write(pair, etcd.cas.client.ca, [etcd.url], path, owner=None)
    subprocess.run(["tar", "xzf", path], cwd=tmp_path, check=True)
    done = subprocess.run(
        ["sh", "-c", ". ./env && etcdctl put a b && etcdctl get a --print-value-only"],
        cwd=tmp_path,
        env={"PATH": os.environ["PATH"]},
        capture_output=True,
        text=True,
        check=True,
        timeout=20,
    )
    assert done.stdout.splitlines() == ["OK", "b"]
