"""A unit's certificates in each phase of a takeover."""

from __future__ import annotations

import json
import pathlib
import types
from typing import Any

import pytest
from ops import testing

from cluster.model import mode
from cluster.model.generation import Generation, Source
from cluster.model.takeover_record import Phase, Takeover
from hook.certificates import old_ca
from hook.certificates.manager import Keyring
from relations import certificates
from relations.peer import schema
from relations.peer.relation import Peers
from tls import certificate, revocation, store
from tls.ca import CA, Usage
from unit.relations.test_keyring import ADDRESS, UUID, cluster_cas, network

OLD, OTHER = CA.create("old"), CA.create("other")
NAMES = ("peer", "server", "client")
SIGNER = {"ca-cert": OLD.cert.decode(), "ca-key": OLD.key.decode()}
PAIRS = {"ca-cert": OLD.cert.decode()} | {
    f"{name}-pem": (pair.cert + pair.key).decode()
    for name in NAMES
    for pair in [OLD.sign(name, [ADDRESS], Usage.CLIENT if name == "client" else Usage.BOTH)]
}
credentials = pytest.mark.parametrize("given", [SIGNER, PAIRS], ids=["signer", "pairs"])


class Unit:
    """One unit that keeps its disk between hooks."""

    def __init__(self, juju, at: pathlib.Path, address: str = ADDRESS):
        self._address = address
        self._juju = juju
        self.disk = store.Store(at / "tls", owner=None)
        self.published: dict[str, int] = {}
        self.notes: list[str] = []
        self._databag: dict[str, str] = {}
        self._app_databag: dict[str, str] = {}

    def ensure(
        self,
        given: dict[str, str] | None,
        phase: Phase | None = None,
        *,
        started: bool = True,
        dropped: bool = False,
    ) -> str:
        """Run one hook in which the secret holds `given`, and return the secret's problem."""
        bag = {k: v for k, v in self._app_databag.items() if k not in ("generation", "old-cas")}
        if started:
            takeover = phase and Takeover(phase, 7, "3.5", ("https://old:2379",))
            record = Generation(1, "one", Source.TAKEOVER, (), confirmed=True, takeover=takeover)
            bag["generation"] = schema.encode_generation(record)
        if started and not dropped:
            bag["old-cas"] = json.dumps(dict.fromkeys(("client", "peer"), OLD.cert.decode()))
        secret = testing.Secret(given or {"removed": "yes"})
        own = testing.Secret(cluster_cas().to_secret(), owner="app", label="authorities")
        cluster = testing.PeerRelation(
            "cluster", local_app_data=bag, local_unit_data=self._databag
        )
        state = testing.State(
            leader=True,
            relations=[cluster],
            secrets=[own, secret] if given else [own],
            networks=[network("cluster", self._address), network("db", self._address)],
        )
        with self._juju.hook(state) as charm:
            peers = Peers(charm)
            node: Any = types.SimpleNamespace(
                peers=peers,
                settings=types.SimpleNamespace(take_over=("https://old:2379",)),
                options={old_ca.OPTION: secret.id},
                external_ca=False,
                application="etcd",
            )
            facts = peers.role_record(), peers.generation(), None, None
            options = {"wanted": mode.Stage.BEFORE_TAKEOVER, "paused": False}
            node.mode = mode.derive(*facts, reported=(), **options)
            found, relation = old_ca.read(charm.model, node), certificates.Certificates(charm)
            keyring = Keyring(self.disk, peers, relation, "etcd/0", "etcd", UUID, old_ca=found)
            if not keyring.is_fresh():
                status = keyring.ensure()
                assert status.ready
                self.notes += filter(None, [status.message])
            keyring.announce_generation()
            self.published = revocation.parse_unit_serials(peers.certificates()["etcd/0"])
        self._databag = self._juju.bag(cluster)
        self._app_databag = self._juju.bag(cluster, "local_app_data")
        return found.problem

    def presents_old(self) -> set[str]:
        """Return the names of the certificates that the old CA has signed."""
        found = {name: self.disk.load(name) for name in (*NAMES, "gateway")}
        return {name for name, facts in found.items() if facts.signer == OLD.fingerprint}

    def trusts_old(self) -> set[str]:
        """Return whose certificates are accepted from the old CA."""
        bundles = {"peers": "peer", "clients": "gateway", "servers": "client"}
        return {
            whom
            for whom, name in bundles.items()
            if OLD.cert in certificate.split(self.disk.read(name)[2])
        }


@pytest.fixture
def unit(juju, tmp_path: pathlib.Path) -> Unit:
    return Unit(juju, tmp_path)


@credentials
def test_old_ca_is_given_up_step_by_step(unit: Unit, given: dict[str, str]):
    everyone = {"peers", "clients", "servers"}
    for arguments, presented, trusted in (
        ({"started": False}, set(NAMES), everyone),
        ({"phase": Phase.JOINING}, set(NAMES), everyone),
        ({"phase": Phase.REMOVING}, set(NAMES), everyone),
        ({"phase": Phase.SWITCHING}, {"server"}, everyone),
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
    unit.ensure(given, Phase.JOINING)
    before = [unit.disk.read(name) for name in NAMES]
    unit.ensure(later, Phase.CANCELLING)
    assert [unit.disk.read(name) for name in NAMES] == before
    unit.ensure(later, Phase.SWITCHING)
    assert unit.presents_old() == {"server"}


@credentials
def test_only_own_serials_can_be_revoked(unit: Unit, given: dict[str, str]):
    """The leader revokes what a removed unit published, and a certificate may be shared."""
    unit.ensure(given, Phase.JOINING)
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
    unit.ensure(SIGNER, Phase.JOINING)
    assert unit.notes == []
    assert OTHER.cert not in unit.disk.read("client")[2]


def with_peer(issuer: CA, address: str) -> dict[str, str]:
    pair = issuer.sign("allowed", [address])
    return SIGNER | {"peer-pem": (pair.cert + pair.key).decode()}


def test_peer_certificate_of_another_machine_gives_way_to_the_ca_key(unit: Unit):
    assert not unit.ensure(with_peer(OLD, "192.0.2.99"), Phase.JOINING)
    assert ADDRESS in unit.disk.load("peer").sans


def test_unusable_peer_certificate_is_reported_despite_the_ca_key(unit: Unit):
    assert "peer-cert" in unit.ensure(with_peer(OTHER, ADDRESS), started=False)


@pytest.mark.parametrize("later", [SIGNER, with_peer(OTHER, ADDRESS)], ids=["gone", "unusable"])
def test_supplied_peer_name_outlives_its_certificate(unit: Unit, later: dict[str, str]):
    for given in (with_peer(OLD, ADDRESS), later):
        unit.ensure(given, Phase.JOINING)
        assert unit.disk.load("peer").common_name == "allowed"
    unit.ensure(later, Phase.SWITCHING)
    assert unit.disk.load("peer").common_name == "etcd-0"


@credentials
def test_server_leaves_the_old_ca_before_it_expires(unit: Unit, given, monkeypatch):
    unit.ensure(given)
    assert unit.presents_old() == {"server"}
    monkeypatch.setattr("time.time", lambda: certificate.validity(OLD.cert)[1] - 1800)
    unit.ensure(given)
    assert not unit.presents_old()
