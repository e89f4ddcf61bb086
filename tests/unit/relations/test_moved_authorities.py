"""Three units with real certificates on their disks, while the authority that signs changes."""

from __future__ import annotations

import datetime
import functools
import json
import pathlib
import time
import types

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from ops import testing

from cluster.ca import migration
from cluster.model import generation
from cluster.model.generation import Generation
from etcd.server import service
from hook.certificates import ca_migration, operator_clients
from hook.certificates.manager import CertificateStatus, Keyring
from relations import certificates, db
from relations.peer import schema
from relations.peer.relation import Peers
from tls import ca, certificate, issued, store
from tls.ca import Authorities, Authority
from tls.issued import IssuedCertificate

UUID = "1a2b3c4d-0000-4000-8000-000000000000"
UNITS = (0, 1, 2)
FOUNDED = Generation(1, "first", generation.Source.NEW, ())
DAY = 86400
SKEW = datetime.timedelta(days=1)


@functools.cache
def cluster() -> Authorities:
    return Authorities.create("etcd")


class Provider:
    """An authority that signs requests, with one certificate between the root and its answers."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.ahead = datetime.timedelta(0)
        self.renew_root()

    def renew_root(self) -> None:
        """Sign with another root, and so with another intermediate."""
        self.root, self._key = self._made(f"{self.name} root", None)
        self.renew_intermediate()

    def renew_intermediate(self) -> None:
        """Sign with another intermediate of the same root."""
        self.between, self._between_key = self._made(f"{self.name} issuer", (self.root, self._key))

    def _made(self, name, signer, asked=None, days=365.0):
        own = Authority.create(name)
        key = serialization.load_pem_private_key(own.key, None)
        subject = asked.subject if asked else ca.subject(name)
        issuer, signing = signer or (None, key)
        now = datetime.datetime.now(datetime.timezone.utc)
        built = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(issuer.subject if issuer else subject)
            .public_key(asked.public_key() if asked else key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - (datetime.timedelta(0) if self.ahead else SKEW) + self.ahead)
            .not_valid_after(now + datetime.timedelta(days=days))
            .add_extension(x509.BasicConstraints(ca=not asked, path_length=None), critical=True)
        )
        for extension in asked.extensions if asked else ():
            built = built.add_extension(extension.value, critical=False)
        return built.sign(signing, hashes.SHA256()), key

    def answer(self, csr: str, days: float) -> dict[str, object]:
        asked = x509.load_pem_x509_csr(csr.encode())
        leaf, _ = self._made("", (self.between, self._between_key), asked, days)
        return {
            "certificate_signing_request": csr,
            "certificate": pem(leaf),
            "ca": pem(self.between),
            "chain": [pem(self.root), pem(leaf), pem(self.between)],  # in no order
        }


def pem(cert: x509.Certificate) -> str:
    return cert.public_bytes(serialization.Encoding.PEM).decode()


class Cluster:
    """What Juju has of the application between hooks."""

    def __init__(self, juju, at: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self._juju = juju
        self.disks = {n: store.Store(at / str(n) / "tls", owner=None) for n in UNITS}
        self.bags: dict[int, dict[str, str]] = {n: {} for n in UNITS}
        self.asked: dict[int, dict[str, str]] = {n: {} for n in UNITS}
        self.published: dict[int, dict[str, str]] = {n: {} for n in UNITS}
        self.app: dict[str, str] = {"generation": schema.encode_generation(FOUNDED)}
        self.provider: Provider | None = None
        self.answers: dict[str, dict[str, object]] = {}  # by request
        self.days = 365.0
        self.leader = 0
        self.dead: set[int] = set()
        self.now = time.time()
        self.consumed = True
        juju.goals = {f"etcd/{n}": "active" for n in UNITS}
        monkeypatch.setattr(ca_migration.time, "time", lambda: self.now)
        monkeypatch.setattr(service, "version", lambda: (3, 5, 16))

    def hook(self, number: int, *, dies: bool = False) -> CertificateStatus:
        """One hook of a unit, which is not written down where it dies."""
        self._juju.become(number)
        others = {n: bag for n, bag in self.bags.items() if n != number}
        peer = testing.PeerRelation(
            "cluster",
            local_app_data=self.app,
            local_unit_data=self.bags[number],
            peers_data=others,
        )
        relations: list[testing.RelationBase] = [peer]
        consumer = testing.Relation("db", local_unit_data=self.published[number])
        asking = testing.Relation(
            "certificates",
            remote_app_name="vault",
            remote_app_data={"certificates": json.dumps(list(self.answers.values()))},
            local_unit_data=self.asked[number],
        )
        relations += [consumer] if self.consumed else []
        relations += [asking] if self.provider else []
        address = f"198.18.0.1{number}"
        bound = [testing.BindAddress([testing.Address(address)])]
        state = testing.State(
            leader=number == self.leader,
            relations=relations,
            secrets=[testing.Secret(cluster().to_secret(), owner="app", label="authorities")],
            networks=[
                testing.Network(name, ingress_addresses=[address], bind_addresses=bound)
                for name in ("cluster", "db")
            ],
        )
        disk = self.disks[number]
        with self._juju.hook(state) as charm:
            ours, consumers = Peers(charm), db.Db(charm)
            keyring = Keyring(
                disk,
                ours,
                certificates.Certificates(charm),
                f"etcd/{number}",
                "etcd",
                UUID,
                overlap=DAY,
                applications=consumers.related,
            )
            found = keyring.ensure()
            folder = disk.path("client")
            node = types.SimpleNamespace(
                peers=ours, admin_tls=lambda: types.SimpleNamespace(ca=folder / "ca.pem")
            )
            if consumers.related:
                bundle = operator_clients.server_ca(node).decode()
                told = db.Credentials("cert", "key", bundle, "https://a:2379", "3.5")
                consumers.publish(told, consumer.id)
            ca_migration.report_published_cas(node, consumers)
        if not dies:
            self.bags[number] = self._juju.bag(peer)
            self.app = self._juju.bag(peer, "local_app_data")
            if self.consumed:
                self.published[number] = self._juju.bag(consumer)
            if self.provider:
                self.asked[number] = self._juju.bag(asking)
        return found

    def relate(self, provider: Provider | None) -> None:
        self.provider, self.answers = provider, {}
        self.asked = {n: {} for n in UNITS}

    def sign(self) -> None:
        """The authority answers each request that it has not answered."""
        assert self.provider
        for bag in self.asked.values():
            for entry in json.loads(bag.get("certificate_signing_requests", "[]")):
                csr = entry["certificate_signing_request"]
                if csr not in self.answers:
                    self.answers[csr] = self.provider.answer(csr, self.days)

    def round(self) -> list[CertificateStatus]:
        """One hook of each; whoever believes what any unit publishes verifies all after each."""
        found: list[CertificateStatus] = []
        for number in UNITS:
            if number not in self.dead:
                found.append(self.hook(number))
                self.check()
        return found

    def check(self) -> None:
        for told in filter(None, self.published.values()):
            roots = certificate.split(told["client_ca"].encode())
            for disk in self.disks.values():
                if (shown := disk.read("server")) is not None:
                    # No intermediate is taken from the client's bundle.
                    only = b"".join(each for each in roots if is_root(each))
                    certificate.parse(shown[0], only)

    def signers(self) -> set[str]:
        facts = [disk.load("server") for disk in self.disks.values()]
        return {each.issuer for each in facts if each}

    def settle(self) -> None:
        """Everything has been told, and applications have had their minute."""
        self.round()
        self.learn()
        self.round()
        self.round()

    def learn(self) -> None:
        """Applications have had their minute."""
        self.now += migration.RELATION_DELAY + 1


def is_root(text: bytes) -> bool:
    cert = x509.load_pem_x509_certificate(text)
    return cert.subject == cert.issuer


@pytest.fixture
def units(juju, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """Three units that show certificates of the cluster's own authority."""
    made = Cluster(juju, tmp_path, monkeypatch)
    made.round()
    made.round()
    return made


def move(units: Cluster, provider: Provider | None) -> list[CertificateStatus]:
    """Relate an authority and let it answer; what the units say of it."""
    units.relate(provider)
    units.round()
    if provider:
        units.sign()
    return units.round()


def test_given_a_cluster_when_an_authority_answers_then_shown_after_all_believe_it(units):
    ours = units.signers()
    said = move(units, Provider("vault"))
    assert units.signers() == ours
    assert all(each.ready and not each.blocked for each in said)
    assert all("New server certificate is not in use yet" in each.message for each in said)
    said = units.round()
    assert "related applications get one minute" in said[-1].message
    units.settle()
    assert units.signers() == {"vault issuer"}
    assert {each.message for each in units.round()} == {""}


def test_given_an_authority_when_it_renews_its_issuer_then_shown_at_once(units):
    provider = Provider("vault")
    move(units, provider)
    units.settle()
    before = {disk.load("server").fingerprint for disk in units.disks.values()}
    provider.renew_intermediate()
    units.answers.clear()
    units.sign()
    units.round()
    after = {disk.load("server").fingerprint for disk in units.disks.values()}
    assert not before & after
    sent = units.disks[0].read("server")[0]
    assert certificate.split(sent)[1:] == [pem(provider.between).encode()]


@pytest.mark.parametrize("what", ["renews", "is related", "has a root of later"])
def test_given_an_authority_whose_clock_is_ahead_when_it_signs_then_shown_once_that_is_valid(
    units, what: str
):
    provider = Provider("vault")
    if what == "renews":
        move(units, provider)
        units.settle()
    provider.ahead = datetime.timedelta(hours=1)
    if what == "has a root of later":
        provider.renew_root()
        provider.ahead = datetime.timedelta(0)  # its clock was set right since
    units.answers.clear()
    before = {disk.load("server").fingerprint for disk in units.disks.values()}
    said = units.sign() or units.round() if what == "renews" else move(units, provider)
    units.settle()
    assert {disk.load("server").fingerprint for disk in units.disks.values()} == before
    assert all(each.ready and not each.blocked for each in said)
    assert "is not valid until" in units.round()[0].message
    units.now += 3600
    units.round()
    assert not {disk.load("server").fingerprint for disk in units.disks.values()} & before
    assert {each.message for each in units.round()} == {""}


def test_given_an_authority_when_it_renews_its_root_then_held_back_and_both_are_told(units):
    provider = Provider("vault")
    move(units, provider)
    units.settle()
    old = pem(provider.root)
    before = {disk.load("server").fingerprint for disk in units.disks.values()}
    provider.renew_root()
    units.answers.clear()
    units.sign()
    units.round()
    units.round()
    assert {disk.load("server").fingerprint for disk in units.disks.values()} == before
    for told in units.published.values():
        assert old in told["client_ca"] and pem(provider.root) in told["client_ca"]
    units.settle()
    assert not {disk.load("server").fingerprint for disk in units.disks.values()} & before
    said = units.round()
    assert "vault issuer, vault root is no longer used" in said[0].message
    assert {each.message for each in said[1:]} == {""}
    units.now += DAY + 1
    units.round()
    units.round()
    assert all(old not in told["client_ca"] for told in units.published.values())


def test_given_an_authority_when_it_is_removed_then_our_own_is_shown_at_once(units):
    ours = units.signers()
    move(units, Provider("vault"))
    units.settle()
    units.relate(None)
    units.round()
    assert units.signers() == ours


def test_given_a_move_when_the_authority_is_replaced_in_the_middle_then_the_last_one_is_shown(
    units,
):
    move(units, Provider("vault"))
    units.leader = 2
    move(units, Provider("other"))
    units.leader = 1
    units.round()
    units.settle()
    assert units.signers() == {"other issuer"}


def test_given_hooks_that_die_when_they_have_changed_the_disk_then_no_client_is_refused(units):
    units.relate(Provider("vault"))
    units.round()
    units.sign()
    for _ in range(4):
        for number in UNITS:
            units.hook(number, dies=True)
            units.check()
        units.round()
        units.learn()
    assert units.signers() == {"vault issuer"}


def test_given_a_dead_unit_when_an_authority_answers_then_the_others_name_it(units):
    units.dead.add(2)
    move(units, Provider("vault"))
    units.learn()
    units.round()
    said = units.round()
    assert "waiting for etcd/2" in said[0].message
    units.dead.clear()
    units.round()
    units.sign()
    units.settle()
    assert units.signers() == {"vault issuer"}


def test_given_a_person_with_a_client_certificate_when_an_authority_answers_then_waits_a_day(
    units,
):
    made = IssuedCertificate("ab", "me", int(units.now) - 5, int(units.now) + 90 * DAY, "etcd/1")
    units.app["handed-out"] = issued.to_text([made])
    ours = units.signers()
    move(units, Provider("vault"))
    units.round()
    units.learn()
    said = units.round()
    assert units.signers() == ours
    assert "`juju run etcd/leader finish-rotation`" in said[1].message
    units.app["state"] = json.dumps({"overlap-ended": f"{units.now:.0f}"})
    units.round()
    units.round()
    assert units.signers() == {"vault issuer"}


def test_given_a_persons_certificate_that_was_replaced_when_an_authority_answers_then_no_wait(
    units,
):
    """No member believes it since rotate-ca, so that it verifies none either."""
    made = IssuedCertificate(
        "ab", "me", int(units.now) - 5, int(units.now) + 90 * DAY, "etcd/1", "0" * 16
    )
    units.app["handed-out"] = issued.to_text([made])
    move(units, Provider("vault"))
    units.settle()
    assert units.signers() == {"vault issuer"}


def test_given_a_short_certificate_when_it_is_held_back_to_its_end_then_another_is_asked_for(
    units,
):
    made = IssuedCertificate("ab", "me", int(units.now) - 5, int(units.now) + 90 * DAY, "etcd/1")
    units.app["handed-out"] = issued.to_text([made])
    units.days = 0.5
    move(units, Provider("vault"))
    first = units.asked[0]["certificate_signing_requests"]
    units.now += 0.4 * DAY
    units.round()
    units.round()
    assert units.asked[0]["certificate_signing_requests"] != first
    units.days = 365
    units.sign()
    units.round()
    units.now += DAY
    units.round()
    units.round()
    assert units.signers() == {"vault issuer"}


def test_given_an_authority_that_is_silent_when_its_certificate_ends_then_ours_is_shown(units):
    ours = units.signers()
    units.days = 2
    move(units, Provider("vault"))
    units.settle()
    assert units.signers() == {"vault issuer"}
    units.now += 1.99 * DAY
    units.round()
    units.round()
    assert units.signers() == ours
