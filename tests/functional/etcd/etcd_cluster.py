"""Real etcd members on loopback with TLS, without systemd."""

import contextlib
import os
import random
import signal
import socket
import subprocess
import time
from typing import TYPE_CHECKING

import errors
from etcd.client.api import Client
from etcd.server import config as etcd_config
from etcd.server import service, temporary
from etcd.server.config import InitialClusterState
from etcd.server.temporary import TemporaryMember
from functional import signing
from support import waiting
from support.any_record import replace

if TYPE_CHECKING:
    import pathlib


def _ports():
    """Yield ports below the ephemeral range. Each test worker has its own range."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % 8
    ports = list(range(20000 + worker * 1200, 20000 + (worker + 1) * 1200))
    random.shuffle(ports)  # another test run may be using the same range
    while True:
        yield from ports


_PORTS = _ports()


def free_ports(count: int, host: str = "127.0.0.1") -> list[int]:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    found: list[int] = []
    while len(found) < count:
        port = next(_PORTS)
        with socket.socket(family) as probe, contextlib.suppress(OSError):
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((host, port))
            found.append(port)
    return found


class Node:
    """A member's data directory and configuration, and its process while it runs."""

    def __init__(self, name, folder, tls, host="127.0.0.1", **options) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.name = name
        self.folder = folder
        self.tls = tls
        client_port, peer_port = free_ports(2, host)
        self.client_url = etcd_config.url(host, client_port)
        self.peer_url = etcd_config.url(host, peer_port)
        self.data_dir = folder / "data"
        self.log = folder / "log"
        self.member: TemporaryMember | None = None
        urls = (self.client_url, self.peer_url)
        options = {"log_level": "info", "quota_bytes": 8 * etcd_config.GiB, **options}
        self.config = temporary.make_config(name, folder, tls, urls, **options)

    def start(self, **changes) -> Node:
        self.member = temporary.start(replace(self.config, **changes))
        return self

    @property
    def process(self) -> subprocess.Popen[bytes] | None:
        return self.member.process if self.member else None

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        member, self.member = self.member, None
        if member is not None:
            member.stop(how)

    def wait_end(self) -> list[str]:
        assert self.process is not None
        self.process.wait(waiting.TIMEOUT)
        return self.log.read_text(errors="replace").splitlines()


class Cluster:
    """A cluster of members that bootstrap together or join later."""

    def __init__(self, folder: pathlib.Path) -> None:
        self.folder = folder
        self.authority = signing.Authority(folder / "tls")
        self.tls = self.authority.issue("root")
        self.nodes: list[Node] = []
        self.clients: list[Client] = []

    def node(self, host="127.0.0.1", **options) -> Node:
        name = f"etcd-{len(self.nodes)}"
        tls = self.authority.issue(name)
        node = Node(name, self.folder / name, tls, host, **options)
        self.nodes.append(node)
        return node

    def bootstrap(self, count: int, token: str = "t-1", **options) -> Cluster:
        nodes = [self.node(**options) for _ in range(count)]
        initial_cluster = ",".join(f"{n.name}={n.peer_url}" for n in nodes)
        for node in nodes:
            node.start(
                initial_cluster=initial_cluster, token=token, initial=InitialClusterState.NEW
            )
        self.await_healthy()
        return self

    def client(self, *nodes: Node, timeout: float = 5.0) -> Client:
        chosen = nodes or tuple(self.nodes)
        made = Client([n.client_url for n in chosen], self.tls, timeout)
        self.clients.append(made)
        return made

    def etcdctl(self, *arguments: str) -> str:
        command = [
            str(service.binary("etcdctl")),
            f"--endpoints={self.nodes[0].client_url}",
            f"--cacert={self.tls.ca}",
            f"--cert={self.tls.cert}",
            f"--key={self.tls.key}",
            *arguments,
        ]
        environment = {"PATH": "/usr/bin:/bin", "ETCDCTL_API": "3"}
        return subprocess.run(
            command, capture_output=True, text=True, timeout=20, check=True, env=environment
        ).stdout

    def await_healthy(self, nodes=()) -> None:
        """Wait until each member serves a linearizable read.

        A member that was over 5000 entries behind, and has received a snapshot, proposes nothing
        until it applies another entry. In an idle cluster, it may then never finish starting.
        Listing the alarms adds an entry. The charm's hooks do that, and so does a long wait here.
        """
        began = time.monotonic()
        client, everyone = self.client(*nodes), self.client()
        while True:
            try:
                for endpoint in client.endpoints:
                    client.health(endpoint)
                return
            except errors.EtcdError:
                waited = time.monotonic() - began
                if waited > waiting.TIMEOUT:
                    raise
            if waited > 10:
                with contextlib.suppress(errors.EtcdError):
                    everyone.alarms()
            time.sleep(0.1)

    def await_no_leader(self, node: Node) -> None:
        """Wait until a member notices the loss of quorum. Until then it accepts requests."""
        client = self.client(node)
        while client.status(node.client_url).leader:
            time.sleep(0.1)

    def join(self) -> Node:
        """Add a member as the charm does: as a learner that is promoted once it is in sync."""
        client = self.client(*[n for n in self.nodes if n.process])
        node = self.node()
        added = client.add_learner([node.peer_url])
        node.start(initial_cluster=initial_cluster(client, node))
        promote(client, added.id)
        return node

    def close(self) -> None:
        for made in self.clients:
            made.close()
        for node in self.nodes:
            if node.process is not None and node.process.poll() is None:
                node.process.send_signal(signal.SIGKILL)
        for node in self.nodes:
            node.stop()


def initial_cluster(client: Client, joiner: Node) -> str:
    """Return `initial-cluster` for a new member, which has no name in the member list yet."""
    members = client.members().members
    pairs = sorted((m.name or joiner.name, url) for m in members for url in m.peer_urls)
    return ",".join(f"{name}={url}" for name, url in pairs)


def promote(client: Client, member_id: int) -> None:
    until = time.monotonic() + waiting.TIMEOUT
    while True:
        try:
            client.promote(member_id)
            return
        except errors.NotInSyncError, errors.UnhealthyError:
            if time.monotonic() > until:
                raise
            time.sleep(0.1)
