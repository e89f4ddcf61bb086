"""Transfer one file between units over mutual TLS.

Any client with a certificate from the cluster's peer CA can read that file, and nothing else. The
server is in `peer_server`.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import pathlib
import re
import secrets
import socket
import subprocess
import urllib.parse

import msgspec

import progress
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from backup.remote.settings import RemoteSettings
from etcd.server import config as etcd_config
from machine import processes, sandbox

log = logging.getLogger(__name__)

SHARE_UNIT = "etcd-share.service"
RELEASE_UNIT = "etcd-loan.service"
NAME = "snapshot.db"  # every file is served under this name, which earlier charm revisions expect
_SYSTEMD_TIMEOUT = 30.0  # seconds
_CONNECT_TIMEOUT = 5.0  # seconds
PORTS = range(20000, 30000)  # below Linux's ephemeral ports
OPEN_PORTS = f"Allow TCP ports {PORTS[0]} to {PORTS[-1]} between all units"


class Share(msgspec.Struct, frozen=True):
    """A file that this unit serves to other units.

    Attributes:
        host: the address or name at which peers reach this unit.
        bind: the local address to listen on. It differs from `host` behind NAT, or if `host` is a
            name.
        cert: this unit's peer certificate.
        key: its private key.
        ca: the peer CA. Any client with a certificate from it may read the file.
        unit: the name of the systemd service.
    """

    file: pathlib.Path
    host: str
    bind: str
    port: int
    cert: pathlib.Path
    key: pathlib.Path
    ca: pathlib.Path
    unit: str = SHARE_UNIT

    @property
    def url(self) -> str:
        """The URL that peers download."""
        return build_url(self.host, self.port)

    def argv(self) -> list[str]:
        """Return the server's command line. The server reads the file from its standard input."""
        return [
            *processes.python("backup.restore.peer_server"),
            *("--bind", self.bind, "--port", str(self.port)),
            *("--cert", str(self.cert), "--key", str(self.key), "--ca", str(self.ca)),
        ]

    def start(self, seconds: float = 3600.0) -> None:
        """Start the server as a transient systemd service with a dynamic user.

        systemd has opened the file when this returns, so the caller may delete it. A running
        server with the same service name is replaced. The service stops by itself after `seconds`.

        Raises:
            RemoteError: the service did not start.
        """
        self.stop(self.unit)
        command = ["systemd-run", "--quiet", "--collect", f"--unit={self.unit}"]
        limits = {
            **sandbox.STRICT,
            "Type": "exec",  # systemd-run then waits until the file is open
            "DynamicUser": "yes",
            "SupplementaryGroups": "etcd",  # the group that may read the certificate and its key
            "StandardInput": f"file:{self.file.resolve()}",  # systemd rejects `..`
            "RuntimeMaxSec": f"{seconds:.0f}",
            "MemoryMax": "128M",
            "TasksMax": "64",
        }
        command += [f"--property={name}={value}" for name, value in limits.items()]
        try:
            done = processes.run(
                command + processes.with_clean_environment(self.argv()), _SYSTEMD_TIMEOUT
            )
            reason = "" if not done.returncode else done.stderr.strip() or "systemd-run failed"
        except (OSError, subprocess.SubprocessError) as error:
            reason = str(error)
        if reason:
            raise RemoteError(
                error_map.Kind.TOOL,
                f"{self.file} cannot be served to the other units: {reason}",
            )

    @staticmethod
    def stop(unit: str = SHARE_UNIT) -> None:
        """Stop the server if it is running."""
        with contextlib.suppress(OSError, subprocess.SubprocessError):
            processes.run(["systemctl", "stop", "--quiet", unit], _SYSTEMD_TIMEOUT)


def build_url(host: str, port: int) -> str:
    """Return the URL of the file that a unit serves."""
    return f"{etcd_config.url(host, port)}/{NAME}"


def is_served(url: str) -> bool:
    """Return whether the server of a file accepts connections."""
    parts = urllib.parse.urlsplit(url)
    with contextlib.suppress(OSError):
        socket.create_connection((parts.hostname, parts.port or 0), _CONNECT_TIMEOUT).close()
        return True
    return False


def free_port(address: str) -> int:
    """Return a free port on a local address, outside the range of ephemeral ports.

    Raises:
        OSError: the address does not belong to this machine.
    """
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    while True:
        port = secrets.choice(PORTS)
        with socket.socket(family) as probe:
            try:
                probe.bind((address, port))
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            else:
                return port


def fetch(
    url: str,
    local: pathlib.Path,
    size: int,
    cert: pathlib.Path,
    key: pathlib.Path,
    ca: pathlib.Path,
) -> None:
    """Download the file that a peer serves. The caller must check its SHA-256.

    The file appears at `local` only when all its `size` bytes are there. `url`, `cert`, `key` and
    `ca` are as in `Share`.

    Raises:
        RemoteError: the download failed.
    """
    base, _, name = url.rpartition("/")
    if not re.fullmatch(r"https://[A-Za-z0-9_.:\[\]-]{1,300}", base) or name != NAME:
        raise RemoteError(
            error_map.Kind.CONFIG, f"{url} is not the URL of a file shared by another unit"
        )
    try:
        trusted = ca.read_text()
    except OSError as error:
        raise RemoteError(
            error_map.Kind.CONFIG, f"{ca} cannot be read: {error.strerror}"
        ) from error
    settings = RemoteSettings(
        config=f"[peer]\ntype = http\nurl = {base}/\n", path="peer:", ca=trusted
    )
    peer = rclone.Remote(settings, client=(cert, key))
    try:
        with progress.file_phase("Downloading from another unit", f"{local}.part", size):
            peer.get(name, local, size=size)
    except RemoteError as error:
        if error.kind not in (error_map.Kind.UNREACHABLE, error_map.Kind.TIMEOUT):
            raise
        log.warning("Cannot download %s: %s", url, error)
        host = base.removeprefix("https://").rpartition(":")[0]
        raise RemoteError(
            error.kind,
            f"cannot fetch the file from {host}. That unit is down, or a firewall is in the way. "
            f"{OPEN_PORTS}, and try again",
        ) from error
