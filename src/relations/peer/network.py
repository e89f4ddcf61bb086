"""Where a unit is reached, and where it listens, as Juju's bindings tell."""

from __future__ import annotations

import contextlib
import dataclasses
import ipaddress
import socket
import urllib.parse
from typing import TYPE_CHECKING

import ops

from cluster.model.view import Unit
from relations.peer.schema import PeerError

if TYPE_CHECKING:
    from collections.abc import Iterable


@dataclasses.dataclass(frozen=True)
class Addresses:
    """Where this unit is reached, by the network spaces of the endpoints `cluster` and `db`.

    Attributes:
        peer: the address for other members, IPv6 without brackets.
        client: the address for clients.
        peer_bind: the address of this machine to listen on for `peer`: another one where
            addresses are translated on the way, or where `peer` is a host name.
        client_bind: the same for `client`.
        peer_sans: every address of the `cluster` binding, and loopback.
        client_sans: every address of the `db` binding, loopback and `localhost`.
    """

    peer: str
    client: str
    peer_bind: str
    client_bind: str
    peer_sans: tuple[str, ...]
    client_sans: tuple[str, ...]


def _is_address(host: str) -> bool:
    """Whether that is an IP address and no name: nothing else can be listened on."""
    try:
        return bool(ipaddress.ip_address(host))
    except ValueError:
        return False


def source_address(host: str) -> str | None:
    """The address of this machine that connections to `host` come from; nothing is sent.

    None where there is no way to it, or where it is a name.
    """
    if not _is_address(host):
        return None
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((host, 1))
        return str(probe.getsockname()[0])
    return None


def unit_addresses(model: ops.Model, endpoint: str, told: Unit) -> Addresses:
    """The addresses of this unit; members reach it by `endpoint`.

    Args:
        model: Juju's.
        endpoint: of the peer relation.
        told: this unit as it last described itself. It stays where it was for as long as its
            machine has that address: a network that came to it later may be listed first.

    Raises:
        PeerError: Juju has no address for this unit yet.
    """
    peer, peer_bind, peer_sans = _binding(model, endpoint, told.peer_url)
    client, client_bind, client_sans = _binding(model, "db", told.client_url)
    loopback = ("127.0.0.1", "::1", "localhost")
    return Addresses(
        peer=peer,
        client=client,
        peer_bind=peer_bind,
        client_bind=client_bind,
        peer_sans=tuple(sorted({*peer_sans, *loopback})),
        client_sans=tuple(sorted({*client_sans, *loopback})),
    )


def _binding(model: ops.Model, endpoint: str, told: str | None) -> tuple[str, str, set[str]]:
    """An endpoint's ingress address, where to listen for it, and every address of both."""
    binding = model.get_binding(endpoint)
    try:
        found = binding.network if binding else None
    except ops.ModelError as error:
        raise PeerError(
            f"Juju has no address for this unit on endpoint {endpoint}: see `juju show-machine` "
            f"and the endpoint's space ({' '.join(str(error).split())})"
        ) from error
    ingress = [str(address) for address in found.ingress_addresses] if found else []
    bound = [str(each.address) for each in found.interfaces if each.address] if found else []
    floating = _floating(found.interfaces) if found else set[str]()
    before = urllib.parse.urlsplit(told or "").hostname or ""
    stays = before if source_address(before) == before else ""  # Juju may list one that is gone
    ingress, bound = (
        sorted(each, key=lambda address: (address in floating, address != stays))
        for each in (ingress, bound)
    )
    if not ingress and not bound:
        raise PeerError(f"Juju has no address for this unit on endpoint {endpoint} yet")
    reached = (ingress or bound)[0]
    own = [each for each in bound or ingress if _is_address(each)]
    if not own:
        raise PeerError(
            f"Juju names {reached} for endpoint {endpoint}, and no address of this unit that "
            "etcd could listen on: nothing was changed; see `juju show-machine`"
        )
    six = ":" in reached  # what is translated on the way stays of its kind
    listens = min(own, key=lambda address: (address != reached, (":" in address) is not six))
    return reached, listens, {*ingress, *bound}


def _floating(interfaces: Iterable[ops.NetworkInterface]) -> set[str]:
    """Addresses that go from machine to machine, as the virtual ones of keepalived do.

    Juju names them among the others, often first: alone in their subnet, and within that of an
    address that stays.
    """
    known = [(str(each.address), each.subnet) for each in interfaces if each.subnet]
    return {
        address
        for address, subnet in known
        if subnet.num_addresses == 1
        and any(o.num_addresses > 1 and subnet.network_address in o for _, o in known)
    }
