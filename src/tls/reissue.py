"""Make a CA that speaks the older tls-certificates protocol renew a server certificate.

That protocol has no renewal. EasyRSA keeps publishing a certificate even after it has expired, and
issues another only if the requested names change. So the request gets one extra name, the marker,
which holds the time of the request. It is under `.invalid`, where no host can exist (RFC 6761).
"""

from __future__ import annotations

import re

from tls import certificate, renewal

MARKER = re.compile(r"renewal-([0-9]{1,12})\.invalid")
RETRY = certificate.DAY
"""Seconds between requests for a renewal; at most a tenth of the certificate's lifetime."""


def choose_marker(current: str, offered: bytes, now: float) -> str:
    """Return the marker to request, or "" before the first renewal.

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
    if waiting or end - now >= (end - start) * renewal.FRACTION:
        return current
    return f"renewal-{int(now)}.invalid"
