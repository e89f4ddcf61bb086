"""The `db` relation (interface etcd), as the provider.

A consumer reads the databag of an arbitrary unit of ours, so every unit publishes the same
values, all of them or none.

On Juju 4, a unit that was removed with `--force` can stay visible to a consumer in another model,
with its last databag. Nothing on this side can change that databag. Each unit therefore also
publishes `first_unit`, the lowest unit number still in use, by which the charm library finds a
unit that is certain to exist.
"""

from __future__ import annotations

import dataclasses
import re
from typing import TYPE_CHECKING

from relations.peer import network

if TYPE_CHECKING:
    from collections.abc import Iterable

    import ops


_OTHER_MODEL = re.compile(r"remote-[0-9a-f]{32}")


def is_remote_application(name: str) -> bool:
    """Return whether this is the name that Juju gives to the consumer of an offer."""
    return _OTHER_MODEL.fullmatch(name) is not None


@dataclasses.dataclass(frozen=True)
class Credentials:
    """What a consumer needs: PEM texts, where to connect, and etcd's version.

    Attributes:
        client_cert: certificate to show.
        client_key: its key.
        client_ca: what verifies the servers.
        connection_string: see `connection_string`.
        version: of etcd, `3.5.16`.
    """

    client_cert: str
    client_key: str = dataclasses.field(repr=False)
    client_ca: str
    connection_string: str
    version: str

    def to_databag(self) -> dict[str, str]:
        """The raw keys of the interface.

        Raises:
            ValueError: a value is empty: a consumer must never see a part.
        """
        bag = dataclasses.asdict(self)
        empty = sorted(key for key, value in bag.items() if not value)
        if empty:
            raise ValueError(f"nothing to publish for {', '.join(empty)}")
        return bag


def connection_string(client_urls: Iterable[str]) -> str:
    """`https://198.18.0.10:2379,https://198.18.0.11:2379`: distinct, sorted, the same anywhere."""
    return ",".join(sorted({url.rstrip("/") for url in client_urls if url}))


class Db:
    """Typed access to all relations of the endpoint.

    Args:
        charm: the charm.
        endpoint: name of the endpoint.
    """

    def __init__(self, charm: ops.CharmBase, endpoint: str = "db"):
        self._charm = charm
        self._endpoint = endpoint

    @property
    def _relations(self) -> list[ops.Relation]:
        return [each for each in self._charm.model.relations[self._endpoint] if each.active]

    @property
    def related(self) -> bool:
        """Whether anyone consumes this cluster."""
        return bool(self._relations)

    @property
    def relation_ids(self) -> tuple[int, ...]:
        """The relations by Juju's numbers: one for each consumer."""
        return tuple(sorted(each.id for each in self._relations))

    @property
    def cross_model_relation_ids(self) -> tuple[int, ...]:
        """Return the numbers of the relations whose consumer is in another model."""
        return tuple(sorted(each.id for each in self._cross_model_relations))

    @property
    def _cross_model_relations(self) -> list[ops.Relation]:
        return [r for r in self._relations if r.app and is_remote_application(r.app.name)]

    def cross_model_addresses(self) -> dict[str, str]:
        """Where consumers in other models reach this unit, by the relation's number.

        Juju has them come to its public address, and opens the port for that way alone. An address
        of this machine is none: what etcd does not listen on already is of no use to them.
        """
        hosts = {
            str(each.id): each.data[self._charm.unit].get("ingress-address", "")
            for each in self._cross_model_relations
        }
        return {
            of: host for of, host in hosts.items() if host and network.source_address(host) != host
        }

    def published(self, number: int) -> Credentials | None:
        """What this unit told one consumer last, None where it told nothing."""
        for relation in (each for each in self._relations if each.id == number):
            bag = relation.data[self._charm.unit]
            said = {each.name: bag.get(each.name, "") for each in dataclasses.fields(Credentials)}
            if all(said.values()):
                return Credentials(**said)
        return None

    def publish(self, credentials: Credentials, number: int) -> bool:
        """Tell one consumer, from this unit; answers whether that changed anything.

        Only to be called once a member has started.

        Args:
            credentials: its own.
            number: of the relation.

        Raises:
            ValueError: a value is empty; nothing is published.
        """
        wanted = credentials.to_databag()
        changed = False
        for relation in (each for each in self._relations if each.id == number):
            bag = relation.data[self._charm.unit]
            for key, value in wanted.items():
                if bag.get(key) != value:
                    bag[key] = value
                    changed = True
        return changed

    def publish_first_unit(self, units: Iterable[str], number: int) -> None:
        """Publish the lowest number among `units`, the names of the units that are staying."""
        first = min(int(unit.rpartition("/")[2]) for unit in units)
        for relation in (each for each in self._relations if each.id == number):
            bag = relation.data[self._charm.unit]
            if bag.get("first_unit", "0") != str(first):
                bag["first_unit"] = str(first)

    def published_cas(self) -> tuple[bytes, ...]:
        """What this unit tells each consumer to verify the servers by, where it has told it."""
        told = (relation.data[self._charm.unit].get("client_ca") for relation in self._relations)
        return tuple(each.encode() for each in told if each)
