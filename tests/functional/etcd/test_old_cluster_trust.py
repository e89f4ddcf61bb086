"""A real old member accepts the certificates that a unit makes from the operator's secret."""

import datetime
import subprocess

import etcd_cluster
import pytest
from cryptography import x509

from etcd.admin import old_cluster
from etcd.client.api import Client
from machine.waiting import wait_until
from support.waiting import TIMEOUT
from tls import ca
from tls.ca import CA, KeyType, Pair
from tls.pem_files import TLSFiles
from unit.relations.conftest import juju  # noqa: F401
from unit.relations.takeover_unit import Unit

pytestmark = pytest.mark.slow

HOST = "127.0.0.1"


def create_ca(name: str, parent: tuple[str, CA] | None = None) -> CA:
    key, day = ca.new_key(KeyType.EC), datetime.timedelta(days=1)
    now = datetime.datetime.now(datetime.UTC)
    issuer, signer = (parent[0], parent[1].signing_key()) if parent else (name, key)
    extensions = [(x509.BasicConstraints(ca=True, path_length=None), True)]
    names, period = (ca.subject(name), ca.subject(issuer)), (now - day, now + day)
    cert = ca.build_certificate(*names, key.public_key(), period, extensions, signer)
    return CA(cert, ca.key_pem(key))


ROOT = create_ca("root")
INTERMEDIATE = create_ca("intermediate", ("root", ROOT))


def pem(pair: Pair | CA) -> str:
    return (pair.cert + pair.key).decode()


class Site:
    """One old member that trusts only the root CA, and one unit."""

    def __init__(self, etcd, cluster, unit: Unit) -> None:
        self.etcd, self.cluster, self.unit = etcd, cluster, unit
        self.url, self.peer_url = (f"https://{HOST}:{n}" for n in etcd_cluster.free_ports(2))
        self.process = None

    def issue(self, name: str, days: float = 1) -> TLSFiles:
        root, both = self.cluster.folder / "root.crt", self.cluster.folder / f"{name}.pem"
        root.write_bytes(ROOT.cert)
        both.write_text(pem(ROOT.sign(name, [HOST], days=days)))
        return TLSFiles(root, both, both)

    def start(self, *flags: str) -> None:
        argv = [self.etcd / "etcd", "--name=old", f"--initial-cluster=old={self.peer_url}", *flags]
        argv += [f"--{each}-client-urls={self.url}" for each in ("listen", "advertise")]
        argv += [f"--{each}-peer-urls={self.peer_url}" for each in ("listen", "initial-advertise")]
        for prefix, tls in (("--", self.issue("server")), ("--peer-", self.issue("peer"))):
            argv += [f"{prefix}cert-file={tls.cert}", f"{prefix}key-file={tls.key}"]
            argv += [f"{prefix}trusted-ca-file={tls.ca}", f"{prefix}client-cert-auth"]
        self.process = subprocess.Popen(argv, cwd=self.cluster.folder, env={})
        self.await_serving(self.url)

    def await_serving(self, url: str) -> None:
        """Wait until the member responds to a client that trusts only the root CA."""
        with Client([url], self.issue("client")) as client:
            assert wait_until(lambda: client.statuses()[0].status, TIMEOUT)

    def files(self, name: str) -> TLSFiles:
        return TLSFiles(*(self.unit.disk.path(name) / f"{x}.pem" for x in ("ca", "cert", "key")))

    def check(self, secret: dict[str, str]) -> str:
        """Give the unit a secret, and return what is wrong with the old member's ports."""
        assert not self.unit.ensure(secret, started=False)
        try:
            found = old_cluster.survey([self.url], self.files("client"), self.files("peer"), bool)
        except old_cluster.SurveyError as error:
            return str(error)
        return "".join([*found.client_errors.values(), *found.peer_errors.values()])

    def join(self) -> None:
        node = self.cluster.node()
        with Client([self.url], self.files("client")) as client:
            added = client.add_learner([node.peer_url])
            node.start(
                initial_cluster=etcd_cluster.initial_cluster(client, node),
                peer_tls=self.files("peer"),
                server_tls=self.files("server"),
            )
            etcd_cluster.promote(client, added.id)
        self.await_serving(node.client_url)


@pytest.fixture
def site(etcd, cluster, juju, tmp_path):  # noqa: F811
    made = Site(etcd, cluster, Unit(juju, tmp_path / "unit", HOST))
    yield made
    if made.process:
        made.process.kill()
        made.process.wait()


@pytest.mark.parametrize("with_key", [True, False], ids=["signer", "pairs"])
def test_unit_joins_with_an_intermediate_ca(site: Site, with_key: bool):
    site.start()
    pairs = {name: pem(INTERMEDIATE.sign(name, [HOST])) for name in ("peer", "server", "client")}
    secret = {"ca-key": INTERMEDIATE.key.decode()} if with_key else pairs
    assert not site.check(secret | {"ca-cert": (INTERMEDIATE.cert + ROOT.cert).decode()})
    site.join()


def test_unit_joins_members_that_allow_one_peer_name(site: Site):
    site.start("--peer-cert-allowed-cn=peer")
    advice = site.check({"ca-pem": pem(ROOT)})
    assert not site.check({"ca-pem": pem(ROOT), "peer-pem": pem(ROOT.sign("peer", [HOST]))})
    assert "--peer-cert-allowed-cn" in advice
    site.join()


@pytest.mark.parametrize("name", ["server", "peer"])
def test_expired_member_certificate_is_named(site: Site, name: str):
    site.start()
    site.issue(name, days=-0.5)  # etcd reads the file at each handshake.
    problem = site.check({"ca-pem": pem(ROOT)})
    assert "expired" in problem and "not trusted" not in problem
