"""A unit's certificates in each phase of a takeover."""

from __future__ import annotations

import pathlib

import pytest

from cluster.model.generation import TakeoverPhase
from tls import certificate
from tls.ca import CA, Usage
from unit.relations.sample_identity import ADDRESS, cluster_cas
from unit.relations.takeover_unit import NAMES, OLD, OTHER, Unit

SIGNER = {"ca-cert": OLD.cert.decode(), "ca-key": OLD.key.decode()}
PAIRS = {"ca-cert": OLD.cert.decode()} | {
    f"{name}-pem": (pair.cert + pair.key).decode()
    for name in NAMES
    for pair in [OLD.sign(name, [ADDRESS], Usage.CLIENT if name == "client" else Usage.BOTH)]
}
credentials = pytest.mark.parametrize("given", [SIGNER, PAIRS], ids=["signer", "pairs"])


@pytest.fixture
def unit(juju, tmp_path: pathlib.Path) -> Unit:
    return Unit(juju, tmp_path)


@credentials
def test_old_ca_is_given_up_step_by_step(unit: Unit, given: dict[str, str]):
    everyone = {"peers", "clients", "servers"}
    for arguments, presented, trusted in (
        ({"started": False}, set(NAMES), everyone),
        ({"phase": TakeoverPhase.JOINING}, set(NAMES), everyone),
        ({"phase": TakeoverPhase.REMOVING}, set(NAMES), everyone),
        ({"phase": TakeoverPhase.SWITCHING}, {"server"}, everyone),
        ({}, {"server"}, {"clients", "servers"}),
        ({"dropped": True}, set(), {"servers"}),  # Other units may still present it.
    ):
        assert not unit.ensure(given, **arguments)
        assert (unit.presents_old(), unit.trusts_old()) == (presented, trusted), arguments
        assert cluster_cas().peer.cert in unit.disk.read("peer")[2]


@credentials
@pytest.mark.parametrize(
    "later",
    [None, {"ca-cert": "x"}, {"ca-pem": (OTHER.cert + OTHER.key).decode()}],
    ids=["removed", "malformed", "another CA"],
)
def test_certificates_outlive_the_secret(unit: Unit, given, later):
    unit.ensure(given, TakeoverPhase.JOINING)
    before = [unit.disk.read(name) for name in NAMES]
    unit.ensure(later, TakeoverPhase.CANCELLING)
    assert [unit.disk.read(name) for name in NAMES] == before
    unit.ensure(later, TakeoverPhase.SWITCHING)
    assert unit.presents_old() == {"server"}


@credentials
def test_only_own_serials_can_be_revoked(unit: Unit, given: dict[str, str]):
    """The leader revokes what a removed unit published, and a certificate may be shared."""
    unit.ensure(given, TakeoverPhase.JOINING)
    own = {unit.disk.load(name).serial for name in ("gateway", "founder")}
    assert set(unit.published) == own


@pytest.mark.parametrize(
    ("given", "problem"),
    [
        (None, "juju grant-secret"),
        ({"ca-cert": "x"}, "ca-cert is not a PEM"),
        ({"ca-cert": OLD.cert.decode()}, "needs ca-key"),
    ],
)
def test_unusable_secret_is_reported(unit: Unit, given, problem: str):
    assert problem in unit.ensure(given, started=False)
    assert not unit.presents_old()


def test_corrected_secret_is_not_a_ca_rotation(unit: Unit):
    wrong = {"ca-pem": (OTHER.cert + OTHER.key).decode()}
    for given in (wrong, SIGNER, PAIRS):
        unit.ensure(given, started=False)
    unit.ensure(SIGNER, TakeoverPhase.JOINING)
    assert unit.notes == []
    assert OTHER.cert not in unit.disk.read("client")[2]


def with_peer(issuer: CA, address: str) -> dict[str, str]:
    pair = issuer.sign("allowed", [address])
    return SIGNER | {"peer-pem": (pair.cert + pair.key).decode()}


def test_peer_certificate_of_another_machine_gives_way_to_the_ca_key(unit: Unit):
    assert not unit.ensure(with_peer(OLD, "192.0.2.99"), TakeoverPhase.JOINING)
    assert ADDRESS in unit.disk.load("peer").sans


def test_unusable_peer_certificate_is_reported_despite_the_ca_key(unit: Unit):
    assert "peer-cert" in unit.ensure(with_peer(OTHER, ADDRESS), started=False)


@pytest.mark.parametrize("later", [SIGNER, with_peer(OTHER, ADDRESS)], ids=["gone", "unusable"])
def test_supplied_peer_name_outlives_its_certificate(unit: Unit, later: dict[str, str]):
    for given in (with_peer(OLD, ADDRESS), later):
        unit.ensure(given, TakeoverPhase.JOINING)
        assert unit.disk.load("peer").common_name == "allowed"
    unit.ensure(later, TakeoverPhase.SWITCHING)
    assert unit.disk.load("peer").common_name == "etcd-0"


@credentials
def test_server_leaves_the_old_ca_before_it_expires(unit: Unit, given, monkeypatch):
    unit.ensure(given)
    assert unit.presents_old() == {"server"}
    monkeypatch.setattr("time.time", lambda: certificate.validity(OLD.cert)[1] - 1800)
    unit.ensure(given)
    assert not unit.presents_old()
