"""Decide when a certificate is due for renewal, and why."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from cluster.ca import migration
from tls import certificate

if TYPE_CHECKING:
    from collections.abc import Iterable

FRACTION = 1 / 3
"""A certificate is due when less than this fraction of its lifetime is left."""


def reason(
    facts: certificate.Facts | None,
    sans: Iterable[str],
    now: float,
    signer: str | None = None,
    common_name: str | None = None,
    uris: tuple[str, ...] | None = None,
) -> str:
    """Return why a certificate must be renewed, or "" if it need not be.

    Args:
        facts: the current certificate, or None if there is none.
        sans: the exact names that it should cover.
        now: Unix seconds.
        signer: the fingerprint of the CA that should have signed it; None for any.
        common_name: the CN that it should have; None for any.
        uris: the URIs that it should have; None for any.
    """
    if facts is None:
        return "there is none"
    if common_name is not None and facts.common_name != common_name:
        return f"it is for {facts.common_name}"
    if certificate.normalize_sans(sans) != facts.sans:
        return "the addresses changed"
    if uris is not None and facts.uris != uris:
        return "the generation changed"
    if signer is not None and facts.signer != signer:
        return "the CA changed"
    if facts.chain_ends and not facts.chain_begins <= now <= facts.chain_ends:
        return ""  # This machine's clock is outside the CA's validity, so renewing would not help.
    if facts.not_before > now:
        return "it is not valid yet, because the clock was ahead when it was issued"
    if is_due(facts, now):
        return f"it has {max(0.0, facts.days_left(now)):.0f} days left"
    return ""


def is_due(facts: certificate.Facts, now: float) -> bool:
    """Return whether a certificate is due for renewal at `now`, given in Unix seconds.

    A certificate is due when less than `FRACTION` of its lifetime is left.
    """
    return now > due_at(facts)


def due_at(facts: certificate.Facts) -> float:
    """Return the Unix time at which only `FRACTION` of a certificate's lifetime is left."""
    return facts.not_after - (facts.not_after - facts.not_before) * FRACTION


def next_due(certificates: Iterable[certificate.Facts], since: float) -> float:
    """Return the first renewal time from `since` on, in Unix seconds; infinity if there is none.

    Each certificate has two renewal times: the regular time, and a deadline shortly before it
    expires. If the certificate has not been renewed by the deadline, the charm replaces it with
    any certificate that clients trust.
    """
    times = (at for each in certificates for at in (due_at(each), migration.replace_at(each)))
    return min((at for at in times if at >= since), default=math.inf)
