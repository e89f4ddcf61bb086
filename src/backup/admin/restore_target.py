"""The data that a command is to restore, and queries about the time that an operator gives."""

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
from backup.pitr import auth_history, choice
from backup.pitr import history as pitr_history
from backup.pitr.history import ArchivedChange, HistoryReader, RecoveryPoint
from backup.pitr.recovery_points import RebuildPlan, RecoveryPointError, RecoveryPoints
from backup.remote.encryption import Encryption
from backup.remote.error_map import RemoteError
from values import plurals

if TYPE_CHECKING:
    from collections.abc import Collection, Generator

    from backup.catalog.listing import Listing
    from backup.continuity.left_out import Newer, Unusable
    from backup.pitr.archive import Segment

_UNCHANGED = ". Nothing was changed"


class RestoreTarget(msgspec.Struct, frozen=True):
    """A point in time that can be restored.

    Attributes:
        plan: the plan for building the target revision: a backup, and the archive segments to
            replay onto it.
        found: all recovery points in the folder.
        later_revisions: how many later revisions of the same cluster the restore omits, or None if
            that is unknown.
        at: the requested time in seconds since the epoch, or None if a revision was requested.
        uncertainty: the possible error of that time, in seconds.
        auth: the state of etcd's authentication (users, roles, and whether it is enabled) that the
            restore should produce.
        fallback: why a local snapshot is used although a remote is configured, or "".
        is_newest: this is all that can be recovered.
        warnings: messages about stored data that cannot be used, or about doubts.
        newer: if the charm chose this target, the data with later writes that it could restore.
        unusable: for `time=latest`, the later stored data that it could not.
        running_revision: for `time=latest`, the revision of the running cluster if that continues
            this data, or 0.
    """

    plan: RebuildPlan
    found: RecoveryPoints
    later_revisions: int | None
    at: float | None = None
    uncertainty: float = 0.0
    auth: auth_history.AuthTarget = msgspec.field(default_factory=auth_history.AuthTarget)
    fallback: str = ""
    is_newest: bool = False
    warnings: tuple[str, ...] = ()
    newer: tuple[Newer, ...] = ()
    unusable: Unusable | None = None
    running_revision: int = 0

    @property
    def description(self) -> str:
        """A description of the target for the operator, with one fact on each line."""
        plan = self.plan
        listing = self.found.listing
        what = f"revision {plan.revision}"
        later = self.later_revisions
        if self.is_newest:
            until = manifest.format_time(max(listing.time_of(plan.base), plan.archived_until))
            where = "in this folder" if listing.move else "on the remote"
            what += f", the newest {where}, with every write up to {until}"
            # A lost cluster may have had later writes, and a reverted one has reused revisions.
            later = later if later and plan.base.cluster_id not in listing.reverted else None
        elif self.at is not None:
            at = manifest.format_time(self.at)
            what += f", which was the newest revision at {at} (within {self.uncertainty:.1f} s)"
        left_out = "any later writes" if later is None else plurals.count(later, "later revision")
        parts = (
            what,
            f"left out: {left_out}",
            f"built from backup {plan.description}",
            *self.auth.remarks(plan.base),
            self.fallback,
            listing.move.description if listing.move else "",
        )
        return "\n".join(filter(None, parts))

    def authentic(self, keys: Keys) -> bool:
        """Return whether this application signed the backup and all segments that are used."""
        signed = self.plan.base.id in self.found.listing.authentic
        return signed and all(segment.is_authentic(keys) for segment in self.plan.segments)


class RecentChanges(msgspec.Struct, frozen=True):
    """The last changes in the archive, and how current they are.

    Attributes:
        changes: oldest first.
        last: the last segment of the running cluster, or else of the newest one. None if the
            archive has none.
        later_revisions: how many revisions the cluster has after `last`, or None if unknown.
    """

    changes: tuple[ArchivedChange, ...]
    last: Segment | None = None
    later_revisions: int | None = None


def choose_local(
    backups: operations.Operations,
    revision: int,
    at: float | None,
    remote_error: errors.Error,
    damaged: Collection[str] = (),
) -> RestoreTarget:
    """Return the target from a local snapshot, preferably this unit's.

    `remote_error` is why the remote cannot provide the target. If no snapshot can either, that
    error is raised. Only where no remote is configured does the error describe the snapshots.
    """
    problem = remote_error
    for listing in (backups.local.read_own(), backups.local.read()):
        found = RecoveryPoints(listing).without(damaged)
        try:
            plan = _plan_from_snapshots(found, revision, at)
        except errors.BackupError as error:
            if backups.is_local_only and listing.manifests:
                problem = error
        else:
            fallback = "" if backups.is_local_only else _describe_fallback(remote_error)
            return RestoreTarget(plan, found, None, fallback=fallback)
    with backups.suggesting_snapshots():
        raise problem


def _plan_from_snapshots(found: RecoveryPoints, revision: int, at: float | None) -> RebuildPlan:
    """Return the plan for a revision or a time. Without an archive, a time selects a snapshot."""
    with as_backup_error():
        wanted = choice.Revision(revision) if at is None else choice.Named(found.backup_at(at).id)
        return choice.choose(found, wanted)


def _describe_fallback(remote_error: errors.Error) -> str:
    cause = str(remote_error).removesuffix(_UNCHANGED)
    return f"a local snapshot is used, because the remote cannot provide the data ({cause})"


def point_at(backups: operations.Operations, at: float) -> RecoveryPoint:
    """Return the revision that was current at Unix time `at`.

    If `at` falls in a gap of the archive, the revision may still be known and is then returned,
    although the archive cannot rebuild its data.

    The exceptions are those of `chooser.Chooser`.
    """
    try:
        return _find_remote_point(backups, at)
    except (errors.BackupError, RemoteError) as error:
        plan = choose_local(backups, 0, at, error).plan
        return RecoveryPoint(plan.revision, plan.base.cluster_id)


def _find_remote_point(backups: operations.Operations, at: float) -> RecoveryPoint:
    with as_backup_error(), open_history(backups) as records:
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

    Either `revision` is 0, or `time_text`, the time as the operator typed it, is "".
    `cluster_name` is another cluster's folder, or "" for this cluster's.
    """
    at = parse_point(revision, time_text)
    with (
        _needing_archive(backups),
        as_backup_error(),
        open_history(backups, cluster_name) as records,
    ):
        point = RecoveryPoint(revision) if at is None else records.point_at(at)
        return point.revision, records.changes_around(point, count)


def history(
    backups: operations.Operations, prefix: str, since: str, count: int, cluster_name: str = ""
) -> RecentChanges:
    """Return the last `count` changes to keys that start with `prefix`.

    `since` is a time as the operator typed it; earlier changes are ignored. For
    `cluster_name`, see `preview`.
    """
    with as_backup_error():
        at = pitr_history.parse_time(since, time.time())
        with _needing_archive(backups), open_history(backups, cluster_name) as records:
            changes = records.recent_changes(prefix.encode(), at, count)
    timelines = records.points.timelines
    cluster_id, revision = (0, 0) if cluster_name else _ask_position(backups)
    segments = timelines.get(cluster_id or next(reversed(timelines), 0), ())
    last = max(segments, key=lambda each: (each.last, each.ended), default=None)
    later = max(revision - last.last, 0) if last and cluster_id else None
    return RecentChanges(changes, last, later)


def _ask_position(backups: operations.Operations) -> tuple[int, int]:
    """Return the running cluster's ID and revision, or zeros if it does not respond."""
    with contextlib.suppress(errors.EtcdError), backups.cluster.client() as client:
        return client.members(linearizable=False).cluster_id, client.revision()
    return 0, 0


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
def as_backup_error(listing: Listing | None = None) -> Generator[None]:
    """Turn a `RecoveryPointError` about the backups in `listing` into the error of a command."""
    try:
        yield
    except RecoveryPointError as problem:
        locked = listing.encrypted_as(Encryption.UNKNOWN) if listing else []
        note = f". Backups up to {locked[-1]} need another passphrase" if locked else ""
        raise errors.BackupError(f"{problem}{note}{_UNCHANGED}") from problem


def is_latest(time_text: object) -> bool:
    """Return whether the `time` parameter of a restore asks for the newest data."""
    return str(time_text).strip().lower() == "latest"


def parse_point(revision: int, time_text: str) -> float | None:
    """Return the requested time in seconds since the epoch, or None if a revision is requested.

    Raises:
        BackupError: `time_text` is invalid, or both or neither of `revision` and `time_text` are
            given.
    """
    with as_backup_error():
        if bool(revision) == bool(time_text):
            raise RecoveryPointError("give either a time or a revision, but not both")
        return pitr_history.parse_time(time_text, time.time()) if time_text else None


@contextlib.contextmanager
def open_history(
    backups: operations.Operations, cluster_name: str = ""
) -> Generator[HistoryReader]:
    """Yield a reader of the archive of this cluster, or of `cluster_name`."""
    found = read_points(backups, cluster_name)
    with create.work_directory(backups.workdir) as folder:
        yield HistoryReader(found, backups.archive(cluster_name), folder)


def read_points(backups: operations.Operations, cluster_name: str) -> RecoveryPoints:
    """Return a folder's recovery points. Raise `BackupError` if `cluster_name` has nothing."""
    found = backups.recovery_points(cluster_name)
    if cluster_name and not (found.listing.manifests or found.segments):
        raise errors.BackupError("; ".join(found.listing.problems))
    return found
