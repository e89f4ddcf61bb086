"""Detecting a member that looks healthy but cannot connect to its peers."""

import contextlib
import socket
import time

import etcd_cluster
import pytest

import errors
from cluster.model import unit_record
from cluster.model.unit_record import RestartLock
from cluster.model.view import Etcd
from etcd.admin import peer_links
from etcd.server import config as etcd_config
from etcd.server import service
from etcd.server.config import InitialClusterState
from hook.reconcile import observe
from support import waiting
from support.any_record import replace
from support.ports import closed_port
from support.unit_records import make_unit

# Use a host name, because Go never uses a proxy for a loopback IP address.
NAME = socket.gethostname()


@pytest.fixture
def members(cluster):
    """Three members that reach each other by a name."""
    issue = cluster.authority.issue
    cluster.authority.issue = lambda name: issue(name, NAME)
    for node in [cluster.node(gateway=True) for _ in range(3)]:
        reached = node.peer_url.replace("127.0.0.1", NAME)
        node.config = replace(node.config, advertise_peer_urls=(reached,))
    members = ",".join(f"{n.name}={n.config.advertise_peer_urls[0]}" for n in cluster.nodes)
    for node in cluster.nodes:
        node.start(initial_cluster=members, token="t", initial=InitialClusterState.NEW)
    cluster.await_healthy()
    return cluster


class Unit:
    """A unit whose etcd was restarted under the restart lock."""

    unit = "etcd/2"

    def __init__(self, node, tls) -> None:
        self.local_url, self.current_admin_tls = node.client_url, lambda: tls
        self.me = unit_record.Unit("etcd/2")
        self.peers = self.state = self.local_state = self
        self.others: tuple[unit_record.Unit, ...] = ()

    def units(self) -> tuple[unit_record.Unit, ...]:
        return (self.me, *self.others)

    def restart_lock(self) -> RestartLock:
        return RestartLock(self.unit, 1)

    def read_counters(self) -> dict[str, int]:
        return {"restarted": 1}


def look(members, unit: Unit) -> bool:
    online = members.client(members.nodes[2])
    local = online.status(members.nodes[2].client_url)
    seen = online.observe(local)
    etcd = Etcd(members=seen.members, local_id=local.member_id)
    return observe._is_cut_off(unit, etcd)  # type: ignore[arg-type]


@pytest.mark.slow
def test_member_cut_off_by_proxy_keeps_the_restart_lock(members, monkeypatch):
    node, unit = members.nodes[2], Unit(members.nodes[2], members.tls)
    assert not look(members, unit)
    monkeypatch.setattr(observe, "DIAL_WAIT", 5.0)
    node.stop()
    with monkeypatch.context() as poisoned:
        poisoned.setattr(
            service, "environment", lambda: {"HTTPS_PROXY": f"http://127.0.0.1:{closed_port()}"}
        )
        node.start()
    members.await_healthy(nodes=[node])
    assert look(members, unit)
    assert peer_links.connected_peers(node.client_url, members.tls) == frozenset()
    listed = members.client(members.nodes[0]).members().members
    there = [m for m in listed if m.name != node.name]
    unit.others = tuple(
        unit_record.Unit("", member_id=m.id, peer_url=m.peer_urls[0]) for m in there
    )
    assert look(members, unit)
    # The peer URL that the other members will have after their restarts.
    elsewhere = "https://198.18.0.9:2380"
    unit.others = tuple(unit_record.Unit("", member_id=m.id, peer_url=elsewhere) for m in there)
    assert not look(members, unit)
    unit.others = ()
    unit.me = make_unit("etcd/2", cut_off=True)
    node.stop()
    node.start()
    members.await_healthy(nodes=[node])
    until = time.monotonic() + waiting.TIMEOUT
    while look(members, unit) and time.monotonic() < until:
        time.sleep(0.2)
    assert not look(members, unit)


def test_stopped_peer_is_not_reported_as_a_connection_problem(
    members,
):
    members.nodes[0].stop()
    with contextlib.suppress(errors.EtcdError):
        members.await_healthy(nodes=[members.nodes[2]])
    assert not look(members, Unit(members.nodes[2], members.tls))


@pytest.mark.slow
def test_member_at_new_address_reconnects_once_peer_url_is_updated(
    members,
):
    """This is why a unit at a new address updates its peer URL without the restart lock."""
    first, leader, lost = members.nodes
    for node in (leader, lost):
        node.stop()
        _, port = etcd_cluster.free_ports(2)
        node.peer_url = etcd_config.url("127.0.0.1", port)
        node.config = replace(
            node.config, listen_peer_urls=(node.peer_url,), advertise_peer_urls=(node.peer_url,)
        )
    leader.start()
    online = members.client(first, leader)
    members.await_healthy(nodes=[first, leader])
    ids = {member.name: member.id for member in online.members().members}
    online.move_leader(ids[leader.name])
    lost.start()
    time.sleep(5)
    with pytest.raises(errors.EtcdError):
        members.client(lost, timeout=2.0).revision()
    online.update_peer_urls(ids[lost.name], [lost.peer_url])
    members.await_healthy(nodes=[lost])
