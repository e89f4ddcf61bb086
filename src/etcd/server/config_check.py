"""Test-start etcd with a new configuration before it replaces the current one.

The test member uses an empty directory and loopback ports, runs with the service's user and
sandbox, and reports readiness as it would to systemd. The real listen addresses are checked
separately, because clients must never reach a test member there.
"""

from __future__ import annotations

import contextlib
import errno
import os
import pathlib
import re
import secrets
import select
import shutil
import socket
import struct
import subprocess
import time
import urllib.parse
from collections.abc import Generator, Iterable, Sequence

from msgspec import structs

import errors
from etcd import listening
from etcd.server import config as etcd_config
from etcd.server import exit_reason, service, temporary
from etcd.server.config import InitialClusterState
from etcd.server.exit_reason import FailureKind
from machine import files, processes

READY_TIMEOUT = 60.0  # seconds; a busy machine can be slow to start etcd
_POLL = 0.1  # seconds
_MAX_LOG_BYTES = 1 << 20  # bytes
_REQUIRED_BYTES = 256 << 20  # bytes; etcd preallocates two WAL files
_MAX_ELECTION_MS = 1000  # keeps the test short: a lone member waits this long to become leader
_SENDER = struct.Struct("3i")  # unix(7): process, user, group
_FIRST_UNPRIVILEGED_PORT = pathlib.Path("/proc/sys/net/ipv4/ip_unprivileged_port_start")
_NO_ADDRESS = "is not an address of this machine"
_SYSTEMD = pathlib.Path("/run/systemd/system")
_SKIPPED_DIRECTIVES = (
    "CPUWeight",  # The test member must not compete with the member that serves.
    "IOWeight",
    "Slice",
    "Exec",
    "Restart",
    "RuntimeDirectory",
    "Syslog",
    "Timeout",
    "Type",
    "ReadWritePaths",
)


def find_problem(config: etcd_config.EtcdConfig, folder: pathlib.Path) -> str:
    """Return why etcd cannot start with this configuration, or "" if it can.

    `folder` is a temporary directory on the data disk. It is created and removed.

    Raises:
        errors.EtcdError: the check could not run, for a reason unrelated to the configuration.
    """
    urls = (*config.listen_client_urls, *config.listen_http_urls, *config.listen_peer_urls)
    if problem := _bind_problem(urls):
        return problem
    try:
        files.remove(folder)
        folder.mkdir(mode=0o700, parents=True)
        if files.missing_bytes(folder, 0, margin=_REQUIRED_BYTES):
            raise errors.DataError(
                f"Cannot check etcd's new configuration: {folder.parent} has less than "
                f"{_REQUIRED_BYTES >> 20} MiB free. The previous configuration stays in use"
            )
        return _test_start(config, folder)
    except OSError as error:
        raise errors.DataError(
            f"Cannot check etcd's new configuration in {folder}: {error.strerror}. "
            "The previous configuration stays in use"
        ) from error
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _bind_problem(urls: Iterable[str]) -> str:
    """Return why etcd cannot listen on one of these URLs, or "".

    URLs that the running etcd already listens on are skipped.
    """
    for url in sorted(set(urls) - listening.read_running().urls):
        parts = urllib.parse.urlsplit(url)
        problem = bind_error(parts.hostname or "", parts.port or 0)
        if problem.endswith(_NO_ADDRESS):
            raise errors.DataError(f"{problem}. etcd's previous configuration stays in use")
        if problem:
            return problem
    return ""


def bind_error(host: str, port: int) -> str:
    """Return why etcd, which has no privileges, cannot listen on the address, or "" if it can."""
    if port < int(files.read_or_empty(_FIRST_UNPRIVILEGED_PORT) or 1024):
        return f"etcd may not listen on port {port}, which is a privileged port"
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((host, port))
            probe.listen()
    except OSError as error:
        messages = {
            errno.EADDRINUSE: f"another program listens on port {port} of {host}",
            errno.EADDRNOTAVAIL: f"{host} {_NO_ADDRESS}",
        }
        return messages.get(error.errno or 0, f"cannot listen on port {port} of {host}")
    return ""


def _test_start(config: etcd_config.EtcdConfig, folder: pathlib.Path) -> str:
    text = folder / "etcd.conf.yaml"
    files.write(text, etcd_config.render(_on_loopback(config, folder)), 0o644)
    name = f"etcd-trial-{secrets.token_hex(8)}"
    variables = {**service.environment(), "NOTIFY_SOCKET": f"@{name}"}
    command = processes.with_clean_environment(
        [str(service.binary("etcd")), "--config-file", str(text)], **variables
    )
    by_systemd = not os.geteuid() and _SYSTEMD.is_dir() and service.UNIT_FILE.exists()
    with (
        _notify_socket(name) as notify,
        # Keep the log open and never reopen it by name: the etcd user could replace the file.
        (folder / "log").open("w+b") as log,
    ):
        if by_systemd:
            os.chown(folder, *files.owner_ids(service.USER), follow_symlinks=False)
            command = [*_systemd_run_prefix(name, folder), *command]
        process = processes.start(command, stdout=log.fileno(), stderr=processes.STDOUT)
        try:
            ready = _await_ready(notify, process, folder.stat().st_uid)
        finally:
            if by_systemd:
                with contextlib.suppress(OSError, subprocess.SubprocessError):
                    processes.run(["systemctl", "stop", f"{name}.service"], 60)
            temporary.stop_process(process)
        log.seek(0)
        lines = exit_reason.split_lines(log.read(_MAX_LOG_BYTES).decode(errors="replace"))
    if ready:
        return ""
    return _unreadable_file(config, lines) or _rejection_reason(lines, process.returncode)


def _unreadable_file(config: etcd_config.EtcdConfig, lines: Sequence[str]) -> str:
    """Return a message if etcd could not open a file that `extra-settings` names, or else ""."""
    for path, cause in re.findall(r'open ([^":]+): ([a-z ]+)', "\n".join(lines)):
        for name, value in config.extra_entries:
            if path in re.split("[,=]", str(value)):
                return (
                    f"{name} in extra-settings needs the file {path} ({cause}). Copy it to every "
                    f"machine, outside /home, /root and /tmp, and let the user {service.USER} "
                    "read it"
                )
    return ""


def _on_loopback(config: etcd_config.EtcdConfig, folder: pathlib.Path) -> etcd_config.EtcdConfig:
    """Return the configuration adapted for a single member that listens only on loopback."""
    loopback = temporary.on_loopback(config, folder)
    (peer_url,) = loopback.advertise_peer_urls
    election = min(config.election_ms, _MAX_ELECTION_MS)
    return structs.replace(
        loopback,
        token="trial",  # noqa: S106 - a cluster token, not a password
        initial=InitialClusterState.NEW,
        initial_cluster=f"{config.name}={peer_url}",
        heartbeat_ms=min(config.heartbeat_ms, election // 5),
        election_ms=election,
    )


def _systemd_run_prefix(name: str, folder: pathlib.Path) -> list[str]:
    """Return a `systemd-run` prefix that applies the user and sandbox of `etcd.service`."""
    unit = service.UNIT_FILE.read_text()
    limits = [
        line.strip()
        for line in unit.partition("[Service]")[2].partition("[Install]")[0].splitlines()
        if "=" in line and not line.startswith(("#", *_SKIPPED_DIRECTIVES))
    ]
    # systemd owns the process, so without a time limit it would outlive a killed hook.
    time_limit = f"RuntimeMaxSec={READY_TIMEOUT + 20:.0f}"
    limits += [f"ReadWritePaths={folder}", "TimeoutStopSec=10", time_limit]
    return [
        *("systemd-run", "--quiet", "--collect", "--wait", "--pipe", f"--unit={name}"),
        *(f"--property={limit}" for limit in limits),
    ]


@contextlib.contextmanager
def _notify_socket(name: str) -> Generator[socket.socket]:
    """Open a notify socket that receives the sender's credentials with each message."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify:
        notify.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        notify.bind(f"\0{name}")
        yield notify


def _receive_ready(notify: socket.socket, user: int) -> bool:
    """Return whether the next message is `READY=1` from `user`. Any user can send messages."""
    received, ancillary, *_ = notify.recvmsg(4096, socket.CMSG_SPACE(_SENDER.size))
    users = [_SENDER.unpack(d)[1] for _, kind, d in ancillary if kind == socket.SCM_CREDENTIALS]
    return b"READY=1" in received and users == [user]


def _await_ready(notify: socket.socket, process: subprocess.Popen[bytes], user: int) -> bool:
    """Return True once etcd, running with the user ID `user`, is ready, or False if it exits.

    Raises:
        errors.ToolError: neither happened within `READY_TIMEOUT`.
    """
    until = time.monotonic() + READY_TIMEOUT
    while time.monotonic() < until:
        if select.select([notify], [], [], _POLL)[0]:
            if _receive_ready(notify, user):
                return True
        elif process.poll() is not None:
            return False
    raise errors.ToolError(
        "Cannot check etcd's new configuration: a test instance of etcd did not become ready "
        f"within {READY_TIMEOUT:.0f} s. The previous configuration stays in use. The charm will "
        "retry"
    )


_UNRELATED_FAILURES = (
    FailureKind.DISK_FULL,
    FailureKind.MEMORY,
    FailureKind.CERTIFICATE,
    FailureKind.ADDRESS,
)
"""Failures of the test instance that the configuration cannot have caused.

This includes address errors. The real addresses are checked separately, so such an error means
that another program took the temporary loopback port.
"""


def _rejection_reason(lines: Sequence[str], code: int) -> str:
    """Return the error with which etcd rejected the configuration.

    Raises:
        errors.ToolError: etcd logged no cause, or one unrelated to the configuration.
    """
    failure = exit_reason.parse_failure(lines) or exit_reason.parse_last_error(lines)
    if failure is None or failure.kind in _UNRELATED_FAILURES:
        why = failure.message if failure else f"etcd exited with code {code}"
        raise errors.ToolError(
            f"Cannot check etcd's new configuration: {why}. The previous configuration stays in "
            "use. The charm will retry",
            "\n".join(lines[-20:]),
        )
    return failure.message
