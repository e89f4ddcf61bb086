"""The moment that an operator wants back: found, weighed, and put into words."""

from __future__ import annotations

import contextlib
import dataclasses
import time
from typing import TYPE_CHECKING

import errors
from backup import create
from backup.admin import operations
from backup.catalog import manifest
from backup.catalog.signing import Keys
from backup.pitr import auth_history
from backup.pitr import history as pitr_history
from backup.pitr.history import Change, Found, Records
from backup.pitr.recovery_points import MomentError, Moments, Way

if TYPE_CHECKING:
    from collections.abc import Generator


@dataclasses.dataclass(frozen=True)
class Chosen:
    """A moment that can be restored.

    Attributes:
        way: to its revision.
        found: what there is besides.
        later: how many revisions of its timeline come after it, and are left out.
        at: the time that was asked for, seconds since the epoch; None for a revision.
        error: seconds by which that may be off.
        auth: the auth state to restore.
    """

    way: Way
    found: Moments
    later: int
    at: float | None = None
    error: float = 0.0
    auth: auth_history.Target = dataclasses.field(default_factory=auth_history.Target)

    @property
    def words(self) -> str:
        """What is restored, for the operator."""
        when = ""
        if self.at is not None:
            when = f", the newest at {manifest.stamp(self.at)} (within {self.error:.1f} s)"
        users = "".join(f"; {remark}" for remark in self.auth.remarks(self.way.base))
        return (
            f"revision {self.way.revision}{when}; {self.later} later revisions are left out; "
            f"made from backup {self.way.words}{users}"
        )

    def authentic(self, keys: Keys) -> bool:
        """Whether this application wrote all that it is made from."""
        sealed = self.way.base.id in self.found.listing.authentic
        return sealed and all(segment.authentic(keys) for segment in self.way.segments)


def choose(
    own: operations.Operations, revision: int, named: str, cluster_name: str = ""
) -> Chosen:
    """Find a way to a moment.

    Args:
        own: the cluster's backups.
        revision: which one, 0 where a time is given.
        named: the time as an operator writes it (`recorded.time_of`).
        cluster_name: another cluster's folder, "" for this one's.

    Raises:
        operations.BackupError: there is no way, and what there is instead.
        errors.ArchiveError: what was recorded cannot be read.
        rclone_errors.RemoteError: the remote cannot be read.
    """
    with _told():
        at = _time(revision, named)
        with _records(own, cluster_name) as records:
            then = Found(revision) if at is None else records.at(at)
            records.leave_out_damaged(then)
        found = records.found
        timeline = found.way(then.revision, then.cluster_id).base.cluster_id
        with create.scratch(own.workdir) as folder:
            segments = found.leading_to(then.revision, timeline, at)
            headers = auth_history.read_headers(own.archive(cluster_name), segments, folder)
        auth = auth_history.target_at(then.revision, at, found.trusted_backups(timeline), headers)
        way = found.way(then.revision, timeline, auth)
    return Chosen(way, found, _newest(own, found, way) - way.revision, at, then.error, auth)


def preview(
    own: operations.Operations, revision: int, named: str, count: int, cluster_name: str = ""
) -> tuple[int, tuple[Change, ...]]:
    """The revision of a moment, and the changes around it.

    Args:
        own: as for `choose`.
        revision: as for `choose`.
        named: as for `choose`.
        count: how many changes before it, and how many after it.
        cluster_name: as for `choose`.

    Raises:
        operations.BackupError: the archive does not have it.
        errors.ArchiveError: as for `choose`.
        rclone_errors.RemoteError: as for `choose`.
    """
    with _told():
        at = _time(revision, named)
        with _records(own, cluster_name) as records:
            then = Found(revision) if at is None else records.at(at)
            return then.revision, records.around(then, count)


def history(
    own: operations.Operations, prefix: str, since: str, count: int, cluster_name: str = ""
) -> tuple[Change, ...]:
    """The last changes of the keys that begin with a prefix.

    Args:
        own: as for `choose`.
        prefix: of the keys.
        since: the time from which on, as for `choose`.
        count: how many changes.
        cluster_name: as for `choose`.

    Raises:
        operations.BackupError: the time cannot be read.
        errors.ArchiveError: as for `choose`.
        rclone_errors.RemoteError: as for `choose`.
    """
    with _told():
        at = pitr_history.time_of(since, time.time())
        with _records(own, cluster_name) as records:
            return records.history(prefix.encode(), at, count)


@contextlib.contextmanager
def _told() -> Generator[None]:
    try:
        yield
    except MomentError as problem:
        raise operations.BackupError(f"{problem}; nothing was changed") from problem


def _time(revision: int, named: str) -> float | None:
    """The time that an operator names, None for a revision."""
    if bool(revision) == bool(named):
        raise MomentError("give a time or a revision, and not both")
    return pitr_history.time_of(named, time.time()) if named else None


@contextlib.contextmanager
def _records(own: operations.Operations, cluster_name: str) -> Generator[Records]:
    found, place = own.moments(cluster_name), own.archive(cluster_name)
    with create.scratch(own.workdir) as folder:
        yield Records(found, place, folder)


def _newest(own: operations.Operations, found: Moments, way: Way) -> int:
    """The newest revision that is known of a way's timeline."""
    timeline = way.base.cluster_id
    archived = max(w.last for w in found.windows if w.cluster_id == timeline)
    with contextlib.suppress(errors.EtcdError), own.cluster.client() as online:
        if online.members(linearizable=False).cluster_id == timeline:
            return max(archived, online.revision())
    return archived
