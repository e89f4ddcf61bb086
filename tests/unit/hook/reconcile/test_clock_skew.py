"""Certificates that were signed while a clock was ahead."""

from __future__ import annotations

import datetime
import ssl
import time

import pytest

from cluster.model.view import Etcd, Member, PeerPort
from etcd.server import config as etcd_config
from hook.certificates import clock_skew
from tls import ca, certificate, renewal, store


def sign_ahead(monkeypatch, days: int) -> tuple[ca.CA, ca.Pair]:
    """Return a CA and a certificate from a machine whose clock is ahead by `days`."""
    then = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days)
    with monkeypatch.context() as patch:
        patch.setattr(ca, "_now", lambda: then)
        signer = ca.CA.create("peer")
        return signer, signer.sign("etcd-0")


def test_corrected_clock_leads_to_a_valid_certificate(monkeypatch):
    signer, early = sign_ahead(monkeypatch, 3)
    assert renewal.needs_renewal(certificate.parse(early.cert, signer.ca), time.time())
    facts = certificate.parse(signer.sign("etcd-0").cert, signer.ca)
    assert facts.chain_not_before <= facts.not_before < time.time()


@pytest.mark.parametrize(("days", "wait"), [(0, 0), (3, 0), (100, 10)])
def test_ca_that_is_not_valid_yet_is_found(monkeypatch, tmp_path, days, wait):
    signer, pair = sign_ahead(monkeypatch, days)
    disk = store.Store(tmp_path, owner=None)
    disk.publish(etcd_config.CLOSED_TLS, pair.cert, pair.key, signer.ca)
    expected = time.time() + wait * certificate.DAY if wait else 0
    assert clock_skew.add_findings(disk, Etcd()).ca_valid_from == pytest.approx(expected, abs=60)


@pytest.mark.parametrize(("days", "ahead"), [(0, False), (3, True)])
def test_member_whose_certificate_is_not_valid_yet_is_marked(monkeypatch, tmp_path, days, ahead):
    _, pair = sign_ahead(monkeypatch, days)
    monkeypatch.setattr(ssl, "get_server_certificate", lambda *_, **__: pair.cert.decode())
    members = (
        Member(1, "etcd-0", ("https://a:2380",), healthy=True),
        Member(2, "etcd-1", ("https://b:2380",), peer_port=PeerPort.OPEN),
    )
    found = clock_skew.add_findings(store.Store(tmp_path, owner=None), Etcd(members=members))
    assert [member.clock_ahead for member in found.members] == [False, ahead]
