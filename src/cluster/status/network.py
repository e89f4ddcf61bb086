"""Status messages for faults of the network between the units."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.analysis import machine_check, queries, quorum_loss, wording

if TYPE_CHECKING:
    from cluster.model.view import View


def describe_packet_loss(view: View) -> str:
    """Return a message if large packets are lost between this unit and another, otherwise ""."""
    units = view.etcd.large_packets_lost
    return machine_check.describe_packet_loss(units) if units else ""


def firewall_advice(view: View) -> str:
    """Return the ports to open if a new cluster or unit cannot reach the others, otherwise ""."""
    if view.generation is None or not queries.quorum_timed_out(view):
        return ""
    others = [u for u in view.units if u.name != view.me and queries.has_committed_data(view, u)]
    own = queries.own_unit(view)
    if not quorum_loss.never_served(view):
        others = [] if own.last_started else [u for u in others if u.started and not u.no_quorum]
    if not others or not own.client_url or not own.peer_url:
        return ""
    client, peer = (url.rpartition(":")[2] for url in (own.client_url, own.peer_url))
    return (
        f"If a firewall separates this unit from {wording.join_names([u.name for u in others])}, "
        f"allow TCP ports {client} and {peer} in both directions"
    )
