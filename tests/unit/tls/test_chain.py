"""Chains as authorities send them: in any order, with more than belongs to them, or wrong."""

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
class Made:
    cert: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @property
    def pem(self) -> bytes:
        return self.cert.public_bytes(serialization.Encoding.PEM)


def made(
    name: str, signer: Made | None = None, *, ca: bool | None = True, begins=-10, ends=10
) -> Made:
    """A certificate, self-signed without a signer; its days count from today."""
    key = ec.generate_private_key(ec.SECP256R1())
    now = datetime.datetime.now(datetime.timezone.utc)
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
    return Made(built.sign(signer.key if signer else key, hashes.SHA256()), key)


ROOT = made("root")
UPPER = made("upper", ROOT)
LOWER = made("lower", UPPER)
LEAF = made("leaf", LOWER, ca=False)
OTHER = made("other")


@pytest.mark.parametrize("order", list(itertools.permutations((ROOT, UPPER, LOWER, OTHER, LEAF))))
def test_given_any_order_when_arranged_then_each_is_signed_by_the_next(order):
    found = chain.build(LEAF.pem, b"".join(each.pem for each in order))
    assert found.presented == LEAF.pem + LOWER.pem + UPPER.pem
    assert found.issuers == LOWER.pem + UPPER.pem + ROOT.pem
    assert found.root == certificate.fingerprint(ROOT.pem)
    chain.check(found, time.time())


def test_given_what_stands_between_behind_the_certificate_when_arranged_then_found_there():
    found = chain.build(LEAF.pem + LOWER.pem + UPPER.pem, ROOT.pem)
    assert found.root == certificate.fingerprint(ROOT.pem)


def test_given_no_root_when_arranged_then_the_last_that_came_is_what_clients_believe():
    found = chain.build(LEAF.pem, LOWER.pem)
    assert found.presented == LEAF.pem + LOWER.pem
    assert found.root == certificate.fingerprint(LOWER.pem)


def test_given_a_root_that_another_one_signed_too_when_arranged_then_it_ends_at_the_root():
    crossed = Made(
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
        assert chain.build(made("x", ROOT, ca=False).pem, pems).issuers == ROOT.pem


@pytest.mark.parametrize(
    ("cert", "others", "words"),
    [
        (LEAF.pem, OTHER.pem, "not signed by the CA that came with it"),
        (LEAF.pem, ROOT.pem, "not signed by the CA that came with it"),
        (b"garbage", ROOT.pem, "the certificate is not a PEM certificate"),
        (LEAF.pem, b"", "the CA certificate is not a PEM certificate"),
        (LEAF.pem + LOWER.pem * 5000, ROOT.pem, "the certificate is larger than 256 KiB"),
    ],
)
def test_given_an_answer_that_does_not_hang_together_when_arranged_then_one_sentence(
    cert, others, words
):
    with pytest.raises(certificate.CertificateError, match=words):
        chain.build(cert, others)


@pytest.mark.parametrize(
    ("signer", "words"),
    [
        (made("old", ends=-3, begins=-9), "the CA 'old' expired 3 days ago"),
        (made("new", begins=5), "'new' is not valid for another 5 days .check the clocks."),
        (made("server", ca=False), "the issuer 'server' is not a CA"),
        (made("bare", ca=None), "the issuer 'bare' is not a CA"),
    ],
)
def test_given_an_authority_that_clients_refuse_when_checked_then_it_is_named(signer, words):
    found = chain.build(made("leaf", signer, ca=False).pem, signer.pem)
    with pytest.raises(certificate.CertificateError, match=words):
        chain.check(found, time.time())
