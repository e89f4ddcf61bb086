"""A unit's certificates while the `certificates` relation is added, used and removed."""

from __future__ import annotations

import datetime
import errno
import functools
import json
import os
import pathlib
import time

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from ops import testing

from cluster.model import generation, rotation_record
from cluster.model.generation import Generation
from hook.certificates import manager as certificate_manager
from hook.certificates.manager import CertificateStatus, Keyring
from relations import certificates
from relations.peer import schema
from relations.peer.relation import Peers
from support.any_record import replace
from tls import certificate, renewal, store
from tls.ca import CA, ClusterCAs, Pair
from unit.relations.sample_identity import ADDRESS, UUID, cluster_cas, network

NAME = "etcd-0-1a2b3c4d"
MOVED = "198.18.0.11"


@functools.cache
def easyrsa() -> CA:
    return CA.create("easyrsa")


@functools.cache
def issued(name: str, sans: tuple[str, ...]) -> Pair:
    return easyrsa().sign(name, sans)


def sans(address: str) -> tuple[str, ...]:
    return certificate.normalize_sans((address, *certificate_manager.LOOPBACK, "etcd-0"))


def ca_app_databag(csr: str, days: float = 365) -> dict[str, str]:
    """Return the application databag of a CA that has signed this request."""
    request = x509.load_pem_x509_csr(csr.encode())
    names = request.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    ca = x509.load_pem_x509_certificate(easyrsa().cert)
    now = datetime.datetime.now(datetime.UTC)
    key = serialization.load_pem_private_key(easyrsa().key, None)
    cert = (
        x509.CertificateBuilder()
        .subject_name(request.subject)
        .issuer_name(ca.subject)
        .public_key(request.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(days=days))
        .not_valid_after(now + datetime.timedelta(days=days if days > 100 else days / 4))
        .add_extension(names.value, critical=False)
        .sign(key, hashes.SHA256())
    )
    entry = {
        "certificate_signing_request": csr,
        "certificate": cert.public_bytes(serialization.Encoding.PEM).decode(),
        "ca": easyrsa().cert.decode(),
        "chain": [],
    }
    return {"certificates": json.dumps([entry])}


def ca_unit_databag(kind: str, address: str = ADDRESS) -> dict[str, str]:
    """Return the databag of a CA's unit in the older protocol.

    `kind` is `nothing`, `ca` (only the CA certificate), `answer` (a valid response), or one of the
    faulty responses `wrong-name`, `wrong-key` and `garbage`.
    """
    if kind == "nothing":
        return {}
    bag = {"ca": easyrsa().cert.decode()}
    if kind == "ca":
        return bag
    pair = issued("mallory" if kind == "wrong-name" else NAME, sans(address))
    key = issued("mallory", sans(address)).key if kind == "wrong-key" else pair.key
    cert = b"garbage" if kind == "garbage" else pair.cert
    return {
        **bag,
        "etcd_0.server.cert": "Certificate:\n  Data:\n" + cert.decode(),
        "etcd_0.server.key": key.decode(),
    }


class Unit:
    """One unit that keeps its disk between hooks. Each hook sets the relation and the address."""

    def __init__(self, juju, at: pathlib.Path):
        self._juju = juju
        self.disk = store.Store(at / "tls", owner=None)
        self.databags: dict[str, str] = {}

    def ensure(
        self,
        kind: str | None = None,
        address: str = ADDRESS,
        authorities: ClusterCAs | None = None,
        has_secret: bool = True,
        app_data: dict[str, str] | None = None,
        record: Generation | None = None,
        token: str | None = None,
        announce: bool = False,
        trust_clients: bool = False,
        others: dict[int, bytes] | None = None,
        extra: tuple[str, ...] = (),
        ended: float = 0.0,
    ) -> CertificateStatus:
        """Run one hook.

        Args:
            kind: the CA's response (see `ca_unit_databag`), or None for no relation.
            address: this unit's address.
            authorities: the CAs in the secret.
            has_secret: whether the secret exists.
            app_data: the CA's application databag.
            record: the committed generation.
            token: the token of the data on this unit's disk.
            announce: start the committed generation before the certificates are checked.
            trust_clients: the option `trust-client-authority`.
            others: the CA chain of each other unit's server certificate, by unit number.
            extra: additional SANs for the server certificate.
            ended: when an operator ran `finish-rotation`.
        """
        bag = {"generation": schema.encode_generation(record)} if record else {}
        bag |= {"state": json.dumps({"overlap-ended": str(ended)})} if ended else {}
        databags = {
            number: {"extras": json.dumps({"serves-with": pem.decode()})}
            for number, pem in (others or {}).items()
        }
        self._juju.goals = {f"etcd/{number}": "active" for number in (0, *databags)}
        relations: list[testing.RelationBase] = [
            testing.PeerRelation(
                "cluster", local_app_data=bag, local_unit_data=self.databags, peers_data=databags
            )
        ]
        if kind is not None:
            relations.append(
                testing.Relation(
                    "certificates",
                    remote_app_name="easyrsa",
                    remote_app_data=app_data or {},
                    remote_units_data={0: ca_unit_databag(kind, address)},
                )
            )
        content = (authorities or cluster_cas()).to_secret()
        secret = testing.Secret(content, owner="app", label="authorities")
        state = testing.State(
            relations=relations,
            secrets=[secret] if has_secret else [],
            networks=[network("cluster", address), network("db", address)],
        )
        with self._juju.hook(state) as charm:
            keyring = Keyring(
                self.disk,
                Peers(charm),
                certificates.Certificates(charm),
                "etcd/0",
                "etcd",
                UUID,
                lambda: token,
                trust_clients,
                extra,
            )
            if announce:
                keyring.announce_generation()
            self.was_fresh = keyring.is_fresh()
            found = keyring.ensure()
            self.fresh = keyring.is_fresh()
        self.databags = self._juju.bag(relations[0])
        extras = json.loads(self.databags.get("extras", "{}"))
        self.chain = extras.get("serves-with", "").encode()
        for relation in relations[1:]:
            request = self._juju.bag(relation)
            assert request["common_name"] == NAME
            (entry,) = json.loads(request["certificate_signing_requests"])
            self.csr = entry["certificate_signing_request"]
            wanted = certificate.normalize_sans((*sans(address), *extra))
            assert tuple(n for n in json.loads(request["sans"]) if ".invalid" not in n) == wanted
        return found

    def facts(self, name: str) -> certificate.Facts:
        found = self.disk.load(name)
        assert found is not None
        return found

    def trusted_cas(self, name: str) -> list[bytes]:
        published = self.disk.read(name)
        assert published is not None
        return certificate.split(published[2])


@pytest.fixture
def unit(juju, tmp_path: pathlib.Path) -> Unit:
    return Unit(juju, tmp_path)


def test_nothing_is_written_before_cas_exist(unit):
    found = unit.ensure(has_secret=False)
    assert (found.ready, found.blocked) == (False, False)
    assert unit.disk.load("peer") is None


def test_cluster_cas_sign_everything_by_default(unit):
    assert unit.ensure() == CertificateStatus(True)
    assert unit.facts("peer").signer == cluster_cas().peer.fingerprint
    assert unit.facts("server").signer == cluster_cas().client.fingerprint
    assert unit.facts("client").signer == cluster_cas().client.fingerprint
    assert unit.facts("client").common_name == "root"
    assert set(unit.facts("server").sans) == set(sans(ADDRESS))
    assert unit.trusted_cas("peer") == [cluster_cas().peer.cert]


def test_extra_sans_go_only_to_the_server(unit):
    extra = ("etcd.example.com", "203.0.113.7", "*.etcd.example.com")
    unit.ensure(extra=extra)
    assert set(unit.facts("server").sans) == {*sans(ADDRESS), *extra}
    assert not set(extra) & {*unit.facts("peer").sans, *unit.facts("client").sans}
    before = unit.disk.path("server").readlink()
    unit.ensure(extra=extra)
    assert unit.disk.path("server").readlink() == before
    unit.ensure()
    assert set(unit.facts("server").sans) == set(sans(ADDRESS)), "removed names are dropped"


def test_current_certificate_is_served_until_new_sans_are_signed(unit):
    unit.ensure("answer")
    served = unit.facts("server")
    assert unit.ensure("answer", extra=("etcd.example.com",)).ready
    assert unit.facts("server") == served


def test_founder_certificate_is_from_peer_ca(unit):
    unit.ensure("answer")
    founder, peer = unit.facts("founder"), unit.facts("peer")
    assert (founder.common_name, founder.sans) == ("root", ())
    assert founder.signer == peer.signer == cluster_cas().peer.fingerprint
    assert unit.trusted_cas("founder") == [cluster_cas().peer.cert]
    assert set(peer.sans) >= {ADDRESS, "127.0.0.1"}, (
        "clients check the address that they connect to"
    )
    cert = x509.load_pem_x509_certificate(unit.disk.read("founder")[0])
    usage = cert.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert list(usage) == [x509.oid.ExtendedKeyUsageOID.CLIENT_AUTH]
    for name in ("client", "server"):
        assert cluster_cas().peer.cert not in unit.trusted_cas(name)


def test_unchanged_certificates_are_not_rewritten(unit):
    for kind in (None, "answer"):
        unit.ensure(kind)
        unit.ensure(kind)
        before = [unit.disk.path(name).readlink() for name in ("peer", "server", "client")]
        unit.ensure(kind)
        assert before == [unit.disk.path(name).readlink() for name in ("peer", "server", "client")]


GARBAGE = "-----BEGIN CERTIFICATE-----\nZ2FyYmFnZQ==\n-----END CERTIFICATE-----\n"
SPACES = "-----BEGIN CERTIFICATE-----" + " " * 128 * 1024
BEGINS = "-----BEGIN CERTIFICATE-----\n" * 5000


@pytest.mark.parametrize("ca", [GARBAGE, SPACES, BEGINS, GARBAGE * 10_000])
@pytest.mark.parametrize("field", ["ca", "chain"])
def test_malformed_ca_keeps_current_certificate(unit, monkeypatch, ca, field):
    unit.ensure("answer")
    served, trusted_cas = unit.facts("server"), unit.trusted_cas("client")
    bag = {
        **ca_unit_databag("answer"),
        field: easyrsa().cert.decode() + ca if field == "chain" else ca,
    }
    monkeypatch.setitem(globals(), "ca_unit_databag", lambda kind, address=ADDRESS: bag)
    began = time.process_time()  # CPU time, because the machine may be busy
    found = unit.ensure("answer")
    assert time.process_time() - began < 5
    assert found.ready
    if "END" in ca or field == "ca":
        assert found.blocked and "easyrsa issued a certificate that cannot" in found.message
    assert unit.facts("server") == served
    assert set(unit.trusted_cas("client")) >= set(trusted_cas) - {easyrsa().cert}


@pytest.mark.parametrize(
    "change",
    [{"ca": GARBAGE}, {"chain": [GARBAGE]}, {"chain": {"a": 1}}, {"chain": 5}, {"ca": 7}],
)
def test_malformed_chain_does_not_fail_the_hook(unit, change):
    unit.ensure("nothing")
    (entry,) = json.loads(ca_app_databag(unit.csr)["certificates"])
    app_data = {"certificates": json.dumps([{**entry, **change}])}
    found = unit.ensure("nothing", app_data=app_data)
    assert found.blocked or found.ready
    assert "\n" not in found.message


@pytest.mark.parametrize("text", ["[" * 100_000, '[{"a":' * 5000, "[" + "1" * 5000 + "]", "[NaN]"])
def test_nested_or_huge_response_is_ignored(unit, text):
    assert not unit.ensure("nothing", app_data={"certificates": text}).ready


def test_keyring_counts_as_checked_only_after_a_successful_update(unit):
    unit.ensure(has_secret=False)
    assert not unit.fresh
    unit.ensure()
    assert unit.fresh
    unit.ensure("garbage")
    assert not unit.fresh
    unit.ensure("answer")
    assert unit.fresh


def test_peer_certificate_covers_source_address(unit, monkeypatch):
    unit.ensure()
    assert unit.fresh
    monkeypatch.setattr(Peers, "source_addresses", lambda _: ("198.51.100.7",))
    unit.ensure()
    assert not unit.was_fresh and unit.fresh
    assert "198.51.100.7" in unit.facts("peer").sans
    assert "198.51.100.7" not in unit.facts("server").sans


def test_keyring_is_rechecked_after_the_interval(unit, monkeypatch):
    unit.ensure()
    later = certificate_manager.time.time() + certificate_manager.RECHECK_INTERVAL + 1
    monkeypatch.setattr(certificate_manager.time, "time", lambda: later)
    unit.ensure()
    assert unit.fresh  # The new check was recorded.


def test_recheck_succeeds_on_a_full_disk(unit, monkeypatch):
    def fail(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    unit.ensure()
    with monkeypatch.context() as full:
        full.setattr(os, "fsync", fail)
        assert unit.ensure(ended=5.0).ready
        assert not unit.fresh
    unit.ensure()
    assert not unit.was_fresh  # The record from before the unrecorded check is gone.


@pytest.mark.parametrize(("later", "was_fresh"), [(1500, True), (3000, False)])
def test_short_lived_certificate_is_rechecked_when_due(unit, monkeypatch, later, was_fresh):
    unit.ensure()
    now, load = time.time(), unit.disk.load
    short = replace(unit.facts("server"), not_before=now - 2700, not_after=now + 4500)
    monkeypatch.setattr(unit.disk, "load", lambda name: short if name == "server" else load(name))
    monkeypatch.setattr(certificate_manager.time, "time", lambda: now + later)
    unit.ensure()
    assert unit.was_fresh is was_fresh


def committed(number: int, token: str) -> Generation:
    return Generation(number, token, generation.Source.NEW, ())


def test_finish_rotation_triggers_a_recheck(unit):
    unit.ensure()
    unit.ensure(ended=5.0)
    assert not unit.was_fresh
    unit.ensure(ended=5.0)
    assert unit.was_fresh


def test_peer_uri_is_absent_without_generation(unit):
    unit.ensure()
    assert unit.facts("peer").uris == ()


def test_peer_uri_names_the_running_generation(unit):
    unit.ensure(record=committed(1, "first-token"), token="first-token")
    assert unit.facts("peer").uris == ("urn:etcd-charm:generation:1:first-to",)
    assert unit.facts("server").uris == unit.facts("client").uris == ()
    link = unit.disk.path("peer").readlink()
    # A new generation is committed, but this unit still has the old data.
    unit.ensure(record=committed(2, "other-token"), token="first-token")
    assert unit.was_fresh
    assert unit.disk.path("peer").readlink() == link
    unit.ensure(record=committed(2, "other-token"), token="other-token")
    assert not unit.was_fresh
    assert unit.facts("peer").uris == ("urn:etcd-charm:generation:2:other-to",)
    unit.ensure(record=committed(2, "other-token"), token="other-token")
    assert unit.was_fresh


def test_peer_uri_follows_announced_generation(unit):
    unit.ensure(record=committed(1, "first-token"), token="first-token")
    unit.ensure(record=committed(2, "other-token"), token=None, announce=True)
    assert unit.facts("peer").uris == ("urn:etcd-charm:generation:2:other-to",)
    assert unit.facts("peer").signer == cluster_cas().peer.fingerprint


def test_peer_uri_survives_an_address_change(unit):
    unit.ensure(record=committed(1, "first-token"), token="first-token")
    unit.ensure(record=committed(2, "other-token"), token="first-token", address=MOVED)
    assert unit.facts("peer").uris == ("urn:etcd-charm:generation:1:first-to",)
    assert MOVED in unit.facts("peer").sans


@pytest.mark.parametrize("kind", ["nothing", "ca"])
def test_first_start_waits_for_external_ca(unit, kind):
    found = unit.ensure(kind)
    assert (found.ready, found.blocked) == (False, False)
    assert "easyrsa" in found.message
    assert unit.disk.load("server") is None
    assert unit.ensure("answer") == CertificateStatus(True)
    assert unit.facts("server").signer == easyrsa().fingerprint


@pytest.mark.parametrize("kind", ["wrong-name", "wrong-key", "garbage"])
def test_invalid_response_blocks_first_start(unit, kind):
    found = unit.ensure(kind)
    assert (found.ready, found.blocked) == (False, True)
    assert "`juju remove-relation etcd easyrsa`" in found.message
    assert unit.disk.load("server") is None


@pytest.mark.parametrize("kind", ["wrong-name", "wrong-key", "garbage"])
@pytest.mark.parametrize("before", [None, "answer"])
def test_invalid_response_keeps_etcd_serving(unit, kind, before):
    unit.ensure(before)
    served = unit.disk.read("server")
    found = unit.ensure(kind)
    assert (found.ready, found.blocked) == (True, True)
    # The message must not suggest removing the relation, which would discard a working
    # certificate.
    assert found.message.endswith(": fix easyrsa")
    assert ("is valid until 20" in found.message) == bool(before)
    assert found.message.count("UTC") == bool(before)
    assert served is not None
    assert unit.disk.has_pair("server", *served[:2])


def test_external_ca_is_trusted_before_it_signs(unit):
    unit.ensure()
    unit.ensure("ca")
    assert easyrsa().cert in unit.trusted_cas("client")
    assert unit.facts("server").signer == cluster_cas().client.fingerprint


def test_cas_of_other_units_are_trusted(unit):
    """A provider that renewed its root gives the new root to units that are added later."""
    renewed, older = CA.create("new root"), CA.create("old root")
    unit.ensure("answer")
    assert unit.fresh
    unit.ensure("answer", others={1: renewed.cert, 2: older.cert + renewed.cert, 3: b"garbage"})
    assert not unit.was_fresh
    expected = {cluster_cas().client.cert, easyrsa().cert, renewed.cert, older.cert}
    assert set(unit.trusted_cas("client")) == expected
    assert unit.trusted_cas("gateway") == [cluster_cas().client.cert]
    unit.ensure("answer", others={1: renewed.cert})
    assert set(unit.trusted_cas("client")) == expected - {older.cert}
    unit.ensure("answer")
    assert set(unit.trusted_cas("client")) == {cluster_cas().client.cert, easyrsa().cert}


def test_client_bundle_is_the_same_on_all_units(unit):
    renewed = CA.create("new root").cert
    unit.ensure("answer", others={1: renewed})
    assert unit.chain == easyrsa().cert
    first = unit.disk.read("client")[2]
    assert first == certificate.union(cluster_cas().client.ca, renewed, unit.chain)


def test_removed_ca_is_trusted_until_unused(unit):
    unit.ensure("answer")
    unit.ensure(None, others={1: easyrsa().cert})
    assert unit.chain == b""
    assert set(unit.trusted_cas("client")) == {cluster_cas().client.cert, easyrsa().cert}
    unit.ensure(None, others={1: b""})
    assert unit.trusted_cas("client") == [cluster_cas().client.cert]


def test_clients_of_external_ca_are_not_trusted_by_default(unit):
    unit.ensure()
    unit.ensure("answer")
    assert set(unit.trusted_cas("client")) == {cluster_cas().client.cert, easyrsa().cert}
    assert unit.trusted_cas("gateway") == [cluster_cas().client.cert]
    assert unit.trusted_cas("peer") == [cluster_cas().peer.cert]


def test_server_bundle_keeps_own_client_ca(unit):
    """An earlier revision configured etcd to verify clients with the server's `ca.pem`."""
    for kind in (None, "nothing", "answer", "garbage", None):
        unit.ensure(kind)
        assert cluster_cas().client.cert in unit.trusted_cas("server")


def test_option_trusts_clients_of_external_ca(unit):
    both = {cluster_cas().client.cert, easyrsa().cert}
    unit.ensure("ca", trust_clients=True)
    assert set(unit.trusted_cas("gateway")) == both
    unit.ensure("answer", trust_clients=True)
    assert set(unit.trusted_cas("gateway")) == both
    unit.ensure("answer")
    assert unit.trusted_cas("gateway") == [cluster_cas().client.cert]
    unit.ensure("answer", trust_clients=True)
    unit.ensure(None, trust_clients=True)
    assert unit.trusted_cas("gateway") == [cluster_cas().client.cert]


def test_gateway_certificate_has_no_common_name_or_sans(unit):
    unit.ensure("answer")
    facts = unit.facts("gateway")
    assert (facts.common_name, facts.sans, facts.signer) == (
        "",
        (),
        cluster_cas().client.fingerprint,
    )
    cert = x509.load_pem_x509_certificate(unit.disk.read("gateway")[0])
    usage = cert.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert list(usage) == [x509.oid.ExtendedKeyUsageOID.CLIENT_AUTH]
    link = unit.disk.path("gateway").readlink()
    unit.ensure("answer")
    assert unit.disk.path("gateway").readlink() == link


def test_removing_relation_switches_back_to_cluster_ca(unit):
    unit.ensure("answer")
    assert unit.ensure(None) == CertificateStatus(True)
    assert unit.facts("server").signer == cluster_cas().client.fingerprint
    assert unit.trusted_cas("server") == [cluster_cas().client.cert]
    unit.ensure(None)
    assert unit.trusted_cas("client") == [cluster_cas().client.cert]


@pytest.mark.parametrize("kind", [None, "answer"])
def test_new_address_is_added_to_server_and_peer_certificates(unit, kind):
    unit.ensure(kind)
    unit.ensure(kind, MOVED)
    for name in ("peer", "server"):
        assert MOVED in unit.facts(name).sans
        assert ADDRESS not in unit.facts(name).sans


def test_new_peer_ca_reissues_and_trusts_both(unit):
    unit.ensure()
    new = replace(CA.create("new"), trust=cluster_cas().peer.cert)
    unit.ensure(authorities=replace(cluster_cas(), peer=new))
    assert unit.facts("peer").signer == new.fingerprint
    assert set(unit.trusted_cas("peer")) == {new.cert, cluster_cas().peer.cert}


@pytest.mark.parametrize("days", [365, 40], ids=["valid", "awaiting renewal"])
def test_replaced_client_ca_is_no_longer_trusted(unit, days):
    unit.ensure("nothing", trust_clients=True)
    app_data = ca_app_databag(unit.csr, days)
    for _ in range(2):
        unit.ensure("nothing", app_data=app_data, trust_clients=True)
    new = CA.create("new client")
    replaced = replace(cluster_cas(), client=new)
    assert unit.ensure(
        "nothing", app_data=app_data, trust_clients=True, authorities=replaced
    ).ready
    assert unit.chain == easyrsa().cert
    for name in ("client", "gateway"):
        assert set(unit.trusted_cas(name)) == {new.cert, easyrsa().cert}


def test_signed_request_is_accepted_and_kept(unit):
    assert not unit.ensure("nothing").ready
    assert unit.ensure("nothing", app_data=ca_app_databag(unit.csr)) == CertificateStatus(True)
    assert unit.facts("server").signer == easyrsa().fingerprint
    before = unit.csr
    assert unit.ensure("nothing", app_data=ca_app_databag(unit.csr)) == CertificateStatus(True)
    assert unit.csr == before


def test_unrenewed_certificate_falls_back_to_cluster_ca(unit, monkeypatch):
    unit.ensure("answer")
    later = unit.facts("server").not_after - 600
    monkeypatch.setattr(certificate_manager.time, "time", lambda: later)
    for _ in range(3):
        found = unit.ensure("answer")
        assert (found.ready, found.blocked) == (True, True)
        assert "UTC, and no replacement has arrived: fix easyrsa" in found.message
        assert unit.facts("server").signer == cluster_cas().client.fingerprint


def test_unrenewed_certificate_is_rechecked_in_time(unit, monkeypatch):
    """`update-status` checks the certificates only every six hours, or when one is due."""
    unit.ensure("answer")
    end = unit.facts("server").not_after
    monkeypatch.setattr(certificate_manager.time, "time", lambda: end - 3 * 3600)
    unit.ensure("answer")
    assert unit.fresh
    monkeypatch.setattr(certificate_manager.time, "time", lambda: end - 600)
    unit.ensure("answer")
    assert not unit.was_fresh


def test_expiring_external_ca_falls_back_to_cluster_ca(unit, monkeypatch):
    """A certificate can outlast the root that signed it."""
    monkeypatch.setitem(globals(), "easyrsa", lambda: short)
    short = CA.create("easyrsa", days=100)
    unit.ensure("nothing")
    app_data = ca_app_databag(unit.csr)
    assert unit.ensure("nothing", app_data=app_data) == CertificateStatus(True)
    facts = unit.facts("server")
    assert facts.signer == short.fingerprint
    for seconds, expected_text in ((-600, "its CA expires at 20"), (600, "CA 'easyrsa' expired")):
        now = facts.chain_not_after + seconds
        monkeypatch.setattr(certificate_manager.time, "time", lambda now=now: now)
        found = unit.ensure("nothing", app_data=app_data)
        assert (found.ready, found.blocked) == (True, True)
        assert expected_text in found.message
        assert unit.facts("server").signer == cluster_cas().client.fingerprint


def test_due_certificate_triggers_new_request(unit):
    unit.ensure("nothing")
    first = unit.csr
    app_data = ca_app_databag(first, days=40)
    unit.ensure("nothing", app_data=app_data)
    found = unit.ensure("nothing", app_data=app_data)
    assert found.ready
    assert unit.csr != first
    second = unit.csr
    assert unit.ensure("nothing", app_data=app_data).ready
    assert unit.csr == second
    assert unit.ensure("nothing", app_data=ca_app_databag(second)) == CertificateStatus(True)
    assert not renewal.is_due(unit.facts("server"), time.time())


STEPS = st.lists(
    st.tuples(
        st.sampled_from([None, "nothing", "ca", "answer", "wrong-name", "wrong-key", "garbage"]),
        st.sampled_from([ADDRESS, MOVED]),
    ),
    max_size=6,
)


@settings(
    max_examples=40,
    deadline=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture],
)
@given(history=STEPS, last=st.sampled_from([None, "answer"]))
@pytest.mark.slow
def test_any_history_converges(juju, tmp_path_factory, history, last):
    unit = Unit(juju, tmp_path_factory.mktemp("unit"))
    for kind, address in history:
        found = unit.ensure(kind, address)
        assert found.ready == (unit.disk.load("server") is not None)
        assert found.blocked == (kind in ("wrong-name", "wrong-key", "garbage"))
    unit.ensure(last)
    assert unit.ensure(last) == CertificateStatus(True)
    signer = easyrsa() if last else cluster_cas().client
    assert unit.facts("server").signer == signer.fingerprint
    assert unit.facts("peer").signer == cluster_cas().peer.fingerprint
    wanted = {cluster_cas().client.cert, signer.cert}
    assert set(unit.trusted_cas("client")) == wanted
    assert unit.trusted_cas("gateway") == [cluster_cas().client.cert]


def test_peer_certificate_includes_link_certificates_after_rotation(unit):
    cas = cluster_cas()
    for stage in (None, *rotation_record.ORDER[rotation_record.PEER]):
        cas = cas.rotated(rotation_record.PEER, stage, "etcd", time.time())
        unit.ensure(authorities=cas)
    leaf, link = certificate.split(unit.disk.read("peer")[0])
    assert certificate.parse(leaf + link, cluster_cas().peer.cert).common_name == "etcd-0"
    assert unit.trusted_cas("peer") == [cas.peer.cert]
    published = unit.disk.path("peer").readlink()
    unit.ensure(authorities=cas)
    assert unit.disk.path("peer").readlink() == published
