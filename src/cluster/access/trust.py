"""Decides which client certificates the members trust, and when they restart to load them.

An application's CA is never trusted, because it could sign a certificate for any user. Instead,
the application's own certificate is "pinned": it is added to etcd's file of trusted CAs. etcd
reads that file only at start-up. So changes to the pins are queued, and then released together as
one numbered "trust version", which costs one rolling restart.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping

from msgspec import structs

from cluster.access.model import (
    AccessGrant,
    AccessView,
    CertificatePin,
    ClientCertificate,
    Credential,
    Trust,
)

SETTLE = 15.0
"""The queued changes are released once no further change has come for this many seconds."""
MAX_DELAY = 300.0
"""The longest that a change stays queued, in seconds, even during a restart or further changes."""
MAX_PREVIOUS = 2
"""How many replaced certificates of one request keep working."""
MAX_UNCONFIRMED = 8
"""The same limit while the application has not confirmed a renewal, and may use any of them."""


def expire_previous(view: AccessView, grant: AccessGrant) -> AccessGrant:
    """Return the grant without credentials that were replaced and whose overlap has ended.

    A replaced credential keeps working for the time in the option `authority-overlap`. It works
    for longer while the application may not know of its successor, unless the operator ends the
    overlap.
    """
    overlap = view.overlap
    if _may_use_previous(view, grant):
        overlap = structs.replace(overlap, lasts=math.inf)
    kept = tuple(c for c in grant.previous if not overlap.is_over(c.replaced_at, view.now))
    return structs.replace(grant, previous=kept)


def _may_use_previous(view: AccessView, grant: AccessGrant) -> bool:
    """Return whether the application may not know yet which certificate to switch to."""
    return grant.current is None or grant.relation in view.overlap.unconfirmed


def update_pins(
    view: AccessView,
    grants: Iterable[AccessGrant],
    accepted: Mapping[str, tuple[ClientCertificate, int]],
    *,
    enforced: bool,
) -> Trust:
    """Return the updated record of the client certificates that members trust individually.

    Certificates to add or drop are queued first. When the queue is due, all of its changes become
    one new `Trust.version`, which the members load in a rolling restart.

    `accepted` is `Admission.certificates`. While authentication is off (not `enforced`), no
    certificate is added, because a trusted certificate could then use every key.
    """
    trust = view.record.trust
    needed = {credential.fingerprint for grant in grants for credential in grant.credentials}
    pins = {
        fingerprint: pin
        for fingerprint, pin in trust.pins.items()
        if fingerprint in needed or pin.may_be_loaded(view.loaded_version)
    }
    for fingerprint, (certificate, relation) in accepted.items():
        if fingerprint in pins:
            pins[fingerprint] = structs.replace(pins[fingerprint], relation=relation)
        elif certificate.trust_pem:
            pins[fingerprint] = CertificatePin(
                certificate.user, relation, certificate.trust_pem, certificate.name_bytes
            )
    queued = tuple(
        fingerprint
        for fingerprint, pin in sorted(pins.items())
        if pin.listed != (fingerprint in needed) and (pin.listed or enforced)
    )
    if not queued:
        return Trust(trust.version, pins)
    trust = Trust(
        trust.version,
        pins,
        queued,
        min(trust.first_queued_at, view.now) if trust.queued else view.now,
        min(trust.last_queued_at, view.now) if queued == trust.queued else view.now,
    )
    return _release(trust) if view.now >= release_time(trust, view.loaded_version) else trust


def release_time(trust: Trust, loaded_version: int) -> float:
    """Return the Unix time at which the queued changes to the trusted certificates are due.

    Queueing another change can postpone this time, up to `MAX_DELAY` after the first change.
    """
    latest = trust.first_queued_at + MAX_DELAY
    restarting = loaded_version < trust.version
    return latest if restarting else min(latest, trust.last_queued_at + SETTLE)


def _release(trust: Trust) -> Trust:
    version = trust.version + 1
    pins = dict(trust.pins)
    for fingerprint in trust.queued:
        pin = pins[fingerprint]
        added, dropped = (pin.added, version) if pin.listed else (version, 0)
        pins[fingerprint] = structs.replace(pin, added=added, dropped=dropped)
    return Trust(version, pins)


def promote(view: AccessView, trust: Trust, grant: AccessGrant) -> AccessGrant:
    """Return the grant with its pending certificate made current, if every member accepts it.

    The certificate that was current until now moves to `AccessGrant.previous`.
    """
    if grant.pending is None:
        return grant
    pin = trust.pins.get(grant.pending.fingerprint)
    if pin is not None and not (pin.listed and pin.added <= view.loaded_version):
        return grant
    others = tuple(c for c in grant.previous if c.fingerprint != grant.pending.fingerprint)
    previous = replaced_credentials(view, structs.replace(grant, previous=others))
    return structs.replace(grant, current=grant.pending, pending=None, previous=previous)


def replaced_credentials(view: AccessView, grant: AccessGrant) -> tuple[Credential, ...]:
    """Return the new value of `AccessGrant.previous` when the current credential is replaced."""
    current = [structs.replace(grant.current, replaced_at=view.now)] if grant.current else []
    limit = MAX_UNCONFIRMED if _may_use_previous(view, grant) else MAX_PREVIOUS
    return (*grant.previous, *current)[-limit:]
