"""Fencing with real members, whose peer certificates name their generation."""

import functools
import json
import pathlib
import re
import time

import etcd_cluster
import pytest

import errors
from backup.keeper_files import KnownPeers
from cluster.model import rotation_record
from cluster.model.rotation_record import RotationStage
from etcd.client.api import Client
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from etcd.server import config as etcd_config
from etcd.server.config import InitialClusterState
from keeper import fencing
from keeper.fencing import FenceGuard
from support import keeper_config, waiting
from support.any_record import replace
from tls import ca, generation_uri, pem_files, store
from tls.ca import CA
from tls.generation_uri import GenerationId

TOKENS = ("0123456789abcdef", "fedcba9876543210")


class Members:
    """A cluster whose peer certificates are published and named as the charm does."""

    def __init__(self, cluster: etcd_cluster.Cluster, folder: pathlib.Path, ca) -> None:
        self.cluster, self.folder, self.ca = cluster, folder, ca
        self.disks: list[store.Store] = []

    def bootstrap(self, count: int, number: int, token: str) -> list[etcd_cluster.Node]:
        nodes = []
        for _ in range(count):
            disk = store.Store(self.folder / f"tls-{len(self.disks)}", owner=None)
            self.disks.append(disk)
            self.say(len(self.disks) - 1, number, token)
            node = self.cluster.node()
            at = disk.path("peer")
            tls = pem_files.TLSFiles(at / "ca.pem", at / "cert.pem", at / "key.pem")
            node.config = replace(node.config, peer_tls=tls)
            nodes.append(node)
        initial = ",".join(f"{n.name}={n.peer_url}" for n in nodes)
        for node in nodes:
            node.start(initial_cluster=initial, token=token, initial=InitialClusterState.NEW)
        self.cluster.await_healthy(nodes=nodes)
        return nodes

    def say(self, index: int, number: int, token: str) -> None:
        uris = [GenerationId.of(number, token).uri] if number else []
        pair = self.ca.sign(f"etcd-{index}", ("127.0.0.1", "localhost"), uris=uris)
        chain = self.ca.with_links(pair.cert)
        self.disks[index].publish("peer", chain, pair.key, self.ca.ca)

    def rotate(self, until: RotationStage | None = None) -> None:
        """Replace the CA for certificates published from now on, up to a stage or completely."""
        stage = None
        while True:
            self.ca = self.ca.rotated(rotation_record.PEER, stage, "next peer CA", time.time())
            stage = self.ca.rotation and self.ca.rotation.stage
            if stage is until:
                return

    def peer(self, index: int) -> pathlib.Path:
        return self.disks[index].path("peer")


@pytest.fixture
def members(cluster, tmp_path) -> Members:
    return Members(cluster, tmp_path, CA.create("peer CA"))


def test_peer_certificates_name_the_generation(members, cluster):
    nodes = members.bootstrap(3, 1, TOKENS[0])
    online = cluster.client()
    assert len(online.members().members) == 3
    first = GenerationId.of(1, TOKENS[0])
    urls = [node.peer_url for node in nodes]
    assert generation_uri.probe_peers(urls, members.peer(0)) == dict.fromkeys(urls, first)
    # Replace the certificate while etcd runs. The members stay connected.
    members.say(2, 2, TOKENS[1])
    assert generation_uri.probe_peers([urls[2]], members.peer(0)) == {
        urls[2]: GenerationId.of(2, TOKENS[1])
    }
    nodes[1].stop()
    nodes[1].start()
    cluster.await_healthy()
    assert "etcd-charm" not in "".join(n.log.read_text(errors="replace") for n in nodes)
    for node in nodes:
        assert not _refused_handshakes(node)


def _refused_handshakes(node) -> list[str]:
    """Return etcd's log lines about connections that it rejected for their certificate.

    etcd also logs "use of closed network connection" while it closes its port. Those lines are not
    about certificates.
    """
    lines = node.log.read_text(errors="replace").splitlines()
    refused = [json.loads(line) for line in lines if '"rejected connection' in line]
    return [
        line["error"] for line in refused if re.search(r"tls:|x509:|certificate", line["error"])
    ]


@pytest.mark.parametrize(("rotations", "removed"), [(0, False), (2, False), (0, True)])
def test_old_majority_stops_when_it_finds_a_later_generation(
    members, cluster, tmp_path, rotations, removed
):
    old = members.bootstrap(4 if removed else 3, 1, TOKENS[0])
    if removed:  # etcd's metrics can show a member as connected long after its removal.
        gone = old.pop()
        cluster.client(*old).remove(cluster.client(gone).status().member_id)
        gone.wait_end()
        cluster.await_healthy(nodes=old)
    survivor = old[0].peer_url
    checks, roots = [], {}
    for index in (1, 2):
        root = DataRoot(tmp_path / f"root-{index}", owner=None)
        root.create_current(Stamp(TOKENS[0], 1, None, f"etcd-{index}"))
        others = {n.peer_url: n.name for n in old if n is not old[index]}
        known = KnownPeers(str(tmp_path), str(root.path), others, {})
        node = old[index]
        config = keeper_config.build(local=node.client_url, tls=cluster.tls, token=TOKENS[0])
        guard = FenceGuard(
            list, list, members.peer(index), lambda n=node: n.process is not None, node.stop
        )
        checks.append(functools.partial(guard.check, keeper_config.inputs(config, peers=known)))
        roots[index] = root
    until = time.monotonic() + waiting.TIMEOUT
    while any(check() != fencing.NORMAL_INTERVAL for check in checks):
        assert time.monotonic() < until, "all members must respond"
        time.sleep(0.2)
    assert all(node.process for node in old)
    # The survivor's data starts another generation at the same address.
    old[0].stop()
    for _ in range(rotations):
        members.rotate()
    members.say(0, 2, TOKENS[1])
    new = replace(old[0].config, data_dir=tmp_path / "new")
    old[0].config = new
    old[0].start(
        initial_cluster=f"etcd-0={survivor}", token=TOKENS[1], initial=InitialClusterState.NEW
    )
    cluster.await_healthy(nodes=[old[0]])
    until = time.monotonic() + waiting.TIMEOUT
    while any(old[index].process for index in (1, 2)):
        assert time.monotonic() < until, "the old majority must stop"
        for check in checks:
            check()
        time.sleep(0.2)
    for root in roots.values():
        found = root.read_fence()
        assert found is not None
        assert (found.number, found.where) == (2, survivor)
    with pytest.raises(errors.EtcdError):
        cluster.client(old[1], old[2], timeout=1.0).revision()
    assert cluster.client(old[0]).revision() >= 1


def test_untrusted_peer_cannot_fence_members(members, cluster, tmp_path):
    members.bootstrap(1, 1, TOKENS[0])
    other = Members(cluster, tmp_path / "other", CA.create("another peer CA"))
    (stranger,) = other.bootstrap(1, 9, TOKENS[1])
    assert generation_uri.probe_peers([stranger.peer_url], members.peer(0)) == {}


def test_members_form_cluster_after_many_ca_rotations_and_reject_retired_ca(members, cluster):
    """Cover the longest chain, and the stage in which two trusted CAs share one name."""
    members.rotate()
    oldest_linked = members.ca
    for _ in range(ca.MAX_LINKS - 1):
        members.rotate()
    members.rotate(until=RotationStage.PRESENT)
    nodes = members.bootstrap(2, 1, TOKENS[0])
    urls = [node.peer_url for node in nodes]
    assert len(generation_uri.probe_peers(urls, members.peer(0))) == 2
    assert not [error for node in nodes for error in _refused_handshakes(node)]

    # While client access is blocked, the client port presents the same chain to the charm.
    nodes[1].stop()
    nodes[1].config = etcd_config.closed_to_clients(nodes[1].config)
    nodes[1].start()
    with Client([nodes[1].client_url], nodes[0].config.peer_tls) as online:
        _wait_until(lambda: _responds(online))

    # The holder of a retired CA's key can neither fence the members nor connect to them.
    retired = Members(cluster, members.folder / "retired", oldest_linked)
    (old,) = retired.bootstrap(1, 9, TOKENS[1])
    assert generation_uri.probe_peers([old.peer_url], members.peer(0)) == {}
    assert generation_uri.probe_peers(urls[:1], retired.peer(0)) == {
        urls[0]: GenerationId.of(1, TOKENS[0])
    }
    _wait_until(lambda: _refused_handshakes(nodes[0]))


def _wait_until(condition) -> None:
    deadline = time.monotonic() + waiting.TIMEOUT
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def _responds(online: Client) -> bool:
    try:
        return online.revision() >= 1
    except errors.EtcdError:
        return False
