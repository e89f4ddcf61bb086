"""The `health` action: the verdict, what can be lost, recent events, and then the details.

Juju prints results in alphabetical order, so the first three go into the result `abstract`.
"""

from __future__ import annotations

import contextlib
import math
import time
from typing import TYPE_CHECKING

from msgspec import structs

import errors
from backup import archiver_status, keeper_files, keeper_status
from backup.admin import current_status
from backup.admin.current_status import CurrentStatus
from backup.catalog import listing, manifest
from backup.continuity.promise import Reading
from backup.local.store import LocalStore
from backup.standby import status as standby_status
from cluster.model import advisory, generation, repair, upgrade_record, versions
from cluster.model.advisory import Advisory, Topic
from cluster.model.mode import Stage
from cluster.status import repairs
from commands.framework import registry
from commands.framework.result import CommandResult
from etcd.admin import check_request
from etcd.admin import health as admin_health
from etcd.faults import check_reports
from etcd.release import staging
from etcd.server import host as etcd_host
from hook import advisories, unit_status
from hook.context import repair_log
from hook.standby import kept_export
from hook.standby import unit as standby_unit
from tls import certificate
from values import durations, juju_run

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from cluster.model.repair import Repair
    from commands.framework.host import Host
    from etcd.admin.health import Health
    from etcd.client.api import Client
    from hook.unit_status import UnitStatus

_ORDINARY = {"role": "own-cluster", "operations": "none", "repairs": "none"}
"""The results that the text leaves out."""
_DETAILS = ("healthy", "consistency", "version")
"""The details that an action returns as results of their own. `format=json` has all of them."""
_RECENT_DAYS = 7
_NO_REMOTE = "No remote is configured"
_UNUSABLE_REMOTE = "the remote or its passphrase cannot be used yet"


@registry.command("health", "endpoint health")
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
        keys = {"healthy": "false", "reason": keeper_files.REASON.read(), **extra}
        return _report_without_cluster(host, text, keys, ok=False)
    return _check_cluster(host, extra, now)


def _standby_health(host: Host, now: float, extra: dict[str, str]) -> CommandResult:
    found = standby_status.FILE.read()
    reason, text = standby_unit.describe(found, now)
    ok = reason == standby_unit.READY
    keys = {"healthy": str(ok).lower(), "reason": reason, **extra}
    if found.backup:
        keys |= {"backup-id": found.backup, "revision": str(found.revision)}
        keys["restorable-to"] = manifest.format_time(found.restorable_at)
        keys["lag-seconds"] = f"{found.lag(now):.1f}"
    if found.proven_at:
        keys["proven-at"] = manifest.format_time(found.proven_at)
    return _report_without_cluster(host, text, keys, ok=ok)


def _check_cluster(host: Host, mode_keys: Mapping[str, str], now: float) -> CommandResult:
    """Check the cluster and this unit. `mode_keys` are the results that describe the mode."""
    unit = generation.unit_name(host.config.member)
    days = {name: int((end - now) // certificate.DAY) for name, end in host.expiries().items()}
    config = keeper_files.read_config()
    with host.client() as client:
        found = admin_health.check_health(
            client, host.config.quota, days, config.workspace.free_bytes if config else None
        )
        overdue = describe_overdue_checks(client, found, host.config.member, now)
        current = _check_remote(host, client, config, found)
    at_risk = _describe_risk(config, current)
    backups = _describe_backups(config, current, found)
    events = repair_log.read()
    extra = {**mode_keys, **backups}
    extra["repairs"] = repairs.to_text(each for each in events if each.kind != repair.REQUESTED)
    if overdue:
        extra["data-check"] = overdue
    remedy = describe_upgrade(found.version, host.application)
    found = structs.replace(found, upgrade_remedy=remedy, memory=etcd_host.measure_memory())
    saved = unit_status.FILE.read()
    # The advice on the version also covers the other members, and names the risk.
    advice = [each for each in saved.advisories if each.topic is not Topic.OUTDATED]
    advice += [Advisory(Topic.OUTDATED, found.version_advice)]
    advice += advisories.check_machine(unit, current.status)
    verdict, *facts = found.to_text().split("\n")
    head = [verdict, *_list_next_steps(found, saved, unit)]
    head += [f"at risk if every machine is lost: {at_risk}", *_list_recent(events, now)]
    if not host.in_action:  # An action has these as results of their own.
        facts += _describe_extra(extra)
    details = found.to_results()
    keys = {key: details[key] for key in _DETAILS} | extra
    keys["reason"] = found.reason(keeper_files.REASON.read())
    result = _to_result(host, head, advice, facts, keys, ok=found.healthy)
    return structs.replace(result, data=details | result.data)


def _read_cluster_id(host: Host) -> int:
    """Return the cluster ID of this unit's data, or 0. This works while no member responds."""
    with contextlib.suppress(errors.Error, OSError):
        if stamp := host.root.stamp():
            return stamp.cluster_id or 0
    return 0


def _list_recent(events: Sequence[Repair], now: float) -> list[str]:
    """Return a line for the newest recent event of each kind. `events` are newest first."""
    lines: dict[str, str] = {}
    for each in events:
        if (age := max(now - each.at, 0.0)) < _RECENT_DAYS * durations.DAY:
            lines.setdefault(each.kind, f"{listing.format_duration(age)} ago: {each.summary}")
    return [*lines.values()] or [f"no restore or repair recorded in the last {_RECENT_DAYS} days"]


def _report_without_cluster(
    host: Host, verdict: str, keys: Mapping[str, str], *, ok: bool
) -> CommandResult:
    """Return the report of a unit that has no cluster to check, such as a standby."""
    unit = generation.unit_name(host.config.member)
    advice = [*unit_status.FILE.read().advisories, *advisories.check_machine(unit)]
    return _to_result(host, [verdict], advice, [], keys, ok=ok)


def _to_result(
    host: Host,
    head: list[str],
    advice: list[Advisory],
    facts: list[str],
    keys: Mapping[str, str],
    *,
    ok: bool,
) -> CommandResult:
    """Return the report. `head` is the abstract, whose first line is the verdict."""
    lines = [each.full_text for each in advisory.rank(advice)]
    start = head[:1] if host.in_action else head
    text = "\n".join([*start, *(f"attention: {line}" for line in lines), *facts])
    data = {"abstract": "\n".join(head), **keys}
    if lines:
        data["advisories"] = "\n".join(lines)
    return CommandResult(text, data, data, "summary", ok=ok)


def _check_remote(
    host: Host, client: Client, config: keeper_files.Config | None, cluster: Health
) -> CurrentStatus:
    """Check what the remote holds. If its archive has a hole, have the keeper close that."""
    status = keeper_status.FILE.read()
    if config is None or config.off:
        return CurrentStatus(status)
    readings: list[Reading] = []
    if cluster.quorum:
        with contextlib.suppress(errors.EtcdError):
            asked_at = time.time()
            readings.append(Reading(client.revision(), asked_at))
    cluster_id = cluster.cluster_id or _read_cluster_id(host)
    archiver = archiver_status.FILE.read()
    is_archiving = archiver.is_active(time.time()) and archiver.cluster_id == cluster_id
    uploaded = archiver.stored if is_archiving else 0
    current = current_status.read(config, status, cluster_id, readings, uploaded)
    if readings and config.backups.archive_interval and (promised := current.promise):
        # Only the archiver's unit can distinguish lost segments from those not yet uploaded.
        is_late = readings[0].at - promised.until > 2 * config.backups.archive_interval
        if promised.hole_end or is_late:
            check_request.send(client)
    return current


def _describe_backups(
    config: keeper_files.Config | None, current: CurrentStatus, cluster: Health
) -> dict[str, str]:
    """Return the results that describe the backups."""
    status = current.status
    if cluster.comparison and cluster.comparison.revisions:  # The keeper's is seconds old.
        revision = max(cluster.comparison.revisions.values())
        scheduler = structs.replace(status.scheduler, revision=revision)
        status = structs.replace(status, scheduler=scheduler)
    now = time.time()
    text = keeper_files.unresponsive_message(now) or status.summary(now)
    local = describe_local_snapshots(config, status, now) if config else ""
    if config and not config.storage.remote and _has_unusable_remote():
        text = f"No backups are taken, because {_UNUSABLE_REMOTE}"
    elif config and local and config.off:
        text = "Scheduled backups to the remote are off" if config.storage.remote else _NO_REMOTE
    lines = [text]
    archiver = archiver_status.FILE.read()
    if current.promise:  # After a reboot, another unit may have uploaded what this one has not.
        archiver = structs.replace(archiver, stored=max(archiver.stored, current.promise.revision))
    if archiver.error or not current.problem:  # Otherwise it would vouch for an unchecked remote.
        lines.append(archiver.summary(now, status))
    if current.unread:
        lines.append(f"segments that were found, but are too many to download: {current.unread}")
    found = {"backups": "\n".join(filter(None, lines))}
    if remote := _describe_remotes():
        found["remote"] = remote
    if fingerprint := kept_export.FINGERPRINT.read():
        found["export-fingerprint"] = fingerprint
    if local:
        found["local-snapshots"] = local
    return found


def _describe_risk(config: keeper_files.Config | None, current: CurrentStatus) -> str:
    """Return which writes a restore from the remote would lack."""
    if config is None or not config.storage.remote:
        why = _UNUSABLE_REMOTE if _has_unusable_remote() else "there is no remote for backups"
        return f"all data, because {why}"
    if config.off:
        return "all writes since the last create-backup, because scheduled backups are off"
    if current.promise is None:
        return f"unknown, because the remote could not be checked: {current.problem}"
    if not current.promise.revision:
        text = "all writes since the cluster was created or restored, because no backup has them"
    elif not current.promise.until:
        text = f"the writes after revision {current.promise.revision}. A clock is wrong"
    else:
        seconds = math.ceil(max(time.time() - current.promise.until, 0.0))
        text = f"at most the last {_format_bound(seconds)} of writes"
    if current.problem:
        text += f". The archive is not counted, as it could not be checked: {current.problem}"
    return text


def _format_bound(seconds: int) -> str:
    """Format a duration like `listing.format_duration`, but round it up."""
    units = ((120, 1), (7200, 60), (172800, 3600))
    size = next((size for limit, size in units if seconds < limit), 86400)
    return listing.format_duration(math.ceil(seconds / size) * size)


def _has_unusable_remote() -> bool:
    """Return whether a remote is configured, but the keeper does not use it yet."""
    return keeper_files.INPUTS.read().awaits_remote


def _describe_remotes() -> str:
    """Return the remotes that the keeper uses, and whether each is encrypted."""
    stored = keeper_files.SECRETS.read()
    found = filter(None, (stored.remote, stored.copy))
    return "; copies in ".join(settings.description for settings in found)


def _describe_extra(extra: Mapping[str, str]) -> Iterator[str]:
    for key, value in extra.items():
        # The line on local snapshots says that there is no remote.
        if value not in (_ORDINARY.get(key), _NO_REMOTE):
            yield from (f"{key}: {line}" for line in value.split("\n"))


def _list_next_steps(found: Health, saved: UnitStatus, unit: str) -> Iterator[str]:
    """Yield what to type. The unit's status has the planner's advice, unless it is outdated."""
    current = saved.reason == found.reason(saved.reason)
    if current and saved.message and saved.status != "active":
        yield f"status of {unit}: {saved.message}"
        if "`" in saved.message:
            return
    if not found.healthy:
        yield f"next step: {_suggest_command(found, found.reason(saved.reason), unit)}"


def _suggest_command(found: Health, reason: str, unit: str) -> str:
    """Return the next step for an unhealthy cluster. None of these commands changes anything."""
    application = unit.partition("/")[0]
    status = f"`juju status {application}`"
    # A restore or a restart has another reason.
    if reason == "quorum-lost" or (reason == "degraded" and not found.quorum):
        return (
            f"start the machines that are down, or fix the network. {status} shows them. If most "
            f"are lost for good, preview a recovery with {juju_run.quoted(application, 'recover')}"
        )
    if any(alarm.kind == "NOSPACE" for alarm in found.alarms or ()):
        return f"to see what fills the database, run {juju_run.quoted(unit, 'usage')}"
    return f"run {status}. Each unit says what the charm is doing, or what you must do"


def describe_upgrade(version: str, application: str) -> str:
    """Return how to upgrade to a supported release that this machine already has, or ""."""
    packaged = staging.follows_package()
    offered = staging.offered(versions.minor_of(version))
    release = (packaged and staging.default_bundled()) or offered
    target = upgrade_record.version_of(release)
    if not versions.is_later(target, version) or versions.outdated_warning(target):
        return ""
    command = juju_run.quoted(application, "upgrade")
    advice = f"etcd {target} is available. To preview the upgrade, run {command}"
    if packaged:
        advice += ". If etcd-source is set to package, first set it to bundled"
    return advice


def describe_overdue_checks(client: Client, health: Health, own: str, now: float) -> str:
    """Return a line for each member whose check is overdue. `own` names this unit's member."""
    lines: list[str] = []
    report = check_reports.FILE.read()
    if seconds := report.overdue(now):
        late = listing.format_duration(seconds)
        lines.append(f"the check of {own}'s data is overdue by {late}: {report.cause}")
    with contextlib.suppress(errors.EtcdError):  # `health` reports an outage itself.
        lines += (
            f"the check of {m.name}'s data is overdue. Run `health` on its unit to see why"
            for m in health.members
            if health.quorum and m.name != own and check_reports.is_announced(client, m.id)
        )
    return "\n".join(lines)


def describe_local_snapshots(
    config: keeper_files.Config, status: keeper_status.Status, now: float
) -> str:
    """Return the summary of local snapshots for `health`, or "" if there is nothing to say."""
    snapshots = LocalStore(config.workspace.data_root).read()
    enabled = config.takes_local_snapshots(status.folder)
    if not snapshots and not enabled:
        return ""
    text = "None on this unit yet"
    if snapshots:
        age = listing.format_duration(max(now - snapshots[0].manifest.taken_at, 0.0))
        text = f"{len(snapshots)} on this unit, the newest {age} old"
    if not enabled:
        text += ". No more are taken"
    elif status.snapshots.local_error:
        text += f". The last attempt failed: {status.snapshots.local_error}"
    advice = "" if config.storage.remote or _has_unusable_remote() else ", so set up a remote"
    return f"{text}. They do not survive the loss of the machines{advice}"
