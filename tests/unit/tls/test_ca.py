"""The cluster's own CAs: signing, storage in a secret, and rotation."""

from __future__ import annotations

import contextlib
import datetime
import functools
import re
import ssl
import subprocess
import sys

import pytest
from cryptography.hazmat.primitives import serialization

from cluster.model import rotation_record
from cluster.model.rotation_record import RotationStage
from support.any_record import replace
from tls import ca, certificate
from tls.ca import CA, ClusterCAs, KeyType, Usage


@functools.cache
def cluster_cas() -> ClusterCAs:
    return ClusterCAs.create("etcd")


def test_secret_round_trip():
    content = cluster_cas().to_secret()
    assert ClusterCAs.from_secret(content) == cluster_cas()
    assert all(re.fullmatch(r"[a-z](?:-?[a-z0-9]){2,}", key) for key in content)


def test_secret_keeps_both_cas_during_rotation():
    new = CA.create("new")
    rotated = replace(cluster_cas(), peer=replace(new, trust=cluster_cas().peer.cert))
    back = ClusterCAs.from_secret(rotated.to_secret())
    old_leaf = cluster_cas().peer.sign("etcd-0")
    new_leaf = back.peer.sign("etcd-0")
    assert certificate.parse(old_leaf.cert, back.peer.ca).signer == cluster_cas().peer.fingerprint
    assert certificate.parse(new_leaf.cert, back.peer.ca).signer == new.fingerprint
    assert back.fingerprint != cluster_cas().fingerprint


@pytest.mark.parametrize("missing", ["peer-ca-cert", "client-ca-key"])
def test_incomplete_secret_is_rejected(missing):
    content = cluster_cas().to_secret()
    del content[missing]
    with pytest.raises(ValueError, match=missing):
        ClusterCAs.from_secret(content)
    content[missing] = "garbage"
    with pytest.raises(ValueError, match="is not PEM"):
        ClusterCAs.from_secret(content)


def test_long_application_name_fits_in_ca_name():
    created = ClusterCAs.create("a" * 200)
    assert created.peer.sign("x" * 64).cert


def test_repr_hides_private_keys():
    assert "PRIVATE" not in repr(cluster_cas())
    assert "PRIVATE" not in repr(cluster_cas().peer.sign("x"))


def test_client_ca_rejects_peer_certificate():
    with pytest.raises(certificate.CertificateError):
        certificate.parse(cluster_cas().peer.sign("etcd-0").cert, cluster_cas().client.ca)


def test_certificate_expires_with_its_ca():
    short = CA.create("short", days=10)
    facts = certificate.parse(short.sign("x", days=365).cert, short.ca)
    root = certificate.parse(short.cert, short.ca)
    assert facts.not_after == root.not_after


@pytest.mark.parametrize("years", [-50, -2, 20])
def test_signing_with_wrong_clock_stays_within_ca_validity(monkeypatch, years):
    """A machine with a wrong clock must report that in its status, so signing must not fail."""
    signer, now = cluster_cas().peer, ca._now() + datetime.timedelta(days=365 * years)
    monkeypatch.setattr(ca, "_now", lambda: now)
    facts = certificate.parse(signer.sign("etcd-0").cert, signer.ca)
    assert facts.chain_not_before <= facts.not_before < facts.not_after <= facts.chain_not_after


def test_peer_certificate_works_for_mutual_tls(tmp_path):
    signer = cluster_cas().peer
    pair = signer.sign("etcd-0", ["127.0.0.1", "::1"])
    (tmp_path / "cert").write_bytes(pair.cert)
    (tmp_path / "key").write_bytes(pair.key)
    (tmp_path / "ca").write_bytes(signer.ca)
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=str(tmp_path / "ca"))
    client = ssl.create_default_context(ssl.Purpose.SERVER_AUTH, cafile=str(tmp_path / "ca"))
    server.verify_mode = ssl.CERT_REQUIRED
    for context in (server, client):
        context.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    one, two, three, four = (ssl.MemoryBIO() for _ in range(4))
    at_server = server.wrap_bio(one, two, server_side=True)
    at_client = client.wrap_bio(three, four, server_hostname="127.0.0.1")
    for _ in range(6):
        for side in (at_client, at_server):
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
            one.write(four.read())
            three.write(two.read())
    assert at_server.version() == "TLSv1.3"
    peer = at_server.getpeercert()
    assert peer is not None
    assert peer["subject"][0][0] == ("commonName", "etcd-0")


def test_import_does_not_load_cryptography():
    code = (
        "import sys; import tls.ca, tls.client_archive, tls.certificate, tls.store;"
        "sys.exit(any(name.startswith(('cryptography', 'ops')) for name in sys.modules))"
    )
    path = f"{ca.__file__.rpartition('/tls/')[0]}"
    done = subprocess.run(
        [sys.executable, "-c", code], env={"PYTHONPATH": path}, check=False, timeout=60
    )
    assert done.returncode == 0


@pytest.mark.parametrize(("kind", "bits"), [("ec", 256), ("rsa", 3072)])
def test_sign_uses_the_requested_key_type(kind: str, bits: int):
    signer = CA.create("CA")
    created = signer.sign("alice", (), Usage.CLIENT, key_type=KeyType(kind))
    key = serialization.load_pem_private_key(created.key, password=None)
    assert key.key_size == bits
    assert certificate.parse(created.cert, signer.ca).common_name == "alice"


@pytest.mark.parametrize("domain", rotation_record.DOMAINS)
def test_rotation_stages_trust_and_sign_in_order(domain: str):
    before = now = ClusterCAs.create("etcd")
    seen: list[tuple[object, int, bool, bool]] = []
    stage = None
    while stage is None or now.rotations:
        now = now.rotated(domain, stage, "etcd", 1000.0)
        own, old = getattr(now, domain), getattr(before, domain)
        again = ClusterCAs.from_secret(now.to_secret())
        assert again == now  # After a crash, the rotation continues from the secret.
        assert again.rotated(domain, stage, "etcd", 2000.0) == now  # No stage is repeated.
        stage = now.rotations[0].stage if now.rotations else None
        trusted = len(certificate.split(own.ca))
        seen.append((stage, trusted, own.cert == old.cert, own.client_signer.cert == old.cert))
        if stage is None:
            break
    steps = {
        RotationStage.TRUST: (2, True, True),
        RotationStage.MIGRATE_CLIENTS: (2, True, False),
        RotationStage.PRESENT: (2, False, False),
        RotationStage.FORGET: (1, False, False),
    }
    assert seen == [
        *((each, *steps[each]) for each in rotation_record.ORDER[domain]),
        (None, 1, False, False),
    ]
    other = "client" if domain == "peer" else "peer"
    assert getattr(now, other) == getattr(before, other)


def test_restarted_stage_changes_only_its_time():
    rotating = ClusterCAs.create("etcd").rotated("peer", None, "etcd", 5000.0)
    again = rotating.rotated("peer", RotationStage.TRUST, "etcd", 1000.0, again=True)
    assert again.rotations == (replace(rotating.rotations[0], since=1000.0),)
    assert replace(again.peer, rotation=rotating.peer.rotation) == rotating.peer


def test_ca_bundle_is_the_same_whichever_ca_signs():
    one, two = (CA.create(name) for name in ("one", "two"))
    assert CA(one.cert, one.key, two.cert).ca == CA(two.cert, two.key, one.cert).ca


def test_secret_without_rotation_has_only_cas():
    content = cluster_cas().to_secret()
    assert set(content) == {
        f"{d}-ca-{part}" for d in rotation_record.DOMAINS for part in ("cert", "key")
    }
    assert ClusterCAs.from_secret(content).rotations == ()


@pytest.mark.parametrize("text", ["{", '{"domain": "x", "old": "a", "new": "b"}', "[]"])
def test_malformed_rotation_is_rejected(text: str):
    with pytest.raises(ValueError, match=r"\w"):
        ClusterCAs.from_secret({**cluster_cas().to_secret(), "peer-ca-rotation": text})
