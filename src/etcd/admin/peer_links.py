"""Find out whether members can connect to each other's peer port.

For a learner, there are two sources of evidence. This machine's sockets show a connection at once,
but cannot identify a member behind address translation. etcd's own probes work on any network, but
their first result takes five seconds or more.

`etcd_network_active_peers` is of no use for a learner, because an incoming connection also sets
it, until the next outgoing attempt has timed out.
"""

from __future__ import annotations

import contextlib
import functools
import re
import socket
import urllib.parse
from typing import TYPE_CHECKING

import errors
from cluster.model.view import Link
from etcd import listening
from etcd.client import https, metrics
from machine import procfs
from tls.pem_files import TLSFiles

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.model.view import Member
    from etcd.client.api import Client

TIMEOUT = 2.0  # seconds for one member's metrics
# Each member probes the peer port of every other member. This is 0 until a probe has succeeded.
_ROUND_TRIPS = "etcd_network_peer_round_trip_time_seconds_sum"
# Accept any value above 0. A member that joined a running cluster has a second, temporary
# transport to each peer (`remote` in rafthttp), and reports 2 once it has used both. A literal
# newline is much faster to search for than `^`.
_ACTIVE = re.compile(
    r'\netcd_network_active_peers\{[^}]*Remote="([0-9a-f]{1,16})"[^}]*\} [1-9][0-9]*$',
    re.MULTILINE,
)


def find_unverified(client: Client, members: Sequence[Member]) -> tuple[Link, ...]:
    """Return the links between learners and voters on which no probe is known to have passed."""
    found: list[Link] = []
    for source in members:
        targets = [each.id for each in members if each.learner != source.learner]
        page = _read_metrics(client, source) if targets and source.healthy else ""
        found += [
            Link(source.id, target, observed=bool(page))
            for target in targets
            if not metrics.total(page, _ROUND_TRIPS, f'To="{target:x}"')
        ]
    return tuple(found)


def _read_metrics(client: Client, member: Member) -> str:
    """Return "" if that fails. The HTTP port of an old member in a takeover is unknown."""
    with contextlib.suppress(errors.EtcdError):
        return client.metrics(member.client_urls[0], TIMEOUT)
    return ""


def has_all_connections(peer_url: str, members: Sequence[Member]) -> bool:
    """Return whether the learner on this machine is visibly connected to and from every voter."""
    port = urllib.parse.urlsplit(peer_url).port
    connections = procfs.connections()
    callers = {host for (_, local_port), (host, _) in connections if local_port == port}
    called = {remote for _, remote in connections}
    voters = (_resolve(member.peer_urls) for member in members if not member.learner)
    return all(each & called and callers & {host for host, _ in each} for each in voters)


@functools.cache
def _resolve(urls: tuple[str, ...]) -> frozenset[tuple[str, int]]:
    """Return the addresses and ports of these URLs, without those that cannot be resolved."""
    found: set[tuple[str, int]] = set()
    for url in map(urllib.parse.urlsplit, urls):
        with contextlib.suppress(OSError, ValueError):
            records = socket.getaddrinfo(url.hostname, None)
            found |= {(str(address[0]), url.port or 0) for *_, address in records}
    return frozenset(found)


def connected_peers(endpoint: str, tls: TLSFiles, timeout: float = 2.0) -> frozenset[int]:
    """Return the IDs of the members to which the member at `endpoint` has opened a connection.

    A member whose outgoing connections are blocked by a proxy or a firewall still looks healthy,
    because the other members connect to it. But etcd's metrics count a peer as active only while
    the member's own stream to that peer is open (`peerStatus` in rafthttp). The exception is a
    removed member, which can stay in the result.

    Raises:
        OSError: the member does not respond within `timeout` seconds, or a TLS file is unusable.
    """
    page = https.get(listening.find_http_url(endpoint), "/metrics", tls, timeout)
    return frozenset(int(member_id, 16) for member_id in _ACTIVE.findall(f"\n{page}"))
