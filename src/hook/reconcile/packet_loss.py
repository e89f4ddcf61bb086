"""Checks whether a member is unhealthy because the network loses large packets."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import structs

from cluster.analysis import queries
from cluster.model.unit_record import Fault, Unit
from cluster.model.view import Etcd, PeerPort
from etcd.admin import peer_port
from etcd.server import config as etcd_config

if TYPE_CHECKING:
    from collections.abc import Iterable

    from hook.context.unit import Node


def probe(units: Iterable[Unit]) -> tuple[str, ...]:
    """Return the names of the units to or from which only small packets pass."""
    tls = etcd_config.tls_files("peer")
    return tuple(
        u.name for u in units if u.peer_url and peer_port.loses_large_packets(u.peer_url, tls)
    )


def add_findings(node: Node, etcd: Etcd) -> Etcd:
    """Return the observation with `large_packets_lost` set. A healthy cluster is not probed."""
    others = (unit for unit in node.peers.units() if unit.name != node.unit)
    lost = probe(unit for unit in others if _is_suspect(node, etcd, unit))
    if not lost:
        return etcd
    # A follower that receives no entries looks hung, but a restart cannot help it. The restart of
    # a raft leader does help, because another member then leads.
    starved = etcd.fault is Fault.HUNG and etcd.local_id not in (None, etcd.leader)
    fault = Fault.NONE if starved else etcd.fault
    return structs.replace(etcd, large_packets_lost=lost, fault=fault)


def _is_suspect(node: Node, etcd: Etcd, unit: Unit) -> bool:
    """Return whether lost packets between this unit and `unit` could explain what was observed."""
    if etcd.members is None:
        return etcd.fault is Fault.HUNG or has_waited_for_quorum(node)
    return any(
        member.id == etcd.local_id
        or (
            queries.is_member_of(member, unit)
            and (member.raft_index > 0 or member.peer_port is PeerPort.OPEN)
        )
        for member in etcd.members
        if not member.healthy
    )


def has_waited_for_quorum(node: Node) -> bool:
    """Return whether no quorum has responded for `Policy.quorum_wait`."""
    record = node.peers.generation()
    waited = node.elapsed(queries.no_quorum_timer_key(record)) if record else 0.0
    return waited > node.settings.policy.quorum_wait
