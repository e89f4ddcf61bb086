"""The provider side of the `db` relation (interface etcd).

A client application may read the databag of any etcd unit. So every unit publishes the same
values, and publishes either all of them or none.

On Juju 4, a removed unit can stay visible to a client in another model, with its last databag. The
remaining units cannot change that databag. Each unit therefore also publishes `first_unit`, the
lowest unit number that is still in use. The charm library uses that number to find a unit that
still exists. A departing unit does not clear its databag: some clients read only one arbitrary
unit, and would lose at once the credentials that otherwise work until they expire.
"""

from __future__ import annotations

import contextlib
import ipaddress
import re
from collections.abc import Iterable

import ops
from msgspec import structs

import records
from relations import fields, liveness
from relations.peer import network

_REMOTE_APPLICATION = re.compile(r"remote-[0-9a-f]{32}")


def is_remote_application(name: str) -> bool:
    """Return whether `name` is Juju's alias for a related application in another model."""
    return _REMOTE_APPLICATION.fullmatch(name) is not None


def read_addresses(relation: ops.Relation, unit: ops.Unit) -> frozenset[str]:
    """Return the IP addresses that Juju has published for a client's unit, if they can be read."""
    found: set[str] = set()
    with contextlib.suppress(ops.ModelError, KeyError):
        bag = relation.data[unit]
        for key in ("ingress-address", "private-address", "egress-subnets"):
            for text in fields.read_or_ignore(bag, key).split(","):
                with contextlib.suppress(ValueError):
                    found.add(str(ipaddress.ip_interface(text.strip()).ip))
    return frozenset(found)


class Credentials(records.Redacted, frozen=True):
    """Everything that a client application needs to connect to the cluster.

    Attributes:
        client_cert, client_key: PEM.
        client_ca: the PEM bundle of CAs that verifies the servers.
        connection_string: the client URLs, joined by commas.
        version: etcd's version, such as `3.5.16`.
    """

    REDACTED = ("client_key",)

    client_cert: str
    client_key: str
    client_ca: str
    connection_string: str
    version: str

    def to_databag(self) -> dict[str, str]:
        """Return the credentials as the keys and values of the interface.

        Raises:
            ValueError: a value is empty. A client must never see incomplete credentials.
        """
        bag = structs.asdict(self)
        empty = sorted(key for key, value in bag.items() if not value)
        if empty:
            raise ValueError(f"cannot publish credentials without {', '.join(empty)}")
        return bag


def connection_string(client_urls: Iterable[str]) -> str:
    """Join the distinct URLs with commas, sorted so that every unit publishes the same text."""
    return ",".join(sorted({url.rstrip("/") for url in client_urls if url}))


class ClientEndpoint(liveness.Endpoint):
    """An endpoint on which applications get access to etcd."""

    @property
    def _cross_model_relations(self) -> list[ops.Relation]:
        return [r for r in self._relations if r.app and is_remote_application(r.app.name)]

    def client_addresses(self) -> dict[int, list[frozenset[str]]]:
        """Return the addresses of each client unit in this model, by relation ID.

        The units of another model are left out, because many machines may share their address.
        """
        remote = self._cross_model_relations
        return {
            each.id: [] if each in remote else [read_addresses(each, unit) for unit in each.units]
            for each in self._relations
        }

    def cross_model_addresses(self) -> dict[str, str]:
        """Return the address at which each client in another model reaches this unit.

        The keys are relation IDs. Juju gives such clients the unit's public address, and opens the
        firewall for that address only. An address that is configured on this machine is left out:
        etcd either advertises that address already, or does not listen on it.
        """
        hosts = {
            str(each.id): each.data[self._charm.unit].get("ingress-address", "")
            for each in self._cross_model_relations
        }
        return {
            relation_id: host
            for relation_id, host in hosts.items()
            if host and network.source_address(host) != host
        }


class Db(ClientEndpoint):
    """Typed access to all relations on the `db` endpoint."""

    NAME = "db"

    @property
    def relation_ids(self) -> tuple[int, ...]:
        """The sorted relation IDs. Each client application has its own relation."""
        return tuple(sorted(each.id for each in self._relations))

    @property
    def cross_model_relation_ids(self) -> tuple[int, ...]:
        """The sorted IDs of the relations whose client application is in another model."""
        return tuple(sorted(each.id for each in self._cross_model_relations))

    def _databag(self, relation_id: int) -> ops.RelationDataContent:
        (relation,) = (each for each in self._relations if each.id == relation_id)
        return relation.data[self._charm.unit]

    def published(self, relation_id: int) -> Credentials | None:
        """Return the credentials that this unit last published on a relation, or None."""
        bag = self._databag(relation_id)
        values = {name: bag.get(name, "") for name in Credentials.__struct_fields__}
        return Credentials(**values) if all(values.values()) else None

    def publish(self, credentials: Credentials, relation_id: int) -> None:
        """Publish credentials on one relation. Call this only after a member has started.

        Raises:
            ValueError: a value is empty. Nothing is published.
        """
        liveness.write(self._databag(relation_id), credentials.to_databag())

    def publish_first_unit(self, units: Iterable[str], relation_id: int) -> None:
        """Publish the lowest etcd unit number as `first_unit`, to help clients find a live unit.

        `units` holds the names of the etcd units that are not being removed.
        """
        first = min(int(unit.rpartition("/")[2]) for unit in units)
        liveness.write(self._databag(relation_id), {"first_unit": str(first) if first else ""})

    def published_cas(self) -> tuple[bytes, ...]:
        """Return the CA bundle that this unit has published on each relation."""
        bundles = (each.data[self._charm.unit].get("client_ca") for each in self._relations)
        return tuple(each.encode() for each in bundles if each)
