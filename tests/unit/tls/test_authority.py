from __future__ import annotations

import contextlib
import dataclasses
import datetime
import functools
import re
import ssl
import subprocess
import sys

import pytest
from cryptography.hazmat.primitives import serialization

from cluster.model import rotation_record
from cluster.model.rotation_record import Stage
from tls import ca, certificate
from tls.ca import Authorities, Authority, KeyType, Usage


@functools.cache
def ours() -> Authorities:
    return Authorities.create("etcd")


def test_given_authorities_when_stored_in_a_secret_then_they_come_back_equal():
    content = ours().to_secret()
    assert Authorities.from_secret(content) == ours()
    assert all(re.fullmatch(r"[a-z](?:-?[a-z0-9]){2,}", key) for key in content)


def test_given_a_rotation_when_stored_in_a_secret_then_both_authorities_are_believed():
    new = Authority.create("new")
    rotated = dataclasses.replace(ours(), peer=dataclasses.replace(new, trust=ours().peer.cert))
    back = Authorities.from_secret(rotated.to_secret())
    old_leaf = ours().peer.sign("etcd-0")
    new_leaf = back.peer.sign("etcd-0")
    assert certificate.parse(old_leaf.cert, back.peer.ca).signer == ours().peer.fingerprint
    assert certificate.parse(new_leaf.cert, back.peer.ca).signer == new.fingerprint
    assert back.fingerprint != ours().fingerprint


@pytest.mark.parametrize("missing", ["peer-ca-cert", "client-ca-key"])
def test_given_a_secret_without_a_part_when_read_then_one_sentence(missing):
    content = ours().to_secret()
    del content[missing]
    with pytest.raises(ValueError, match=missing):
        Authorities.from_secret(content)
    content[missing] = "garbage"
    with pytest.raises(ValueError, match="is not PEM"):
        Authorities.from_secret(content)


def test_given_an_application_with_a_long_name_when_made_then_the_names_fit():
    made = Authorities.create("a" * 200)
    assert made.peer.sign("x" * 64).cert


def test_given_an_authority_when_printed_then_its_key_is_not_shown():
    assert "PRIVATE" not in repr(ours())
    assert "PRIVATE" not in repr(ours().peer.sign("x"))


def test_given_the_two_domains_when_tried_on_each_other_then_neither_believes_the_other():
    with pytest.raises(certificate.CertificateError):
        certificate.parse(ours().peer.sign("etcd-0").cert, ours().client.ca)


def test_given_a_short_authority_when_it_signs_then_the_certificate_ends_with_it():
    short = Authority.create("short", days=10)
    facts = certificate.parse(short.sign("x", days=365).cert, short.ca)
    root = certificate.parse(short.cert, short.ca)
    assert facts.not_after == root.not_after


@pytest.mark.parametrize("years", [-50, -2, 20])
def test_given_a_clock_that_is_far_off_when_signed_then_it_is_within_the_authoritys_time(
    monkeypatch, years
):
    """Of a machine that lost its clock: its status is to say so, and no hook to fail."""
    signer, now = ours().peer, ca._now() + datetime.timedelta(days=365 * years)
    monkeypatch.setattr(ca, "_now", lambda: now)
    facts = certificate.parse(signer.sign("etcd-0").cert, signer.ca)
    assert facts.chain_begins <= facts.not_before < facts.not_after <= facts.chain_ends


def test_given_a_peer_certificate_when_shaken_hands_with_then_both_directions_work(tmp_path):
    signer = ours().peer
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


def test_given_the_tls_floor_when_imported_then_cryptography_is_not_loaded():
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
def test_given_a_key_type_when_a_client_is_signed_for_then_its_key_is_of_it(kind: str, bits: int):
    signer = Authority.create("CA")
    made = signer.sign("alice", (), Usage.CLIENT, key_type=KeyType(kind))
    key = serialization.load_pem_private_key(made.key, password=None)
    assert key.key_size == bits
    assert certificate.parse(made.cert, signer.ca).common_name == "alice"


@pytest.mark.parametrize("domain", rotation_record.DOMAINS)
def test_given_an_authority_when_rotated_to_the_end_then_each_stage_believes_and_signs_as_it_says(
    domain: str,
):
    before = now = Authorities.create("etcd")
    seen: list[tuple[object, int, bool, bool]] = []
    stage = None
    while stage is None or now.rotations:
        now = now.rotated(domain, stage, "etcd", 1000.0)
        own, old = getattr(now, domain), getattr(before, domain)
        again = Authorities.from_secret(now.to_secret())
        assert again == now  # whoever dies here goes on from the secret
        assert again.rotated(domain, stage, "etcd", 2000.0) == now  # and does nothing twice
        stage = now.rotations[0].stage if now.rotations else None
        believed = len(certificate.split(own.ca))
        seen.append((stage, believed, own.cert == old.cert, own.client_signer.cert == old.cert))
        if stage is None:
            break
    steps = {
        Stage.TRUST: (2, True, True),
        Stage.LEARN: (2, True, False),
        Stage.SHOW: (2, False, False),
        Stage.FORGET: (1, False, False),
    }
    assert seen == [
        *((each, *steps[each]) for each in rotation_record.ORDER[domain]),
        (None, 1, False, False),
    ]
    other = "client" if domain == "peer" else "peer"
    assert getattr(now, other) == getattr(before, other)


def test_given_a_stage_that_begins_again_when_rotated_then_its_time_alone_is_new():
    there = Authorities.create("etcd").rotated("peer", None, "etcd", 5000.0)
    again = there.rotated("peer", Stage.TRUST, "etcd", 1000.0, again=True)
    assert again.rotations == (dataclasses.replace(there.rotations[0], since=1000.0),)
    assert dataclasses.replace(again.peer, rotation=there.peer.rotation) == there.peer


def test_given_two_authorities_when_either_signs_then_what_etcd_reads_is_the_same():
    one, two = (Authority.create(name) for name in ("one", "two"))
    assert Authority(one.cert, one.key, two.cert).ca == Authority(two.cert, two.key, one.cert).ca


def test_given_a_secret_of_before_when_read_then_nothing_is_under_way():
    content = ours().to_secret()
    assert set(content) == {
        f"{d}-ca-{part}" for d in rotation_record.DOMAINS for part in ("cert", "key")
    }
    assert Authorities.from_secret(content).rotations == ()


@pytest.mark.parametrize("text", ["{", '{"domain": "x", "old": "a", "new": "b"}', "[]"])
def test_given_a_rotation_that_cannot_be_read_when_the_secret_is_then_it_is_refused(text: str):
    with pytest.raises(ValueError, match=r"\w"):
        Authorities.from_secret({**ours().to_secret(), "peer-ca-rotation": text})
