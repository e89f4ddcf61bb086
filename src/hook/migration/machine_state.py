"""Converts what earlier releases left in etcd's service and in this unit's signing request."""

from __future__ import annotations

import contextlib
import os
import pathlib
import re
from collections.abc import Callable

from msgspec import structs

import errors
from etcd import listening
from etcd.server import config as etcd_config
from etcd.server import hiding, service
from keeper import systemd_unit
from machine import apt, files, processes, procfs, systemd
from tls import csr

_HIDING_UNITS = ("etcd-defrag.path", "etcd-defrag.service")
_HIDING_FLAGS = ("hide", "defrag-requested", "defrag-running")  # in `files.MEMORY`
_HIDING_LINK = pathlib.Path("/run/etcd/presented")  # systemd deletes it when etcd stops
_METRICS = "metrics: extensive\n"
# The fingerprint leaves only `experimental-` of the line for the initial corruption check.
_BEFORE_METRICS = re.compile(
    r"\nenable-grpc-gateway: .*\n(?:feature-gates: .*\n|experimental-\n"
    r"|experimental-(?:compact-hash-check|stop-grpc-service|enable-lease-checkpoint).*\n)+"
)
_HASH_CHECK = re.compile(r"(CompactHashCheck=|compact-hash-check-enabled: )(?:true|false)")


def record_listening_urls() -> None:
    """Record where etcd listens, if the first release started it. That release kept no record.

    The configuration file is not enough, because it can already hold the next start's addresses.
    """
    if listening.RUNNING.exists():
        return
    sockets = {each for pid in service.pids() for each in procfs.listening_sockets(pid)}
    # The charm never configures a peer URL on loopback.
    client_ports = {port for host, port in sockets if host == "127.0.0.1"}
    urls: dict[str, list[str]] = {}
    for host, port in sorted(sockets):
        kind = "client" if port in client_ports else "peer"
        urls.setdefault(kind, []).append(etcd_config.url(host, port))
    if urls:
        listening.RUNNING.parent.mkdir(mode=0o755, exist_ok=True)
        lines = (f'listen-{kind}-urls: "{",".join(found)}"\n' for kind, found in urls.items())
        files.write(listening.RUNNING, "".join(lines).encode(), 0o644)


def excuse_earlier_defaults() -> None:
    """Keep a refresh from restarting a member only because it has the defaults of release 1.0.

    Releases up to 1.0 ran etcd's compaction check, and exported no histogram of request times. The
    member is recorded as started with today's defaults, and gets them at its next restart.
    """
    try:
        # The file is changed in place, because the etcd user must be able to write it again.
        descriptor = os.open(service.STARTED, os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK)
    except FileNotFoundError:
        return
    try:
        earlier = service.fingerprint(_with_earlier_defaults).encode()
        current = service.fingerprint(_with_current_defaults).encode()
        if os.pread(descriptor, len(earlier), 0) == earlier:
            os.pwrite(descriptor, current, 0)
    finally:
        os.close(descriptor)


def _with_earlier_defaults(config: str) -> str:
    # A value from `extra-settings` has quotes, and stays.
    return _HASH_CHECK.sub(r"\1true", config.replace(f"\n{_METRICS}", "\n"))


def _with_current_defaults(config: str) -> str:
    if "\nmetrics: " not in config:
        config = _BEFORE_METRICS.sub(rf"\g<0>{_METRICS}", config)
    return _HASH_CHECK.sub(r"\1false", config)


def remove_hiding_units() -> None:
    """Remove the systemd units with which release 1.2 hid a member for its defragmentation.

    etcd read its certificate through a link, which named the peer certificate until a helper
    process replaced it with a second link. Do that here, because the helper may have died. The
    member may still be copying its database, so the firewall rule takes over first. The keeper
    renews the rule until the copy ends.
    """
    units = [systemd.SYSTEM_UNITS / name for name in _HIDING_UNITS]
    if not any(unit.exists() for unit in units):
        return
    processes.run_tool(["systemctl", "disable", "--now", "--no-reload", _HIDING_UNITS[0]])
    successor = _HIDING_LINK.with_suffix(".next")
    if os.path.lexists(successor):
        with contextlib.suppress(errors.ToolError, errors.InstallError):
            apt.install(hiding.PACKAGE)  # The refresh installs it only after this step.
            hiding.refuse_connections()
        with contextlib.suppress(FileNotFoundError):  # The helper was quicker.
            successor.replace(_HIDING_LINK)
        # The previous keeper would write its flag again for as long as it runs.
        processes.run_tool(["systemctl", "try-restart", systemd_unit.UNIT])
    for path in (*(files.MEMORY / name for name in _HIDING_FLAGS), *units):
        path.unlink(missing_ok=True)
    systemd.systemctl("daemon-reload")
    processes.run_tool(["systemctl", "reset-failed", *_HIDING_UNITS])


def keep_signed_request(
    is_signed: Callable[[csr.SigningRequest], bool], key_type: Callable[[], str]
) -> None:
    """Keep a refresh from replacing a certificate whose request has no recorded key type.

    Such a request has an `ec` key. If it is signed, record it as satisfying the option, so that
    it stays until its renewal.
    """
    stored = csr.FILE.read()
    if stored and not stored.key_type and is_signed(stored.request):
        csr.FILE.write(structs.replace(stored, key_type=key_type()))
