"""Renders the metrics page: the keeper's metrics, followed by etcd's. It has no keys or values."""

from __future__ import annotations

import contextlib
import math
import re
import types
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

import msgspec
from msgspec import structs

import errors
from backup import archiver_status, keeper_files, schedule
from backup.continuity import missing, reverted
from backup.keeper_status import Status
from backup.standby.status import StandbyStatus
from cluster.maintenance import policy
from cluster.maintenance.model import MaintenanceReport
from cluster.model import versions
from cluster.model.unit_record import Fault
from etcd.client.api import Client
from etcd.faults import check_reports, crashes
from etcd.server import service
from keeper.monitor import Reachability
from tls import deadline

_ETCD_TIMEOUT = 3.0  # seconds per request; a scrape's three requests fit in Prometheus's 10 s
_DAY = 86400
_MAX_ERROR_LENGTH = 200  # characters of an error message that go into a label
_VERSION = re.compile(r'^etcd_server_version\{server_version="([^"]+)"\} 1$', re.MULTILINE)


class EtcdMetrics(msgspec.Struct, frozen=True):
    """The data that one scrape gets from this unit's etcd.

    Attributes:
        text: etcd's own metrics page, unchanged.
        members: the number of voters and learners, or None if that request failed.
        alarms: the number of active alarms of each kind, or None if that request failed.
    """

    text: str
    members: int | None = None
    learners: int = 0
    alarms: Mapping[str, int] | None = None


def scrape_etcd(connection: keeper_files.MemberConnection) -> EtcdMetrics | None:
    """Query this unit's etcd. Return None if it does not respond or client access is blocked."""
    if service.blocks_clients():
        return None
    seen = None
    client = Client((connection.local,), connection.tls, _ETCD_TIMEOUT)
    with contextlib.suppress(errors.EtcdError), client:
        seen = EtcdMetrics(client.metrics(connection.local))
        members = client.members(linearizable=False).members
        learners = sum(member.learner for member in members)
        seen = structs.replace(seen, members=len(members), learners=learners)
        kinds = [alarm.kind for alarm in client.alarms()]
        alarms = {kind: kinds.count(kind) for kind in ("CORRUPT", "NOSPACE")}
        seen = structs.replace(seen, alarms=alarms)
    return seen


def render(
    config: keeper_files.Config | None,
    status: Status,
    seen: EtcdMetrics | None,
    now: float,
    closed: bool = False,
    sight: Reachability | None = None,
    reason: str = "",
    archived: archiver_status.ArchiverStatus | None = None,
    free: int | None = None,
    faults: Collection[Fault] = (),
    maintenance: MaintenanceReport | None = None,
    tasks: Mapping[str, str] = types.MappingProxyType({}),
    paused: bool = False,
    standby: StandbyStatus | None = None,
    deadlines: Iterable[deadline.Deadline] = (),
    check: check_reports.CheckReport | None = None,
    crashed: Iterable[crashes.Crash] = (),
) -> str:
    """Return the metrics page: the keeper's metrics, followed by etcd's.

    Args:
        config: the keeper's configuration, or None if it has none yet.
        status: the backup scheduler's latest status.
        seen: the data from this unit's etcd, or None if it does not respond.
        now: the Unix time.
        closed: client access is deliberately blocked, for a restore or a defragmentation.
        sight: which members respond to this unit, or None if that is unknown.
        reason: the reason key of the unit's Juju status, or "" if that is unknown.
        archived: the latest status of this unit's archiver.
        free: the free bytes on etcd's data disk, or None if that is unknown.
        faults: the faults that the watchdog reports for this unit's member.
        maintenance: the latest report of automatic maintenance.
        tasks: the result of `background.failures`.
        paused: the option `paused` is set.
        standby: the status of a standby unit, or None on any other unit.
        deadlines: the expiries that the last hook listed.
        check: the report on the periodic comparison of this unit's member.
        crashed: the recorded crashes of this unit's etcd.
    """
    families = [
        _gauge("etcd_charm_member_up", "Whether this unit's etcd responds.", seen is not None),
        _gauge(
            "etcd_charm_member_closed",
            "Whether this unit's etcd keeps clients out, for a restore or a defragmentation.",
            closed,
        ),
        _gauge("etcd_charm_paused", "Whether the charm's automation is paused.", paused),
        _labelled(
            "etcd_charm_member_fault",
            "Whether this unit's member has a fault: it serves no reads (hung, slow-disk, busy), "
            "or its data differs from other members' (diverged, disputed).",
            "fault",
            {fault.value: fault in faults for fault in Fault if fault is not Fault.NONE},
        ),
        _labelled(
            "etcd_charm_task_failing",
            "Whether a background task of etcd-keeper keeps failing or is hung.",
            "task",
            {name: bool(problem) for name, problem in tasks.items()},
        ),
        *_crashes(crashes.select_recent(crashed, now)),
    ]
    if reason:
        text = "Reason for the unit's Juju status; see docs/reference/statuses.md."
        families.append(_labelled("etcd_charm_status", text, "reason", {reason: 1}))
    if free is not None:  # also while etcd is down, because a full disk may be the cause
        text = "Free space on etcd's data disk, in bytes."
        families.append(_gauge("etcd_charm_disk_free_bytes", text, free))
    if near := deadline.announced(deadlines, now):
        text = "Days until an expiry that needs the operator. Absent until it is announced."
        days = {(each.subject, each.remedy): (each.at - now) / _DAY for each in reversed(near)}
        samples = (({"subject": s, "remedy": r}, left) for (s, r), left in days.items())
        families.append(_family("etcd_charm_deadline_days", text, samples))
    if seen is not None:
        families += _data_check(check or check_reports.CheckReport(), now)
    if sight is not None:
        families += _reachability(sight)
    if standby is not None:
        families += _standby(standby, now)
    interval = config.backups.interval if config and not config.off else 0
    text = "Configured time between backups, or 0 if backups are off."
    families.append(_gauge("etcd_backup_interval_seconds", text, interval))
    if config:
        archived = archived or archiver_status.ArchiverStatus()
        families += [*_unit(config), *_certificates(config.monitoring, now)]
        families += _maintenance(maintenance or MaintenanceReport(), now)
        if standby is None:
            families += _unsaved(status if interval else Status(), archived, now)
        if interval:
            families += _backups(config.storage, status, now)
        # An application that may not write to its folder has an alert for that, and no archive.
        if interval and config.backups.archive_interval and not status.folder.write_denial:
            families += _archive(config.storage, config.backups, status, archived, now)
    return "".join([*families, *(_cluster(seen) if seen else ())])


def _unit(config: keeper_files.Config) -> Iterator[str]:
    yield _gauge("etcd_charm_units", "Number of Juju units.", config.identity.units)
    text = "The cluster's generation. A restore, a recovery or a promotion raises it."
    yield _gauge("etcd_charm_generation", text, config.lineage.generation)


def _certificates(monitoring: keeper_files.Monitoring, now: float) -> Iterator[str]:
    ends = monitoring.certificates
    starts = monitoring.certificates_from
    text = "Days until each of this unit's certificates and CAs expires."
    days = {name: (end - now) / _DAY for name, end in ends.items()}
    yield _labelled("etcd_charm_certificate_days", text, "certificate", days)
    text = "Fraction of a certificate's lifetime that remains. Renewal starts below one third."
    left = {
        n: (end - now) / (end - starts[n]) for n, end in ends.items() if starts.get(n, end) < end
    }
    yield _labelled("etcd_charm_certificate_left_ratio", text, "certificate", left)


def _cluster(seen: EtcdMetrics) -> Iterator[str]:
    """Yield the metrics that derive from etcd's responses, followed by etcd's own page."""
    if version := _VERSION.search(seen.text):
        text = "Whether this etcd version is unsupported or lacks fixes. See the health action."
        outdated = bool(versions.outdated_warning(version[1]))
        yield _labelled("etcd_charm_outdated", text, "version", {version[1]: outdated})
    if seen.members is not None:
        yield _gauge("etcd_charm_members", "Number of members, including learners.", seen.members)
        yield _gauge("etcd_charm_learners", "Number of learners.", seen.learners)
    if seen.alarms is not None:
        text = "Number of members on which an alarm is active."
        yield _labelled("etcd_charm_alarms", text, "alarm", seen.alarms)
    yield seen.text


def _crashes(recent: Sequence[crashes.Crash]) -> Iterator[str]:
    text = "How often this unit's etcd crashed in the last day."
    yield _gauge("etcd_charm_crashes", text, len(recent))
    text = "Unix time and cause of etcd's latest crash. Absent after a day without a crash."
    last = {each.cause[:_MAX_ERROR_LENGTH]: each.at for each in recent[-1:]}
    yield _labelled("etcd_charm_last_crash_timestamp_seconds", text, "cause", last)


def _data_check(report: check_reports.CheckReport, now: float) -> Iterator[str]:
    text = "Time by which the comparison of this member's data with the others' is overdue, or 0."
    yield _gauge("etcd_charm_data_check_overdue_seconds", text, report.overdue(now))
    text = "Why that comparison is overdue. Absent if it is not."
    causes = {report.cause[:_MAX_ERROR_LENGTH]: 1} if report.overdue(now) else {}
    yield _labelled("etcd_charm_data_check_problem", text, "cause", causes)


def _reachability(sight: Reachability) -> Iterator[str]:
    """Yield metrics that say which members respond to this unit.

    A dead machine cannot report its own failure, so each unit reports on all members.
    """
    text = "Whether a member responds to this unit."
    yield _labelled("etcd_charm_member_answers", text, "member", sight.responds)
    text = "Number of members that respond to this unit."
    yield _gauge("etcd_charm_members_answering", text, sum(sight.responds.values()))
    text = "How many more voters can fail, as seen from this unit. Negative if quorum is lost."
    yield _gauge("etcd_charm_quorum_margin", text, sight.quorum_margin)


def _standby(status: StandbyStatus, now: float) -> Iterator[str]:
    text = "On a standby: the Unix time up to which it can restore its primary, or 0."
    yield _gauge("etcd_standby_restorable_timestamp_seconds", text, status.restorable_at)
    text = "Seconds of the primary's writes that the standby may lack. +Inf without a backup."
    yield _gauge("etcd_standby_lag_seconds", text, status.lag(now))
    text = "Time between the primary's uploads to the change archive."
    yield _gauge("etcd_standby_interval_seconds", text, status.interval)
    text = "The Unix time at which the standby last rebuilt its newest state, or 0."
    yield _gauge("etcd_standby_proven_timestamp_seconds", text, status.proven_at)
    text = "Whether the standby's status names a problem."
    yield _gauge("etcd_standby_problem", text, bool(status.problem(now)))
    text = "Whether the standby needs a new export, or a refresh of its primary's charm."
    outdated = status.export_outdated or bool(status.key_warning)
    yield _gauge("etcd_standby_export_outdated", text, outdated)


def _maintenance(report: MaintenanceReport, now: float) -> Iterator[str]:
    text = "What automatic maintenance is doing on this unit, or why it is waiting."
    yield _labelled("etcd_charm_maintenance", text, "state", {report.state.value: 1})
    text = "Time since this member was last defragmented automatically. +Inf if it never was."
    yield _gauge("etcd_charm_defrag_age_seconds", text, _age(report.finished_at, now))
    text = "How often this member was defragmented to clear NOSPACE within the last hour."
    count = policy.count_recoveries(report.recoveries, now)
    yield _gauge("etcd_charm_nospace_recoveries", text, count)


def _unsaved(keeper: Status, archive: archiver_status.ArchiverStatus, now: float) -> Iterator[str]:
    """Yield the metrics that say which writes are lost if every unit is lost now."""
    at_risk = archiver_status.seconds_at_risk(keeper, archive, now)
    text = "Unix time up to which the backups and the archive have every write, or 0."
    yield _gauge("etcd_charm_saved_timestamp_seconds", text, max(now - at_risk, 0.0))
    text = "Unix time at which this unit last checked the remote for that, or 0."
    checked_at = keeper.archive.checked_at or keeper.folder.listed_at
    yield _gauge("etcd_charm_saved_checked_timestamp_seconds", text, checked_at)
    revisions = _revisions_since_backup(keeper)
    if keeper.backups.newest and archive.is_active(now):
        stored = archive.stored if archiver_status.is_whole(keeper, archive) else 0
        revisions = max(archive.head - max(stored, keeper.backups.newest_revision), 0)
    text = "Revisions that are in neither a backup nor the archive. +Inf without a backup."
    yield _optional("etcd_charm_unsaved_revisions", text, revisions)


def _revisions_since_backup(status: Status) -> float | None:
    """Return how many revisions the newest backup lacks, or None if that is unknown."""
    if not status.backups.newest:
        return math.inf
    if status.scheduler.role == "blind" or not status.scheduler.revision:
        return None
    # The keeper reads the revision before it takes a backup, so the backup can be ahead.
    return max(status.scheduler.revision - status.backups.newest_revision, 0)


def _backups(storage: keeper_files.Storage, status: Status, now: float) -> Iterator[str]:
    text = "Age of the newest backup. +Inf if there is none, or its time is in the future."
    yield _gauge("etcd_backup_age_seconds", text, _age(status.backups.newest_at, now))
    text = "Time since the backups were last known to contain every write."
    yield _gauge("etcd_backup_exposed_seconds", text, _age(status.backups.covered_at(now), now))
    text = "Revisions written since the newest backup. Absent if this unit cannot tell."
    yield _optional("etcd_backup_revision_lag", text, _revisions_since_backup(status))
    text = "Age of the newest backup that was verified by a test restore. +Inf if there is none."
    yield _gauge(
        "etcd_backup_proven_age_seconds", text, _age(status.verification.verified_at, now)
    )
    text = "Most seconds of writes that backups can miss: the interval plus a backup's duration."
    yield _gauge("etcd_backup_worst_case_seconds", text, status.worst_case)
    yield _gauge("etcd_backup_stored", "Number of backups on the remote.", status.folder.count)
    text = "Backups, copies and segments that vanished before their time. Reported for a week."
    yield _gauge("etcd_backup_vanished", text, status.losses.vanished_count)
    text = "Whether the archive has a hole, or the last backup is in doubt. A backup ends both."
    yield _gauge("etcd_backup_needed", text, bool(status.backup_reason))
    text = "Whether this unit is elected to take the backups."
    yield _gauge("etcd_backup_holder", text, status.scheduler.role == "holder")
    yield _gauge(
        "etcd_backup_failures", "Consecutive failed backup attempts.", status.scheduler.failures
    )
    text = "Number of problems found with objects on the remote."
    yield _gauge("etcd_backup_problems", text, len(status.folder.problems))
    text = (
        "Whether backups have stopped because the folder lost the earlier backups (missing), or "
        "because the cluster went back in time (reverted)."
    )
    causes = {each: status.folder.mismatch == each for each in (missing.CAUSE, reverted.CAUSE)}
    yield _labelled("etcd_backup_mismatch", text, "cause", causes)
    if storage.copy:
        text = "Age of the newest backup on the secondary remote. +Inf if there is none."
        yield _gauge("etcd_backup_copy_age_seconds", text, _age(status.secondary.copied_at, now))
        text = "Verified backups that are not yet copied to the secondary remote."
        yield _gauge("etcd_backup_uncopied", text, status.secondary.uncopied)
    messages = (
        ("backup", status.scheduler.error or status.folder.write_denial),
        ("proof", status.verification.verification_error),
        ("copy", status.secondary.copy_error),
    )
    text = "Error of the last backup, verification (proof) or copy. Absent if it succeeded."
    labels = ({"of": of, "error": error[:_MAX_ERROR_LENGTH]} for of, error in messages if error)
    yield _family("etcd_backup_last_error", text, ((each, 1) for each in labels))


def _archive(
    storage: keeper_files.Storage,
    options: keeper_files.BackupOptions,
    keeper: Status,
    status: archiver_status.ArchiverStatus,
    now: float,
) -> Iterator[str]:
    """Yield the archive's metrics. Only the unit that runs the archiver reports its progress."""
    text = "Configured time between uploads to the change archive. Absent if archiving is off."
    yield _gauge("etcd_archive_interval_seconds", text, options.archive_interval)
    text = "Age of the archive's newest verified point, or of its start if none is verified."
    verified = schedule.latest_past_time(
        (keeper.verification.archive_verified_at, keeper.archive.archive_since), now
    )
    yield _gauge("etcd_archive_proven_age_seconds", text, _age(verified or 0.0, now))
    if not status.is_active(now):
        return
    if storage.copy:
        text = "Age of the newest change on the secondary remote. +Inf if there is none."
        yield _gauge(
            "etcd_archive_copy_age_seconds", text, _age(keeper.secondary.changes_copied_at, now)
        )
    text = "Age of the oldest change that is not uploaded yet, or 0 if all are uploaded."
    yield _gauge("etcd_archive_lag_seconds", text, status.lag(now))
    if keeper.archive.window_since:
        text = "How far back any point in time can be restored, without a gap."
        yield _gauge(
            "etcd_archive_window_seconds", text, max(now - keeper.archive.window_since, 0.0)
        )
    text = "Revisions that are not uploaded yet."
    yield _gauge("etcd_archive_lag_revisions", text, max(status.head - status.stored, 0))
    yield _gauge("etcd_archive_pending", "Segments waiting to be uploaded.", status.pending)
    text = "Time since the archiver last skipped revisions. +Inf if it has skipped none."
    yield _gauge("etcd_archive_gap_age_seconds", text, _age(status.gap_at, now))


def _age(at: float, now: float) -> float:
    # A time in the future means that a clock is wrong.
    known = 0 < at <= now + schedule.MAX_CLOCK_SKEW
    return max(now - at, 0.0) if known else math.inf


def _gauge(name: str, text: str, value: float) -> str:
    return _family(name, text, [({}, value)])


def _optional(name: str, text: str, value: float | None) -> str:
    return _family(name, text, [] if value is None else [({}, value)])


def _labelled(name: str, text: str, label: str, values: Mapping[str, float]) -> str:
    return _family(name, text, (({label: key}, values[key]) for key in sorted(values)))


def _family(name: str, text: str, samples: Iterable[tuple[Mapping[str, str], float]]) -> str:
    """Format a gauge with its help text, and each of its samples with its labels."""
    lines = [f"# HELP {name} {text}", f"# TYPE {name} gauge"]
    for labels, value in samples:
        inside = ",".join(f'{key}="{_escaped(each)}"' for key, each in labels.items())
        number = "+Inf" if value == math.inf else f"{float(value):.16g}"
        lines.append(f"{name}{{{inside}}} {number}" if inside else f"{name} {number}")
    return "\n".join(lines) + "\n"


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
