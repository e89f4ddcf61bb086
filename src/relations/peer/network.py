"""The addresses that a unit advertises and listens on, from Juju's network bindings."""

from __future__ import annotations

import contextlib
import json
import socket
import subprocess
import urllib.parse
from collections.abc import Iterable

import msgspec
import ops

from cluster.model.unit_record import Unit
from machine import processes
from relations.peer.databags import ENDPOINT
from relations.peer.schema import PeerError
from values.sans import is_ip

_TIMEOUT = 60.0  # seconds for `network-get`


class Addresses(msgspec.Struct, frozen=True):
    """This unit's addresses in the network spaces of the `cluster` and `db` endpoints.

    Attributes:
        peer: the address for other members. An IPv6 address has no brackets.
        client: the address for clients.
        peer_bind: the local address to listen on for `peer`. It differs from `peer` behind NAT,
            or if `peer` is a host name.
        client_bind: the local address to listen on for `client`.
        peer_sans: every address of the `cluster` binding, and loopback.
        client_sans: every address of the `db` binding, loopback and `localhost`.
    """

    peer: str
    client: str
    peer_bind: str
    client_bind: str
    peer_sans: tuple[str, ...]
    client_sans: tuple[str, ...]


def source_address(host: str) -> str | None:
    """Return the local address that connections to `host` would use, without sending anything.

    Return None if there is no route, or if `host` is not an IP address.
    """
    if not is_ip(host):
        return None
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((host, 1))
        return str(probe.getsockname()[0])
    return None


def source_addresses(urls: Iterable[str]) -> tuple[str, ...]:
    """Return the sorted local addresses that connections to the URLs' hosts would use."""
    hosts = {urllib.parse.urlsplit(url).hostname or "" for url in urls}
    return tuple(sorted(filter(None, map(source_address, hosts))))


def unit_addresses(model: ops.Model, published: Unit) -> Addresses:
    """Return this unit's addresses.

    The unit keeps its `published` addresses while its machine has them, even if Juju now lists
    another address first.

    Raises:
        PeerError: Juju has no address for this unit yet.
    """
    peer, peer_bind, peer_sans = _binding(model, ENDPOINT, published.peer_url)
    client, client_bind, client_sans = _binding(model, "db", published.client_url)
    loopback = ("127.0.0.1", "::1", "localhost")
    return Addresses(
        peer=peer,
        client=client,
        peer_bind=peer_bind,
        client_bind=client_bind,
        peer_sans=tuple(sorted({*peer_sans, *loopback})),
        client_sans=tuple(sorted({*client_sans, *loopback})),
    )


def _read_network(model: ops.Model, endpoint: str) -> ops.Network | None:
    """Return the result of `network-get` for an endpoint.

    In a relation hook, Juju looks up that relation even if another endpoint is asked for. If the
    controller has deleted it, name the peer relation instead, as a peer hook does.
    """
    binding = model.get_binding(endpoint)
    try:
        return binding.network if binding else None
    except ops.RelationNotFoundError:
        if peers := model.get_relation(ENDPOINT):
            command = ["network-get", "--format=json", "-r", str(peers.id), endpoint]
            with contextlib.suppress(OSError, subprocess.SubprocessError, ValueError):
                return ops.Network(json.loads(processes.hook_tool(command, _TIMEOUT).stdout))
        raise


def _binding(model: ops.Model, endpoint: str, published: str | None) -> tuple[str, str, set[str]]:
    """Return an endpoint's ingress address, its bind address, and all of its addresses."""
    try:
        found = _read_network(model, endpoint)
    except ops.ModelError as error:
        raise PeerError(
            f"Juju has no address for this unit on endpoint {endpoint} "
            f"({' '.join(str(error).split())}). Check `juju show-machine` and the endpoint's space"
        ) from error
    ingress = [str(address) for address in found.ingress_addresses] if found else []
    bound = [str(each.address) for each in found.interfaces if each.address] if found else []
    floating = _floating(found.interfaces) if found else set[str]()
    previous = urllib.parse.urlsplit(published or "").hostname or ""
    # Juju may still list an address that the machine has lost.
    preferred = previous if source_address(previous) == previous else ""
    ingress, bound = (
        sorted(each, key=lambda address: (address in floating, address != preferred))
        for each in (ingress, bound)
    )
    if not ingress and not bound:
        raise PeerError(f"Juju has no address for this unit on endpoint {endpoint} yet")
    advertised = (ingress or bound)[0]
    own = [each for each in bound or ingress if is_ip(each)]  # etcd cannot listen on a name.
    if not own:
        raise PeerError(
            f"Juju reports {advertised} for endpoint {endpoint}, but no local IP address for "
            "etcd to listen on. Nothing was changed. See `juju show-machine`"
        )
    ipv6 = ":" in advertised  # NAT keeps the address family.
    bind = min(own, key=lambda address: (address != advertised, (":" in address) is not ipv6))
    return advertised, bind, {*ingress, *bound}


def _floating(interfaces: Iterable[ops.NetworkInterface]) -> set[str]:
    """Return the addresses that move between machines, such as the virtual IPs of keepalived.

    Juju lists such an address among the machine's own addresses, often first. An address counts as
    floating if its subnet has only that address and lies inside another subnet of the machine.
    """
    known = [(str(each.address), each.subnet) for each in interfaces if each.subnet]
    return {
        address
        for address, subnet in known
        if subnet.num_addresses == 1
        and any(o.num_addresses > 1 and subnet.network_address in o for _, o in known)
    }
