"""Ordering and checking chains that are unordered, invalid, or mixed with other certificates."""

from __future__ import annotations

import dataclasses
import datetime
import itertools
import time

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tls import ca as tls_ca
from tls import certificate, chain

DAY = datetime.timedelta(days=1)


@dataclasses.dataclass
class Issued:
    cert: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @property
    def pem(self) -> bytes:
        return self.cert.public_bytes(serialization.Encoding.PEM)


def issue(
    name: str, signer: Issued | None = None, *, ca: bool | None = True, begins=-10, ends=10
) -> Issued:
    """Return a certificate, self-signed if there is no `signer`. Days count from today."""
    key = ec.generate_private_key(ec.SECP256R1())
    now = datetime.datetime.now(datetime.UTC)
    built = (
        x509.CertificateBuilder()
        .subject_name(tls_ca.subject(name))
        .issuer_name(signer.cert.subject if signer else tls_ca.subject(name))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now + begins * DAY)
        .not_valid_after(now + ends * DAY)
    )
    if ca is not None:
        built = built.add_extension(x509.BasicConstraints(ca, None), critical=True)
    return Issued(built.sign(signer.key if signer else key, hashes.SHA256()), key)


ROOT = issue("root")
UPPER = issue("upper", ROOT)
LOWER = issue("lower", UPPER)
LEAF = issue("leaf", LOWER, ca=False)
OTHER = issue("other")


@pytest.mark.parametrize("order", list(itertools.permutations((ROOT, UPPER, LOWER, OTHER, LEAF))))
def test_chain_is_ordered_from_any_input(order):
    found = chain.build(LEAF.pem, b"".join(each.pem for each in order))
    assert found.presented == LEAF.pem + LOWER.pem + UPPER.pem
    assert found.issuers == LOWER.pem + UPPER.pem + ROOT.pem
    assert found.root == certificate.fingerprint(ROOT.pem)
    chain.check(found, time.time())


def test_intermediates_after_the_leaf_are_used():
    found = chain.build(LEAF.pem + LOWER.pem + UPPER.pem, ROOT.pem)
    assert found.root == certificate.fingerprint(ROOT.pem)


def test_topmost_issuer_is_used_as_root_if_no_root_is_sent():
    found = chain.build(LEAF.pem, LOWER.pem)
    assert found.presented == LEAF.pem + LOWER.pem
    assert found.root == certificate.fingerprint(LOWER.pem)


def test_root_is_preferred_to_its_cross_signed_copy():
    crossed = Issued(
        x509.CertificateBuilder()
        .subject_name(ROOT.cert.subject)
        .issuer_name(OTHER.cert.subject)
        .public_key(ROOT.key.public_key())
        .serial_number(5)
        .not_valid_before(ROOT.cert.not_valid_before_utc)
        .not_valid_after(ROOT.cert.not_valid_after_utc + 99 * DAY)
        .sign(OTHER.key, hashes.SHA256()),
        ROOT.key,
    )
    for others in ((crossed, ROOT), (ROOT, crossed)):
        pems = b"".join(each.pem for each in (OTHER, *others))
        assert chain.build(issue("x", ROOT, ca=False).pem, pems).issuers == ROOT.pem


@pytest.mark.parametrize(
    ("cert", "others", "message"),
    [
        (LEAF.pem, OTHER.pem, "not signed by the CA that came with it"),
        (LEAF.pem, ROOT.pem, "not signed by the CA that came with it"),
        (b"garbage", ROOT.pem, "the certificate is not a PEM certificate"),
        (LEAF.pem, b"", "the CA certificate is not a PEM certificate"),
        (LEAF.pem + LOWER.pem * 5000, ROOT.pem, "the certificate is larger than 256 KiB"),
    ],
)
def test_broken_chain_is_rejected(cert, others, message):
    with pytest.raises(certificate.CertificateError, match=message):
        chain.build(cert, others)


@pytest.mark.parametrize(
    ("signer", "message"),
    [
        (issue("old", ends=-3, begins=-9), "the CA 'old' expired 3 days ago"),
        (issue("old", ends=-1, begins=-9), "the CA 'old' expired 1 day ago"),
        (issue("new", begins=5), "'new' is not valid for another 5 days .check the clocks."),
        (issue("server", ca=False), "the issuer 'server' is not a CA"),
        (issue("bare", ca=None), "the issuer 'bare' is not a CA"),
    ],
)
def test_unusable_ca_is_named_in_the_error(signer, message):
    found = chain.build(issue("leaf", signer, ca=False).pem, signer.pem)
    with pytest.raises(certificate.CertificateError, match=message):
        chain.check(found, time.time())
