"""A cluster that is bootstrapped by hand on the charm's machines, as a baseline."""

import contextlib
import dataclasses
import pathlib
import subprocess
import tempfile
from typing import TYPE_CHECKING

from benchmarks.support import deployment, process_usage
from benchmarks.support.figures import stopwatch
from etcd.client.api import Client
from tls import pem_files

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster_under_test import Cluster

SERVICE = "etcd-manual"
_CLIENT_PORT, _PEER_PORT = 12379, 12380
_BINARIES = "/usr/local/lib/etcd-manual"  # a link to the folder of the release
_DATA = "/var/lib/etcd-manual"


@dataclasses.dataclass
class ManualCluster:
    """A plain etcd cluster with one member on the machine of each unit.

    Attributes:
        cluster: the deployed application whose machines it shares.
        folder: the directory on the host with the CA and the certificates.
        addresses: the address of each unit.
        flags: further flags for etcd.
        seconds: how long the bootstrap took.
    """

    cluster: Cluster
    folder: pathlib.Path
    addresses: dict[str, str]
    flags: str = ""
    seconds: float = 0.0

    @property
    def endpoints(self) -> list[str]:
        """The members' client URLs."""
        return [f"https://{address}:{_CLIENT_PORT}" for address in self.addresses.values()]

    @property
    def tls(self) -> pem_files.TLSFiles:
        """A client certificate that every member trusts."""
        name = next(iter(self.addresses)).replace("/", "-")
        return pem_files.TLSFiles(
            self.folder / "ca.crt", self.folder / f"{name}.crt", self.folder / f"{name}.key"
        )

    def client(self) -> Client:
        """Return a client for all members."""
        return Client(self.endpoints, self.tls, timeout=5)

    def leader(self) -> str:
        """Return the unit on whose machine the raft leader runs."""
        with self.client() as client:
            names = {member.id: member.name for member in client.members().members}
            return names[client.leader() or 0].replace("-", "/")

    def move_leader(self, unit: str) -> None:
        """Transfer raft leadership to the member on a unit's machine."""
        with self.client() as client:
            ids = {member.name: member.id for member in client.members().members}
        leader = self.leader()
        etcdctl = _etcdctl(leader, [f"https://{self.addresses[leader]}:{_CLIENT_PORT}"])
        self.cluster.shell(leader, f"{etcdctl} move-leader {ids[unit.replace('/', '-')]:x}")

    def switch_release(self, unit: str, folder: str) -> None:
        """Restart a member with the binaries in `folder`, and wait until all are healthy."""
        self.cluster.shell(unit, f"ln -sfn {folder} {_BINARIES} && systemctl restart {SERVICE}")
        self.await_healthy()

    def start_member(self, unit: str) -> None:
        """Copy a member's certificates and start it, without waiting for it."""
        name, address = unit.replace("/", "-"), self.addresses[unit]
        for file in ("ca.crt", f"{name}.crt", f"{name}.key"):
            self.cluster.juju.scp(f"{self.folder}/{file}", f"{unit}:/tmp/{file}")
        initial = ",".join(
            f"{u.replace('/', '-')}=https://{a}:{_PEER_PORT}" for u, a in self.addresses.items()
        )
        tls = " ".join(
            f"--{kind}cert-file=/tmp/{name}.crt --{kind}key-file=/tmp/{name}.key "
            f"--{kind}trusted-ca-file=/tmp/ca.crt --{kind}client-cert-auth"
            for kind in ("", "peer-")
        )
        client_url, peer_url = (f"https://{address}:{p}" for p in (_CLIENT_PORT, _PEER_PORT))
        self.cluster.shell(
            unit,
            f"systemd-run --quiet --unit={SERVICE} --service-type=notify --no-block "
            "--property=Restart=always --property=RestartSec=3 "
            f"{_BINARIES}/etcd --name={name} --data-dir={_DATA} {tls} --initial-cluster={initial} "
            f"--listen-client-urls={client_url} --advertise-client-urls={client_url} "
            f"--listen-peer-urls={peer_url} --initial-advertise-peer-urls={peer_url} "
            f"{self.flags}",
        )

    def await_healthy(self) -> None:
        """Wait until `etcdctl endpoint health` succeeds for all members."""
        unit = next(iter(self.addresses))
        health = f"{_etcdctl(unit, self.endpoints)} --command-timeout=2s endpoint health"
        self.cluster.shell(
            unit, f"for i in $(seq 100); do {health} && exit; sleep 0.1; done; exit 1"
        )


@contextlib.contextmanager
def bootstrap(
    cluster: Cluster, release: str = "/usr/local/lib/etcd", flags: str = ""
) -> Iterator[ManualCluster]:
    """Create certificates, start the members and yield the healthy cluster. Remove it afterwards.

    Args:
        cluster: the application whose machines to use.
        release: the folder on those machines that holds the etcd binary.
        flags: further flags for etcd.
    """
    units = list(cluster.units())
    cluster.everywhere(f"ln -sfn {release} {_BINARIES}")
    with tempfile.TemporaryDirectory() as name:
        addresses = {unit: cluster.address(unit) for unit in units}
        manual = ManualCluster(cluster, pathlib.Path(name), addresses, flags)
        with stopwatch() as seconds:
            _create_certificates(manual.folder, manual.addresses)
            deployment.in_parallel(manual.start_member, units)
            manual.await_healthy()
            manual.seconds = seconds()
        try:
            yield manual
        finally:
            remove = f"systemctl stop {SERVICE}; rm -rf {_DATA} {_BINARIES}"
            deployment.in_parallel(lambda unit: cluster.shell(unit, remove), units)


def find_members() -> list[int]:
    """Return the process IDs of the members, as the host sees them."""
    return process_usage.find_etcd(f"--data-dir={_DATA}".encode())


def _etcdctl(unit: str, endpoints: list[str]) -> str:
    """Return the start of an etcdctl command that runs on a unit's machine."""
    name = unit.replace("/", "-")
    return (
        f"ETCDCTL_API=3 etcdctl --cacert=/tmp/ca.crt --cert=/tmp/{name}.crt "
        f"--key=/tmp/{name}.key --endpoints={','.join(endpoints)}"
    )


def _create_certificates(folder: pathlib.Path, addresses: dict[str, str]) -> None:
    """Create a CA and a certificate for each member with openssl, as an operator would."""

    def openssl(*arguments: str) -> None:
        subprocess.run(
            ["openssl", *arguments], check=True, capture_output=True, cwd=folder, timeout=60
        )

    ec = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
    openssl("req", "-x509", *ec, "-subj", "/CN=manual", "-keyout", "ca.key", "-out", "ca.crt")
    for unit, address in addresses.items():
        name = unit.replace("/", "-")
        (folder / "ext").write_text(
            f"subjectAltName=IP:{address}\nextendedKeyUsage=serverAuth,clientAuth\n"
        )
        openssl(
            "req", *ec, "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.csr"
        )
        openssl(
            "x509", "-req", "-in", f"{name}.csr", "-CA", "ca.crt", "-CAkey", "ca.key",
            "-CAcreateserial", "-extfile", "ext", "-out", f"{name}.crt",
        )  # fmt: skip
