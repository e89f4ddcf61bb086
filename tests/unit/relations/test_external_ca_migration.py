"""Three units with real certificates, while the CA of their server certificates changes."""

from __future__ import annotations

import datetime
import functools
import json
import pathlib
import re
import time
import types

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from ops import testing

from cluster.ca import migration
from cluster.model import generation
from cluster.model.generation import Generation
from cluster.model.mode import Mode
from etcd.server import service
from hook.certificates import ca_migration, operator_clients
from hook.certificates.manager import CertificateStatus, Keyring
from relations import certificates, db
from relations.peer import schema
from relations.peer.relation import Peers
from tls import ca, certificate, issued, store
from tls.ca import CA, ClusterCAs
from tls.issued import IssuedCertificate

UUID = "1a2b3c4d-0000-4000-8000-000000000000"
UNITS = (0, 1, 2)
GENERATION = Generation(1, "first", generation.Source.NEW, ())
DAY = 86400
SKEW = datetime.timedelta(days=1)


@functools.cache
def cluster_cas() -> ClusterCAs:
    return ClusterCAs.create("etcd")


class Provider:
    """An external CA that signs requests with an intermediate certificate."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.clock_offset = datetime.timedelta(0)
        self.renew_root()

    def renew_root(self) -> None:
        """Switch to a new root, and so also to a new intermediate."""
        self.root, self._key = self._issue(f"{self.name} root", None)
        self.renew_intermediate()

    def renew_intermediate(self) -> None:
        """Switch to a new intermediate under the same root."""
        self.intermediate, self._intermediate_key = self._issue(
            f"{self.name} issuer", (self.root, self._key)
        )

    def _issue(self, name, signer, request=None, days=365.0):
        own = CA.create(name)
        key = serialization.load_pem_private_key(own.key, None)
        subject = request.subject if request else ca.subject(name)
        issuer, signing = signer or (None, key)
        now = datetime.datetime.now(datetime.UTC)
        built = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(issuer.subject if issuer else subject)
            .public_key(request.public_key() if request else key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(
                now - (datetime.timedelta(0) if self.clock_offset else SKEW) + self.clock_offset
            )
            .not_valid_after(now + datetime.timedelta(days=days))
            .add_extension(x509.BasicConstraints(ca=not request, path_length=None), critical=True)
        )
        for extension in request.extensions if request else ():
            built = built.add_extension(extension.value, critical=False)
        return built.sign(signing, hashes.SHA256()), key

    def respond(self, csr: str, days: float) -> dict[str, object]:
        request = x509.load_pem_x509_csr(csr.encode())
        leaf, _ = self._issue("", (self.intermediate, self._intermediate_key), request, days)
        return {
            "certificate_signing_request": csr,
            "certificate": pem(leaf),
            "ca": pem(self.intermediate),
            "chain": [pem(self.root), pem(leaf), pem(self.intermediate)],  # deliberately unordered
        }


def pem(cert: x509.Certificate) -> str:
    return cert.public_bytes(serialization.Encoding.PEM).decode()


class Cluster:
    """The application's state in Juju, kept between hooks."""

    def __init__(self, juju, at: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self._juju = juju
        self.disks = {n: store.Store(at / str(n) / "tls", owner=None) for n in UNITS}
        self.bags: dict[int, dict[str, str]] = {n: {} for n in UNITS}
        self.requests: dict[int, dict[str, str]] = {n: {} for n in UNITS}
        self.published: dict[int, dict[str, str]] = {n: {} for n in UNITS}
        self.app: dict[str, str] = {"generation": schema.encode_generation(GENERATION)}
        self.provider: Provider | None = None
        self.responses: dict[str, dict[str, object]] = {}  # by request
        self.days = 365.0
        self.leader = 0
        self.dead: set[int] = set()
        self.now = time.time()
        self.has_client = True
        self.trust_clients = False
        self.relation_id = 1_000_000
        juju.goals = {f"etcd/{n}": "active" for n in UNITS}
        monkeypatch.setattr(ca_migration.time, "time", lambda: self.now)
        monkeypatch.setattr(service, "version", lambda: (3, 5, 16))

    def hook(self, number: int, *, dies: bool = False) -> CertificateStatus:
        """Run one hook on a unit. If the hook `dies`, its databag writes are discarded."""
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
        ca_relation = testing.Relation(
            "certificates",
            id=self.relation_id,
            remote_app_name="vault",
            remote_app_data={"certificates": json.dumps(list(self.responses.values()))},
            local_unit_data=self.requests[number],
        )
        relations += [consumer] if self.has_client else []
        relations += [ca_relation] if self.provider else []
        address = f"198.18.0.1{number}"
        bound = [testing.BindAddress([testing.Address(address)])]
        state = testing.State(
            leader=number == self.leader,
            relations=relations,
            secrets=[testing.Secret(cluster_cas().to_secret(), owner="app", label="authorities")],
            networks=[
                testing.Network(name, ingress_addresses=[address], bind_addresses=bound)
                for name in ("cluster", "db")
            ],
        )
        disk = self.disks[number]
        with self._juju.hook(state) as charm:
            own, consumers = Peers(charm), db.Db(charm)
            keyring = Keyring(
                disk,
                own,
                certificates.Certificates(charm),
                f"etcd/{number}",
                "etcd",
                UUID,
                trust_clients=self.trust_clients,
                overlap=DAY,
                applications=consumers.related,
            )
            found = keyring.ensure()
            folder = disk.path("client")
            node = types.SimpleNamespace(
                peers=own,
                mode=Mode(),
                admin_tls=lambda: types.SimpleNamespace(ca=folder / "ca.pem"),
            )
            if consumers.related:
                bundle = operator_clients.server_ca(node).decode()
                databag = db.Credentials("cert", "key", bundle, "https://a:2379", "3.5")
                consumers.publish(databag, consumer.id)
            ca_migration.report_published_cas(node, consumers)
        if not dies:
            self.bags[number] = self._juju.bag(peer)
            self.app = self._juju.bag(peer, "local_app_data")
            if self.has_client:
                self.published[number] = self._juju.bag(consumer)
            if self.provider:
                self.requests[number] = self._juju.bag(ca_relation)
        return found

    def relate(self, provider: Provider | None) -> None:
        self.provider, self.responses = provider, {}
        self.relation_id += 1
        self.requests = {n: {} for n in UNITS}

    def sign(self) -> None:
        """Let the CA sign every request that it has not signed yet."""
        assert self.provider
        for bag in self.requests.values():
            for entry in json.loads(bag.get("certificate_signing_requests", "[]")):
                csr = entry["certificate_signing_request"]
                if csr not in self.responses:
                    self.responses[csr] = self.provider.respond(csr, self.days)

    def round(self) -> list[CertificateStatus]:
        """Run one hook on each live unit. After each, check that clients can verify all units."""
        found: list[CertificateStatus] = []
        for number in UNITS:
            if number not in self.dead:
                found.append(self.hook(number))
                self.check()
        return found

    def check(self) -> None:
        for databag in filter(None, self.published.values()):
            roots = certificate.split(databag["client_ca"].encode())
            for disk in self.disks.values():
                if (served := disk.read("server")) is not None:
                    # Use only the roots, so that the server must present its intermediates.
                    root_bundle = b"".join(each for each in roots if is_root(each))
                    certificate.parse(served[0], root_bundle)

    def signers(self) -> set[str]:
        facts = [disk.load("server") for disk in self.disks.values()]
        return {each.issuer for each in facts if each}

    def settle(self) -> None:
        """Run hooks and advance the clock until a migration has had time to finish."""
        self.round()
        self.wait_for_clients()
        self.round()
        self.round()

    def wait_for_clients(self) -> None:
        """Advance the clock past the time that applications get to load a new CA."""
        self.now += migration.RELATION_DELAY + 1


def is_root(text: bytes) -> bool:
    cert = x509.load_pem_x509_certificate(text)
    return cert.subject == cert.issuer


@pytest.fixture
def units(juju, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """Return three units whose server certificates come from the cluster's own CA."""
    created = Cluster(juju, tmp_path, monkeypatch)
    created.round()
    created.round()
    return created


def migrate(units: Cluster, provider: Provider | None) -> list[CertificateStatus]:
    """Relate a CA and let it sign. Return the status of each unit."""
    units.relate(provider)
    units.round()
    if provider:
        units.sign()
    return units.round()


def test_new_ca_is_used_only_once_trusted(units):
    own = units.signers()
    statuses = migrate(units, Provider("vault"))
    assert units.signers() == own
    assert all(each.ready and not each.blocked for each in statuses)
    assert all("New server certificate is not in use yet" in each.message for each in statuses)
    statuses = units.round()
    assert "related applications get one minute" in statuses[-1].message
    units.settle()
    assert units.signers() == {"vault issuer"}
    assert {each.message for each in units.round()} == {""}


def test_new_intermediate_is_used_at_once(units):
    provider = Provider("vault")
    migrate(units, provider)
    units.settle()
    before = {disk.load("server").fingerprint for disk in units.disks.values()}
    provider.renew_intermediate()
    units.responses.clear()
    units.sign()
    units.round()
    after = {disk.load("server").fingerprint for disk in units.disks.values()}
    assert not before & after
    sent = units.disks[0].read("server")[0]
    assert certificate.split(sent)[1:] == [pem(provider.intermediate).encode()]


@pytest.mark.parametrize("what", ["renews", "is related", "has a future root"])
@pytest.mark.slow
def test_future_certificate_is_used_once_valid(units, what: str):
    provider = Provider("vault")
    if what == "renews":
        migrate(units, provider)
        units.settle()
    provider.clock_offset = datetime.timedelta(hours=1)
    if what == "has a future root":
        provider.renew_root()
        provider.clock_offset = datetime.timedelta(0)  # The CA's clock has since been corrected.
    units.responses.clear()
    before = {disk.load("server").fingerprint for disk in units.disks.values()}
    statuses = units.sign() or units.round() if what == "renews" else migrate(units, provider)
    units.settle()
    assert {disk.load("server").fingerprint for disk in units.disks.values()} == before
    assert all(each.ready and not each.blocked for each in statuses)
    assert re.search(r"is not valid until [-0-9: ]+ UTC\. ", units.round()[0].message)
    units.now += 3600
    units.round()
    assert not {disk.load("server").fingerprint for disk in units.disks.values()} & before
    assert {each.message for each in units.round()} == {""}


def test_new_root_is_published_before_use(units):
    provider = Provider("vault")
    migrate(units, provider)
    units.settle()
    old = pem(provider.root)
    before = {disk.load("server").fingerprint for disk in units.disks.values()}
    provider.renew_root()
    units.responses.clear()
    units.sign()
    units.round()
    units.round()
    assert {disk.load("server").fingerprint for disk in units.disks.values()} == before
    for databag in units.published.values():
        assert old in databag["client_ca"] and pem(provider.root) in databag["client_ca"]
    units.settle()
    assert not {disk.load("server").fingerprint for disk in units.disks.values()} & before
    statuses = units.round()
    assert "vault issuer, vault root is no longer used" in statuses[0].message
    assert {each.message for each in statuses[1:]} == {""}
    units.now += DAY + 1
    units.round()
    units.round()
    assert all(old not in databag["client_ca"] for databag in units.published.values())


def test_removing_external_ca_falls_back_to_cluster_ca_at_once(units):
    own = units.signers()
    migrate(units, Provider("vault"))
    units.settle()
    units.relate(None)
    units.round()
    assert units.signers() == own


def test_migration_uses_latest_ca_if_ca_is_replaced_midway(units):
    migrate(units, Provider("vault"))
    units.leader = 2
    migrate(units, Provider("other"))
    units.leader = 1
    units.round()
    units.settle()
    assert units.signers() == {"other issuer"}


def test_killed_hooks_never_break_verification(units):
    units.relate(Provider("vault"))
    units.round()
    units.sign()
    for _ in range(4):
        for number in UNITS:
            units.hook(number, dies=True)
            units.check()
        units.round()
        units.wait_for_clients()
    assert units.signers() == {"vault issuer"}


def test_migration_waits_for_a_dead_unit(units):
    units.dead.add(2)
    migrate(units, Provider("vault"))
    units.wait_for_clients()
    units.round()
    statuses = units.round()
    assert "waiting for etcd/2" in statuses[0].message
    units.dead.clear()
    units.round()
    units.sign()
    units.settle()
    assert units.signers() == {"vault issuer"}


def test_operator_certificate_delays_migration(units):
    issued_cert = IssuedCertificate(
        "ab", "me", int(units.now) - 5, int(units.now) + 90 * DAY, "etcd/1"
    )
    units.app["handed-out"] = issued.to_text([issued_cert])
    own = units.signers()
    migrate(units, Provider("vault"))
    units.round()
    units.wait_for_clients()
    statuses = units.round()
    assert units.signers() == own
    assert "`juju run etcd/leader finish-rotation`" in statuses[1].message
    units.app["state"] = json.dumps({"overlap-ended": f"{units.now:.0f}"})
    units.round()
    units.round()
    assert units.signers() == {"vault issuer"}


def test_untrusted_operator_cert_causes_no_delay(units):
    """Members have rejected this certificate since `rotate-ca`, so its holder needs no time."""
    issued_cert = IssuedCertificate(
        "ab", "me", int(units.now) - 5, int(units.now) + 90 * DAY, "etcd/1", "0" * 16
    )
    units.app["handed-out"] = issued.to_text([issued_cert])
    migrate(units, Provider("vault"))
    units.settle()
    assert units.signers() == {"vault issuer"}


def test_signed_but_not_yet_served_certificate_is_renewed_when_due(units):
    issued_cert = IssuedCertificate(
        "ab", "me", int(units.now) - 5, int(units.now) + 90 * DAY, "etcd/1"
    )
    units.app["handed-out"] = issued.to_text([issued_cert])
    units.days = 0.5
    migrate(units, Provider("vault"))
    first = units.requests[0]["certificate_signing_requests"]
    units.now += 0.4 * DAY
    units.round()
    units.round()
    assert units.requests[0]["certificate_signing_requests"] != first
    units.days = 365
    units.sign()
    units.round()
    units.now += DAY
    units.round()
    units.round()
    assert units.signers() == {"vault issuer"}


def test_unrenewed_certificate_falls_back_to_cluster_ca(units):
    own = units.signers()
    units.days = 2
    migrate(units, Provider("vault"))
    units.settle()
    assert units.signers() == {"vault issuer"}
    units.now += 1.99 * DAY
    units.round()
    units.round()
    assert units.signers() == own


def accepts_clients(units: Cluster, root: x509.Certificate) -> set[bool]:
    """Return, over all units, whether etcd's next start accepts this CA's clients."""
    return {pem(root).encode() in disk.read("gateway")[2] for disk in units.disks.values()}


def trusted_provider(units: Cluster) -> Provider:
    units.trust_clients, provider = True, Provider("old")
    migrate(units, provider)
    units.settle()
    assert accepts_clients(units, provider.root) == {True}
    return provider


def forget_relations(units: Cluster) -> None:
    """Rewrite the record of external CAs as a leader of release 1.0 does."""
    (key,) = (key for key, text in units.app.items() if "learnt" in text)
    units.app[key], count = re.subn(r', *\\*"relation\\*": *\d+', "", units.app[key])
    assert count


@pytest.mark.parametrize(
    "removal",
    [
        "seen",
        pytest.param("unseen", marks=pytest.mark.slow),
        pytest.param("seen by release 1.0", marks=pytest.mark.slow),
    ],
)
def test_removed_ca_is_not_trusted_for_clients_again(units, removal):
    old, new = trusted_provider(units), Provider("new")
    if removal != "unseen":
        migrate(units, None)
    if removal == "seen by release 1.0":
        forget_relations(units)
    units.leader = 2  # The other units act before the leader has updated its record.
    units.relate(new)
    for step in (units.round, units.sign, units.round, units.settle):
        step()
        assert accepts_clients(units, old.root) == {False}
    assert accepts_clients(units, new.root) == {True}


@pytest.mark.slow
@pytest.mark.parametrize("refreshed", [False, True])
def test_earlier_root_of_provider_signs_clients_until_overlap_ends(units, refreshed):
    provider = trusted_provider(units)
    earlier = provider.root
    if refreshed:
        forget_relations(units)
    provider.renew_root()
    units.responses = {}
    for step in (units.sign, units.round, units.settle):
        step()
        assert accepts_clients(units, earlier) == {True}
    units.now += DAY + 1
    units.round()
    assert accepts_clients(units, earlier) == {False}


def test_leader_announces_unused_ca_in_the_hook_that_stops_using_it(units):
    """A single unit gets no later hook."""
    trusted_provider(units)
    units.leader = 2
    units.relate(None)
    assert "is no longer used" in units.round()[2].message


@pytest.mark.parametrize("ca_removed", [True, False], ids=["unused CA", "pending request"])
def test_leaving_unit_gives_no_advice_on_certificates(units, juju, ca_removed):
    if ca_removed:
        trusted_provider(units)
    units.relate(None if ca_removed else Provider("one"))
    units.round()
    assert units.hook(0).message
    juju.goals["etcd/0"] = "dying"
    assert units.hook(0) == CertificateStatus(True)
