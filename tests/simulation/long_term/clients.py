"""Each kind of client. None is touched unless an announcement asks for it."""

from __future__ import annotations

import io
import tarfile
from typing import TYPE_CHECKING

from hook.certificates import operator_clients, scraper_clients
from simulation.long_term.member import verify
from simulation.long_term.world import DAY, Participant, World
from tls import certificate, client_archive
from tls.ca import CA, Usage

if TYPE_CHECKING:
    import pathlib

OLD_COPY = "the CA of clients that were started before"
RESTART_ALL = "restart all clients"


class DbClient(Participant):
    """An application on `db`. Like Vault, it rereads its certificate, but not its CA."""

    def join(self, world: World) -> None:
        super().join(world)
        self._relation = self.app.relate("db", "vault")
        self._ca = b""
        self.restarts = 0

    def _read(self, key: str) -> bytes:
        return self._relation.units[self.app.leader.number].get(key, "").encode()

    def react(self) -> None:
        self._ca = self._ca or self._read("client_ca")

    def obey(self, announcement: str) -> None:
        if OLD_COPY in announcement or RESTART_ALL in announcement:
            self._ca = self._read("client_ca")
            self.restarts += 1
        if "finish-rotation" in announcement:
            with self.app.unit() as (_, node):
                node.peers.end_overlap(self.world.now)

    def check(self) -> None:
        self.app.connect(self._ca, self._read("client_cert"), "client")


class TarballClient(Participant):
    """A program with the files from `generate-client-certificates`."""

    def __init__(self, name: str, days: int):
        self.name, self._days = name, days

    def join(self, world: World) -> None:
        super().join(world)
        self._replace()

    def _replace(self) -> None:
        self.world.patch.setattr(client_archive, "write_tarball", self._unpack)
        with self.app.unit() as (_, node):
            self._issue(node)

    def _issue(self, node) -> None:
        operator_clients.issue_certificate(node, self.name, self._days)

    def _unpack(self, content: bytes, path: pathlib.Path, *_: object) -> pathlib.Path:
        with tarfile.open(fileobj=io.BytesIO(content)) as archive:
            self.ca, self.cert = (archive.extractfile(n).read() for n in ("ca.crt", "client.crt"))
        return path

    def obey(self, announcement: str) -> None:
        if any(each in announcement for each in (f"name={self.name}", OLD_COPY, RESTART_ALL)):
            self._replace()

    def check(self) -> None:
        self.app.connect(self.ca, self.cert, self.name)


class Prometheus(TarballClient):
    """A Prometheus outside Juju. The keeper trusts its certificate directly."""

    def _issue(self, node) -> None:
        scraper_clients.issue(node, self.name, self._days, "ec")

    def check(self) -> None:
        verify(self.cert, self.app.peer.app["metrics-certificates"].encode())
        for member in self.app.running:
            verify(member.read("server"), self.ca, member.address)


class PinnedClient(Participant):
    """An application on `etcd-client`, with a certificate from its own CA."""

    def __init__(self, *, renews: bool = True):
        self._renews = renews

    def join(self, world: World) -> None:
        super().join(world)
        self._relation = self.app.relate("etcd-client", "app")
        self._send()

    def _send(self) -> None:
        self._sent = CA.create("app CA").sign("app", (), Usage.CLIENT, 1500).cert
        self._relation.remote_app = {"prefix": "/app/", "mtls-cert": self._sent.decode()}

    def act(self) -> None:
        if self._renews and certificate.validity(self._sent)[1] < self.world.now + 500 * DAY:
            self._send()

    def react(self) -> None:
        if self._relation.app.get("mtls-cert-sha256") == certificate.fingerprint(self._sent):
            self._cert = self._sent

    def obey(self, announcement: str) -> None:
        if "must send a new one" in announcement:
            self._send()

    def check(self) -> None:
        assert "tls-ca" in self._relation.app, f"no answer: {self.app.leader.status}"
        self.app.connect(self._relation.app["tls-ca"].encode(), self._cert, "app")
