"""Which of the cluster's own CAs this unit trusts and uses, and which are about to expire."""

from __future__ import annotations

import time
from collections.abc import Iterable

from cluster.model import rotation_record
from cluster.model.rotation_record import Rotation, short_fingerprint
from etcd.server import config as etcd_config
from tls import ca as tls_ca
from tls import certificate, store

_TRUST_STORES = ("peer", etcd_config.GATEWAY)
"""The `ca.pem` files next to these certificates hold the CAs that etcd trusts."""
_SIGNED_BY = {
    rotation_record.PEER: ("peer", etcd_config.CLOSED_TLS),
    rotation_record.CLIENT: ("server", "client", etcd_config.GATEWAY),
}
"""The certificates of a unit that each of the cluster's CAs signs. No other CA signs the last."""


def trusted_cas(disk: store.Store, rotations: Iterable[Rotation]) -> tuple[str, ...]:
    """Return the short fingerprints of the CAs that etcd would trust if it started now.

    Only the old and new CAs of `rotations` are considered.
    """
    rotating = {ca for each in rotations for ca in (each.old, each.new)}
    if not rotating:
        return ()
    bundle = b"".join(ca for _, _, ca in filter(None, map(disk.read, _TRUST_STORES)))
    trusted = {short_fingerprint(certificate.fingerprint(ca)) for ca in certificate.split(bundle)}
    return tuple(sorted(rotating & trusted))


def signing_cas(disk: store.Store, rotations: Iterable[Rotation]) -> tuple[str, ...]:
    """Return the short fingerprints of the CAs that signed this unit's certificates.

    Only the old and new CAs of `rotations` are considered.
    """
    found: set[str] = set()
    for each in rotations:
        facts = filter(None, map(disk.load, _SIGNED_BY[each.domain]))
        found |= {short_fingerprint(cert.signer) for cert in facts} & {each.old, each.new}
    return tuple(sorted(found))


def expiring_domains(disk: store.Store) -> tuple[str, ...]:
    """Return which CAs (`peer`, `client`) are due for renewal, judging by local certificates."""
    held = {domain: disk.load(names[-1]) for domain, names in _SIGNED_BY.items()}
    return tuple(
        domain
        for domain, facts in held.items()
        if facts and tls_ca.is_due(facts.chain_not_after, time.time())
    )


def certificates_signed_by(disk: store.Store, domain: str) -> list[str]:
    """Return the names of this unit's certificates that were signed by one of the cluster's CAs.

    `domain` selects the peer CA or the client CA.
    """
    held = {name: disk.load(name) for name in _SIGNED_BY[domain]}
    # Identify the CA by a certificate that the cluster always signs itself. `server` cannot be
    # used for this, because it may be from an external CA.
    own = held["peer" if domain == rotation_record.PEER else "client"]
    return [name for name, facts in held.items() if facts and own and facts.signer == own.signer]
