"""Decides which members a load balancer uses, and when clients are given its address.

A load balancer's own check is only a TCP connect, which a partitioned or hung member passes. So
the Juju leader lists the members that served a linearizable read. It leaves out members that are
about to restart, be defragmented or leave. Leaving a member out is called draining. A load
balancer never confirms a new list, so a drain is considered complete after a fixed time.
"""

from __future__ import annotations

import collections
import urllib.parse
from collections.abc import Iterable, Sequence

import msgspec

from cluster.analysis import queries
from cluster.model.unit_record import RestartLock, Unit
from cluster.model.view import Member

DRAIN_DELAY = 5.0
"""Seconds that a load balancer gets to apply a list that the leader has published."""
REMOVAL_DELAY = 2 * DRAIN_DELAY
"""Seconds that a departing unit waits for its drain, including time for the leader's hook."""


class Backend(msgspec.Struct, frozen=True):
    """A unit as a candidate for the load balancer.

    Attributes:
        unit: the unit. It has a client URL.
        address: the IP address at which its etcd serves clients, "" if unknown.
        covers: the hosts of the load balancer or of the `client-address` option for which this
            unit's server certificate is valid.
        drains: the names of the members that this unit asks to take out of the load balancer.
    """

    unit: Unit
    address: str = ""
    covers: frozenset[str] = frozenset()
    drains: frozenset[str] = frozenset()

    @property
    def port(self) -> int:
        """The client port that its etcd is using."""
        return urllib.parse.urlsplit(self.unit.client_url or "").port or 0


class Pool(msgspec.Struct, frozen=True):
    """The members that a load balancer uses.

    Attributes:
        hosts: their sorted IP addresses. Empty only before the first member serves.
        port: the client port, which the interface requires to be the same for all of them.
    """

    hosts: tuple[str, ...] = ()
    port: int = 0


def hosts_of(urls: Iterable[str]) -> frozenset[str]:
    """Return the host names and IP addresses in some URLs."""
    return frozenset(filter(None, (urllib.parse.urlsplit(url).hostname for url in urls)))


def drain_requests(backends: Sequence[Backend], members: Sequence[Member] | None) -> set[str]:
    """Return the names of the members that units have asked to take out of the load balancer.

    Requests count only from units whose own member is serving, because a dead machine could never
    withdraw its request.
    """
    return {name for each in backends if _serving_member(each, members) for name in each.drains}


def choose_pool(
    backends: Sequence[Backend],
    members: Sequence[Member] | None,
    lock: RestartLock,
    published: Sequence[str],
    previous: Pool,
) -> Pool:
    """Return the members that the load balancer should use.

    The pool never becomes empty, because haproxy reads an empty list as all units. So the last
    serving members are not drained. Without quorum, the members' health is unknown, so the
    previous pool is kept, minus any units that are being removed.

    Args:
        backends: the units, including those that are being removed.
        members: the member list with each member's health, or None if no quorum responds.
        lock: the restart lock. Its holder is about to restart.
        published: the URLs of the stable address that clients have been given.
        previous: the pool that the load balancer has now.
    """
    serving = [
        (each, member)
        for each in backends
        if each.address and (member := _serving_member(each, members))
    ]
    if not serving:
        staying = {each.address for each in backends if each.unit.alive}
        hosts = tuple(host for host in previous.hosts if host in staying)
        return Pool(hosts, previous.port) if hosts else previous
    drained = drain_requests(backends, members)
    names = hosts_of(published)
    usable = [(each, member) for each, member in serving if names <= each.covers] or serving
    undisturbed = [
        each
        for each, member in usable
        if each.unit.alive and member.name not in drained and not lock.is_held_by(each.unit)
    ]
    chosen = undisturbed or [each for each, _ in usable]
    # While the port changes, follow the majority. On a tie, keep the current port.
    ports = collections.Counter(each.port for each in chosen)
    port = max(ports, key=lambda port: (ports[port], port == previous.port, port))
    return Pool(tuple(sorted({each.address for each in chosen if each.port == port})), port)


def choose_address(
    wanted: Sequence[str],
    published: Sequence[str],
    backends: Sequence[Backend],
    members: Sequence[Member] | None,
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the URLs to give to clients, and the units whose certificates still lack `wanted`.

    A new address is published once the certificate of every serving member names it. A member that
    is down does not delay it: its unit updates the certificate when it returns, and `choose_pool`
    leaves it out until then.

    Args:
        wanted: the URLs that clients should use, as set by the operator or the load balancer.
            Empty if neither has set any.
        published: the URLs that clients have been given so far.
        backends: the units.
        members: the member list with each member's health, or None if no quorum responds.
    """
    if not wanted or tuple(wanted) == tuple(published):
        return tuple(wanted), ()
    needed = [
        each
        for each in backends
        if each.unit.alive and (members is None or _serving_member(each, members))
    ]
    lacking = tuple(each.unit.name for each in needed if not hosts_of(wanted) <= each.covers)
    return tuple(wanted if needed and not lacking else published), lacking


def _serving_member(backend: Backend, members: Sequence[Member] | None) -> Member | None:
    """Return the unit's member if it is a voter with good data that served a linearizable read."""
    own = (member for member in members or () if queries.is_member_of(member, backend.unit))
    return next(filter(queries.counts_for_quorum, own), None)
