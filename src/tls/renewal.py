"""Decide when a certificate is due for renewal, and make EasyRSA renew one."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable

from tls import certificate

FRACTION = 1 / 3
"""A certificate is due when less than this fraction of its lifetime is left."""
EXPIRY_MARGIN = 3600.0
"""Seconds before expiry at which a certificate is replaced; at most a tenth of its lifetime."""
MARKER = re.compile(r"renewal-([0-9]{1,12})\.invalid")
RETRY = certificate.DAY
"""Seconds between requests for a renewal; at most a tenth of the certificate's lifetime."""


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


def choose_marker(current: str, offered: bytes, now: float) -> str:
    """Return the marker to request, or "" before the first renewal.

    The older tls-certificates protocol has no renewal. EasyRSA keeps publishing a certificate even
    after it has expired, and issues another only if the requested names change. So the request
    gets one extra name, the marker, which holds the time of the request. It is under `.invalid`,
    where no host can exist (RFC 6761).

    `RETRY` prevents an endless exchange with a CA whose new certificates are due at once, as they
    are if one of the two clocks is wrong.

    Args:
        current: the marker in the published request, or "".
        offered: the PEM certificate that the CA publishes for this unit, or b"".
        now: Unix seconds.
    """
    try:
        start, end = certificate.validity(offered)
    except certificate.CertificateError:
        return current
    asked = MARKER.fullmatch(current)
    waiting = asked and abs(now - int(asked[1])) < min(RETRY, (end - start) / 10)
    if waiting or end - now >= (end - start) * FRACTION:
        return current
    return f"renewal-{int(now)}.invalid"
