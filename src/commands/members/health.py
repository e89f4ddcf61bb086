"""The `health` action: the verdict, what to do, the advisories, and then the facts."""

from __future__ import annotations

import contextlib
import pathlib
import time
from typing import TYPE_CHECKING

from msgspec import structs

import errors
from backup import archiver_status, keeper_files, keeper_status
from backup.admin import current_status
from backup.admin.current_status import CurrentStatus
from backup.catalog import listing, manifest
from backup.local.store import LocalStore
from backup.standby import status as standby_status
from cluster.model import advisory, generation, upgrade_record, versions
from cluster.model.advisory import Advisory, Topic
from cluster.model.mode import Stage
from cluster.status import repairs
from commands.framework import registry
from commands.framework.result import CommandResult
from etcd.admin import health as admin_health
from etcd.faults import check_reports
from etcd.release import staging
from etcd.server import host as etcd_host
from hook import advisories, unit_status
from hook.context import repair_log
from hook.standby import unit as standby_unit
from tls import certificate
from values import juju_run

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from commands.framework.host import Host
    from etcd.admin.health import Health
    from etcd.client.api import Client
    from hook.unit_status import UnitStatus

_ORDINARY = {"role": "own-cluster", "operations": "none", "repairs": "none"}
"""The results that the summary leaves out."""
_NO_REMOTE = "No remote is configured"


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
    config = keeper_files.CONFIG.read()
    with host.client() as client:
        found = admin_health.check_health(
            client, host.config.quota, days, config.free_bytes if config else None
        )
        overdue = describe_overdue_checks(client, found, host.config.member, now)
    extra = {**mode_keys, **_describe_backups(config, found.cluster_id or 0)}
    extra["repairs"] = repairs.to_text(repair_log.read())
    if overdue:
        extra["data-check"] = overdue
    remedy = describe_upgrade(found.version, host.application)
    found = structs.replace(found, upgrade_remedy=remedy, memory=etcd_host.measure_memory())
    saved = unit_status.FILE.read()
    # The advice on the version also covers the other members, and names the risk.
    advice = [each for each in saved.advisories if each.topic is not Topic.OUTDATED]
    advice += [Advisory(Topic.OUTDATED, found.version_advice), *advisories.check_machine(unit)]
    verdict, *facts = found.to_text().split("\n")
    keys = {**found.to_results(), **extra, "reason": found.reason(keeper_files.REASON.read())}
    head = [verdict, *_list_next_steps(found, saved, unit)]
    return _to_result(head, advice, [*facts, *_describe_extra(extra)], keys, ok=found.healthy)


def _report_without_cluster(
    host: Host, verdict: str, keys: Mapping[str, str], *, ok: bool
) -> CommandResult:
    """Return the report of a unit that has no cluster to check, such as a standby."""
    unit = generation.unit_name(host.config.member)
    advice = [*unit_status.FILE.read().advisories, *advisories.check_machine(unit)]
    return _to_result([verdict], advice, [], keys, ok=ok)


def _to_result(
    head: list[str], advice: list[Advisory], facts: list[str], keys: Mapping[str, str], *, ok: bool
) -> CommandResult:
    lines = [each.full_text for each in advisory.rank(advice)]
    text = "\n".join([*head, *(f"attention: {line}" for line in lines), *facts])
    data = {**keys, "advisories": "\n".join(lines)} if lines else dict(keys)
    return CommandResult(text, data, {**data, "summary": text}, ok=ok)


def _describe_backups(config: keeper_files.Config | None, cluster_id: int) -> dict[str, str]:
    current = CurrentStatus(keeper_status.FILE.read())
    if config:
        elsewhere = not archiver_status.FILE.read().is_active(time.time())
        current = current_status.read(config, current.status, cluster_id, with_archive=elsewhere)
    status = current.status
    now = time.time()
    text = keeper_files.unresponsive_message(now) or status.summary(now, current.archived_until)
    local = describe_local_snapshots(config, status, now) if config else ""
    if config and local and config.off:
        text = "Scheduled backups to the remote are off" if config.remote else _NO_REMOTE
    archived = archiver_status.FILE.read().summary(now, status) or current.archive_note
    found = {"backups": "; ".join(filter(None, (text, archived)))}
    if config and (remote := _describe_remotes(config)):
        found["remote"] = remote
    return found | ({"local-snapshots": local} if local else {})


def _describe_remotes(config: keeper_files.Config) -> str:
    """Return the remotes that the keeper uses, and whether each is encrypted."""
    paths = (pathlib.Path(each) for each in (config.remote, config.copy) if each)
    found = filter(None, (keeper_files.REMOTE.at(path).read() for path in paths))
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
    if reason == "quorum-lost":  # A restore or a restart has another reason.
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
    release = staging.bundled()[-1] if packaged and staging.bundled() else staging.staged()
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
    config: keeper_files.Config, status: keeper_files.Status, now: float
) -> str:
    """Return the summary of local snapshots for `health`, or "" if there is nothing to say."""
    snapshots = LocalStore(config.data_root).read()
    enabled = config.takes_local_snapshots(status)
    if not snapshots and not enabled:
        return ""
    text = "None on this unit yet"
    if snapshots:
        age = listing.format_duration(max(now - snapshots[0].manifest.taken_at, 0.0))
        text = f"{len(snapshots)} on this unit, the newest {age} old"
    if not enabled:
        text += ". No more are taken"
    elif status.local_error:
        text += f". The last attempt failed: {status.local_error}"
    advice = "" if config.remote else ", so set up a remote"
    return f"{text}. They do not survive the loss of the machines{advice}"
