"""Network spaces. A space is a set of subnets, and an application binds its endpoints to spaces.

A model has one IPv4 subnet and one IPv6 subnet, and each machine has an address in both. Both
subnets are in the space `alpha` until `add-space` moves them.
"""

from typing import Any, Protocol
lazy from collections.abc import Iterable

from minijuju.model import errors
lazy from minijuju.model import records

ALPHA = "alpha"

type Address = tuple[str, str]
"""An address and its subnet."""


class AddressedMachine(Protocol):
    """The parts of a machine that this module needs."""

    @property
    def address(self) -> Any:
        """The IPv4 address."""
        ...

    @property
    def address6(self) -> Any:
        """The IPv6 address, or None if the network has no IPv6."""
        ...

    @property
    def network(self) -> Any:
        """The model's network, with its `ipv4` and `ipv6` subnets."""
        ...


def subnets(network: Any) -> list[str]:
    """Return the subnets of a model's network."""
    return [str(each) for each in (network.ipv4, network.ipv6) if each is not None]


def names(model: records.Model) -> list[str]:
    """Return the names of all spaces."""
    return [ALPHA, *sorted(set(model.spaces.values()) - {ALPHA})]


def space_of(model: records.Model, subnet: str) -> str:
    """Return the space that contains a subnet."""
    return model.spaces.get(subnet, ALPHA)


def add(model: records.Model, known: Iterable[str], name: str, chosen: list[str]) -> None:
    """Create a space from the subnets in `chosen`. `known` lists all of the model's subnets.

    Raises:
        errors.JujuError: the space exists, a subnet is unknown, or no subnet was given.
    """
    if name in names(model):
        raise errors.JujuError(f'adding space "{name}": space "{name}" already exists')
    if not chosen:
        raise errors.JujuError("minijuju needs a subnet for each space: give a CIDR")
    for subnet in chosen:
        if subnet not in known:
            raise errors.JujuError(f'adding space "{name}": subnet "{subnet}" not found')
    model.spaces.update(dict.fromkeys(chosen, name))


def bound_space(application: records.Application, endpoint: str) -> str:
    """Return the space that an endpoint is bound to."""
    return application.bindings.get(endpoint) or application.bindings.get("") or ALPHA


def addresses(model: records.Model, machine: AddressedMachine, space: str) -> list[Address]:
    """Return a machine's addresses in a space, IPv4 first."""
    network = machine.network
    found = [(str(machine.address), str(network.ipv4))]
    if machine.address6 is not None:
        found.append((str(machine.address6), str(network.ipv6)))
    return [(address, subnet) for address, subnet in found if space_of(model, subnet) == space]


def egress_subnet(address: str) -> str:
    """Return the subnet that contains only this address."""
    return f"{address}/{128 if ':' in address else 32}"


def network_info(
    addresses: list[Address], interface: str, mac: str, *, legacy: bool
) -> dict[str, Any]:
    """Return the output of `network-get`.

    With `legacy`, use the older key names that Juju prints in every format except JSON.
    """
    link: dict[str, Any] = {
        "mac-address": mac,
        "interface-name": interface,
        "addresses": [{"hostname": "", "value": value, "cidr": cidr} for value, cidr in addresses],
    }
    if legacy:
        link = {"macaddress": link.pop("mac-address"), **link}
        link["interfacename"] = link.pop("interface-name")
        for address in link["addresses"]:
            address["address"] = address["value"]
    return {
        "bind-addresses": [link],
        "egress-subnets": [egress_subnet(value) for value, _ in addresses[:1]],
        "ingress-addresses": [value for value, _ in addresses],
    }
