"""The secret with an old cluster's credentials is accepted as people have their files."""

from __future__ import annotations

import datetime
import ssl
import time

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from tls import ca, certificate, old_credentials
from tls.ca import CA, KeyType, Pair, Usage
from tls.certificate import CertificateError

OLD, OTHER = CA.create("etcd-ca"), CA.create("other")
PEER, CLIENT = OLD.sign("peer", ["192.0.2.1"]), OLD.sign("root", usage=Usage.CLIENT)


def fields(name: str, pair: Pair | CA, cert: str = "cert", key: str = "key") -> dict[str, str]:
    return {f"{name}-{cert}": pair.cert.decode(), f"{name}-{key}": pair.key.decode()}


def reformatted(key: bytes, password: bytes = b"", *, pkcs8: bool = False) -> str:
    forms = serialization.PrivateFormat
    return (
        serialization.load_pem_private_key(key, None)
        .private_bytes(
            serialization.Encoding.PEM,
            forms.PKCS8 if pkcs8 else forms.TraditionalOpenSSL,
            serialization.BestAvailableEncryption(password)
            if password
            else serialization.NoEncryption(),
        )
        .decode()
    )


def with_damaged_public_key(pem: bytes) -> str:
    cert = x509.load_pem_x509_certificate(pem)
    der = serialization.Encoding.DER
    key = cert.public_key().public_bytes(der, serialization.PublicFormat.SubjectPublicKeyInfo)
    damaged = key[:-1] + bytes([key[-1] ^ 1])
    return ssl.DER_cert_to_PEM_cert(cert.public_bytes(der).replace(key, damaged))


SIGNER, ROOT = fields("ca", OLD), {"ca-cert": OLD.cert.decode()}
PAIRS = ROOT | fields("peer", PEER) | fields("client", CLIENT)
SPELLINGS = {
    "CRLF": lambda text: text.replace("\n", "\r\n"),
    "BOM": lambda text: "\ufeff" + text,
    "text before": lambda text: "Certificate:\n    Data:\n        Version: 3 (0x2)\n" + text,
    "indented": lambda text: "  " + text.replace("\n", " \n  "),
    "no final newline": str.strip,
}


@pytest.mark.parametrize("spelling", SPELLINGS)
@pytest.mark.parametrize("plain", [SIGNER, PAIRS], ids=["signer", "pairs"])
def test_pem_spelling_makes_no_difference(plain: dict[str, str], spelling: str):
    given = {name: SPELLINGS[spelling](text) for name, text in plain.items()}
    assert old_credentials.parse(given) == old_credentials.parse(plain)


@pytest.mark.parametrize(
    ("given", "plain"),
    [
        (fields("ca", OLD, "crt"), SIGNER),
        (fields("ca", OLD, "pem", "key-pem"), SIGNER),
        ({"ca-pem": (OLD.key + OLD.cert).decode()}, SIGNER),
        (ROOT | fields("peer", PEER, "crt") | fields("healthcheck-client", CLIENT, "crt"), PAIRS),
        (ROOT | fields("peer", PEER) | fields("apiserver-etcd-client", CLIENT, "crt"), PAIRS),
        (ROOT | fields("peer", PEER) | {"client": (CLIENT.cert + CLIENT.key).decode()}, PAIRS),
        (fields("client", CLIENT) | SIGNER, SIGNER),
    ],
)
def test_field_may_be_named_after_its_file(given: dict[str, str], plain: dict[str, str]):
    assert old_credentials.parse(given) == old_credentials.parse(plain)


def test_pairs_need_no_ca_key():
    found = old_credentials.parse(PAIRS)
    assert (found.client_ca, found.peer_ca) == (OLD.cert, OLD.cert)
    assert (found.signers, found.pairs) == ({}, {"peer": PEER, "client": CLIENT})


def test_separate_peer_ca_signs_only_peers():
    found = old_credentials.parse(SIGNER | fields("peer-ca", OTHER))
    signers = {name: signer.cert for name, signer in found.signers.items()}
    assert signers == {"peer": OTHER.cert, "server": OLD.cert, "client": OLD.cert}
    assert (found.client_ca, found.peer_ca) == (OLD.cert, OTHER.cert)


def test_rsa_ca_in_a_bundle_signs():
    """kubeadm's CA has an RSA key in PKCS #1."""
    key, name = ca.new_key(KeyType.RSA, 2048), ca.subject("etcd-ca")
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    extensions = [(x509.BasicConstraints(ca=True, path_length=None), True)]
    cert = ca.build_certificate(
        name, name, key.public_key(), (now - day, now + day), extensions, key
    )
    given = {"ca-crt": (OTHER.cert + cert).decode(), "ca-key": reformatted(ca.key_pem(key))}
    signed = old_credentials.parse(given).signers["peer"].sign("etcd-0", ["192.0.2.1"])
    assert certificate.parse(signed.cert, cert).signer == certificate.fingerprint(cert)


UNUSABLE = {
    "ca-cert is missing": fields("peer", PEER),
    "peer-cert is missing": ROOT | {"peer-key": PEER.key.decode()},
    "peer-key is missing": ROOT | {"peer-cert": PEER.cert.decode()},
    "field password is unknown": SIGNER | {"password": "x"},
    "ca-cert#file=PATH": {"ca-cert": "/etc/kubernetes/pki/etcd/ca.crt"},
    "ca-key is not a PEM private key": ROOT | {"ca-key": OLD.cert.decode()},
    "ca-key: .*unencrypted": ROOT | {"ca-key": reformatted(OLD.key, b"x")},
    "peer-key: .*unencrypted": PAIRS | {"peer-key": reformatted(PEER.key, b"x", pkcs8=True)},
    "peer-cert cannot be read": PAIRS | {"peer-cert": with_damaged_public_key(PEER.cert)},
    "cannot be read": SIGNER | {"ca-cert": with_damaged_public_key(OLD.cert)},
    "ca-key does not belong": ROOT | {"ca-key": OTHER.key.decode()},
    "client-key does not belong": PAIRS | {"client-key": PEER.key.decode()},
    "^client-cert: ": PAIRS | fields("client", OTHER.sign("root")),
    "^peer-cert: ": PAIRS | {"peer-ca-cert": OTHER.cert.decode()},
    "peer-cert does not allow a server": PAIRS | fields("peer", CLIENT),
}


@pytest.mark.parametrize("message", UNUSABLE)
def test_unusable_field_is_named(message: str):
    with pytest.raises(CertificateError, match=message):
        old_credentials.parse(UNUSABLE[message])


def test_expired_certificate_is_rejected(monkeypatch: pytest.MonkeyPatch):
    later = time.time() + (ca.LEAF_DAYS + 1) * 86400
    monkeypatch.setattr(time, "time", lambda: later)
    with pytest.raises(CertificateError, match="expired"):
        old_credentials.parse(PAIRS)


@pytest.mark.parametrize("owner", ["ca", "peer-ca"])
@pytest.mark.parametrize("with_key", [False, True])
def test_expired_ca_is_named(owner: str, with_key: bool):
    expired = CA.create("expired", days=0)
    given = {f"{owner}-cert": expired.cert.decode()}
    if with_key:
        given = fields(owner, Pair(OTHER.cert + expired.cert, expired.key))
    with pytest.raises(CertificateError, match=f"^{owner}-cert expired"):
        old_credentials.parse(ROOT | given)


def test_unused_expired_ca_in_the_bundle_is_accepted():
    bundle = CA.create("expired", days=0).cert + OLD.cert
    assert old_credentials.parse(fields("ca", Pair(bundle, OLD.key))).signers["peer"] == OLD
