"""List a unit's certificates and trusted CAs, with the purpose of each."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from cluster.analysis import wording
from tls import certificate, renewal, store

if TYPE_CHECKING:
    from cryptography import x509


NAMES = ("server", "peer", "client", "founder", "gateway")
"""The names of all certificates in the store. A unit may have only some of them."""
_NEEDED_BY = {
    "server": "clients, to verify this member",
    "peer": "members, to verify each other",
    "client": "the charm, the keeper and etcd-admin",
    "founder": "the charm, while a restored cluster blocks clients",
    "gateway": "etcd's own HTTP gateway",
}


class Details(msgspec.Struct, frozen=True):
    """The fields of one certificate. Times are Unix seconds.

    Attributes:
        subject: the CN, or "".
        issuer: the issuer's CN, or "".
        serial: in hexadecimal.
        sans: the subject alternative names, with URIs last.
        usages: `server`, `client`, `sign` for a CA, or the OID of another extended key usage.
            Empty if every usage is allowed.
        fingerprint: the hexadecimal SHA-256.
    """

    subject: str
    issuer: str
    serial: str
    sans: tuple[str, ...]
    usages: tuple[str, ...]
    not_before: float
    not_after: float
    fingerprint: str


def details(pem: bytes) -> list[Details]:
    """Return the fields of each certificate in a PEM bundle, in order.

    Raises:
        CertificateError: a certificate is malformed, or there is none.
    """
    from cryptography.hazmat.primitives import hashes

    found: list[Details] = []
    for each in certificate.load_all(pem, "the certificate"):
        with certificate.parse_errors("the certificate"):
            sans, uris = certificate.alternative_names(each)
            found.append(
                Details(
                    subject=certificate.common_name_of(each.subject),
                    issuer=certificate.common_name_of(each.issuer),
                    serial=f"{each.serial_number:x}",
                    sans=(*sans, *uris),
                    usages=_usages(each),
                    not_before=each.not_valid_before_utc.timestamp(),
                    not_after=each.not_valid_after_utc.timestamp(),
                    fingerprint=each.fingerprint(hashes.SHA256()).hex(),
                )
            )
    return found


def _usages(cert: x509.Certificate) -> tuple[str, ...]:
    from cryptography import x509
    from cryptography.x509 import oid

    named = {
        oid.ExtendedKeyUsageOID.SERVER_AUTH: "server",
        oid.ExtendedKeyUsageOID.CLIENT_AUTH: "client",
    }
    usages: list[str] = []
    for extension in cert.extensions:
        if isinstance(extension.value, x509.BasicConstraints) and extension.value.ca:
            usages.insert(0, "sign")
        if isinstance(extension.value, x509.ExtendedKeyUsage):
            usages += [named.get(each) or each.dotted_string for each in extension.value]
    return tuple(usages)


def read(certificates: store.Store, now: float) -> list[dict[str, Any]]:
    """Return JSON records of the unit's certificates, and then of each CA that they use or trust.

    Raises:
        CertificateError: a certificate is malformed.
    """
    found: list[dict[str, Any]] = []
    verifies: dict[str, list[str]] = {}
    known: dict[str, Details] = {}
    for name in NAMES:
        published = certificates.read(name)
        facts = certificates.load(name)
        if published is None or facts is None:
            continue
        own, *chain = details(published[0])
        renewed = wording.format_time(renewal.due_at(facts))
        found.append(_to_record(name, own, _NEEDED_BY[name], now, renewed))
        if name == "peer":
            # The peer chain holds only link certificates, in which an old CA signs its successor.
            # Skip them, because only machines that still trust a retired CA use them.
            chain = []
        for authority in (*chain, *details(published[2])):
            if name == "gateway" and "sign" not in authority.usages:
                continue  # This is a client certificate that is trusted directly, not a CA.
            known[authority.fingerprint] = authority
            names = verifies.setdefault(authority.fingerprint, [])
            names += [name] if name not in names else []
    for fingerprint, authority in known.items():
        needed_by = f"users of the CA bundle of {', '.join(verifies[fingerprint])}"
        found.append(_to_record("authority", authority, needed_by, now))
    return found


def _to_record(
    name: str, cert: Details, needed_by: str, now: float, renewed: str = ""
) -> dict[str, Any]:
    return {
        "name": name,
        "subject": cert.subject,
        "issuer": cert.issuer,
        "serial": cert.serial,
        "sans": list(cert.sans),
        "usages": list(cert.usages),
        "begins": wording.format_time(cert.not_before),
        "ends": wording.format_time(cert.not_after),
        "days": int((cert.not_after - now) // certificate.DAY),  # negative once it has expired
        "renewed": renewed,
        "needed-by": needed_by,
        "sha256": cert.fingerprint,
    }
