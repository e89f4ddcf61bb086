"""Check a related application's client certificate, so that etcd can trust it without its CA.

Go accepts a client certificate that is itself in the list of trusted CAs. That is safe only if the
certificate cannot sign other certificates, and if Go reads the same common name from it as the
charm does.
"""

from __future__ import annotations

import datetime
from typing import TYPE_CHECKING

import msgspec

from tls import ca, certificate
from tls.certificate import CertificateError

if TYPE_CHECKING:
    from cryptography import x509

MAX_CHAIN_BYTES = 32 * 1024
MAX_LEAF_BYTES = 8 * 1024  # as PEM
MAX_NAME_BYTES = 512  # limit on each of a certificate's subject and issuer, encoded as DER
_WHAT = "the client certificate"


class Leaf(msgspec.Struct, frozen=True):
    """A client certificate that is safe to trust directly, without trusting its CA.

    Attributes:
        common_name: the etcd user.
        serial: the serial number in hexadecimal.
        pem: the certificate without its chain, re-encoded.
        subject: its subject, as DER.
    """

    common_name: str
    serial: str
    pem: bytes
    subject: bytes
    issuer: x509.Name

    @property
    def name_bytes(self) -> int:
        """The number of bytes by which trusting this certificate enlarges each TLS handshake.

        The server lists the names of its trusted CAs in the handshake. This certificate adds its
        subject and its issuer to that list.
        """
        return sum(len(name) + 2 for name in {self.subject, self.issuer.public_bytes()})

    def trust_pem(self) -> bytes:
        """Return the PEM to add to etcd's trusted CAs, so that etcd accepts only this certificate.

        A server lists the names of its trusted CAs in the handshake. Go and Java clients do not
        send a certificate whose issuer is missing from that list. So the result includes a
        placeholder certificate with the issuer's name. The placeholder cannot verify anything: it
        is not a CA, it has expired, and its key is discarded.
        """
        from cryptography import x509

        if self.issuer.public_bytes() == self.subject:
            return self.pem
        key = ca.new_key(ca.KeyType.EC)
        past = datetime.datetime(2000, 1, 1, tzinfo=datetime.UTC)
        name = self.issuer
        not_a_ca = [(x509.BasicConstraints(ca=False, path_length=None), True)]
        period = (past, past)
        return self.pem + ca.build_certificate(name, name, key.public_key(), period, not_a_ca, key)


def check_leaf(pem: bytes, now: float) -> Leaf:
    """Return the first certificate in `pem`, if it is safe to trust. `now` is in Unix seconds.

    Raises:
        CertificateError: it is unusable. The message says why.
    """
    from cryptography.hazmat.primitives import serialization

    first = certificate.split(pem)[:1] if len(pem) <= MAX_CHAIN_BYTES else []
    if not first or len(first[0]) > MAX_LEAF_BYTES:
        raise CertificateError(f"{_WHAT} is not a PEM certificate of at most 8 KiB")
    (leaf,) = certificate.load_all(first[0], _WHAT)
    try:
        certificate.checked_ca_bundle(first[0])
    except CertificateError as error:
        raise CertificateError(f"{_WHAT} is malformed or has an unsupported key") from error
    with certificate.parse_errors(_WHAT):
        if problem := _authority_problem(leaf) or _name_problem(leaf) or _use_problem(leaf, now):
            raise CertificateError(f"{_WHAT} {problem}")
        return Leaf(
            certificate.common_name_of(leaf.subject),
            f"{leaf.serial_number:x}",
            leaf.public_bytes(serialization.Encoding.PEM),
            leaf.subject.public_bytes(),
            leaf.issuer,
        )


def subjects(pem: bytes) -> frozenset[bytes]:
    """Return the subjects of the certificates in a bundle, as DER."""
    return frozenset(each.subject.public_bytes() for each in certificate.load_all(pem, "the CA"))


def _authority_problem(leaf: x509.Certificate) -> str:
    """Return why the certificate could sign other certificates, or "" if it cannot."""
    from cryptography import x509

    if leaf.version is not x509.Version.v3:
        return "is not X.509 version 3"  # Go lets a version 1 certificate act as a CA.
    for extension in leaf.extensions:
        value = extension.value
        if (isinstance(value, x509.BasicConstraints) and value.ca) or (
            isinstance(value, x509.KeyUsage) and (value.key_cert_sign or value.crl_sign)
        ):
            return "is a CA certificate"
    return ""


def _name_problem(leaf: x509.Certificate) -> str:
    """Return why the certificate's names are unusable, or "" if they are fine.

    etcd and the charm must read the same common name. They might not if there are several common
    names, because Go takes the last. Go also decodes some non-ASCII names differently.
    """
    from cryptography.x509 import oid

    names = leaf.subject.get_attributes_for_oid(oid.NameOID.COMMON_NAME)
    if len(names) != 1:
        return "must have exactly one common name"
    name = str(names[0].value)
    if not (0 < len(name) <= 64 and name.isascii() and name.isprintable()):
        return "must have a common name of 1 to 64 printable ASCII characters"
    if max(len(each.public_bytes()) for each in (leaf.subject, leaf.issuer)) > MAX_NAME_BYTES:
        return f"has a subject or an issuer of more than {MAX_NAME_BYTES} bytes"
    return ""


def _use_problem(leaf: x509.Certificate, now: float) -> str:
    """Return why etcd would not accept the certificate from a client, or "" if it would."""
    if leaf.not_valid_after_utc.timestamp() < now:
        return f"expired on {leaf.not_valid_after_utc:%Y-%m-%d}"
    # Allow five minutes, in case the clock of the certificate's issuer is ahead of ours.
    if leaf.not_valid_before_utc.timestamp() > now + 300:
        return f"is not valid until {leaf.not_valid_before_utc:%Y-%m-%d %H:%M} UTC"
    usable = certificate.allows_usage(leaf, server=False)
    return "" if usable else "does not allow client authentication"
