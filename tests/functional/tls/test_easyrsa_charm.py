"""The easyrsa test charm with the real easy-rsa. Only the hook tools are fakes."""

import json
import pathlib
import ssl
import subprocess
import sys
import zipfile

import pytest

from support.charms import pack
from tls import certificate, store

HERE = pathlib.Path(__file__).parent
CHARM = HERE.parents[1] / "support" / "charms" / "easyrsa"
TOOLS = (
    "config-get",
    "is-leader",
    "juju-log",
    "relation-get",
    "relation-ids",
    "relation-list",
    "relation-set",
    "status-set",
)
NAME = "etcd-0-1a2b3c4d"
SANS = ["198.18.0.10", "2001:db8::10", "etcd-0"]

pytestmark = pytest.mark.needs("easy-rsa", "openssl")


class Easyrsa:
    """The easyrsa charm, packed and then unpacked, with fake databags."""

    def __init__(self, at: pathlib.Path):
        with zipfile.ZipFile(pack.pack(CHARM, at / "easyrsa.charm")) as archive:
            archive.extractall(at / "charm")
        (at / "charm" / "dispatch").chmod(0o755)
        (at / "tools").mkdir()
        for tool in TOOLS:
            script = at / "tools" / tool
            script.write_text(f"#!{sys.executable}\n{(HERE / 'hooktool.py').read_text()}")
            script.chmod(0o755)
        self._at = at
        self._state = at / "state.json"
        self.state = {"config": {}, "leader": True, "relations": {"client:4": {}}, "ours": {}}

    def request(self, unit: str, **bag: str) -> None:
        self.state["relations"]["client:4"][unit] = bag

    def configure(self, **options: object) -> None:
        self.state["config"] = options

    def hook(self, name: str = "client-relation-changed") -> dict[str, str]:
        self._state.write_text(json.dumps(self.state))
        subprocess.run(
            [str(self._at / "charm" / "dispatch")],
            cwd=self._at / "charm",
            env={
                "PATH": f"{self._at / 'tools'}:/usr/sbin:/usr/bin:/sbin:/bin",
                "LANG": "C.UTF-8",
                "HOOKTOOL_STATE": str(self._state),
                "EASYRSA_ROOT": str(self._at / "root"),
                "JUJU_CHARM_DIR": str(self._at / "charm"),
                "JUJU_DISPATCH_PATH": f"hooks/{name}",
            },
            check=True,
            timeout=60,
        )
        self.state = json.loads(self._state.read_text())
        return self.state["ours"].get("client:4", {})


@pytest.fixture
def easyrsa(tmp_path: pathlib.Path) -> Easyrsa:
    return Easyrsa(tmp_path)


def server(bag: dict[str, str], unit: str = "etcd_0") -> tuple[bytes, bytes, bytes]:
    return (
        certificate.strip_preamble(bag[f"{unit}.server.cert"]),
        certificate.strip_preamble(bag[f"{unit}.server.key"]),
        certificate.strip_preamble(bag["ca"]),
    )


def request_server_certificate(easyrsa: Easyrsa, sans: list[str] = SANS) -> None:
    easyrsa.request("etcd/0", unit_name="etcd_0", common_name=NAME, sans=json.dumps(sans))


def test_relation_gets_ca_and_client_certificate(easyrsa):
    bag = easyrsa.hook()
    assert set(bag) == {"ca", "client.cert", "client.key"}
    facts = certificate.parse(certificate.strip_preamble(bag["client.cert"]), bag["ca"].encode())
    assert (facts.common_name, facts.sans) == ("client", ())
    assert easyrsa.state["status"] == ["active", "Certificate authority ready"]


def test_server_certificate_is_accepted(easyrsa, tmp_path):
    request_server_certificate(easyrsa)
    bag = easyrsa.hook()
    assert not bag["etcd_0.server.cert"].startswith("-----BEGIN")
    disk = store.Store(tmp_path / "tls", owner=None)
    certificate.check_pair(*server(bag), NAME, SANS)
    disk.publish("server", *server(bag))
    facts = disk.load("server")
    assert facts is not None
    assert facts.sans == certificate.normalize_sans(SANS)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(disk.path("server") / "cert.pem", disk.path("server") / "key.pem")
    context.load_verify_locations(disk.path("server") / "ca.pem")


def test_response_is_stable_across_hooks(easyrsa):
    request_server_certificate(easyrsa)
    assert easyrsa.hook() == easyrsa.hook("update-status")


def test_reordered_sans_keep_the_certificate(easyrsa):
    request_server_certificate(easyrsa)
    before = dict(easyrsa.hook())
    request_server_certificate(easyrsa, SANS[::-1])
    assert easyrsa.hook() == before


def test_changed_sans_reissue_the_certificate(easyrsa):
    request_server_certificate(easyrsa)
    before = server(easyrsa.hook())
    request_server_certificate(easyrsa, ["198.18.0.11"])
    after = server(easyrsa.hook())
    assert before[0] != after[0]
    assert certificate.check_pair(*after, NAME, ["198.18.0.11"]).sans == ("198.18.0.11",)
    assert (easyrsa._at / "root" / "pki" / "index.txt").read_text().count("R\t") == 1


def lifetime_days(pem: str) -> int:
    start, end = certificate.validity(certificate.strip_preamble(pem))
    return round((end - start) / certificate.DAY)


@pytest.mark.slow
def test_only_new_common_name_gets_shorter_lifetime(easyrsa):
    request_server_certificate(easyrsa)
    before = easyrsa.hook()
    days = [lifetime_days(before[key]) for key in ("etcd_0.server.cert", "client.cert", "ca")]
    assert days == [825, 825, 3650]
    easyrsa.configure(**{"validity-days": 1})
    assert easyrsa.hook("config-changed") == before
    easyrsa.request("etcd/0", common_name="other", sans=json.dumps(SANS))
    assert lifetime_days(easyrsa.hook()["etcd_0.server.cert"]) == 1


@pytest.mark.slow
def test_new_csr_and_new_relation_keep_the_certificate(easyrsa):
    request_server_certificate(easyrsa)
    before = easyrsa.hook()
    units = easyrsa.state["relations"]["client:4"]
    units["etcd/0"] |= {
        "certificate_name": "renewed",
        "certificate_signing_requests": json.dumps([{"certificate_signing_request": "new"}]),
    }
    assert easyrsa.hook() == before
    easyrsa.state["relations"] = {"client:5": units}
    easyrsa.hook()
    assert easyrsa.state["ours"]["client:5"] == before


def test_interrupted_signing_is_retried(easyrsa):
    easyrsa.hook("install")
    pki = easyrsa._at / "root" / "pki"
    (pki / "reqs" / f"{NAME}.req").write_text("half")
    (pki / "private" / f"{NAME}.key").write_text("half")
    request_server_certificate(easyrsa)
    assert certificate.check_pair(*server(easyrsa.hook()), NAME, SANS)


def test_batch_requests_are_all_signed(easyrsa):
    easyrsa.request(
        "k8s/3",
        cert_requests=json.dumps({"a.example": {"sans": ["a.example"]}}),
        client_cert_requests=json.dumps({"reader": {"sans": ["ignored"]}}),
    )
    bag = easyrsa.hook()
    servers = json.loads(bag["k8s_3.processed_requests"])
    clients = json.loads(bag["k8s_3.processed_client_requests"])
    ca = bag["ca"].encode()
    issued = servers["a.example"]
    pair = certificate.strip_preamble(issued["cert"]), certificate.strip_preamble(issued["key"])
    assert certificate.check_pair(*pair, ca, "a.example", ["a.example"])
    assert certificate.parse(certificate.strip_preamble(clients["reader"]["cert"]), ca).sans == ()


def test_name_with_slash_is_ignored(easyrsa):
    easyrsa.request("etcd/0", unit_name="etcd_0", common_name="../../etc", sans="[]")
    assert "etcd_0.server.cert" not in easyrsa.hook()


def test_non_leader_signs_nothing(easyrsa):
    easyrsa.state["leader"] = False
    request_server_certificate(easyrsa)
    assert easyrsa.hook() == {}
    assert easyrsa.state["status"][0] == "waiting"


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ("wrong-name", f"the certificate is for 'not-{NAME}', not for '{NAME}'"),
        ("wrong-key", "the private key does not belong to the certificate"),
        ("wrong-ca", "the certificate is not signed by the CA that came with"),
    ],
)
@pytest.mark.slow
def test_certificate_issued_with_injected_fault_is_rejected(easyrsa, fault, message):
    request_server_certificate(easyrsa)
    valid = server(easyrsa.hook())
    certificate.check_pair(*valid, NAME, SANS)
    easyrsa.configure(fault=fault)
    with pytest.raises(certificate.CertificateError, match=message):
        certificate.check_pair(*server(easyrsa.hook("config-changed")), NAME, SANS)
    easyrsa.configure()
    assert server(easyrsa.hook("config-changed")) == valid


def test_injected_garbage_fault_publishes_no_usable_certificate(easyrsa):
    request_server_certificate(easyrsa)
    easyrsa.configure(fault="garbage")
    cert, key, ca = server(easyrsa.hook())
    assert (cert, key) == (b"", b"")
    assert certificate.split(ca)


def test_unknown_fault_option_blocks_the_unit(easyrsa):
    easyrsa.configure(fault="nonsense")
    easyrsa.hook("config-changed")
    assert easyrsa.state["status"][0] == "blocked"


def test_packing_is_reproducible(tmp_path):
    first = pack.pack(CHARM, tmp_path / "a.charm").read_bytes()
    assert first == pack.pack(CHARM, tmp_path / "b.charm").read_bytes()
