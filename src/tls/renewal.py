"""Decide when a certificate is due for renewal."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tls import certificate

FRACTION = 1 / 3
"""A certificate is due when less than this fraction of its lifetime is left."""
EXPIRY_MARGIN = 3600.0
"""Seconds before expiry at which a certificate is replaced; at most a tenth of its lifetime."""


def needs_renewal(facts: certificate.Facts, now: float) -> bool:
    """Return whether signing a certificate again would make it valid for longer, or at all."""
    if not facts.chain_not_before <= now <= facts.chain_not_after:
        return False  # This machine's clock is outside the CA's validity, so it would not help.
    # A certificate is not valid yet if the clock was ahead when it was issued.
    return facts.not_before > now or is_due(facts, now)


def is_due(facts: certificate.Facts, now: float) -> bool:
    """Return whether less than `FRACTION` of a certificate's lifetime is left at `now`."""
    return now > due_at(facts)


def due_at(facts: certificate.Facts) -> float:
    """Return the Unix time at which only `FRACTION` of a certificate's lifetime is left."""
    return facts.not_after - (facts.not_after - facts.not_before) * FRACTION


def is_expiring(facts: certificate.Facts, now: float) -> bool:
    """Return whether a certificate is so close to expiry that it must be replaced at once."""
    return now >= _replace_at(facts)


def _replace_at(facts: certificate.Facts) -> float:
    return facts.usable_until - min(EXPIRY_MARGIN, (facts.usable_until - facts.not_before) / 10)


def next_due(certificates: Iterable[certificate.Facts], since: float) -> float:
    """Return the first renewal time from `since` on, in Unix seconds; infinity if there is none.

    Each certificate has two renewal times: the regular time, and a deadline shortly before it
    expires. If the certificate has not been renewed by the deadline, the charm replaces it with
    any certificate that clients trust.
    """
    times = (at for each in certificates for at in (due_at(each), _replace_at(each)))
    return min((at for at in times if at >= since), default=math.inf)
