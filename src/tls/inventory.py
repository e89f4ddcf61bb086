"""List a unit's certificates and trusted CAs, with the purpose of each."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from cluster.analysis import wording
from tls import certificate, renewal, store

if TYPE_CHECKING:
    from collections.abc import Iterable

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


class InventoryEntry(msgspec.Struct, frozen=True):
    """One certificate or CA in the listing.

    Attributes:
        name: the certificate's name in the store, or `authority` for a CA.
        needed_by: a description of who uses it.
        renewed: when the charm will renew it, in Unix seconds; None if it is not renewed.
    """

    name: str
    details: Details
    needed_by: str
    renewed: float | None = None

    def days(self, now: float) -> int:
        """Return the whole days from `now` until expiry; negative if it has expired."""
        return int((self.details.not_after - now) // certificate.DAY)


def read(certificates: store.Store) -> list[InventoryEntry]:
    """Return the unit's certificates, followed by each distinct CA that they use or trust.

    Raises:
        CertificateError: a certificate is malformed.
    """
    found: list[InventoryEntry] = []
    verifies: dict[str, list[str]] = {}
    known: dict[str, Details] = {}
    for name in NAMES:
        published = certificates.read(name)
        facts = certificates.load(name)
        if published is None or facts is None:
            continue
        own, *chain = details(published[0])
        found.append(InventoryEntry(name, own, _NEEDED_BY[name], renewal.due_at(facts)))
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
    return found + [
        InventoryEntry(
            "authority", each, f"users of the CA bundle of {', '.join(verifies[fingerprint])}"
        )
        for fingerprint, each in known.items()
    ]


def records(entries: Iterable[InventoryEntry], now: float) -> list[dict[str, Any]]:
    """Return the entries as objects for JSON output. `now` is in Unix seconds."""
    return [
        {
            "name": each.name,
            "subject": each.details.subject,
            "issuer": each.details.issuer,
            "serial": each.details.serial,
            "sans": list(each.details.sans),
            "usages": list(each.details.usages),
            "begins": wording.format_time(each.details.not_before),
            "ends": wording.format_time(each.details.not_after),
            "days": each.days(now),
            "renewed": wording.format_time(each.renewed) if each.renewed is not None else "",
            "needed-by": each.needed_by,
            "sha256": each.details.fingerprint,
        }
        for each in entries
    ]


COLUMNS = ("NAME", "SUBJECT", "ISSUER", "USAGES", "EXPIRES", "DAYS")


def rows(entries: Iterable[InventoryEntry], now: float) -> list[list[str]]:
    """Return the entries as table rows, in the order of `COLUMNS`. `records` has all fields."""
    return [
        [
            each.name,
            each.details.subject or "-",
            each.details.issuer or "-",
            " ".join(each.details.usages) or "any",
            wording.format_time(each.details.not_after).partition(" ")[0],
            str(each.days(now)),
        ]
        for each in entries
    ]
