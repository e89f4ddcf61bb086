"""Order and check the chain from a certificate to its root CA.

Providers send intermediates in any order, sometimes mixed with the leaf or the root. A server must
present the leaf followed by the intermediates, each signed by the next (RFC 8446, 4.4.2). Any
client that trusts the root can then verify the server, even after an intermediate is replaced.
"""

from __future__ import annotations

import functools

import msgspec

from tls import certificate


class Chain(msgspec.Struct, frozen=True, dict=True):
    """A certificate and its issuers.

    Attributes:
        presented: the PEM that a server sends: the leaf, then each issuer in order, without a
            self-signed root.
        issuers: the PEM of all issuers in order. The topmost CA is last.
    """

    presented: bytes
    issuers: bytes

    @functools.cached_property
    def root(self) -> str:
        """The SHA-256 of the topmost CA, in hexadecimal. Trusting that CA verifies the chain."""
        return certificate.fingerprint(certificate.split(self.issuers)[-1])


def build(cert: bytes, authorities: bytes) -> Chain:
    """Return the ordered chain of a certificate, without any unrelated certificates.

    `cert` is the PEM leaf, optionally followed by others. `authorities` may be in any order.

    Raises:
        CertificateError: the input is malformed or too large, or nothing in it signed the leaf.
    """
    if len(cert) > certificate.MAX_PEM_BYTES:
        raise certificate.CertificateError(
            f"the certificate is larger than {certificate.MAX_PEM_BYTES >> 10} KiB"
        )
    leaf, *attached = certificate.load_all(cert, "the certificate")
    others = certificate.load_all(authorities, "the CA certificate")
    # Keep the original PEM text, because bundles are compared as text.
    texts = dict(
        zip(
            reversed((leaf, *attached, *others)),
            reversed((*certificate.split(cert), *certificate.split(authorities))),
            strict=True,
        )
    )
    issuers = certificate.find_issuers(leaf, [*attached, *others])
    if not issuers:
        raise certificate.CertificateError(
            "the certificate is not signed by the CA that came with it"
        )
    intermediates = [each for each in issuers if not certificate.is_root(each)]
    presented = b"".join(texts[each] for each in (leaf, *intermediates))
    return Chain(presented, b"".join(texts[each] for each in issuers))


def complete(cert: bytes, authorities: bytes) -> bytes:
    """Return `cert`, followed by the intermediates from `authorities` that it lacks."""
    return cert + certificate.without(build(cert, authorities).presented, cert)


def check(chain: Chain, now: float) -> None:
    """Check that clients would accept every CA in the chain at `now`, in Unix seconds.

    Raises:
        CertificateError: a CA is expired, is not valid yet, or is not marked as a CA.
    """
    from cryptography import x509

    for each in certificate.load_all(chain.issuers, "the CA certificate"):
        name = certificate.common_name_of(each.subject)
        certificate.check_dates(f"the CA '{name}'", each, now)
        try:
            is_ca = each.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
        except x509.ExtensionNotFound:
            is_ca = each.version is x509.Version.v1
        if not is_ca:
            raise certificate.CertificateError(f"the issuer '{name}' is not a CA")
