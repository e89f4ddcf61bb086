"""Parse and check PEM certificates and CA bundles.

Importing `cryptography` takes a third of a hook's start-up time. The package is therefore imported
only inside the functions that need it.
"""

from __future__ import annotations

import base64
import binascii
import contextlib
import hashlib
import ipaddress
import re
import time
from typing import TYPE_CHECKING

import msgspec

import errors
from values import plurals

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable

    from cryptography import x509

_BEGIN, _END = b"-----BEGIN CERTIFICATE-----", b"-----END CERTIFICATE-----"
_BODY = re.compile(rb"\s[A-Za-z0-9+/=\s]+")
MAX_PEM_BYTES = 256 * 1024  # limit on a CA's response; enough for about a hundred certificates
_MAX_KEY_BYTES = 16 * 1024  # twice the size of an 8192-bit RSA key in PEM
_RSA_BITS = (1024, 8192)  # the range that Go's TLS accepts
_CURVES = ("secp224r1", "secp256r1", "secp384r1", "secp521r1")  # the curves that Go can parse
DAY = 86400.0
_MAX_CHAIN_LENGTH = 8


class CertificateError(errors.Error):
    """A certificate, key or CA cannot be used."""


class Facts(msgspec.Struct, frozen=True):
    """The properties of a certificate and of the CA bundle that is published with it.

    Times are Unix seconds, and hashes are hexadecimal.

    Attributes:
        common_name: the subject's CN, or "".
        issuer: the issuer's CN, or "".
        sans: the IP addresses and host names, normalized and sorted.
        fingerprint: the SHA-256 of the certificate.
        signer: the SHA-256 of the trusted CA at the top of its chain.
        ca_fingerprint: the SHA-256 of the set of CAs in the bundle.
        uris: the URI SANs, in order.
        serial: the hexadecimal serial number.
        chain_not_before: the start of validity of whichever CA in the chain expires first.
        chain_not_after: the earliest expiry of any CA in the chain.
        server_only: its extended key usage keeps a client from logging in with it.
    """

    common_name: str
    issuer: str
    sans: tuple[str, ...]
    not_before: float
    not_after: float
    fingerprint: str
    signer: str
    ca_fingerprint: str
    uris: tuple[str, ...]
    serial: str
    chain_not_before: float
    chain_not_after: float
    server_only: bool = False

    @property
    def usable_until(self) -> float:
        """The time at which the certificate or any CA in its chain expires."""
        return min(self.not_after, self.chain_not_after)


def strip_preamble(text: bytes | str) -> bytes:
    """Return `text` from its first BEGIN line on, ending with one newline.

    EasyRSA puts the output of `openssl -text` before the PEM block.
    """
    raw = text.encode() if isinstance(text, str) else text
    start = raw.find(b"-----BEGIN ")
    return raw[start:].strip() + b"\n" if start >= 0 else b""


def split(pem: bytes) -> list[bytes]:
    """Return each certificate in `pem` as a separate PEM block. Other blocks are omitted."""
    return [_BEGIN + body + _END + b"\n" for body in _bodies(pem)]


def _bodies(pem: bytes) -> list[bytes]:
    """Return the base64 body of each certificate, in linear time."""
    found: list[bytes] = []
    end = 0
    while (begin := pem.find(_BEGIN, end)) >= 0:
        begin += len(_BEGIN)
        end = pem.find(_END, begin)
        if end < 0:
            break
        begin = max(begin, pem.rfind(_BEGIN, begin, end) + len(_BEGIN))
        if _BODY.fullmatch(pem, begin, end):
            found.append(pem[begin:end])
        end += len(_END)
    return found


def checked_ca_bundle(*pems: bytes) -> bytes:
    """Return one bundle of these CA certificates, after checking each certificate.

    etcd cannot load a bundle that contains even one unusable certificate.

    Raises:
        CertificateError: a certificate is malformed or unusable, or the input is too large.
    """
    what = "the CA certificate"
    if sum(map(len, pems)) > MAX_PEM_BYTES:
        raise CertificateError(f"{what} is larger than {MAX_PEM_BYTES >> 10} KiB")
    joined = bundle(*pems)
    for each in load_all(joined, what) if joined else ():
        with parse_errors(what):
            _check_usable(each)
    return joined


def _check_usable(cert: x509.Certificate) -> None:
    """Raise an error if this certificate would make Go reject a CA bundle that contains it.

    `cryptography` parses fields only on access, so this function accesses the fields.
    """
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

    list(cert.extensions)
    _ = cert.subject, cert.issuer, cert.not_valid_before_utc, cert.not_valid_after_utc
    key = cert.public_key()
    least, most = _RSA_BITS
    usable = (
        isinstance(key, ed25519.Ed25519PublicKey)
        or (isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in _CURVES)
        or (isinstance(key, rsa.RSAPublicKey) and least <= key.key_size <= most)
    )
    if not usable:
        raise ValueError("its key type or size is not supported")
    if cert.serial_number < 0:  # Go accepts 0, which the CAs of older kubeadm clusters have.
        raise ValueError("its serial number is negative")


def union(first: bytes, *pems: bytes) -> bytes:
    """Return `first`, followed by the other distinct certificates in `pems`, sorted.

    A bundle in `pems` is skipped if it has an unusable certificate. A certificate is skipped if it
    would make the result larger than `MAX_PEM_BYTES`.
    """
    others: set[bytes] = set()
    for pem in pems:
        with contextlib.suppress(CertificateError):
            others |= set(split(checked_ca_bundle(pem)))
    joined = bundle(first)
    for each in sorted(others - set(split(first))):
        joined += each if len(joined) + len(each) <= MAX_PEM_BYTES else b""
    return joined


def without(pem: bytes, known: bytes) -> bytes:
    """Return the certificates in `pem` that are not in `known`."""
    given = split(known)
    return b"".join(each for each in split(pem) if each not in given)


def bundle(*pems: bytes) -> bytes:
    """Return one PEM of the distinct certificates in `pems`, in order of first appearance."""
    found: dict[str, bytes] = {}
    for pem in pems:
        for block in split(pem):
            found.setdefault(fingerprint(block), block)
    return b"".join(found.values())


def fingerprint(pem: bytes) -> str:
    """Return the hexadecimal SHA-256 of the first certificate in `pem`.

    Raises:
        CertificateError: there is no certificate, or it is not valid base64.
    """
    body = next(iter(_bodies(pem)), None)
    if body is None:
        raise CertificateError("no PEM certificate was found")
    try:
        der = base64.b64decode(b"".join(body.split()), validate=True)
    except binascii.Error as error:
        raise CertificateError(f"the PEM certificate is malformed: {error}") from error
    return hashlib.sha256(der).hexdigest()


def bundle_fingerprint(pem: bytes) -> str:
    """Return the SHA-256 of the certificates in `pem`, ignoring order and duplicates."""
    each = sorted({fingerprint(block) for block in split(pem)})
    return hashlib.sha256("\n".join(each).encode()).hexdigest()


def normalize_sans(sans: Iterable[str]) -> tuple[str, ...]:
    """Return the distinct SANs, sorted, with canonical IP addresses and lower-case host names."""
    return tuple(sorted({_normalize_san(san) for san in sans if san}))


def _normalize_san(san: str) -> str:
    try:
        return str(ipaddress.ip_address(san.strip("[]")))
    except ValueError:
        return san.lower()


def parse(cert: bytes, ca: bytes) -> Facts:
    """Verify `cert` against `ca`, and return its properties. `cert` may include intermediates.

    Raises:
        CertificateError: `cert` or `ca` is not PEM, or the certificate does not chain to `ca`.
    """
    from cryptography.hazmat.primitives import hashes

    chain = load_all(cert, "the certificate")
    roots = load_all(ca, "the CA certificate")
    leaf = chain[0]
    above = _issuers_of(chain, roots)
    # If the trusted CA is an intermediate CA, many clients also verify the CAs above it.
    verified = above if is_root(above[-1]) else [*above, *find_issuers(above[-1], roots)]
    first = min(verified, key=lambda each: each.not_valid_after_utc)
    with parse_errors("the certificate"):
        sans, uris = alternative_names(leaf)
        return Facts(
            common_name=common_name_of(leaf.subject),
            issuer=common_name_of(leaf.issuer),
            sans=normalize_sans(sans),
            not_before=leaf.not_valid_before_utc.timestamp(),
            not_after=leaf.not_valid_after_utc.timestamp(),
            fingerprint=fingerprint(cert),
            signer=above[-1].fingerprint(hashes.SHA256()).hex(),
            ca_fingerprint=bundle_fingerprint(ca),
            uris=uris,
            serial=f"{leaf.serial_number:x}",
            chain_not_before=first.not_valid_before_utc.timestamp(),
            chain_not_after=first.not_valid_after_utc.timestamp(),
            server_only=_is_server_only(leaf),
        )


def _is_server_only(cert: x509.Certificate) -> bool:
    from cryptography import x509
    from cryptography.x509 import oid

    usages = (e.value for e in cert.extensions if isinstance(e.value, x509.ExtendedKeyUsage))
    return any(list(each) == [oid.ExtendedKeyUsageOID.SERVER_AUTH] for each in usages)


def is_signed_by(cert: bytes, ca: bytes) -> bool:
    """Return whether `parse` accepts the certificate with these CAs."""
    with contextlib.suppress(CertificateError):
        return bool(parse(cert, ca))
    return False


def check_pair(
    cert: bytes,
    key: bytes,
    ca: bytes,
    common_name: str,
    sans: Iterable[str],
    now: float | None = None,
) -> Facts:
    """Check that etcd can serve with a certificate and that it was issued for this unit.

    Args:
        cert: the PEM certificate, followed by any intermediates.
        key: its unencrypted PEM private key.
        ca: the PEM bundle of CAs that it must chain to.
        common_name: the CN that it must have.
        sans: the addresses and host names that it must cover. It may cover more.
        now: Unix seconds; the current time by default.

    Raises:
        CertificateError: a check failed.
    """
    if len(cert) > MAX_PEM_BYTES or len(key) > _MAX_KEY_BYTES:
        raise CertificateError("the certificate or its private key is too long")
    facts = parse(cert, ca)
    leaf = load_all(cert, "the certificate")[0]
    with parse_errors("the certificate"):
        _check_usable(leaf)
    now = time.time() if now is None else now
    if facts.common_name != common_name:
        raise CertificateError(
            f"the certificate is for '{facts.common_name}', not for '{common_name}'"
        )
    missing = [san for san in normalize_sans(sans) if san not in facts.sans]
    if missing:
        raise CertificateError(f"the certificate does not cover {', '.join(missing)}")
    if not key_matches(leaf, key):
        raise CertificateError("the private key does not belong to the certificate")
    check_dates("the certificate", leaf, now)
    if not allows_usage(leaf, server=True):
        raise CertificateError("the certificate's extended key usage does not allow a server")
    return facts


def check_dates(what: str, cert: x509.Certificate, now: float) -> None:
    """Raise CertificateError if a certificate has expired, or is not valid for over a day yet."""
    if (late := now - cert.not_valid_after_utc.timestamp()) >= 0:
        raise CertificateError(f"{what} expired {plurals.count(round(late / DAY), 'day')} ago")
    if (early := cert.not_valid_before_utc.timestamp() - now) > DAY:
        days = plurals.count(round(early / DAY), "day")
        raise CertificateError(f"{what} is not valid for another {days} (check the clocks)")


def validity(cert: bytes) -> tuple[float, float]:
    """Return a certificate's `not_before` and `not_after` in Unix seconds.

    Raises:
        CertificateError: it is not a PEM certificate.
    """
    with parse_errors("the certificate"):
        leaf = load_all(cert, "the certificate")[0]
        return leaf.not_valid_before_utc.timestamp(), leaf.not_valid_after_utc.timestamp()


@contextlib.contextmanager
def parse_errors(what: str) -> Generator[None]:
    """Convert the parsing errors of `cryptography` to `CertificateError`.

    `cryptography` parses fields only on access, so wrap every access to a certificate's fields.
    """
    from cryptography import exceptions, x509

    try:
        yield
    except (
        ValueError,
        TypeError,
        x509.DuplicateExtension,
        x509.InvalidVersion,
        x509.UnsupportedGeneralNameType,
        exceptions.UnsupportedAlgorithm,
    ) as error:
        reason = " ".join(str(error).split())
        raise CertificateError(f"{what} cannot be read: {reason}") from error


def load_all(pem: bytes, what: str) -> list[x509.Certificate]:
    """Parse every certificate in `pem`, in order. `what` names the input in error messages.

    Raises:
        CertificateError: a certificate is malformed, or there is none.
    """
    from cryptography import x509

    with parse_errors(what):
        found = [x509.load_pem_x509_certificate(block) for block in split(pem)]
        # Fields are parsed on access. Fail here, because chains are built outside `parse_errors`.
        for each in found:
            _ = each.subject, each.issuer, each.not_valid_before_utc, each.not_valid_after_utc
    if not found:
        raise CertificateError(f"{what} is not a PEM certificate")
    return found


def common_name_of(name: x509.Name) -> str:
    """Return the CN of a subject or an issuer, or "" if it has none."""
    from cryptography.x509 import oid

    values = name.get_attributes_for_oid(oid.NameOID.COMMON_NAME)
    return str(values[0].value) if values else ""


def alternative_names(cert: x509.Certificate) -> tuple[list[str], tuple[str, ...]]:
    """Return a certificate's addresses and host names, and separately its URIs, each in order."""
    from cryptography import x509

    try:
        names = list(cert.extensions.get_extension_for_class(x509.SubjectAlternativeName).value)
    except x509.ExtensionNotFound:
        return [], ()
    uris = tuple(n.value for n in names if isinstance(n, x509.UniformResourceIdentifier))
    others = [n for n in names if not isinstance(n, x509.UniformResourceIdentifier)]
    return [str(name.value) for name in others], uris


def _issuers_of(
    chain: list[x509.Certificate], roots: list[x509.Certificate]
) -> list[x509.Certificate]:
    """Return the issuers of `chain[0]` in order, ending with a trusted CA from `roots`.

    Several roots match if a CA was renewed with the same key. The root that expires last is
    chosen, because clients need only one valid root.
    """
    at = chain[0]
    found: list[x509.Certificate] = []
    for _ in range(_MAX_CHAIN_LENGTH):
        if signers := [root for root in roots if is_issued_by(at, root)]:
            return [*found, max(signers, key=lambda each: each.not_valid_after_utc)]
        above = next((c for c in chain[1:] if c is not at and is_issued_by(at, c)), None)
        if above is None:
            break
        found.append(above)
        at = above
    raise CertificateError("the certificate is not signed by the CA that came with it")


def find_issuers(at: x509.Certificate, others: list[x509.Certificate]) -> list[x509.Certificate]:
    """Return a certificate's issuers among `others` in order, as far as a root.

    If several certificates fit as the next issuer, prefer a root, and then the latest expiry.
    """
    found: list[x509.Certificate] = []
    while len(found) < _MAX_CHAIN_LENGTH and not (found and is_root(at)):
        signers = [each for each in others if each not in found and is_issued_by(at, each)]
        if not signers:
            break
        at = max(signers, key=lambda each: (is_root(each), each.not_valid_after_utc))
        found.append(at)
    return found


def is_root(cert: x509.Certificate) -> bool:
    """Return whether a certificate is self-signed."""
    return cert.subject == cert.issuer and is_issued_by(cert, cert)


def is_issued_by(cert: x509.Certificate, authority: x509.Certificate) -> bool:
    """Return whether `authority` issued `cert`, checking both the name and the signature."""
    from cryptography import exceptions

    try:
        cert.verify_directly_issued_by(authority)
    except (ValueError, TypeError, exceptions.InvalidSignature, exceptions.UnsupportedAlgorithm):
        return False
    return True


def key_matches(leaf: x509.Certificate, key: bytes) -> bool:
    """Return whether `key` belongs to `leaf`. Raise CertificateError if it is not a PEM key."""
    from cryptography import exceptions
    from cryptography.hazmat.primitives import serialization

    try:
        private = serialization.load_pem_private_key(key, password=None)
    except (ValueError, TypeError, exceptions.UnsupportedAlgorithm) as error:
        raise CertificateError("the private key is not an unencrypted PEM key") from error
    return private.public_key() == leaf.public_key()


def allows_usage(cert: x509.Certificate, *, server: bool) -> bool:
    """Return whether the extended key usage allows a server, or else a client, to use `cert`."""
    from cryptography import x509
    from cryptography.x509.oid import ExtendedKeyUsageOID as Oid

    try:
        usages = cert.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except x509.ExtensionNotFound:
        return True
    wanted = Oid.SERVER_AUTH if server else Oid.CLIENT_AUTH
    return wanted in usages or Oid.ANY_EXTENDED_KEY_USAGE in usages
