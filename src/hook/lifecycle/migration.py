"""Brings what an earlier release left on this machine into today's form, in `upgrade-charm`.

It runs before the keeper restarts and before the reconcile, so other modules need to know only
today's files. Each step can be repeated, and does nothing on a machine that is up to date. A
record that only lacks newer fields needs no step, because those fields have defaults.
"""

from __future__ import annotations

import contextlib
import json
import logging
import os
import pathlib
from collections.abc import Callable
from typing import Any

import msgspec
from msgspec import structs

import errors
from backup import keeper_files
from backup.catalog.signing import Keys
from backup.keeper_files import Inputs, KnownPeers, Secrets
from backup.remote.error_map import RemoteError
from backup.remote.settings import RemoteSettings
from cluster.maintenance.model import Hold, Options
from cluster.model.mode import Mode, Operation, Stage
from cluster.model.role_record import RoleRecord
from etcd.server import config as etcd_config
from etcd.server import hiding, service
from hook.context import config_rollout
from hook.lifecycle import admin_command, old_options
from keeper import systemd_unit
from machine import apt, codec, files, processes, procfs, systemd, untrusted
from relations.peer.relation import Peers
from tls import csr
from tls.deadline import Deadline
from values.options import Raw

log = logging.getLogger(__name__)

_HIDING_UNITS = ("etcd-defrag.path", "etcd-defrag.service")
_HIDING_FLAGS = ("hide", "defrag-requested", "defrag-running")  # in `files.MEMORY`
_HIDING_LINK = pathlib.Path("/run/etcd/presented")  # systemd deletes it when etcd stops
_OLD_CONFIG = codec.Codec(
    keeper_files.Config,
    keeper_files.FORMS,
    names={
        "restored_from": "continues",
        "unavailable_reason": "refusal",
        "is_leader": "leads",
        "highest_revision": "high",
        "ca_fingerprint": "believed",
        "verify_every": "prove_every",
    },
)


class _OldMode(msgspec.Struct, frozen=True):
    mode: Mode
    record: RoleRecord
    operations: tuple[str, ...] = ()


class _OldMaintenance(msgspec.Struct, frozen=True):
    options: Options
    hold: Hold = Hold.NONE
    paused: bool = False


def run(
    peers: Peers,
    given: Raw,
    is_signed: Callable[[csr.SigningRequest], bool],
    key_type: Callable[[], str],
) -> None:
    """Run every step. A step that fails is logged, and runs again at the next refresh.

    Args:
        peers: the peer relation.
        given: the output of `config-get`.
        is_signed: returns whether the external CA has signed a request.
        key_type: returns the value of `certificate-key-type`.
    """
    _attempt(lambda: convert_options(peers, given))  # The next step removes what it goes by.
    _attempt(merge_keeper_files)
    _attempt(record_listening_urls)
    _attempt(remove_hiding_units)
    _attempt(lambda: keep_signed_request(is_signed, key_type))


def _attempt(step: Callable[[], None]) -> None:
    try:
        step()
    except (errors.Error, OSError, ValueError) as error:
        log.warning("Cannot convert a file of the previous charm revision: %s", error)


def convert_options(peers: Peers, given: Raw) -> None:
    """Convert the record of the options in force, for use until the leader stores today's."""
    if config_rollout.awaits_conversion(peers):
        record = config_rollout.parse_record(peers.state()[config_rollout.OLD_RECORD])
        before_2_0 = any(path.exists() for path in keeper_files.list_old_paths())
        converted = old_options.convert(record, given, before_2_0=before_2_0)
        config_rollout.CONVERTED.write(json.dumps(converted))


def merge_keeper_files() -> None:
    """Replace the files that releases up to 1.3 wrote for the keeper with today's two.

    Replacing `keeper.json` is the commit point. No keeper acts on the other release's format of
    that file, so the other old files can then go.
    """
    try:
        keeper_files.INPUTS.load()
    except (FileNotFoundError, ValueError):
        secrets = _read_old_secrets()
        inputs = _read_old_inputs(is_standby=bool(secrets.primary))
        if secrets != Secrets():  # Otherwise `keeper.json` may be today's, and merely damaged.
            keeper_files.SECRETS.write(secrets)
        keeper_files.INPUTS.write(inputs)
    else:
        if not any(path.exists() for path in keeper_files.list_old_paths()):
            return
    # The previous keeper would be idle until its current backup ends, which can take hours.
    processes.run_tool(["systemctl", "try-restart", systemd_unit.UNIT])
    for path in keeper_files.list_old_paths():
        path.unlink(missing_ok=True)


def _read_old[ValueT](name: str, decode: Callable[[bytes], ValueT]) -> ValueT | None:
    """Return the content of a file beside `keeper.json`, or None if it is missing or damaged."""
    try:
        return decode(keeper_files.INPUTS.path.with_name(name).read_bytes())
    except (FileNotFoundError, ValueError, msgspec.DecodeError, RemoteError):
        return None


def _read_old_secrets() -> Secrets:
    def read_remote(name: str) -> RemoteSettings | None:
        return _read_old(name, lambda data: RemoteSettings.from_json(data.decode()))

    deadlines = msgspec.json.Decoder(tuple[Deadline, ...])
    return Secrets(
        remote=read_remote("remote.json"),
        chosen=read_remote("remote-chosen.json"),
        copy=read_remote("remote-copy.json"),
        keys=_read_old("backup-keys.json", lambda data: Keys.from_json(data.decode())) or Keys(),
        primary=_read_old("standby.json", bytes.decode) or "",
        standby_update=_read_old("standby-update.bin", bytes) or b"",
        deadlines=_read_old("deadlines.json", deadlines.decode) or (),
    )


def _read_old_inputs(*, is_standby: bool) -> Inputs:
    config = _read_old("keeper.json", _OLD_CONFIG.read_json)
    maintenance = _read_old("maintenance.json", codec.Codec(_OldMaintenance).read_json)
    maintenance = maintenance or _OldMaintenance(keeper_files.INPUTS.default.maintenance)
    stored = _read_old("mode.json", codec.Codec(_OldMode).read_json)
    if stored is None:  # Releases before 1.0 kept the mode in other files.
        admin = _read_old(admin_command.CONFIG_FILE.path.name, untrusted.json_object) or {}
        if config and config.takeover:
            stage = Stage.TAKEOVER
        elif is_standby:
            stage = Stage.STANDBY
        else:
            stage = Stage.BEFORE_TAKEOVER if admin.get("takeover") else Stage.OWN_CLUSTER
        stored = _OldMode(Mode(stage, paused=maintenance.paused), RoleRecord())
    operations = (o for o in Operation if o.value in stored.operations or stored.mode.has(o))
    return Inputs(
        mode=structs.replace(stored.mode, operations=tuple(operations)),
        role=stored.record,
        optional_config=config,
        maintenance=maintenance.options,
        hold=maintenance.hold,
        peers=_read_old("fence.json", codec.Codec(KnownPeers, keeper_files.FORMS).read_json),
        scrapers=_read_old("scrapers.pem", bytes.decode) or "",
    )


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
