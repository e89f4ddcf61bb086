"""When a certificate of ours is due for another, and why."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from cluster.ca import migration
from tls import certificate

if TYPE_CHECKING:
    from collections.abc import Iterable

FRACTION = 1 / 3
"""A certificate is due when less than this part of its lifetime is left."""


def reason(
    facts: certificate.Facts | None,
    sans: Iterable[str],
    now: float,
    signer: str | None = None,
    common_name: str | None = None,
    uris: tuple[str, ...] | None = None,
) -> str:
    """Why a certificate of ours is due, "" when it is not.

    Args:
        facts: of the present one, None when there is none.
        sans: what it should cover, no more and no less.
        now: Unix seconds.
        signer: fingerprint of the authority that should have signed it, None for any.
        common_name: who it should be for, None for any.
        uris: the URIs that it should have, None for any.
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
        return "the certificate authority changed"
    if facts.chain_ends and not facts.chain_begins <= now <= facts.chain_ends:
        return ""  # by this clock, no certificate of the authority is valid
    if facts.not_before > now:
        return "it is not valid yet: the clock was ahead when it was made"
    if is_due(facts, now):
        return f"it has {max(0.0, facts.days_left(now)):.0f} days left"
    return ""


def is_due(facts: certificate.Facts, now: float) -> bool:
    """Whether less than `FRACTION` of its lifetime is left; `now` in Unix seconds."""
    return now > due_at(facts)


def due_at(facts: certificate.Facts) -> float:
    """When less than `FRACTION` of its lifetime is left, in Unix seconds."""
    return facts.not_after - (facts.not_after - facts.not_before) * FRACTION


def next_due(many: Iterable[certificate.Facts], since: float) -> float:
    """When the first of these is due that was not at `since`; Unix seconds, infinite for none.

    One that nobody renewed is due once more: when any that clients believe takes its place.
    """
    moments = (at for each in many for at in (due_at(each), migration.replace_at(each)))
    return min((at for at in moments if at >= since), default=math.inf)
