"""Stores the leader's record of external CAs. `cluster.ca.migration` explains its content."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

from cluster.ca.migration import TrackedCA
from machine import codec
from machine.untrusted import InputError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from relations.peer.relation import Peers


class _StoredCA(msgspec.Struct, frozen=True):
    """The fields of `TrackedCA`, in the same order, under their stored names."""

    pem: str
    begun: int
    everywhere: int = 0
    learnt: bool = False
    idle: int = 0
    relation: int | None = None


class _Record(msgspec.Struct, frozen=True):
    """The leader's record of the external CAs."""

    authorities: dict[str, _StoredCA] = msgspec.field(default_factory=dict[str, _StoredCA])


_RECORD = codec.Codec(
    _Record, {"pem": codec.Form(any_text=True, max_length=64 << 10), "authorities": codec.Form()}
)


def read(peers: Peers) -> dict[str, TrackedCA]:
    """Return the CAs by short fingerprint, or {} if the record is malformed.

    The leader can rebuild the record from the CA chains that the units publish.
    """
    try:
        stored = _RECORD.read_json(peers.external_cas() or "{}").authorities
    except InputError:
        return {}
    return {key: TrackedCA(*structs.astuple(ca)) for key, ca in stored.items()}


def write(peers: Peers, known: Mapping[str, TrackedCA]) -> None:
    """Replace the record. Leader only."""
    stored = {key: _StoredCA(*structs.astuple(ca)) for key, ca in known.items()}
    peers.set_external_cas(_RECORD.to_json(_Record(stored)) if stored else "")
