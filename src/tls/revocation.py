"""Serial numbers of revoked certificates, and the CRL that etcd reads.

etcd reloads the CRL for every incoming handshake, on both ports, and compares only serial numbers
(`checkCRL` in client/pkg/transport). If the CRL is unreadable, etcd rejects every connection.

In a databag, a list of certificates is a string of `serial:expiry` pairs, separated by spaces. The
serial number is hexadecimal, and the expiry is in Unix seconds.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Mapping

from tls.ca import CA

_ENTRY = re.compile(r"([0-9a-f]{1,40}):([0-9]{1,12})")
_MAX_ENTRY_LENGTH = 64  # characters, including the separator
_MAX_PER_UNIT = 32  # If a unit has more certificates, those that expire last are kept.
# Beyond this many entries, expired ones go early, because etcd reads the list on every handshake.
_MAX_REVOKED = 2000
# Seconds to keep an entry after its certificate expires, in case this machine's clock is ahead.
# A year is enough. If the clock were further ahead, every member's certificate would appear to
# have expired anyway.
_CLOCK_ALLOWANCE = 365 * 86400


def parse_unit_serials(text: str) -> dict[str, int]:
    """Parse the list of a unit's certificates, and map each serial number to its expiry time.

    Malformed entries are skipped.
    """
    return _newest(parse_revoked_serials(text[: _MAX_ENTRY_LENGTH * _MAX_PER_UNIT]), _MAX_PER_UNIT)


def parse_revoked_serials(text: str) -> dict[str, int]:
    """Parse the list of revoked certificates, and map each serial number to its expiry time.

    Malformed entries are skipped.
    """
    matches = filter(None, map(_ENTRY.fullmatch, text.split()))
    return {serial: int(match[2]) for match in matches if (serial := match[1].lstrip("0"))}


def _newest(serials: Mapping[str, int], most: int) -> dict[str, int]:
    """Return the entries that expire last, up to a count of `most`."""
    return dict(sorted(serials.items(), key=lambda pair: (-pair[1], pair[0]))[:most])


def to_text(serials: Mapping[str, int]) -> str:
    """Return the certificates as space-separated `serial:expiry` pairs, for a databag."""
    return " ".join(f"{serial}:{until}" for serial, until in sorted(serials.items()))


def latest(serials: Mapping[str, int], now: float = 0.0) -> dict[str, int]:
    """Return the revoked certificates that must stay listed at the Unix time `now`.

    An entry always stays until it expires, because its certificate would be valid again otherwise.
    """
    newest = _newest(serials, _MAX_REVOKED)
    return {
        serial: until
        for serial, until in sorted(serials.items())
        if serial and until > now - (_CLOCK_ALLOWANCE if serial in newest else 0)
    }


def merged(known: Mapping[str, int], published: Mapping[str, int]) -> dict[str, int]:
    """Combine a unit's recorded certificates with the certificates that it has just published."""
    return _newest({**known, **published}, _MAX_PER_UNIT)


def render(signer: CA, serials: Mapping[str, int]) -> bytes:
    """Return the CRL in DER, signed by `signer`.

    One CRL serves both ports, because etcd does not check its issuer.
    """
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization

    issuer = x509.load_pem_x509_certificate(signer.cert)
    key = signer.signing_key()
    now = datetime.datetime.now(datetime.UTC)
    builder = (
        x509.CertificateRevocationListBuilder()
        .issuer_name(issuer.subject)
        .last_update(min(now, issuer.not_valid_before_utc))
        .next_update(issuer.not_valid_after_utc)
    )
    for serial in sorted(serials):
        entry = x509.RevokedCertificateBuilder().serial_number(int(serial, 16))
        builder = builder.add_revoked_certificate(entry.revocation_date(now).build())
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.DER)
