"""Run a temporary etcd on loopback, with its own short-lived TLS certificate.

It is used to verify backups, to read a stopped member's data, and to dry-run a release.
"""

from __future__ import annotations

import contextlib
import os
import pathlib
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Generator
from typing import Any

import msgspec
from msgspec import structs

import errors
from etcd.client.api import Client
from etcd.server import config as etcd_config
from etcd.server import exit_reason, service
from etcd.server.exit_reason import FailureKind
from machine import files, processes
from tls import pem_files
from tls.ca import CA

_POLL = 0.1  # seconds between health checks during start-up
_STOP_TIMEOUT = 30  # seconds to wait for an exit before killing the process
_EXIT_TIMEOUT = 1  # seconds that a crashing etcd may take to exit after a request failed
_RESERVE_TIMEOUT = 1  # seconds for the connection that reserves a port
_ANY_PORT = ("127.0.0.1", 0)
_MACHINE_FAULTS = (
    FailureKind.DISK_FULL, FailureKind.MEMORY, FailureKind.ADDRESS
)  # fmt: skip
_RESOURCE_ERROR = re.compile(
    r"no space left on device|[Dd]isk quota exceeded|out of memory|cannot allocate memory|"
    r"too many open files|resource temporarily unavailable"
)


class TemporaryEtcdError(errors.EtcdError):
    """The temporary etcd exited. The message gives the cause.

    Attributes:
        machine: True if the machine lacked disk space, memory or ports, so the data is not at
            fault.
    """

    def __init__(self, message: str, machine: bool = False) -> None:
        super().__init__(message)
        self.machine = machine


class TemporaryMember(msgspec.Struct, frozen=True):
    """A running temporary etcd."""

    config: etcd_config.EtcdConfig
    process: subprocess.Popen[bytes]
    log: pathlib.Path

    @property
    def endpoint(self) -> str:
        """The client URL."""
        return self.config.advertise_client_urls[0]

    def client(self, timeout: float = 5.0) -> Client:
        """Return a new client for this member. The caller must close it."""
        return Client([self.endpoint], self.config.server_tls, timeout=timeout)

    def await_healthy(
        self, client: Client, check: Callable[[], object], *, allow_corrupt: bool = False
    ) -> None:
        """Wait until the member passes a health check.

        `check` is called before each attempt, and can raise an exception to end the wait.
        `allow_corrupt` accepts a CORRUPT alarm, which etcd reports only when it has caught up.

        Raises:
            TemporaryEtcdError: etcd exited.
        """
        while True:
            check()
            if self.process.poll() is not None:
                raise self._failure()
            try:
                client.health()
            except errors.EtcdError as error:
                if allow_corrupt and isinstance(error, errors.CorruptError):
                    return
                time.sleep(_POLL)
            else:
                return

    def raise_if_exited(self, error: errors.UnfinishedError) -> None:
        """After a failed request, raise `TemporaryEtcdError` if etcd has exited or is exiting."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(_EXIT_TIMEOUT)
            raise self._failure() from error

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        """Signal etcd and wait for it to exit; kill it if that takes too long."""
        stop_process(self.process, how)

    def _failure(self) -> TemporaryEtcdError:
        code = self.process.returncode
        found = exit_reason.parse_failure(
            exit_reason.split_lines(self.log.read_text(errors="replace"))
        )
        message = found.message if found else f"etcd exited with code {code}"
        machine = found is not None and found.kind in _MACHINE_FAULTS
        return TemporaryEtcdError(
            message, machine or code == -signal.SIGKILL or is_resource_error(message)
        )


def stop_process(process: subprocess.Popen[bytes], how: signal.Signals = signal.SIGTERM) -> None:
    """Signal a process and wait for it to exit; kill it if that takes too long."""
    process.send_signal(how)
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(_STOP_TIMEOUT)
    process.kill()
    process.wait()


def is_resource_error(output: str) -> bool:
    """Return whether a program's output shows a lack of disk space, memory or other resources."""
    return bool(_RESOURCE_ERROR.search(output))


def make_config(
    name: str,
    folder: pathlib.Path,
    tls: pem_files.TLSFiles | None = None,
    urls: tuple[str, str] | None = None,
    **options: Any,
) -> etcd_config.EtcdConfig:
    """Return a configuration for `start`, with the data in `folder/data`.

    `folder` must exist, and be for this member alone. `tls` serves both clients and peers, and is
    by default created in `folder`. `urls` are the client URL and the peer URL, by default on two
    free loopback ports. `options` are other fields of `EtcdConfig`.
    """
    client_url, peer_url = urls or (etcd_config.url("127.0.0.1", port) for port in free_ports(2))
    tls = tls or create_certificate(folder)
    values: dict[str, Any] = {"quota_bytes": 64 * etcd_config.GiB, "log_level": "warn"}
    values |= {"gateway": False, **options}
    return etcd_config.EtcdConfig(
        name=name,
        data_dir=folder / "data",
        version=service.version(),
        listen_client_urls=(client_url,),
        advertise_client_urls=(client_url,),
        listen_peer_urls=(peer_url,),
        advertise_peer_urls=(peer_url,),
        server_tls=tls,
        peer_tls=tls,
        **values,
    )


def on_loopback(config: etcd_config.EtcdConfig, folder: pathlib.Path) -> etcd_config.EtcdConfig:
    """Return a member's configuration with free loopback ports, and the data in `folder/data`."""
    client_url, peer_url = (etcd_config.url("127.0.0.1", port) for port in free_ports(2))
    return structs.replace(
        config,
        data_dir=folder / "data",
        listen_client_urls=(client_url,),
        advertise_client_urls=(client_url,),
        listen_peer_urls=(peer_url,),
        advertise_peer_urls=(peer_url,),
        listen_http_urls=(),
        metrics_urls=(),
        compare=False,
    )


def start(
    config: etcd_config.EtcdConfig,
    *,
    force_new_cluster: bool = False,
    memory: int | None = None,
    folder: int | None = None,
    program: pathlib.Path | None = None,
) -> TemporaryMember:
    """Start etcd on `config.data_dir`, and write its configuration and log next to that directory.

    For untrusted data, pass `folder`, a descriptor of the parent of `config.data_dir`. etcd then
    runs as an unprivileged user, and reaches its files through this descriptor. That user must be
    able to read the certificate and its key. The log is kept outside the folder, because the user
    can write there, and could replace it with a symbolic link.

    `force_new_cluster` starts a one-member cluster, whatever members the data lists. `memory` is a
    soft limit in bytes. The default `program` is the installed `etcd`.
    """
    directory = config.data_dir.parent
    alias = directory.absolute() if folder is None else pathlib.Path(f"/proc/self/fd/{folder}")
    configuration = directory / "etcd.conf.yaml"
    log = (directory if folder is None else directory.parent) / "log"
    files.write(
        configuration,
        etcd_config.render(_rebase_paths(config, directory, alias), force_new_cluster),
    )
    program = program or service.binary("etcd")
    command = [str(program), "--config-file", str(alias / configuration.name)]
    if folder is not None:
        # Make the OOM killer choose the temporary etcd first. The new process has to set its own
        # score, so a shell does that and then executes etcd.
        script = 'echo 1000 >/proc/self/oom_score_adj; exec "$@"'
        command = ["/bin/sh", "-c", script, "sh", *command]
    environment = service.environment()
    if memory is not None:
        environment["GOMEMLIMIT"] = f"{memory >> 20}MiB"
    with log.open("ab") as output:
        process = processes.start(
            command,
            stdout=output.fileno(),
            stderr=processes.STDOUT,
            environment=environment,
            descriptors=() if folder is None else (folder,),
            unprivileged=folder is not None,
        )
    return TemporaryMember(config, process, log)


@contextlib.contextmanager
def run_on_copy(
    config: etcd_config.EtcdConfig, program: pathlib.Path | None = None
) -> Generator[TemporaryMember]:
    """Run etcd as a one-member cluster on a copy of a member's data, and stop it afterwards.

    The etcd user wrote that data, so it is untrusted and etcd runs as an unprivileged user.

    The arguments are as for `start`. The data and the certificate must be alone in a root-owned
    directory whose parent only root can enter.

    Raises:
        TemporaryEtcdError: etcd exited while it was in use.
    """
    worker = processes.worker_user()
    files.chown_tree(config.data_dir, worker.pw_name if worker else None)
    for path in structs.astuple(config.server_tls):
        path.chmod(0o644)
    with files.open_directory(config.data_dir.parent) as folder:
        os.fchmod(folder, 0o755)
        member = start(config, force_new_cluster=True, folder=folder, program=program)
        try:
            yield member
        except errors.UnfinishedError as error:
            member.raise_if_exited(error)
            raise
        finally:
            member.stop()


def _rebase_paths(
    config: etcd_config.EtcdConfig, directory: pathlib.Path, alias: pathlib.Path
) -> etcd_config.EtcdConfig:
    """Return the configuration for a process that reaches `directory` under the path `alias`."""
    if alias == directory.absolute():  # The certificates may then be anywhere.
        return config
    tls = pem_files.TLSFiles(*(alias / path.name for path in structs.astuple(config.server_tls)))
    data_dir = alias / config.data_dir.name
    return structs.replace(config, data_dir=data_dir, server_tls=tls, peer_tls=tls)


def free_ports(count: int) -> list[int]:
    """Return free loopback ports, each reserved for a minute.

    The server must bind with SO_REUSEADDR, as etcd and rclone do.
    """
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server(_ANY_PORT)) for _ in range(count)]
        for server in servers:
            _reserve_port(server)
        return [server.getsockname()[1] for server in servers]


def _reserve_port(server: socket.socket) -> None:
    """Leave a connection to `server` in TIME_WAIT, by closing the server's end first.

    Linux then gives the port to no other program that asks for a free one. If a firewall blocks
    the connection, the port stays unreserved, and the caller's own connection reports the error.
    """
    server.settimeout(_RESERVE_TIMEOUT)
    with (
        contextlib.suppress(OSError),
        socket.create_connection(server.getsockname(), _RESERVE_TIMEOUT),
    ):
        server.accept()[0].close()


def create_certificate(folder: pathlib.Path) -> pem_files.TLSFiles:
    """Create a CA and a certificate for CN=root on loopback, both valid for two days."""
    signer = CA.create("scratch", days=2)
    pair = signer.sign("root", ["127.0.0.1"], days=2)
    paths = pem_files.TLSFiles(folder / "ca.pem", folder / "cert.pem", folder / "key.pem")
    for path, pem in ((paths.ca, signer.ca), (paths.cert, pair.cert), (paths.key, pair.key)):
        files.write(path, pem, 0o600)
    return paths
