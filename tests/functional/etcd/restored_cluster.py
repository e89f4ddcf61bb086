"""Real members that were restored from one snapshot."""

import time

import etcd_cluster

from etcd.client import api as client_api
from etcd.client.api import Client
from etcd.offline import snapshot
from etcd.server import config as etcd_config
from support import waiting
from support.any_record import replace
from tls import pem_files, store
from tls.ca import ClusterCAs, Pair, Usage

LOOPBACK = ("127.0.0.1",)


class Restored:
    """Three members restored from one snapshot, with the certificates that the charm makes."""

    def __init__(self, cluster: etcd_cluster.Cluster, bump: int = 0) -> None:
        self.ours = ClusterCAs.create("etcd")
        self.cluster = cluster
        self.nodes: list[etcd_cluster.Node] = []
        disk = store.Store(cluster.folder / "units", owner=None)
        self._publish(disk, "founder", self.ours.peer.sign("root", (), Usage.CLIENT))
        self._publish(disk, "client", self.ours.client.sign("root", (), Usage.CLIENT))
        self.founder = etcd_config.tls_files("founder", cluster.folder / "units")
        self.client = etcd_config.tls_files("client", cluster.folder / "units")
        taken = cluster.folder / "taken.db"
        cluster.client().snapshot(taken)
        for number in range(3):
            name = f"etcd-{number}"
            own = store.Store(cluster.folder / f"tls-{number}", owner=None)
            self._publish(own, "peer", self.ours.peer.sign(name, LOOPBACK))
            self._publish(own, "server", self.ours.client.sign(name, LOOPBACK))
            at = cluster.folder / f"restored-{number}"
            node = etcd_cluster.Node(
                name, at, etcd_config.tls_files("peer", own.path("peer").parent)
            )
            node.config = replace(
                node.config,
                server_tls=etcd_config.tls_files("server", own.path("server").parent),
                gateway=True,
                token="t-2",
            )
            self.nodes.append(node)
            cluster.nodes.append(node)
        listed = ",".join(f"{node.name}={node.peer_url}" for node in self.nodes)
        for node in self.nodes:
            snapshot.restore(
                taken, node.data_dir, node.name, listed, "t-2", node.peer_url, bump=bump
            )
            node.config = replace(node.config, initial_cluster=listed, compare=False)

    def _publish(self, disk: store.Store, name: str, pair: Pair) -> None:
        signer = self.ours.client if name in ("client", "server") else self.ours.peer
        disk.publish(name, pair.cert, pair.key, signer.ca)

    def start(self, node: etcd_cluster.Node, *, closed: bool) -> None:
        opened = node.config
        if closed:
            node.config = etcd_config.closed_to_clients(opened)
        node.start()
        node.config = opened

    def reach(self, tls: pem_files.TLSFiles, *nodes: etcd_cluster.Node) -> Client:
        made = Client([n.client_url for n in nodes or self.nodes], tls, 3.0)
        self.cluster.clients.append(made)
        return made

    def await_members(self, tls: pem_files.TLSFiles, *nodes: etcd_cluster.Node) -> Client:
        """Return a client for these members, by default all, once they are healthy."""
        until = time.monotonic() + waiting.TIMEOUT
        online = self.reach(tls, *nodes)
        names = {node.name for node in nodes or self.nodes}
        while True:
            try:
                if all(m.healthy or m.name not in names for m in online.observe().members):
                    return online
            except client_api.errors.EtcdError:
                pass
            assert time.monotonic() < until, self.nodes[0].log.read_text()[-2000:]
            time.sleep(0.1)
