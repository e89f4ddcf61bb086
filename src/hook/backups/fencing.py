"""Asks the peers which generation they serve, after a restore or a recovery.

That finds the members that still serve replaced data, and shows whether the new members have
started. This module also writes the list of peers that the keeper asks (`keeper.fencing`).
"""

from __future__ import annotations

import functools
import logging
import time
from typing import TYPE_CHECKING

from backup import keeper_files
from backup.keeper_files import KnownPeers
from cluster.model import generation
from etcd.admin import peer_port
from etcd.server import config as etcd_config
from etcd.server import service
from keeper import fencing
from machine import codec
from machine.waiting import wait_until
from tls import generation_uri
from tls.generation_uri import GenerationId

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from cluster.model.view import Member
    from hook.context.unit import Node, ObservedNode

log = logging.getLogger(__name__)

_MAX_FORMER = 24  # former members to remember
_POLL = 0.05  # seconds


def write_fence_config(node: ObservedNode) -> None:
    """Write the current and former members for the keeper."""
    before = keeper_files.INPUTS.read().peers
    units = {u.peer_url: u.name for u in node.peers.units() if u.peer_url}
    members = dict(before.members) if before else {}
    if node.members is not None:
        members = _other_members(node.members, node.member, units)
    former = {**(before.peers if before else {}), **units}
    for record in (node.peers.generation(), node.peers.proposal()):
        former |= {f.peer_url: f.unit for f in record.initial_members} if record else {}
    former = {u: name for u, name in former.items() if u != node.peer_url and u not in members}
    former = dict(list(former.items())[-_MAX_FORMER:])
    known = KnownPeers(str(service.UNIT_DIR), str(node.root.path), members, former)
    keeper_files.update(keeper_files.INPUTS, peers=known)


def _other_members(
    members: Iterable[Member], own: str, units: Mapping[str, str]
) -> dict[str, str]:
    """Map the peer URL of every other member to its unit's name."""
    return {
        url: generation.unit_name(m.name) if m.name else units.get(url, "a new member")
        for m in members
        if m.name != own
        for url in m.peer_urls
        if codec.Form().allows(url)  # A client chose it, and must not invalidate the whole file.
    }


def old_members_still_serving(node: Node) -> tuple[str, ...]:
    """Return the members that still serve data that a restore or a recovery has replaced.

    Members that cannot be reached are left out.
    """
    known = keeper_files.INPUTS.read().peers
    committed = node.peers.generation()
    if known is None or committed is None:
        return ()
    new = GenerationId.of(committed.number, committed.token)
    found = query_generations(node, known.peers)
    return tuple(
        sorted(
            fencing.describe_peer(known.peers, url)
            for url, old in found.items()
            if old.number and new.replaces(old)
        )
    )


def query_generations(node: Node, urls: Iterable[str]) -> dict[str, GenerationId]:
    """Map each peer URL to the generation of the data that its member serves.

    Unreachable peers are left out.
    """
    try:
        return generation_uri.probe_peers(urls, node.certificates.path("peer"))
    except OSError as error:
        log.warning("Cannot check whether peers still serve replaced data: %s", error)
        return {}


def all_started(node: Node, wait: float = 0.0) -> bool:
    """Return whether all initial members of a restored or recovered cluster have reached quorum.

    The result is False unless a restore or a recovery is waiting to be confirmed. Wait up to
    `wait` seconds for the members.
    """
    record = node.peers.generation()
    if record is None or not record.blocks_clients:
        return False
    wanted = GenerationId.of(record.number, record.token)
    tls = etcd_config.tls_files("peer", node.certificates.path("peer").parent)
    until = time.monotonic() + wait
    for initial_member in record.initial_members:
        has_started = functools.partial(
            peer_port.has_started, initial_member.peer_url, wanted, tls
        )
        if not wait_until(has_started, until - time.monotonic(), _POLL):
            return False
    return True
