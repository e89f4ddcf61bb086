"""What a unit believes and shows of the cluster's own authorities, and which of them end."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from cluster.model import rotation_record
from cluster.model.rotation_record import Rotation
from etcd.server import config as etcd_config
from tls import certificate, store

if TYPE_CHECKING:
    from collections.abc import Iterable


ENDING = 0.2
"""An authority is replaced when less than this part of its life is left: two years of ten."""
_BELIEVED_IN = ("peer", etcd_config.GATEWAY)
"""Beside these certificates is what etcd believes: its peers, and its clients."""
_SHOWN = {
    rotation_record.PEER: ("peer", etcd_config.CLOSED_TLS),
    rotation_record.CLIENT: ("server", "client", etcd_config.GATEWAY),
}
"""The certificates that an authority of the cluster's own signs for a unit, by its domain."""


def believed(disk: store.Store, rotations: Iterable[Rotation]) -> tuple[str, ...]:
    """Marks of the authorities in rotation that etcd believes when it starts now."""
    named = {mark for each in rotations for mark in (each.old, each.new)}
    if not named:
        return ()
    held = filter(None, map(disk.read, _BELIEVED_IN))
    known = {
        rotation_record.mark(certificate.fingerprint(x))
        for _, _, ca in held
        for x in certificate.split(ca)
    }
    return tuple(sorted(named & known))


def shown(disk: store.Store, rotations: Iterable[Rotation]) -> tuple[str, ...]:
    """Marks of the authorities in rotation that signed what this unit shows."""
    found: set[str] = set()
    for each in rotations:
        facts = filter(None, map(disk.load, _SHOWN[each.domain]))
        found |= {rotation_record.mark(one.signer) for one in facts} & {each.old, each.new}
    return tuple(sorted(found))


def ending(disk: store.Store) -> tuple[str, ...]:
    """Domains whose authority is to be replaced, by the certificates that it signed here."""
    held = {domain: disk.load(domain) for domain in rotation_record.DOMAINS}
    now = time.time()
    return tuple(
        domain
        for domain, facts in held.items()
        if facts and facts.chain_ends and now > _due_at(facts)
    )


def _due_at(facts: certificate.Facts) -> float:
    return facts.chain_ends - (facts.chain_ends - facts.chain_begins) * ENDING


def signed(disk: store.Store, domain: str) -> list[str]:
    """Names of this unit's certificates that the authority of a domain signed."""
    held = {name: disk.load(name) for name in _SHOWN[domain]}
    # The first that our authority signs whatever is related: the server's may be another's.
    own = held["peer" if domain == rotation_record.PEER else "client"]
    return [name for name, facts in held.items() if facts and own and facts.signer == own.signer]
