"""Publishes this unit's state to its peers. `cluster.analysis.unit_report` decides the content."""

from __future__ import annotations

import logging
import os
import time
from typing import TYPE_CHECKING

from cluster.analysis import join_limits, queries, unit_report
from cluster.analysis.unit_report import LocalFacts
from etcd.admin import connected
from hook.certificates import trust_state
from hook.context import configurator
from hook.reconcile import hung_restarts
from machine import untrusted
from machine.waiting import wait_until

if TYPE_CHECKING:
    from cluster.model.view import Disk, Etcd, Failure, Releases
    from hook.context.unit import Node, PreparedNode

log = logging.getLogger(__name__)

DIAL_WAIT = 10.0  # seconds for etcd to connect to its peers after a restart


def publish_unit_state(
    node: PreparedNode, etcd: Etcd, disk: Disk, releases: Releases, takeover: Failure | None = None
) -> None:
    """Publish what was just observed to the unit databag."""
    proposal = node.peers.proposal()
    committed = node.peers.generation()
    voters = unit_report.observed_voters(
        etcd, committed, node.peers.units(), node.local_state.known_voters()
    )
    node.local_state.save_known_voters(voters)
    if join_limits.has_joined(etcd):
        node.local_state.clear_joins()
    began = (
        node.local_state.read_timers().get(queries.no_quorum_timer_key(committed))
        if committed
        else None
    )
    rotations = node.peers.rotations()
    node.state.me = unit_report.describe_unit(
        node.state.me,
        etcd,
        disk,
        LocalFacts(
            voters,
            peer_url=node.peer_url if node.ready else None,
            client_url=node.client_url if node.ready else None,
            joins=node.local_state.count_joins(),
            options=_running_options(node, etcd),
            cut_off=_is_cut_off(node, etcd),
            waited=0.0 if began is None else time.time() - began,
            releases=releases,
            trusted_cas=trust_state.trusted_cas(node.certificates, rotations),
            presented_cas=trust_state.signing_cas(node.certificates, rotations),
            hung_restarts=hung_restarts.count(),
            zone=untrusted.printable(os.environ.get("JUJU_AVAILABILITY_ZONE", ""), 100),
            takeover=takeover,
        ),
        committed=committed,
        proposal=proposal,
        quorum_wait=node.settings.policy.quorum_wait,
    )
    node.peers.publish(node.state.me)


def _running_options(node: Node, etcd: Etcd) -> str:
    """Return the fingerprint of the options that the running etcd was started with."""
    if (
        etcd.local_id is None
        or etcd.stale
        or configurator.FINGERPRINT_FILE.read() != node.settings.fingerprint
    ):
        return node.state.me.options
    return node.settings.fingerprint


def _restarted_under_lock(node: Node) -> bool:
    """Return whether this unit holds the restart lock and has restarted etcd under it.

    Peer connections are checked only after a restart. Before one, etcd can list a reachable peer
    as inactive, if that peer's address disappeared and came back.
    """
    turn = node.peers.restart_lock()
    return (
        turn.unit == node.unit
        and node.local_state.read_counters().get("restarted", 0) == turn.number
    )


def _is_cut_off(node: Node, etcd: Etcd) -> bool:
    """Return whether the local etcd, after its restart, cannot connect to a healthy member.

    The restart lock is held until it can. Health checks miss this fault, because a member looks
    healthy as long as the others connect to it. Members whose address has changed are ignored:
    they are unreachable until their own restart.
    """
    if not (node.state.me.cut_off or _restarted_under_lock(node)):
        return False
    if etcd.members is None or etcd.local_id is None:
        return node.state.me.cut_off
    units = {unit.member_id: unit for unit in node.peers.units()}
    moved = {m.id for m in etcd.members if m.id in units and queries.has_moved(m, units[m.id])}
    healthy = {m.id for m in etcd.members if m.healthy} - {etcd.local_id} - moved

    def is_connected() -> bool:
        return healthy <= connected.connected_peers(node.local_url, node.current_admin_tls())

    try:
        return not wait_until(is_connected, 0 if node.state.me.cut_off else DIAL_WAIT)
    except OSError as error:
        log.debug("Cannot determine which peers etcd is connected to: %s", error)
        return node.state.me.cut_off
