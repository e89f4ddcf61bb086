"""A certificate's way up to the authority that clients verify it by.

Providers send what stands between in any order, with the certificate itself or its root among it.
A server sends the certificate and what stands between, each signed by the next (RFC 8446, 4.4.2):
whoever believes the root verifies it then, also when the intermediate is a new one.
"""

from __future__ import annotations

import dataclasses
import functools
from typing import TYPE_CHECKING

from tls import certificate

if TYPE_CHECKING:
    from cryptography import x509

_LONGEST = 8  # authorities above one certificate


@dataclasses.dataclass(frozen=True)
class Chain:
    """One certificate with the authorities above it.

    Attributes:
        sent: PEM of what a server sends: the certificate, then each that signed the one before it,
            without a root that signed itself.
        above: PEM of all authorities above it, the one that it ends at last.
    """

    presented: bytes
    issuers: bytes

    @functools.cached_property
    def root(self) -> str:
        """SHA-256 of the authority that it ends at, hexadecimal: whoever believes it verifies."""
        return certificate.fingerprint(certificate.split(self.issuers)[-1])


def build(cert: bytes, authorities: bytes) -> Chain:
    """Put an answer in order; what does not belong to the certificate is left out.

    Args:
        cert: PEM certificate, others behind it or not.
        authorities: PEM of others, in any order.

    Raises:
        CertificateError: one cannot be read, there is too much, or none of them signed the
            certificate.
    """
    if len(cert) > certificate.MAX_PEM_BYTES:
        raise certificate.CertificateError(
            f"the certificate has more than {certificate.MAX_PEM_BYTES >> 10} KiB"
        )
    leaf, *behind = certificate.load_all(cert, "the certificate")
    others = certificate.load_all(authorities, "the certificate authority's certificate")
    # As they were sent: bundles are compared as texts.
    texts = dict(
        zip(
            reversed((leaf, *behind, *others)),
            reversed((*certificate.split(cert), *certificate.split(authorities))),
            strict=True,
        )
    )
    above = _above(leaf, [*behind, *others])
    if not above:
        raise certificate.CertificateError(
            "the certificate is not signed by the certificate authority that came with it"
        )
    between = [each for each in above if not _is_root(each)]
    sent = b"".join(texts[each] for each in (leaf, *between))
    return Chain(sent, b"".join(texts[each] for each in above))


def check(chain: Chain, now: float) -> None:
    """Refuse authorities that clients refuse; `now` in Unix seconds.

    Raises:
        CertificateError: which one, and why.
    """
    from cryptography import x509

    for each in certificate.load_all(chain.issuers, "the certificate authority's certificate"):
        name = certificate.common_name_of(each.subject)
        begins, ends = each.not_valid_before_utc.timestamp(), each.not_valid_after_utc.timestamp()
        if ends <= now:
            days = (now - ends) / certificate.DAY
            raise certificate.CertificateError(
                f"the certificate authority '{name}' expired {days:.0f} days ago"
            )
        if begins > now + certificate.DAY:
            days = (begins - now) / certificate.DAY
            raise certificate.CertificateError(
                f"the certificate authority '{name}' is not valid for another {days:.0f} days"
                " (compare the clocks)"
            )
        try:
            signs = each.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
        except x509.ExtensionNotFound:
            signs = each.version is x509.Version.v1
        if not signs:
            raise certificate.CertificateError(f"'{name}' signed, but is no certificate authority")


def _above(leaf: x509.Certificate, others: list[x509.Certificate]) -> list[x509.Certificate]:
    """Who signed it, who signed that, and so on; of several that did, the one that ends last."""
    found: list[x509.Certificate] = []
    at = leaf
    while len(found) < _LONGEST and not (found and _is_root(at)):
        signers = [
            each for each in others if each not in found and certificate.is_issued_by(at, each)
        ]
        if not signers:
            break
        at = max(signers, key=lambda each: (_is_root(each), each.not_valid_after_utc))
        found.append(at)
    return found


def _is_root(cert: x509.Certificate) -> bool:
    return cert.subject == cert.issuer and certificate.is_issued_by(cert, cert)
