"""An etcd cluster that no charm manages, with an RSA CA and files laid out as kubeadm does."""

import contextlib
import dataclasses
import json
import shlex
import subprocess
import tarfile
from typing import TYPE_CHECKING, Any

import release
from cluster_under_test import eventually

from etcd.client.api import Client
from tls.pem_files import TLSFiles

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator, Mapping

    import jubilant

KUBEADM_FIELDS = {"ca-crt": "ca.crt", "ca-key": "ca.key"}
HOME = "/opt/plain-etcd"


def add_machines(juju: jubilant.Juju, count: int) -> dict[str, str]:
    """Add machines, and map their IDs to their addresses."""
    before = set(juju.status().machines)
    juju.cli("add-machine", "-n", str(count))
    status = juju.wait(
        lambda now: all(m.juju_status.current == "started" for m in now.machines.values()),
        successes=1,
    )
    return {key: m.dns_name for key, m in status.machines.items() if key not in before}


def create_ca(folder: pathlib.Path, name: str) -> None:
    """Write `NAME.crt` and `NAME.key`."""
    _openssl(folder, name, f"etcd-{name}")


def issue(folder: pathlib.Path, name: str, ca: str, user: str, *addresses: str) -> None:
    """Write `NAME.crt` and `NAME.key`. Without addresses, only a client can use them."""
    usage = "serverAuth,clientAuth" if addresses else "clientAuth"
    extensions = ["basicConstraints=critical,CA:FALSE", f"extendedKeyUsage={usage}"]
    if addresses:
        extensions.append(f"subjectAltName=IP:127.0.0.1,IP:{',IP:'.join(addresses)}")
    added = [word for each in extensions for word in ("-addext", each)]
    _openssl(folder, name, user, "-CA", f"{ca}.crt", "-CAkey", f"{ca}.key", *added)


def _openssl(folder: pathlib.Path, name: str, common_name: str, *options: str) -> None:
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "365"]
    command += ["-keyout", f"{name}.key", "-out", f"{name}.crt", "-subj", f"/CN={common_name}"]
    subprocess.run([*command, *options], cwd=folder, check=True, capture_output=True, timeout=60)


@dataclasses.dataclass
class PlainEtcd:
    """A cluster on machines of a model, run by systemd alone.

    Attributes:
        juju: the model.
        folder: where the certificates are on the host.
        programs: the folder with the release's binaries.
        machines: the address of each member's machine, by machine ID.
        peer_ca: the name of the CA for peers. That for servers and clients is `ca`.
        flags: further flags for every member.
    """

    juju: jubilant.Juju
    folder: pathlib.Path
    programs: pathlib.Path
    machines: dict[str, str]
    peer_ca: str = "ca"
    flags: str = ""

    @classmethod
    def start(
        cls, juju: jubilant.Juju, folder: pathlib.Path, minor: str, count: int, **options: str
    ) -> PlainEtcd:
        """Start `count` members of a minor version, and wait until they have quorum."""
        programs = release.BUNDLED if minor == "bundled" else release.built(minor)
        old = cls(juju, folder, programs, add_machines(juju, count), **options)
        for name in {"ca", old.peer_ca}:
            create_ca(folder, name)
        issue(folder, "root", "ca", "root")
        issue(folder, "client", "ca", "kube-apiserver-etcd-client")
        initial = ",".join(f"cp{key}=https://{at}:2380" for key, at in old.machines.items())
        for machine, address in old.machines.items():
            old.install(machine, address)
            juju.ssh(machine, old.start_command(machine, address, initial, "new"))
        eventually(lambda: old.etcdctl("endpoint health --cluster", check=False) is not None)
        return old

    def install(self, machine: str, address: str) -> None:
        """Put etcd and a member's certificates on a machine."""
        issue(self.folder, "server", "ca", f"cp{machine}", address)
        issue(self.folder, "peer", self.peer_ca, f"cp{machine}", address)
        names = ["ca.crt", f"{self.peer_ca}.crt", "root.crt", "root.key"]
        names += [f"{name}.{part}" for name in ("server", "peer") for part in ("crt", "key")]
        with tarfile.open(self.folder / "files.tar", "w", dereference=True) as tar:
            for path in {*(self.folder / name for name in names), *self.programs.glob("etcd*")}:
                tar.add(path, path.name)
        self.juju.scp(self.folder / "files.tar", f"{machine}:files.tar")
        self.juju.ssh(machine, f"sudo mkdir -p {HOME} && sudo tar xf files.tar -C {HOME}")

    def start_command(self, machine: str, address: str, initial: str, state: str) -> str:
        """Return the command that starts a member. Like many, it also advertises loopback."""
        clients = f"https://127.0.0.1:2379,https://{address}:2379"
        return (
            f"sudo systemd-run --quiet --unit=plain-etcd --working-directory={HOME} {HOME}/etcd "
            f"--name=cp{machine} --data-dir=data --initial-cluster={initial} "
            f"--initial-cluster-state={state} --logger=zap "
            f"--listen-client-urls={clients} --advertise-client-urls={clients} "
            f"--listen-peer-urls=https://{address}:2380 "
            f"--initial-advertise-peer-urls=https://{address}:2380 "
            "--cert-file=server.crt --key-file=server.key --trusted-ca-file=ca.crt "
            "--client-cert-auth --peer-cert-file=peer.crt --peer-key-file=peer.key "
            f"--peer-trusted-ca-file={self.peer_ca}.crt --peer-client-cert-auth {self.flags}"
        )

    def etcdctl_command(self) -> str:
        """Return the start of an etcdctl command for a machine that `install` has prepared."""
        return (
            f"sudo {HOME}/etcdctl --endpoints={self.endpoints[0]} --cacert={HOME}/ca.crt "
            f"--cert={HOME}/root.crt --key={HOME}/root.key"
        )

    @property
    def endpoints(self) -> list[str]:
        """The members' client URLs."""
        return [f"https://{address}:2379" for address in self.machines.values()]

    @property
    def names(self) -> list[str]:
        """The members' names."""
        return sorted(f"cp{machine}" for machine in self.machines)

    def tls(self, name: str = "client") -> TLSFiles:
        """Return the files of a client that knows only this cluster's CA."""
        return TLSFiles(*(self.folder / each for each in ("ca.crt", f"{name}.crt", f"{name}.key")))

    @contextlib.contextmanager
    def client(self, *endpoints: str) -> Iterator[Client]:
        """Connect as root, by default to the old members."""
        with Client(endpoints or self.endpoints, self.tls("root"), timeout=20) as client:
            yield client

    def etcdctl(self, command: str, *, check: bool = True) -> str | None:
        """Run etcdctl as root on the host. Without `check`, return None if it fails."""
        tls = self.tls("root")
        argv = [self.programs / "etcdctl", f"--endpoints={self.endpoints[0]}"]
        argv += [f"--cacert={tls.ca}", f"--cert={tls.cert}", f"--key={tls.key}"]
        words = shlex.split(
            command.replace("--cluster", f"--endpoints={','.join(self.endpoints)}")
        )
        done = subprocess.run(
            [*argv, *words], capture_output=True, text=True, timeout=60, check=False, env={}
        )
        assert not (check and done.returncode), done.stderr
        return None if done.returncode else done.stdout

    def state(self) -> dict[str, Any]:
        """Return everything that a cancelled takeover must leave as it was."""
        members = json.loads(self.etcdctl("member list -w json") or "")["members"]
        return {
            "members": sorted(members, key=lambda member: member["ID"]),
            "users": self.etcdctl("user list"),
            "roles": self.etcdctl("role list"),
            "our keys": self.etcdctl("get --prefix --keys-only /etcd-charm"),
            "alarms": self.etcdctl("alarm list"),
        }

    def enable_authentication(self) -> None:
        """Turn authentication on, with full access to keys for the certificate `client`."""
        user = "kube-apiserver-etcd-client"
        for command in (
            "role add root",
            "user add root --no-password",
            "user grant-role root root",
            "role add keys",
            "role grant-permission keys readwrite '' --prefix",
            f"user add {user} --no-password",
            f"user grant-role {user} keys",
            "auth enable",
        ):
            self.etcdctl(command)

    def secret(self, fields: Mapping[str, str], line_end: str = "\n") -> dict[str, str]:
        """Return the content of a secret. `fields` maps each field to a file's name."""
        texts = {field: (self.folder / name).read_text() for field, name in fields.items()}
        return {field: text.replace("\n", line_end) for field, text in texts.items()}

    def deploy_charm(
        self, charm: pathlib.Path, units: int, content: Mapping[str, str], **options: Any
    ) -> str:
        """Deploy `etcd` to take this cluster over. Return the URI of the credentials."""
        config = {"take-over": ",".join(self.endpoints), **options.pop("config", {})}
        uri = self.juju.add_secret("old-etcd", content)
        self.juju.deploy(charm, "etcd", num_units=units, config=config, **options)
        self.juju.grant_secret(uri, "etcd")
        self.juju.config("etcd", {"take-over-credentials": uri})
        return uri
