"""Resolve the time or revision that an operator gives to a point that can be restored."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

import msgspec

import errors
from backup import create
from backup.admin import operations
from backup.catalog import manifest
from backup.catalog.signing import Keys
from backup.pitr import auth_history, lease_check
from backup.pitr import history as pitr_history
from backup.pitr.history import ArchivedChange, HistoryReader, RecoveryPoint
from backup.pitr.recovery_points import RebuildPlan, RecoveryPointError, RecoveryPoints
from backup.remote.error_map import RemoteError
from backup.restore import fetch

if TYPE_CHECKING:
    from collections.abc import Generator

_UNCHANGED = ". Nothing was changed"


class RestoreTarget(msgspec.Struct, frozen=True):
    """A point in time that can be restored.

    Attributes:
        plan: the plan for building the target revision: a backup, and the archive segments to
            replay onto it.
        found: all recovery points in the folder.
        later_revisions: how many later revisions of the same cluster the restore omits.
        at: the requested time in seconds since the epoch, or None if a revision was requested.
        uncertainty: the possible error of that time, in seconds.
        auth: the state of etcd's authentication (users, roles, and whether it is enabled) that the
            restore should produce.
        fallback: why a local snapshot is used although a remote is configured, or "".
        warnings: for the newest data, a message for everything that it passes over.
    """

    plan: RebuildPlan
    found: RecoveryPoints
    later_revisions: int
    at: float | None = None
    uncertainty: float = 0.0
    auth: auth_history.AuthTarget = msgspec.field(default_factory=auth_history.AuthTarget)
    fallback: str = ""
    warnings: tuple[str, ...] = ()

    @property
    def description(self) -> str:
        """A description of the target for the operator."""
        when = ""
        if self.at is not None:
            at = manifest.format_time(self.at)
            when = f", which was the newest revision at {at} (within {self.uncertainty:.1f} s)"
        remarks = (*self.auth.remarks(self.plan.base), self.fallback)
        suffix = "".join(f"; {remark}" for remark in remarks if remark)
        return (
            f"revision {self.plan.revision}{when}; {self.later_revisions} later revisions are "
            f"left out; built from backup {self.plan.description}{suffix}"
        )

    def authentic(self, keys: Keys) -> bool:
        """Return whether this application signed the backup and all segments that are used."""
        signed = self.plan.base.id in self.found.listing.authentic
        return signed and all(segment.is_authentic(keys) for segment in self.plan.segments)


def choose(
    backups: operations.Operations, revision: int, time_text: str, cluster_name: str = ""
) -> RestoreTarget:
    """Return the restore target for a revision or a time.

    Either `revision` is 0, or `time_text`, the time as the operator typed it, is "".
    `cluster_name` is another cluster's folder, or "" for this cluster's.

    Raises:
        BackupError: that point cannot be restored. The message says which points can.
        errors.ArchiveError: a segment cannot be parsed.
        RemoteError: the remote cannot be read.
    """
    return choose_at(backups, revision, parse_point(revision, time_text), cluster_name)


def choose_at(
    backups: operations.Operations, revision: int, at: float | None, cluster_name: str = ""
) -> RestoreTarget:
    """Return the restore target for the Unix time `at`, or for `revision` if `at` is None.

    Local snapshots are used if the remote cannot provide the target. The other arguments and the
    exceptions are as for `choose`.
    """
    try:
        return _choose_remote(backups, revision, at, cluster_name)
    except (errors.BackupError, RemoteError) as error:
        if cluster_name:
            raise
        return _choose_local(backups, revision, at, error)


def _choose_local(
    backups: operations.Operations, revision: int, at: float | None, remote_error: errors.Error
) -> RestoreTarget:
    """Return the target from a local snapshot, preferably this unit's.

    `remote_error` is why the remote cannot provide the target. If no snapshot can either, that
    error is raised. Only where no remote is configured does the error describe the snapshots.
    """
    problem = remote_error
    for listing in (backups.local.read_own(), backups.local.read()):
        found = RecoveryPoints(listing)
        try:
            plan = _plan_from_snapshots(found, revision, at)
        except errors.BackupError as error:
            if backups.is_local_only and listing.manifests:
                problem = error
        else:
            later = newest_revision(backups, found, plan.base.cluster_id) - plan.revision
            fallback = "" if backups.is_local_only else _describe_fallback(remote_error)
            return RestoreTarget(plan, found, later, fallback=fallback)
    with backups.suggesting_snapshots():
        raise problem


def _plan_from_snapshots(found: RecoveryPoints, revision: int, at: float | None) -> RebuildPlan:
    """Return the plan for a revision or a time. Without an archive, a time selects a snapshot."""
    with _as_backup_error():
        if at is None:
            return found.plan_rebuild(revision)
        snapshot = found.backup_at(at)
        return RebuildPlan(snapshot.revision, snapshot)


def _describe_fallback(remote_error: errors.Error) -> str:
    cause = str(remote_error).removesuffix(_UNCHANGED)
    return f"a local snapshot is used, because the remote cannot provide the data ({cause})"


def _choose_remote(
    backups: operations.Operations, revision: int, at: float | None, cluster_name: str
) -> RestoreTarget:
    """Return the target from a backup on the remote, and the archived changes after it."""
    with _as_backup_error():
        with open_history(backups, cluster_name) as records:
            point = RecoveryPoint(revision) if at is None else records.point_at(at)
            records.drop_if_damaged(point)
        found = records.points
        # A first plan only shows which cluster had the revision. The final plan also depends on
        # the users and roles that this cluster had then.
        timeline = found.plan_rebuild(point.revision, point.cluster_id).base.cluster_id
        segments = found.segments_leading_to(point.revision, timeline, at)
        with create.work_directory(backups.workdir) as folder:
            headers = auth_history.read_headers(backups.archive(cluster_name), segments, folder)
        auth = auth_history.target_at(point.revision, at, found.trusted_backups(timeline), headers)
        plan = found.plan_rebuild(point.revision, timeline, auth)
    later = newest_revision(backups, found, timeline) - plan.revision
    return RestoreTarget(plan, found, later, at, point.uncertainty, auth)


def check_leases(
    backups: operations.Operations, target: RestoreTarget, cluster_name: str = ""
) -> lease_check.LeaseCheck:
    """Count the keys that would be restored with a guessed TTL. This may download the backup."""
    plan = target.plan
    listing = target.found.listing
    if plan.revision == plan.base.revision:
        return lease_check.LeaseCheck()
    remote = archive = None
    if location := listing.local.get(plan.base.id):
        if not backups.local.find_own(plan.base.id):
            return lease_check.LeaseCheck(
                lease_check.describe_failure(f"the snapshot is on {location.unit}")
            )
        source = fetch.local_source_of(location, plan.base, plan.base.revision)
    else:
        source = fetch.source_of(
            operations.resolve_folder(backups.folder, cluster_name), plan.base
        )
        remote, _ = backups.remotes_for(listing, plan.base.id)
        archive = backups.archive(cluster_name, bool(listing.primary_error))
    with create.work_directory(backups.workdir) as folder:
        return lease_check.check_plan(
            plan,
            archive,
            target.found.timelines.get(plan.base.cluster_id, []),
            folder / "segments",
            lambda: fetch.fetch(source, folder / "base", remote).path,
        )


def point_at(backups: operations.Operations, at: float) -> RecoveryPoint:
    """Return the revision that was current at Unix time `at`.

    If `at` falls in a gap of the archive, the revision may still be known and is then returned,
    although the archive cannot rebuild its data.

    The exceptions are as for `choose`.
    """
    try:
        return _find_remote_point(backups, at)
    except (errors.BackupError, RemoteError) as error:
        plan = _choose_local(backups, 0, at, error).plan
        return RecoveryPoint(plan.revision, plan.base.cluster_id)


def _find_remote_point(backups: operations.Operations, at: float) -> RecoveryPoint:
    with _as_backup_error(), open_history(backups) as records:
        try:
            return records.point_at(at)
        except RecoveryPointError:
            if found := records.point_in_gap(at):
                return found
            raise


def preview(
    backups: operations.Operations,
    revision: int,
    time_text: str,
    count: int,
    cluster_name: str = "",
) -> tuple[int, tuple[ArchivedChange, ...]]:
    """Return the revision that a restore would go back to, and the key changes around it.

    The changes are the last `count` up to that revision, and the first `count` after it.

    The other arguments and the exceptions are as for `choose`.
    """
    at = parse_point(revision, time_text)
    with (
        _needing_archive(backups),
        _as_backup_error(),
        open_history(backups, cluster_name) as records,
    ):
        point = RecoveryPoint(revision) if at is None else records.point_at(at)
        return point.revision, records.changes_around(point, count)


def history(
    backups: operations.Operations, prefix: str, since: str, count: int, cluster_name: str = ""
) -> tuple[ArchivedChange, ...]:
    """Return the last `count` changes to keys that start with `prefix`.

    `since` is a time as the operator typed it; earlier changes are ignored. The other arguments
    and the exceptions are as for `choose`.
    """
    with _as_backup_error():
        at = pitr_history.parse_time(since, time.time())
        with _needing_archive(backups), open_history(backups, cluster_name) as records:
            return records.recent_changes(prefix.encode(), at, count)


@contextlib.contextmanager
def _needing_archive(backups: operations.Operations) -> Generator[None]:
    """Explain in an error why the local snapshots, if there are any, cannot be used instead."""
    try:
        yield
    except (errors.BackupError, RemoteError) as error:
        if backups.is_local_only:
            raise errors.BackupError(
                "This command needs the change archive, and so a remote for backups. "
                "Without one, undelete still finds deleted keys, and "
                "diff-backup compares the cluster with a revision from list-backups"
            ) from error
        if not backups.local.read().manifests:
            raise
        raise errors.BackupError(
            f"{error}. This command needs the change archive, because a local snapshot does not "
            "record when keys changed. To compare a snapshot with the cluster, give its revision "
            "to diff-backup"
        ) from error


@contextlib.contextmanager
def _as_backup_error() -> Generator[None]:
    try:
        yield
    except RecoveryPointError as problem:
        raise errors.BackupError(f"{problem}{_UNCHANGED}") from problem


def parse_point(revision: int, time_text: str) -> float | None:
    """Return the requested time in seconds since the epoch, or None if a revision is requested.

    Raises:
        BackupError: `time_text` is invalid, or both or neither of `revision` and `time_text` are
            given.
    """
    with _as_backup_error():
        if bool(revision) == bool(time_text):
            raise RecoveryPointError("give either a time or a revision, but not both")
        return pitr_history.parse_time(time_text, time.time()) if time_text else None


@contextlib.contextmanager
def open_history(
    backups: operations.Operations, cluster_name: str = ""
) -> Generator[HistoryReader]:
    """Yield a reader of the archive of this cluster, or of `cluster_name`."""
    found = backups.recovery_points(cluster_name)
    place = backups.archive(cluster_name)
    if cluster_name and not (found.listing.manifests or found.segments):
        raise errors.BackupError("; ".join(found.listing.problems))
    with create.work_directory(backups.workdir) as folder:
        yield HistoryReader(found, place, folder)


def newest_revision(backups: operations.Operations, found: RecoveryPoints, timeline: int) -> int:
    """Return the newest known revision of the cluster with the ID `timeline`."""
    archived = max((w.last for w in found.windows if w.cluster_id == timeline), default=0)
    with contextlib.suppress(errors.EtcdError), backups.cluster.client() as client:
        if client.members(linearizable=False).cluster_id == timeline:
            return max(archived, client.revision())
    return archived
