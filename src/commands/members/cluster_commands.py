"""The commands on the cluster: health, members, alarms, maintenance and snapshots."""

from __future__ import annotations

import contextlib
import os
import pathlib
import shlex
import time

import errors
from backup import create, keeper_files
from backup.catalog import manifest
from backup.standby.status import Status as StandbyStatus
from cluster.analysis import zones
from cluster.model import generation
from cluster.model.mode import Stage
from cluster.model.view import Member
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from commands.members import health as health_command
from etcd.admin import compact_defrag, drain, formatting, membership
from etcd.datadir.root import DataRoot
from etcd.server import config as etcd_config
from etcd.server import service
from hook.backups import restore
from hook.standby import unit as standby_unit
from tls import client_archive, inventory, store


@registry.shared("health", "health")
def health(host: Host) -> CommandResult:
    """Report the cluster's health; exit with code 1 if it is unhealthy."""
    now = time.time()
    mode = host.mode
    extra = {"role": mode.role.value, "operations": mode.summary}
    extra |= {"paused": "true"} if mode.paused else {}
    if mode.stage is Stage.STANDBY:
        return _standby_health(host, now, extra)
    if mode.stage is Stage.PROMOTION or (mode.orders and not host.config.endpoints):
        text = "No member serves clients. See juju status"
        keys = {"healthy": "false", "reason": keeper_files.read_reason(), **extra}
        return health_command.build_without_cluster(host, text, keys, ok=False)
    return health_command.build(host, extra, now)


def _standby_health(host: Host, now: float, extra: dict[str, str]) -> CommandResult:
    found = StandbyStatus.read()
    reason, text = standby_unit.describe(found, now)
    ok = reason == standby_unit.READY
    keys = {"healthy": str(ok).lower(), "reason": reason, **extra}
    if found.backup:
        keys |= {"backup-id": found.backup, "revision": str(found.revision)}
        keys["restorable-to"] = manifest.format_time(found.restorable_at)
        keys["lag-seconds"] = f"{found.lag(now):.1f}"
    if found.proven_at:
        keys["proven-at"] = manifest.format_time(found.proven_at)
    return health_command.build_without_cluster(host, text, keys, ok=ok)


@registry.shared("member-list", "member list")
def member_list(host: Host) -> CommandResult:
    """List etcd's members, with the availability zones of their units."""
    with host.client() as client:
        found = client.observe().members
        units = host.config.units
    zone_of = zones.by_member(found, units)
    warning = zones.warning(found, units)
    text = formatting.member_table(found, zone_of) + (f"\nWarning: {warning}" if warning else "")
    records = [
        {**record, "zone": zone_of.get(member.id)}
        for member, record in zip(found, formatting.member_records(found), strict=True)
    ]
    return CommandResult(text, records, {"warning": warning} if warning else {}, "members")


@registry.shared("endpoint-status", "endpoint status")
def endpoint_status(host: Host) -> CommandResult:
    """Show each member's version, database size and raft state."""
    with host.client() as client:
        found = formatting.query_endpoints(client)
    version = {"cluster-version": found.cluster_version}
    return CommandResult(found.table(), found.records(), version, "endpoints")


@registry.shared("member-remove", "member remove MEMBER")
def member_remove(host: Host, member: str) -> CommandResult:
    """Remove a member that belongs to no unit."""
    with host.client() as client:
        removed = membership.remove(client, member, host.config.units)
    return _member_result(removed, "removed", f"Removed {removed.name} ({removed.id:x})")


@registry.shared("move-leader", "move-leader TO")
def move_leader(host: Host, to: str) -> CommandResult:
    """Transfer raft leadership."""
    with host.client() as client:
        new = membership.move_leader(client, to)
    return _member_result(new, "leader", f"{new.name} ({new.id:x}) is now the raft leader")


def _member_result(member: Member, key: str, text: str) -> CommandResult:
    results = {key: {"name": member.name, "id": f"{member.id:x}"}}
    return CommandResult(text, formatting.member_records([member]), results)


@registry.shared("alarm-list", "alarm list")
def alarm_list(host: Host) -> CommandResult:
    """List the active alarms."""
    with host.client() as client:
        alarms = client.alarms()
    records = [{"member": f"{alarm.member_id:x}", "alarm": alarm.kind} for alarm in alarms]
    text = formatting.format_alarms(alarms)
    return CommandResult(text, records, {"alarms": text})


@registry.shared("alarm-disarm", "alarm disarm")
def alarm_disarm(host: Host) -> CommandResult:
    """Disarm all alarms, unless a database is still full."""
    with host.client() as client:
        count = compact_defrag.disarm(client, etcd_config.max_request())
    return CommandResult(f"{count} alarms disarmed", {"disarmed": count}, {"disarmed": str(count)})


@registry.action("compact")
def compact(host: Host, revision: int, physical: bool) -> CommandResult:
    """Discard the history before a revision. 0 means the current revision."""
    with host.client() as client:
        done = compact_defrag.compact(client, revision, physical)
    return CommandResult(
        f"compacted revision {done}", {"compacted": done}, {"compacted": str(done)}
    )


@registry.shared("defrag", "defrag MEMBER")
def defrag(host: Host, member: str) -> CommandResult:
    """Defragment the members one at a time, the raft leader last."""
    # No hook can run during an action, so the members cannot be taken out of the load balancer.
    drained = contextlib.nullcontext if host.in_action else drain.drained
    local = host.config.member
    root = service.configured_data_root()
    free = {local: DataRoot(root).free_bytes()} if root else {}
    # A backup may be reading from this unit's member.
    lock = create.local_member_lock(local, compact_defrag.SNAPSHOT_WAIT)
    balancer = ""
    if host.in_action and drain.is_balanced():
        balancer = (
            "The load balancer keeps sending clients to each member while this action "
            "defragments it. To avoid that, run `sudo etcd-admin defrag` on a unit instead"
        )
        host.say(balancer)
    with host.client() as client:
        done = compact_defrag.defragment(
            client, member, lock, host.say, free, drained, compact_defrag.SNAPSHOT_WAIT
        )
    results = {"reclaimed": str(sum(each.reclaimed for each in done))}
    if warning := ". ".join(filter(None, (compact_defrag.describe_blocking(done), balancer))):
        results["warning"] = warning
    return CommandResult(
        formatting.defrag_table(done), formatting.defrag_records(done), results, "members"
    )


def fetch_command(unit: str, path: pathlib.Path) -> str:
    """Return the command that copies a file from `unit` to the operator's machine."""
    if restore.can_be_copied(path):
        return client_archive.copy_command(unit, path)
    read = shlex.quote(shlex.join(("sudo", "cat", str(path))))
    # A pseudo-terminal would change the bytes.
    return f"(umask 077; juju ssh --pty=false {unit} {read} > {shlex.quote(path.name)})"


@registry.shared("snapshot", "snapshot")
def snapshot(host: Host, target: str, keys_version: str, file: str = "") -> CommandResult:
    """Save a snapshot on this unit.

    Only `etcd-admin snapshot save` passes `file`, which is a path to use instead of `target`.
    """
    if keys_version.strip().lower() not in ("v3", "3"):
        raise membership.OperatorError(
            f"keys-version must be v3, not {keys_version}: this cluster has no etcd 2 keys. No "
            "snapshot was taken"
        )
    name = ""
    if file and pathlib.Path(file).is_dir():
        target = file
    elif file:
        if os.path.lexists(file):
            raise errors.TargetError(f"{file} exists already. Remove it, or choose another name")
        target, name = os.path.split(file)
    # Make new directories accessible to other users, so that `juju scp` can enter them. The
    # snapshot file itself stays private.
    previous = os.umask(0o022)
    try:
        info = restore.save_snapshot(host.client, host.root, target, name)
    finally:
        os.umask(previous)
    command = fetch_command(generation.unit_name(host.config.member), info.path)
    saved = {
        "path": str(info.path),
        "size": str(info.size),
        "sha256": info.sha256,
        "revision": str(info.revision),
    }
    results = {"snapshot": saved, "copy": {"cmd": command}}
    text = f"Saved {info.path}, revision {info.revision}, {formatting.format_size(info.size)}"
    return CommandResult(f"{text}\nTo fetch it, run: {command}", results, results)


def certificates(cert_store: store.Store) -> CommandResult:
    """List this unit's certificates and the CAs that it knows."""
    found = inventory.read(cert_store)
    now = time.time()
    text = formatting.format_table(inventory.COLUMNS, inventory.rows(found, now))
    return CommandResult(text, inventory.records(found, now), output_key="certificates")
