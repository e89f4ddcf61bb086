"""Decides which open connections may be those of a client that has just lost access.

etcd checks a certificate only when a client connects, and a permission only when a watch begins.
So such a client can read on until its connection closes, and only a restart makes etcd close it.
etcd does not say which certificate a connection has used. Every connection is therefore a
*suspect*, unless it is older than the client's certificate, or comes from a machine that the
client does not share: that of a member or of another related application.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import msgspec
from msgspec import structs

GRACE = 20.0
"""Seconds that an application's connections get to close by themselves, before a restart."""
MAX_CUTOFFS = 20
"""How many cutoffs the leader lists."""


class ClientConnection(NamedTuple):
    """A connection to the client port: the client's address, and the inode of etcd's socket."""

    host: str
    inode: int


class Cutoff(NamedTuple):
    """The leader's record that a client has lost access.

    `id` is random. `relation` is the client's relation ID, or None if an operator has placed the
    certificate, which can then be on any machine.
    """

    id: str
    relation: int | None


class Trace(msgspec.Struct, frozen=True):
    """What a unit knows of one relation's client. This is a stored record.

    Attributes:
        hosts: the addresses that the application's units have had, or None if any is unknown. It
            is empty for an application in another model, which shares no machine with this model.
        older: the connections that were open before its certificate was issued.
        complete: no unit is missing from `hosts`. Juju can delete a relation without any event.
    """

    hosts: tuple[str, ...] | None = ()
    older: tuple[ClientConnection, ...] = ()
    complete: bool = False

    def with_unit(self, addresses: frozenset[str]) -> Trace:
        """Return the trace with the addresses of a unit, which are empty if they are unknown."""
        if self.hosts is None or not addresses:
            return structs.replace(self, hosts=None)
        return structs.replace(self, hosts=tuple(sorted(addresses.union(self.hosts))))


def list_after(cutoffs: Sequence[Cutoff], last: str) -> Sequence[Cutoff]:
    """Return the cutoffs that follow the ID `last`, including any that are no longer listed."""
    ids = [each.id for each in cutoffs]
    if last in ids:
        return cutoffs[ids.index(last) + 1 :]
    return [Cutoff("", None), *cutoffs] if len(ids) >= MAX_CUTOFFS else cutoffs


def find_suspects(
    connections: Iterable[ClientConnection], trace: Trace, machines: Iterable[frozenset[str]]
) -> set[ClientConnection]:
    """Return the connections that may be those of the client that `trace` describes.

    `machines` has the addresses of each member, and of each unit of the other applications.
    """
    cleared: set[str] = set()
    if trace.complete and trace.hosts is not None:
        shared = set(trace.hosts)
        for addresses in machines:
            (cleared if addresses.isdisjoint(trace.hosts) else shared).update(addresses)
        cleared -= shared
    return {each for each in connections if each.host not in cleared} - set(trace.older)
