"""Parsing and checking certificates and CA bundles."""

from __future__ import annotations

import datetime
import functools
import ssl
import subprocess
from unittest import mock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509 import oid
from hypothesis import given, settings
from hypothesis import strategies as st

from tls import certificate, renewal
from tls.ca import CA, ClusterCAs, Pair, Usage

DAY = 86400.0
NAMES = st.from_regex(r"[a-z][a-z0-9-]{0,20}(\.[a-z]{1,8})?", fullmatch=True)
ADDRESSES = st.ip_addresses().map(str)
SANS = st.lists(st.one_of(NAMES, ADDRESSES), max_size=6)


@functools.cache
def cluster_cas() -> ClusterCAs:
    return ClusterCAs.create("etcd")


@functools.cache
def others() -> ClusterCAs:
    return ClusterCAs.create("etcd")


@functools.cache
def pair() -> Pair:
    return cluster_cas().client.sign("etcd-0", ["198.18.0.10", "etcd-0"], days=90)


def build_certificate(
    key: ec.EllipticCurvePrivateKey, signer: ec.EllipticCurvePrivateKey, **names: object
):
    now = datetime.datetime.now(datetime.UTC)
    begin = names.get("begin", now)
    builder = (
        x509.CertificateBuilder()
        .subject_name(x509_name(str(names["subject"])))
        .issuer_name(x509_name(str(names["issuer"])))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(begin)
        .not_valid_after(names.get("end", now + datetime.timedelta(days=9)))
        .add_extension(x509.BasicConstraints(bool(names.get("ca")), None), critical=True)
    )
    return builder.sign(signer, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def x509_name(text: str) -> x509.Name:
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
def test_signed_certificate_has_requested_names(sans, usage, days):
    signer = cluster_cas().peer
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
    assert not renewal.needs_renewal(facts, now)
    if usage is not Usage.CLIENT:
        assert certificate.check_pair(leaf.cert, leaf.key, signer.ca, "etcd-0", sans) == facts


@settings(max_examples=500, deadline=None)
@given(sans=SANS)
def test_normalize_sans_is_stable(sans):
    once = certificate.normalize_sans(sans)
    assert certificate.normalize_sans(once) == once == certificate.normalize_sans(sans[::-1])


@settings(max_examples=500, deadline=None)
@given(data=st.binary(max_size=300))
def test_any_bytes_raise_certificate_error(data):
    for cert, key, ca in (
        (data, pair().key, cluster_cas().client.ca),
        (pair().cert, data, cluster_cas().client.ca),
        (pair().cert, pair().key, data),
    ):
        with pytest.raises(certificate.CertificateError) as raised:
            certificate.check_pair(cert, key, ca, "etcd-0", ["198.18.0.10"])
        assert "\n" not in str(raised.value)


@pytest.mark.filterwarnings("ignore::cryptography.utils.CryptographyDeprecationWarning")
@settings(max_examples=300, deadline=None)
@given(where=st.integers(0, 10_000), value=st.integers(0, 255))
def test_damaged_certificate_is_never_misread(where, value):
    whole = bytearray(pair().cert)
    whole[where % len(whole)] = value
    try:
        facts = certificate.check_pair(
            bytes(whole), pair().key, cluster_cas().client.ca, "etcd-0", ["198.18.0.10"]
        )
    except certificate.CertificateError:
        return
    assert facts.fingerprint == certificate.fingerprint(pair().cert)


@pytest.mark.parametrize(
    ("changed", "message"),
    [
        ({"common_name": "etcd-1"}, "the certificate is for 'etcd-0', not for 'etcd-1'"),
        ({"sans": ["198.18.0.10", "b.example", "::2"]}, "does not cover ::2, b.example"),
        ({"key": lambda: key_pem(new_key())}, "the private key does not belong"),
        ({"key": lambda: b"x"}, "the private key is not an unencrypted PEM key"),
        ({"ca": lambda: others().client.ca}, "is not signed by the CA"),
        ({"ca": lambda: cluster_cas().peer.ca}, "is not signed by the CA"),
        ({"ca": lambda: b""}, "CA certificate is not a PEM certificate"),
        ({"cert": lambda: b"hello"}, "the certificate is not a PEM certificate"),
        ({"now": 1e12}, "the certificate expired"),
        ({"now": 1e6}, "the certificate is not valid for another"),
    ],
)
def test_check_pair_names_the_mismatch(changed, message):
    arguments = {
        "cert": pair().cert,
        "key": pair().key,
        "ca": cluster_cas().client.ca,
        "common_name": "etcd-0",
        "sans": ["198.18.0.10"],
    }
    for name, value in changed.items():
        arguments[name] = value() if callable(value) else value
    with pytest.raises(certificate.CertificateError, match=message):
        certificate.check_pair(**arguments)


@pytest.mark.parametrize("find", [bytes.index, bytes.rindex], ids=["issuer", "subject"])
def test_ca_with_an_unreadable_name_is_rejected(find):
    ca = CA.create("damaged")
    der = bytearray(ssl.PEM_cert_to_DER_cert(ca.cert.decode()))
    der[find(bytes(der), b"damaged")] = 0xFF
    damaged = ssl.DER_cert_to_PEM_cert(der).encode()
    with pytest.raises(certificate.CertificateError, match="the CA certificate cannot be read"):
        certificate.parse(ca.sign("etcd-0", []).cert, damaged)


def test_client_certificate_cannot_serve():
    leaf = cluster_cas().client.sign("root", (), Usage.CLIENT)
    with pytest.raises(certificate.CertificateError, match="does not allow a server"):
        certificate.check_pair(leaf.cert, leaf.key, cluster_cas().client.ca, "root", ())


def test_signer_is_the_root_above_intermediate():
    root, middle, leaf = new_key(), new_key(), new_key()
    top = build_certificate(root, root, subject="root", issuer="root", ca=True)
    intermediate = build_certificate(middle, root, subject="middle", issuer="root", ca=True)
    end = build_certificate(leaf, middle, subject="etcd-0", issuer="middle")
    facts = certificate.check_pair(end + intermediate, key_pem(leaf), top, "etcd-0", ())
    assert facts.signer == certificate.fingerprint(top)
    assert facts.issuer == "middle"
    with pytest.raises(certificate.CertificateError, match="not signed by"):
        certificate.parse(end, top)


def test_renewed_root_with_later_expiry_is_preferred():
    root, leaf = new_key(), new_key()
    old, new = (
        build_certificate(root, root, subject="root", issuer="root", ca=True, end=end)
        for end in (datetime.datetime(2035, 1, 1), datetime.datetime(2045, 1, 1))
    )
    end = build_certificate(
        leaf, root, subject="etcd-0", issuer="root", end=datetime.datetime(2040, 1, 1)
    )
    for authorities in (old + new, new + old):
        facts = certificate.parse(end, authorities)
        assert facts.signer == certificate.fingerprint(new)
        assert facts.usable_until == facts.not_after
    assert certificate.parse(end, old).usable_until < facts.not_after


def test_chain_expiry_includes_root_above_trusted_intermediate():
    """Providers send the intermediate and the root as CAs. Many clients verify up to the root."""
    root, intermediate, leaf = new_key(), new_key(), new_key()
    soon = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=3)
    above = build_certificate(root, root, subject="r", issuer="r", ca=True, end=soon)
    issuer = build_certificate(intermediate, root, subject="i", issuer="r", ca=True)
    cert = build_certificate(leaf, intermediate, subject="etcd-0", issuer="i")
    for bundle in (above + issuer, issuer + above):
        facts = certificate.parse(cert, bundle)
        assert facts.chain_not_after == int(soon.timestamp())
        assert facts.signer == certificate.fingerprint(issuer)


def test_issuer_cycle_is_rejected():
    one, two = new_key(), new_key()
    a = build_certificate(one, two, subject="a", issuer="b", ca=True)
    b = build_certificate(two, one, subject="b", issuer="a", ca=True)
    with pytest.raises(certificate.CertificateError, match="not signed by"):
        certificate.parse(a + b, cluster_cas().peer.ca)


def test_other_ca_with_same_name_is_rejected():
    root, impostor, leaf = new_key(), new_key(), new_key()
    end = build_certificate(leaf, root, subject="etcd-0", issuer="root")
    other = build_certificate(impostor, impostor, subject="root", issuer="root", ca=True)
    with pytest.raises(certificate.CertificateError, match="not signed by"):
        certificate.parse(end, other)


def test_strip_preamble_keeps_only_pem():
    text = b"Certificate:\n    Data:\n" + pair().cert + b"\n\n"
    assert certificate.strip_preamble(text) == pair().cert
    assert certificate.strip_preamble(text.decode()) == pair().cert
    assert certificate.strip_preamble("nothing") == b""


def test_bundle_drops_duplicates_and_keeps_order():
    a, b = cluster_cas().peer.cert, others().peer.cert
    joined = certificate.bundle(a, b + a, b"", cluster_cas().peer.key)
    assert joined == a + b
    assert certificate.bundle_fingerprint(b + a) == certificate.bundle_fingerprint(joined)
    assert certificate.bundle_fingerprint(a) != certificate.bundle_fingerprint(joined)


def test_fingerprint_ignores_line_endings():
    a = cluster_cas().peer.cert
    assert certificate.fingerprint(a.replace(b"\n", b"\r\n")) == certificate.fingerprint(a)


def test_union_sorts_all_certificates_except_the_first():
    own, *others = (CA.create(f"root {n}").cert for n in range(4))
    expected = certificate.union(own, *others)
    assert certificate.split(expected)[0] == own
    assert set(certificate.split(expected)) == {own, *others}
    assert certificate.union(own, b"".join(reversed(others)), own, b"garbage") == expected
    assert certificate.split(certificate.without(expected, own)) == sorted(others)


@pytest.mark.parametrize("curve", [ec.BrainpoolP256R1(), ec.SECP256K1()])
def test_union_skips_curves_that_go_does_not_support(curve):
    """Neither etcd nor etcdctl starts if its CA file contains such a certificate."""
    key = ec.generate_private_key(curve)
    other = build_certificate(key, key, subject="other", issuer="other", ca=True)
    assert certificate.union(cluster_cas().client.cert, other) == cluster_cas().client.cert
    with pytest.raises(
        certificate.CertificateError, match="its key type or size is not supported"
    ):
        certificate.checked_ca_bundle(other)


def make_ca_with_serial(folder, serial):
    """Return a CA from OpenSSL, because `cryptography` signs only positive serial numbers."""
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "key.pem"]
    command = ["openssl", "req", "-x509", *key, "-subj", "/CN=etcd-ca", "-set_serial", serial]
    return subprocess.run(command, cwd=folder, capture_output=True, check=True).stdout


@pytest.mark.filterwarnings("ignore:Parsed a serial number")
def test_ca_with_serial_zero_is_usable(tmp_path):
    pem = make_ca_with_serial(tmp_path, "0")
    assert certificate.checked_ca_bundle(pem) == pem
    ca = CA(pem, (tmp_path / "key.pem").read_bytes())
    assert certificate.parse(ca.sign("member").cert, pem).signer == certificate.fingerprint(pem)


@pytest.mark.filterwarnings("ignore:Parsed a serial number")
def test_ca_with_negative_serial_is_rejected(tmp_path):
    with pytest.raises(certificate.CertificateError, match="serial number"):
        certificate.checked_ca_bundle(make_ca_with_serial(tmp_path, "-1"))


def test_union_respects_the_size_limit():
    own = CA.create("root").cert
    many = [CA.create(f"root {n}").cert for n in range(3)]
    with mock.patch.object(certificate, "MAX_PEM_BYTES", len(own) * 2 + 200):
        assert certificate.split(certificate.union(own, *many)) == [own, min(many)]
