from __future__ import annotations

import datetime
import functools
from unittest import mock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509 import oid
from hypothesis import given, settings
from hypothesis import strategies as st

from tls import certificate, renewal
from tls.ca import Authorities, Authority, Pair, Usage

DAY = 86400.0
NAMES = st.from_regex(r"[a-z][a-z0-9-]{0,20}(\.[a-z]{1,8})?", fullmatch=True)
ADDRESSES = st.ip_addresses().map(str)
SANS = st.lists(st.one_of(NAMES, ADDRESSES), max_size=6)


@functools.cache
def ours() -> Authorities:
    return Authorities.create("etcd")


@functools.cache
def others() -> Authorities:
    return Authorities.create("etcd")


@functools.cache
def pair() -> Pair:
    return ours().client.sign("etcd-0", ["198.18.0.10", "etcd-0"], days=90)


def made(key: ec.EllipticCurvePrivateKey, signer: ec.EllipticCurvePrivateKey, **names: object):
    now = datetime.datetime.now(datetime.timezone.utc)
    begin = names.get("begin", now)
    builder = (
        x509.CertificateBuilder()
        .subject_name(common(str(names["subject"])))
        .issuer_name(common(str(names["issuer"])))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(begin)
        .not_valid_after(names.get("end", now + datetime.timedelta(days=9)))
        .add_extension(x509.BasicConstraints(bool(names.get("ca")), None), critical=True)
    )
    return builder.sign(signer, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def common(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(oid.NameOID.COMMON_NAME, text)])


def key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.NoEncryption(),
    )


def new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


@settings(max_examples=300, deadline=None)
@given(sans=SANS, usage=st.sampled_from(Usage), days=st.integers(1, 5000))
def test_given_any_names_when_signed_then_the_certificate_says_exactly_them(sans, usage, days):
    signer = ours().peer
    leaf = signer.sign("etcd-0", sans, usage, days, uris=["urn:one", "urn:two"])
    facts = certificate.parse(leaf.cert, signer.ca)
    assert facts.sans == certificate.normalize_sans(sans)
    assert facts.common_name == "etcd-0"
    assert facts.uris == ("urn:one", "urn:two")
    assert facts.signer == signer.fingerprint
    assert facts.ca_fingerprint == certificate.bundle_fingerprint(signer.ca)
    root = x509.load_pem_x509_certificate(signer.cert)
    assert facts.not_after <= root.not_valid_after_utc.timestamp()
    now = datetime.datetime.now().timestamp()
    assert renewal.reason(facts, sans, now, signer.fingerprint, "etcd-0") == ""
    if usage is not Usage.CLIENT:
        assert certificate.check_pair(leaf.cert, leaf.key, signer.ca, "etcd-0", sans) == facts


@settings(max_examples=500, deadline=None)
@given(sans=SANS)
def test_given_names_when_normalized_twice_or_shuffled_then_they_stay_the_same(sans):
    once = certificate.normalize_sans(sans)
    assert certificate.normalize_sans(once) == once == certificate.normalize_sans(sans[::-1])


@settings(max_examples=500, deadline=None)
@given(data=st.binary(max_size=300))
def test_given_any_bytes_when_checked_then_one_sentence_and_nothing_else(data):
    for cert, key, ca in (
        (data, pair().key, ours().client.ca),
        (pair().cert, data, ours().client.ca),
        (pair().cert, pair().key, data),
    ):
        with pytest.raises(certificate.CertificateError) as raised:
            certificate.check_pair(cert, key, ca, "etcd-0", ["198.18.0.10"])
        assert "\n" not in str(raised.value)


@pytest.mark.filterwarnings("ignore::cryptography.utils.CryptographyDeprecationWarning")
@settings(max_examples=300, deadline=None)
@given(where=st.integers(0, 10_000), value=st.integers(0, 255))
def test_given_a_damaged_certificate_when_checked_then_refused_or_equal(where, value):
    whole = bytearray(pair().cert)
    whole[where % len(whole)] = value
    try:
        facts = certificate.check_pair(
            bytes(whole), pair().key, ours().client.ca, "etcd-0", ["198.18.0.10"]
        )
    except certificate.CertificateError:
        return
    assert facts.fingerprint == certificate.fingerprint(pair().cert)


@pytest.mark.parametrize(
    ("changed", "sentence"),
    [
        ({"common_name": "etcd-1"}, "the certificate is for 'etcd-0', not for 'etcd-1'"),
        ({"sans": ["198.18.0.10", "b.example", "::2"]}, "does not cover ::2, b.example"),
        ({"key": lambda: key_pem(new_key())}, "the private key does not belong"),
        ({"key": lambda: b"x"}, "the private key is not an unencrypted PEM key"),
        ({"ca": lambda: others().client.ca}, "is not signed by the CA"),
        ({"ca": lambda: ours().peer.ca}, "is not signed by the CA"),
        ({"ca": lambda: b""}, "CA certificate is not a PEM certificate"),
        ({"cert": lambda: b"hello"}, "the certificate is not a PEM certificate"),
        ({"now": 1e12}, "the certificate expired"),
        ({"now": 1e6}, "the certificate is not valid for another"),
    ],
)
def test_given_something_that_does_not_fit_when_checked_then_it_says_what(changed, sentence):
    arguments = {
        "cert": pair().cert,
        "key": pair().key,
        "ca": ours().client.ca,
        "common_name": "etcd-0",
        "sans": ["198.18.0.10"],
    }
    for name, value in changed.items():
        arguments[name] = value() if callable(value) else value
    with pytest.raises(certificate.CertificateError, match=sentence):
        certificate.check_pair(**arguments)


def test_given_a_client_certificate_when_checked_for_a_server_then_refused():
    leaf = ours().client.sign("root", (), Usage.CLIENT)
    with pytest.raises(certificate.CertificateError, match="does not allow a server"):
        certificate.check_pair(leaf.cert, leaf.key, ours().client.ca, "root", ())


def test_given_a_chain_with_an_intermediate_when_parsed_then_the_signer_is_the_root():
    root, middle, leaf = new_key(), new_key(), new_key()
    top = made(root, root, subject="root", issuer="root", ca=True)
    between = made(middle, root, subject="middle", issuer="root", ca=True)
    end = made(leaf, middle, subject="etcd-0", issuer="middle")
    facts = certificate.check_pair(end + between, key_pem(leaf), top, "etcd-0", ())
    assert facts.signer == certificate.fingerprint(top)
    assert facts.issuer == "middle"
    with pytest.raises(certificate.CertificateError, match="not signed by"):
        certificate.parse(end, top)


def test_given_a_root_that_was_renewed_with_its_key_when_parsed_then_the_later_end_counts():
    root, leaf = new_key(), new_key()
    old, new = (
        made(root, root, subject="root", issuer="root", ca=True, end=end)
        for end in (datetime.datetime(2035, 1, 1), datetime.datetime(2045, 1, 1))
    )
    end = made(leaf, root, subject="etcd-0", issuer="root", end=datetime.datetime(2040, 1, 1))
    for authorities in (old + new, new + old):
        facts = certificate.parse(end, authorities)
        assert facts.signer == certificate.fingerprint(new)
        assert facts.usable_until == facts.not_after
    assert certificate.parse(end, old).usable_until < facts.not_after


def test_given_an_intermediate_beside_its_root_when_parsed_then_the_roots_end_counts_too():
    """Providers send both as authorities; many clients verify up to the root all the same."""
    root, between, leaf = new_key(), new_key(), new_key()
    soon = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days=3)
    above = made(root, root, subject="r", issuer="r", ca=True, end=soon)
    issuer = made(between, root, subject="i", issuer="r", ca=True)
    cert = made(leaf, between, subject="etcd-0", issuer="i")
    for bundle in (above + issuer, issuer + above):
        facts = certificate.parse(cert, bundle)
        assert facts.chain_ends == int(soon.timestamp())
        assert facts.signer == certificate.fingerprint(issuer)


def test_given_two_certificates_that_sign_each_other_when_parsed_then_it_ends():
    one, two = new_key(), new_key()
    a = made(one, two, subject="a", issuer="b", ca=True)
    b = made(two, one, subject="b", issuer="a", ca=True)
    with pytest.raises(certificate.CertificateError, match="not signed by"):
        certificate.parse(a + b, ours().peer.ca)


def test_given_an_authority_of_the_same_name_when_parsed_then_refused():
    root, impostor, leaf = new_key(), new_key(), new_key()
    end = made(leaf, root, subject="etcd-0", issuer="root")
    other = made(impostor, impostor, subject="root", issuer="root", ca=True)
    with pytest.raises(certificate.CertificateError, match="not signed by"):
        certificate.parse(end, other)


def test_given_text_before_the_block_when_cut_then_only_the_block_is_left():
    text = b"Certificate:\n    Data:\n" + pair().cert + b"\n\n"
    assert certificate.strip_preamble(text) == pair().cert
    assert certificate.strip_preamble(text.decode()) == pair().cert
    assert certificate.strip_preamble("nothing") == b""


def test_given_bundles_when_joined_then_each_authority_is_there_once_and_in_order():
    a, b = ours().peer.cert, others().peer.cert
    joined = certificate.bundle(a, b + a, b"", ours().peer.key)
    assert joined == a + b
    assert certificate.bundle_fingerprint(b + a) == certificate.bundle_fingerprint(joined)
    assert certificate.bundle_fingerprint(a) != certificate.bundle_fingerprint(joined)


def test_given_windows_line_ends_when_joined_then_it_is_the_same_authority():
    a = ours().peer.cert
    assert certificate.fingerprint(a.replace(b"\n", b"\r\n")) == certificate.fingerprint(a)


def test_given_authorities_in_any_order_when_united_then_first_leads_and_the_rest_are_sorted():
    own, *others = (Authority.create(f"root {n}").cert for n in range(4))
    expected = certificate.union(own, *others)
    assert certificate.split(expected)[0] == own
    assert set(certificate.split(expected)) == {own, *others}
    assert certificate.union(own, b"".join(reversed(others)), own, b"garbage") == expected
    assert certificate.split(certificate.without(expected, own)) == sorted(others)


@pytest.mark.parametrize("curve", [ec.BrainpoolP256R1(), ec.SECP256K1()])
def test_given_an_authority_on_a_curve_that_go_lacks_when_united_then_it_is_left_out(curve):
    """One of them in a file, and neither etcd nor etcdctl starts with it."""
    key = ec.generate_private_key(curve)
    other = made(key, key, subject="other", issuer="other", ca=True)
    assert certificate.union(ours().client.cert, other) == ours().client.cert
    with pytest.raises(
        certificate.CertificateError, match="its key type or size is not supported"
    ):
        certificate.checked_ca_bundle(other)


def test_given_more_than_etcd_should_read_when_united_then_the_first_and_what_fits():
    own = Authority.create("root").cert
    many = [Authority.create(f"root {n}").cert for n in range(3)]
    with mock.patch.object(certificate, "MAX_PEM_BYTES", len(own) * 2 + 200):
        assert certificate.split(certificate.union(own, *many)) == [own, min(many)]
