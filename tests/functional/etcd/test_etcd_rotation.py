"""Rotating the peer CA and the client CA of a real cluster while clients use it.

The units manage certificates with the charm's code, and its planner ends each stage. A shared
record stands in for Juju.
"""

import contextlib
import subprocess
import threading
import time
from typing import TYPE_CHECKING, Any, cast

import pytest

import errors
from cluster.ca import rotation
from cluster.model import generation, rotation_record, unit_record
from cluster.model.generation import Generation
from cluster.model.rotation_record import RotationStage
from cluster.model.view import Disk, Etcd, Service, View
from etcd.client import api as client_api
from etcd.server import config as etcd_config
from etcd.server import service
from etcd.server.config import InitialClusterState
from functional.etcd import etcd_cluster
from hook.certificates import trust_state
from hook.certificates.manager import Keyring
from relations import certificates
from relations.peer import network
from support import waiting
from support.any_record import replace
from support.unit_records import make_unit
from tls import pem_files, store
from tls.ca import ClusterCAs, Usage

pytestmark = pytest.mark.slow

if TYPE_CHECKING:
    import pathlib

RECORD = Generation(1, "t", generation.Source.NEW, (), confirmed=True)
TLS_ERRORS = ("x509:", "bad certificate", "unknown certificate authority")
"""The phrases that etcd logs when it does not trust a peer or a client."""


class Juju:
    """A fake peer relation that holds only the CAs."""

    name = "etcd/0"

    def __init__(self) -> None:
        self.own = ClusterCAs.create("etcd")

    def __getattr__(self, name: str) -> Any:
        """Return a method that discards writes, and reads an empty databag."""
        values: dict[str, Any] = {
            "chains": {},
            "external_cas": {},
            "revoked": "",
            "generation": RECORD,
            "overlap": rotation_record.Overlap(),
        }
        return lambda *_: values.get(name)

    def authorities(self) -> ClusterCAs:
        return self.own

    ensure_authorities = authorities

    def authorities_fingerprint(self) -> str:
        return self.own.fingerprint

    def addresses(self) -> network.Addresses:
        names = ("127.0.0.1",)
        return network.Addresses("127.0.0.1", "127.0.0.1", "127.0.0.1", "127.0.0.1", names, names)

    def source_addresses(self) -> tuple[str, ...]:
        return ()


class NoExternalCA:
    """A fake of the `certificates` endpoint without a relation."""

    related = False
    relation_id = None

    def client_ca(self) -> bytes:
        return b""

    def response(self, *_: object) -> certificates.Response:
        return certificates.Response(certificates.RequestState.NOT_RELATED)


class Unit:
    """A member with the certificates that the charm makes for it."""

    def __init__(self, cluster: etcd_cluster.Cluster, juju: Juju, number: int) -> None:
        self.juju = juju
        self.name = f"etcd/{number}"
        self.disk = store.Store(cluster.folder / f"tls-{number}", owner=None)
        self.keyring = Keyring(
            self.disk, cast("Any", juju), cast("Any", NoExternalCA()), self.name, "etcd", "uuid"
        )
        self.run_hook()
        self.node = cluster.node()
        self.node.config = replace(
            self.node.config,
            server_tls=replace(self.files("server"), ca=self.files("gateway").ca),
            peer_tls=self.files("peer"),
            gateway_tls=self.files("gateway"),
            revoked=self.disk.path("server").with_name("revoked.crl"),
        )
        self.started_with: tuple[bytes, ...] = ()
        self.trusted_cas: tuple[str, ...] = ()

    def files(self, name: str) -> pem_files.TLSFiles:
        return etcd_config.tls_files(name, self.disk.path(name).parent)

    def run_hook(self) -> None:
        """Update the certificates on disk, as a hook does."""
        assert self.keyring.ensure().ready

    def trust(self) -> tuple[bytes, ...]:
        """Return the CA bundles that etcd loads at start-up."""
        return tuple(self.files(name).ca.read_bytes() for name in ("peer", "gateway"))

    def start(self, **options: Any) -> None:
        self.started_with = self.trust()
        self.node.start(**options)

    def report(self) -> unit_record.Unit:
        rotations = self.juju.own.rotations
        if self.started_with == self.trust():
            self.trusted_cas = trust_state.trusted_cas(self.disk, rotations)
        shows = trust_state.signing_cas(self.disk, rotations)
        return make_unit(self.name, token="t", trusted_cas=self.trusted_cas, presented_cas=shows)


class Client:
    """Writes over a new connection each time, and tries the next member after a failure."""

    def __init__(self, endpoints: list[str], tls: pem_files.TLSFiles) -> None:
        self.endpoints, self.tls = endpoints, tls
        self.done, self.failed = 0, list[str]()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Client:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(30)

    def _run(self) -> None:
        while not self._stop.wait(0.02):
            failures: list[str] = []
            for attempt in range(2 * len(self.endpoints)):
                failure = self._put(self.endpoints[(self.done + attempt) % len(self.endpoints)])
                if not failure:
                    break
                failures.append(failure)
            else:
                self.failed.append("; ".join(failures))
            self.done += 1

    def _put(self, endpoint: str) -> str:
        """Write one key, and return the error or ""."""
        try:
            with client_api.Client([endpoint], self.tls, 5) as online:
                online.put(b"key", b"value")
        except (errors.EtcdError, OSError) as error:
            return str(error) or type(error).__name__
        return ""


def credentials(folder: pathlib.Path, juju: Juju, unit: Unit) -> pem_files.TLSFiles:
    """Return the files that `generate-client-certificates` would issue now."""
    folder.mkdir()
    pair = juju.own.client.client_signer.sign("root", (), Usage.CLIENT)
    found = pem_files.TLSFiles(folder / "ca.crt", folder / "client.crt", folder / "client.key")
    for path, content in zip(
        (found.ca, found.cert, found.key),
        (unit.files("client").ca.read_bytes(), pair.cert, pair.key),
        strict=True,
    ):
        path.write_bytes(content)
    return found


def etcdctl(endpoint: str, tls: pem_files.TLSFiles) -> str:
    """Return the output of a health check with these credentials."""
    result = subprocess.run(
        [str(service.binary("etcdctl")), f"--endpoints={endpoint}", f"--cacert={tls.ca}",
         f"--cert={tls.cert}", f"--key={tls.key}", "--command-timeout=3s", "endpoint", "health"],
        capture_output=True, text=True, timeout=20, check=False,
        env={"PATH": "/usr/bin:/bin", "ETCDCTL_API": "3"},
    )  # fmt: skip
    return result.stdout + result.stderr


@pytest.fixture
def units(cluster, monkeypatch) -> list[Unit]:
    juju = Juju()
    made = [Unit(cluster, juju, number) for number in range(3)]
    initial = ",".join(f"{u.node.name}={u.node.peer_url}" for u in made)
    for unit in made:
        unit.start(initial_cluster=initial, token="t", initial=InitialClusterState.NEW)
    cluster.tls = made[0].files("client")
    cluster.await_healthy()
    monkeypatch.setattr(rotation, "RELATION_DELAY", 0.5)
    return made


def rotate(cluster: etcd_cluster.Cluster, units: list[Unit], domain: str) -> Any:
    """Run a rotation, and yield each stage before the units act on it."""
    juju = units[0].juju
    juju.own = juju.own.rotated(domain, None, "etcd", time.time())
    while record := next(iter(juju.own.rotations), None):
        yield record.stage
        for unit in units:
            unit.run_hook()
        for unit in units:
            if unit.started_with == unit.trust():
                continue
            assert record.stage in (RotationStage.TRUST, RotationStage.FORGET), (
                "members must restart only in the TRUST and FORGET stages"
            )
            unit.node.stop()
            unit.start()
            cluster.await_healthy()
        until = time.monotonic() + waiting.TIMEOUT
        while not (steps := rotation.advance(observe(cluster, units))):
            assert time.monotonic() < until, [unit.report() for unit in units]
            time.sleep(0.2)
        juju.own = juju.own.rotated(domain, steps[0].done, "etcd", time.time())
    for unit in units:
        unit.run_hook()


def observe(cluster: etcd_cluster.Cluster, units: list[Unit]) -> View:
    with contextlib.closing(cluster.client()) as online:
        members = online.observe().members
    return View(
        me="etcd/0", leader=True, now=time.time(), ready=True, dying=False, planned=3,
        units=tuple(unit.report() for unit in units), generation=RECORD, proposal=None,
        disk=Disk("t"), etcd=Etcd(Service.RUNNING, members), fresh_token="t2",
        rotations=units[0].juju.own.rotations, overlap=rotation_record.Overlap(0),
    )  # fmt: skip


def tls_errors(units: list[Unit]) -> list[str]:
    """Return the log lines in which a member rejects a certificate."""
    lines = [line for u in units for line in u.node.log.read_text(errors="replace").splitlines()]
    return [line for line in lines if any(word in line for word in TLS_ERRORS)]


def test_peer_ca_rotation_causes_no_errors(cluster, units, tmp_path):
    before = units[0].juju.own.peer.ca
    endpoints = [unit.node.client_url for unit in units]
    held = credentials(tmp_path / "held", units[0].juju, units[0])
    with Client(endpoints, held) as client:
        assert list(rotate(cluster, units, "peer")) == list(rotation_record.ORDER["peer"])
    assert client.done > 50
    assert not client.failed
    assert not tls_errors(units)
    assert all(before not in unit.files("peer").ca.read_bytes() for unit in units)


def test_old_client_certificates_work_during_ca_overlap(cluster, units, tmp_path):
    juju = units[0].juju
    endpoints = [unit.node.client_url for unit in units]
    old = credentials(tmp_path / "old", juju, units[0])
    with Client(endpoints, old) as first:
        stages = rotate(cluster, units, "client")
        for stage in stages:
            if stage is RotationStage.PRESENT:
                break  # The overlap has ended.
    assert first.done > 20
    assert not first.failed
    assert not tls_errors(units)
    for unit in units:
        unit.run_hook()  # Install the certificates from the new CA.
    new = credentials(tmp_path / "new", juju, units[0])
    with Client(endpoints, new) as second:
        assert list(stages) == [RotationStage.FORGET]
    assert second.done > 20
    assert not second.failed
    assert not tls_errors(units)
    assert all("is healthy" in etcdctl(endpoint, new) for endpoint in endpoints)
    # Every member rejects the old client certificate, even if the client trusts the new CA.
    stale = replace(old, ca=new.ca)
    assert not any("is healthy" in etcdctl(endpoint, stale) for endpoint in endpoints)
    assert tls_errors(units)
