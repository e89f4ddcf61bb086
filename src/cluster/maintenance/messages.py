"""The status messages for maintenance that needs the operator."""

from __future__ import annotations

from cluster.maintenance import policy
from cluster.maintenance.model import MaintenanceReport, MaintenanceState, Options
from cluster.model import generation
from values import juju_run

_MAX_QUOTA = 64 << 30  # bytes; the limit of `quota-backend-bytes`
_PROBLEMS = (MaintenanceState.NO_DISK_SPACE, MaintenanceState.FAILED)
_STOPPED = (
    *_PROBLEMS,
    MaintenanceState.STALLED,
    MaintenanceState.REPEATED,
    MaintenanceState.FULL,
)
_WITHOUT_QUOTA_ADVICE = (MaintenanceState.NO_DISK_SPACE, MaintenanceState.STALLED)


def needs_operator(report: MaintenanceReport) -> bool:
    """Return whether maintenance has stopped for a reason that the operator should fix."""
    return report.state in (_STOPPED if report.full else _PROBLEMS)


def describe_full(
    report: MaintenanceReport, unit: str, quota: int, options: Options, *, can_restart: bool
) -> str:
    """Return why the charm cannot clear NOSPACE, and what to do.

    `needs_operator` must be true for `report`. `can_restart` means that the members can restart
    with other options, which a higher `quota-backend-bytes` requires.
    """
    application = unit.rpartition("/")[0]
    usage = juju_run.quoted(unit, "usage")
    if report.state is MaintenanceState.REPEATED:
        text = (
            f"Database is full again after repeated clean-ups. Find the busiest keys with {usage}"
        )
    elif report.state is not MaintenanceState.FULL:
        text = f"Database is full. {_describe_obstacle(report)}"
    elif report.contents.history:
        text = (
            f"Database is full of old revisions (see {usage}). Lower auto-compaction-retention to "
            "keep fewer"
        )
    elif prefixes := report.contents.prefixes:
        large = (each for each in prefixes if 10 * each.size >= prefixes[0].size)
        names = ", ".join(f"{each.name} ({_mebibytes(each.size)})" for each in large)
        target = policy.target_size(quota, options) >> 20
        text = f"Database is full: {names}. Delete keys until the database is below {target} MiB"
    else:
        text = f"Database is full. Find keys to delete with {usage}"
    # A unit with a nearly full disk cannot apply a higher quota. That may also be the reason why
    # another member is stuck.
    if quota >= _MAX_QUOTA or not can_restart or report.state in _WITHOUT_QUOTA_ADVICE:
        return text
    higher = min(2 * quota, _MAX_QUOTA)
    return f"{text}. Or raise the quota: `juju config {application} quota-backend-bytes={higher}`"


def _describe_obstacle(report: MaintenanceReport) -> str:
    if report.state is MaintenanceState.NO_DISK_SPACE:
        return f"To defragment it, free up {_disk_needed(report)} on this unit's disk"
    if report.state is MaintenanceState.FAILED:
        return f"Defragmentation failed: {report.error}. Fix the cause"
    # Only that member's own unit can check its free disk space before it defragments.
    return (
        f"Automatic defragmentation is stuck on {report.awaited}. Follow the status of its "
        f"unit, or run {juju_run.quoted(generation.unit_name(report.awaited), 'defrag')}"
    )


def describe_skipped_defrag(report: MaintenanceReport) -> str:
    """Return a note on why a planned defragmentation cannot be done, for a healthy unit."""
    if report.state is MaintenanceState.NO_DISK_SPACE:
        return f"defragmentation is postponed until {_disk_needed(report)} of disk space is free"
    return f"defragmentation failed and will be retried: {report.error}"


def _disk_needed(report: MaintenanceReport) -> str:
    return _mebibytes(policy.disk_needed(report.in_use))


def _mebibytes(count: int) -> str:
    return f"{-(-count >> 20)} MiB"
