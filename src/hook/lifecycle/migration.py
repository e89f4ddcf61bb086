"""Brings what an earlier release left on this machine into today's form, in `upgrade-charm`.

It runs before the keeper restarts and before the reconcile, so other modules need to know only
today's files. Each step can be repeated, and does nothing on a machine that is up to date. A
record that only lacks newer fields needs no step, because those fields have defaults.
"""

from __future__ import annotations

import contextlib
import logging
import os
import pathlib
from typing import TYPE_CHECKING, Any

import errors
from backup import keeper_files
from backup.standby import credentials
from cluster.model.mode import Mode, Stage
from cluster.model.role_record import RoleRecord
from etcd.server import config as etcd_config
from etcd.server import hiding, service
from hook.lifecycle import admin_command
from keeper import mode_file, systemd_unit
from keeper.maintenance import store as maintenance_store
from machine import apt, files, processes, procfs, systemd, untrusted
from tls import csr

if TYPE_CHECKING:
    from collections.abc import Callable

log = logging.getLogger(__name__)

_HIDING_UNITS = ("etcd-defrag.path", "etcd-defrag.service")
_HIDING_FLAGS = ("hide", "defrag-requested", "defrag-running")  # in `files.MEMORY`
_HIDING_LINK = pathlib.Path("/run/etcd/presented")  # systemd deletes it when etcd stops


def run(is_signed: Callable[[csr.SigningRequest], bool], key_type: Callable[[], str]) -> None:
    """Run every step. A step that fails is logged, and runs again at the next refresh.

    Args:
        is_signed: returns whether the external CA has signed a request.
        key_type: returns the value of `certificate-key-type`.
    """
    _attempt(write_mode_file)
    _attempt(record_listening_urls)
    _attempt(remove_hiding_units)
    _attempt(lambda: keep_signed_request(is_signed, key_type))


def _attempt(step: Callable[[], None]) -> None:
    try:
        step()
    except (errors.Error, OSError, ValueError) as error:
        log.warning("Cannot convert a file of the previous charm revision: %s", error)


def write_mode_file() -> None:
    """Derive the mode file from the files in which releases before 1.0 kept the mode."""
    if mode_file.FILE.exists():
        return
    keeper = keeper_files.CONFIG.read()
    admin = untrusted.json_object(files.read_or_empty(admin_command.CONFIG_FILE.path) or "{}")
    if keeper and keeper.takeover:
        stage = Stage.TAKEOVER
    elif credentials.FILE.exists():
        stage = Stage.STANDBY
    else:
        stage = Stage.BEFORE_TAKEOVER if admin.get("takeover") else Stage.OWN_CLUSTER
    instructions = maintenance_store.INSTRUCTIONS.read()
    mode_file.write(Mode(stage, paused=bool(instructions and instructions.paused)), RoleRecord())


def record_listening_urls() -> None:
    """Record where etcd listens, if the first release started it. That release kept no record.

    The configuration file is not enough, because it can already hold the next start's addresses.
    """
    if etcd_config.LISTENING.exists():
        return
    sockets = {each for pid in service.pids() for each in procfs.listening_sockets(pid)}
    # The charm never configures a peer URL on loopback.
    client_ports = {port for host, port in sockets if host == "127.0.0.1"}
    urls: dict[str, list[str]] = {}
    for host, port in sorted(sockets):
        kind = "client" if port in client_ports else "peer"
        urls.setdefault(kind, []).append(etcd_config.url(host, port))
    if urls:
        etcd_config.LISTENING.parent.mkdir(mode=0o755, exist_ok=True)
        lines = (f'listen-{kind}-urls: "{",".join(found)}"\n' for kind, found in urls.items())
        files.write(etcd_config.LISTENING, "".join(lines).encode(), 0o644)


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
    stored: dict[str, Any] = csr.FILE.read() or {}
    if "key_type" in stored or not {"csr", "key"} <= stored.keys():
        return
    if is_signed(csr.SigningRequest(stored["csr"].encode(), stored["key"].encode())):
        csr.FILE.write({**stored, "key_type": key_type()})
