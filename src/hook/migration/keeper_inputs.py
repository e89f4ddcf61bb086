"""Converts the files in which releases up to 1.3 kept the keeper's inputs and secrets."""

from __future__ import annotations

from collections.abc import Callable

import msgspec
from msgspec import structs

from backup import keeper_files
from backup.catalog.signing import Keys
from backup.keeper_files import Inputs, KnownPeers, Secrets
from backup.remote.error_map import RemoteError
from backup.remote.settings import RemoteSettings
from cluster.maintenance.model import Hold, Options
from cluster.model.mode import Mode, Operation, Stage
from cluster.model.role_record import RoleRecord
from hook.lifecycle import admin_command
from keeper import systemd_unit
from machine import codec, processes, untrusted
from tls.deadline import Deadline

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
    flat=True,
)


class _OldMode(msgspec.Struct, frozen=True):
    mode: Mode
    record: RoleRecord
    operations: tuple[str, ...] = ()


class _OldMaintenance(msgspec.Struct, frozen=True):
    options: Options
    hold: Hold = Hold.NONE
    paused: bool = False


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
        if config and config.lineage.takeover:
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
