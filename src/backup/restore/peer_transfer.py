"""The short way between units: one file, served over mutual TLS for as long as others need it.

Whoever holds a certificate of the cluster's own peer authority may read the file, and nothing
else. The server is `peer_server`.
"""

from __future__ import annotations

import contextlib
import dataclasses
import errno
import re
import secrets
import socket
import subprocess
from typing import TYPE_CHECKING

from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from backup.remote.settings import Settings
from etcd.server import config as etcd_config
from machine import processes, sandbox

if TYPE_CHECKING:
    import pathlib

SHARE_UNIT = "etcd-share.service"
LOAN_UNIT = "etcd-loan.service"
NAME = "snapshot.db"  # of whatever file: units of earlier revisions ask for no other
_SYSTEMD = 30.0  # seconds that systemd may take
PORTS = range(20000, 30000)  # below those that Linux gives to connections that it makes


@dataclasses.dataclass(frozen=True)
class Share:
    """One file for the other units.

    Attributes:
        file: what to serve.
        host: where peers reach this unit, an address or a name.
        bind: where to listen, an address of this machine: another one than `host` where addresses
            are translated on the way, or where that is a name.
        port: TCP port.
        cert: this unit's peer certificate.
        key: its key.
        ca: the peer authority: whoever holds a certificate of it may read the file.
        unit: the systemd service that serves it.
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
        """What peers fetch."""
        return f"{etcd_config.url(self.host, self.port)}/{NAME}"

    def argv(self) -> list[str]:
        """The server's command; it serves what it has as its standard input."""
        return [
            *processes.python("backup.restore.peer_server"),
            *("--bind", self.bind, "--port", str(self.port)),
            *("--cert", str(self.cert), "--key", str(self.key), "--ca", str(self.ca)),
        ]

    def start(self, seconds: float = 3600.0, readers: str = "etcd") -> None:
        """Serve for at most `seconds` as a transient systemd service of a user made for it.

        systemd has opened the file when this returns, so the caller may delete it. Starting again
        replaces what was served before.

        Args:
            seconds: after this the service ends by itself.
            readers: the group that may read the certificate and its key.

        Raises:
            rclone_errors.RemoteError: of kind TOOL.
        """
        self.stop(self.unit)
        command = ["systemd-run", "--quiet", "--collect", f"--unit={self.unit}"]
        limits = {
            **sandbox.STRICT,
            "Type": "exec",  # systemd-run then waits until the file is open
            "DynamicUser": "yes",
            "SupplementaryGroups": readers,
            "StandardInput": f"file:{self.file.absolute()}",
            "RuntimeMaxSec": f"{seconds:.0f}",
            "MemoryMax": "128M",
            "TasksMax": "64",
        }
        command += [f"--property={name}={value}" for name, value in limits.items()]
        try:
            done = processes.run(command + processes.alone(self.argv()), _SYSTEMD)
            reason = "" if not done.returncode else done.stderr.strip() or "systemd refuses"
        except (OSError, subprocess.SubprocessError) as error:
            reason = str(error)
        if reason:
            raise RemoteError(
                error_map.Kind.TOOL,
                f"{self.file} cannot be served to the other units: {reason}",
            )

    @staticmethod
    def stop(unit: str = SHARE_UNIT) -> None:
        """Stop serving; nothing to stop is fine."""
        with contextlib.suppress(OSError, subprocess.SubprocessError):
            processes.run(["systemctl", "stop", "--quiet", unit], _SYSTEMD)


def free_port(address: str) -> int:
    """A port of an address of this machine that nobody uses, nor gets by chance later on.

    Raises:
        OSError: the address is not this machine's.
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
    """Download what a peer's `Share` serves, to be checked by the caller.

    Args:
        url: what the peer's `Share.url` said.
        local: what to write; it appears complete, or not at all.
        size: bytes expected.
        cert: this unit's peer certificate.
        key: its key.
        ca: the peer authority.

    Raises:
        rclone_errors.RemoteError: what is wrong, in one sentence.
    """
    base, _, name = url.rpartition("/")
    if not re.fullmatch(r"https://[A-Za-z0-9_.:\[\]-]{1,300}", base) or name != NAME:
        raise RemoteError(error_map.Kind.CONFIG, f"{url} is not a peer's share")
    try:
        trusted = ca.read_text()
    except OSError as error:
        raise RemoteError(
            error_map.Kind.CONFIG, f"{ca} cannot be read: {error.strerror}"
        ) from error
    settings = Settings(config=f"[peer]\ntype = http\nurl = {base}/\n", path="peer:", ca=trusted)
    peer = rclone.Remote(settings, client=(cert, key))
    peer.get(name, local, size=size)
