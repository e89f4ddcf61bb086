"""Asks `choice.choose` for a plan, downloads what it needs, and asks again if that is damaged."""

from __future__ import annotations

import contextlib
import functools
import logging
import math
import pathlib
from collections.abc import Callable, Collection, Generator, Iterable

from msgspec import structs

import errors
from backup import create
from backup.admin import operations, restore_target
from backup.admin.restore_target import RestoreTarget
from backup.continuity import left_out
from backup.continuity.assessment import Assessment
from backup.pitr import archive, auth_history, choice, lease_check, lineage, rebuild
from backup.pitr.archive import Archive, DamagedError, Segment
from backup.pitr.choice import Named, Newest, Revision
from backup.pitr.history import HistoryReader, RecoveryPoint
from backup.pitr.recovery_points import RebuildPlan, RecoveryPoints
from backup.remote.error_map import RemoteError
from backup.restore import client_keys, fetch
from errors import BackupError

log = logging.getLogger(__name__)


class Chooser:
    """Finds restore targets in one backup folder, and in the local snapshots.

    The segments of every target have been downloaded and checked. Its backup is downloaded only if
    the caller needs it. Every method can raise:

    - `BackupError`: the wanted data cannot be restored. The message says what can.
    - `errors.ArchiveError`: a segment cannot be parsed.
    - `RemoteError`: the remote cannot be read.
    """

    def __init__(
        self,
        backups: operations.Operations,
        folder: pathlib.Path,
        cluster_name: str = "",
        damaged: Iterable[str] = (),
    ) -> None:
        """Prepare to choose.

        Args:
            backups: the application's backups.
            folder: a private directory for the downloads, laid out as `fetch.fetch` expects.
            cluster_name: another cluster's folder, or "" for this cluster's.
            damaged: the objects that are already known to be damaged. See `choice.choose`.
        """
        self._backups = backups
        self._folder = folder
        self._segments = folder / rebuild.DOWNLOADS
        self._cluster_name = cluster_name
        self._damaged = set(damaged)

    def until_intact[T](self, attempt: Callable[[], T]) -> T:
        """Repeat a function that chooses and reads data, until it meets no new damage."""
        while True:
            try:
                return attempt()
            except DamagedError as error:
                if error.objects <= self._damaged:
                    raise
                log.warning("Looking for other data to use, because %s", error)
                self._damaged |= error.objects

    def backup(self, name: str) -> RestoreTarget:
        """Return a plain backup or a local snapshot. `name` is as in `choice.Named`."""
        found, _ = self._backups.find(name, self._cluster_name)
        plan = self._settle(found.points, Named(name))
        doubt = found.listing.doubt(plan.base)
        warnings = (f"WARNING: this backup may hold the wrong data, because {doubt}",)
        target = RestoreTarget(plan, found.points, None, warnings=warnings if doubt else ())
        try:
            found = self._backups.add_archive(found, self._cluster_name)
        except RemoteError as error:
            if choice.is_alias(name):
                raise BackupError(
                    f"cannot tell whether the archive has newer data than backup {plan.base.id}: "
                    f"{error}. Nothing was changed. To restore that backup, give its ID"
                ) from error
            log.warning("Cannot list the archive: %s", error)
            return target
        target = structs.replace(target, later_revisions=self._count_later(found.points, plan))
        return self._add_left_out(found, target) if choice.is_alias(name) else target

    def newest(self) -> RestoreTarget:
        """Return all that can be recovered. Without a remote, this unit's last snapshot."""
        backups = self._backups
        if backups.is_local_only and not self._cluster_name:
            return structs.replace(self.backup("latest"), running_revision=self._running[1])
        with backups.suggesting_snapshots(self._cluster_name):
            found = backups.assess(self._cluster_name, with_archive=True)
            if found.listing.primary_error:
                raise BackupError(
                    f"cannot tell which data is the newest: {found.listing.primary_error}. "
                    "Nothing was changed. To use the secondary remote, give its last revision as "
                    f"revision=: {found.points.summary}"
                )
            if not found.listing.manifests:
                empty = backups.describe_empty(self._cluster_name)
                raise BackupError(f"{empty}. Nothing was changed")
            target = self.newest_among(found.points, Newest())
        later = self._count_later(found.points, target.plan)
        target = structs.replace(
            target,
            later_revisions=later,
            unusable=left_out.find_unusable(found, target.plan, self._damaged),
            running_revision=self._running[1] if self._is_continued(found, target.plan) else 0,
        )
        return self._add_left_out(found, target)

    def newest_among(self, points: RecoveryPoints, wanted: Newest) -> RestoreTarget:
        """Return the newest of some recovery points. This does not contact the cluster."""
        plan = self._settle(points, wanted)
        cluster_id = plan.base.cluster_id
        # The last state of authentication counts, even if it was recorded after a gap.
        segments = sorted(points.timelines.get(cluster_id, ()), key=lambda s: (s.last, s.ended))
        auth = self._read_auth(points, cluster_id, plan.revision, math.inf, segments)
        return RestoreTarget(plan, points, None, auth=auth, is_newest=True)

    def point(self, revision: int, at: float | None) -> RestoreTarget:
        """Return the data at the Unix time `at`, or at `revision` if `at` is None.

        Local snapshots are used if the remote cannot provide it.
        """
        try:
            return self._choose_remote(revision, at)
        except (BackupError, RemoteError) as error:
            if self._cluster_name:
                raise
            target = restore_target.choose_local(self._backups, revision, at, error, self._damaged)
        later = self._count_later(target.found, target.plan)
        return structs.replace(target, later_revisions=later)

    def check_leases(self, target: RestoreTarget) -> lease_check.LeaseCheck:
        """Count the keys that would get a guessed TTL. This may download the backup."""
        plan = target.plan
        if plan.revision != plan.base.revision and (unit := self._other_unit(target)):
            return lease_check.LeaseCheck(
                lease_check.describe_failure(f"the snapshot is on {unit}")
            )
        return lease_check.check_plan(
            plan,
            None if target.found.listing.local else self._archive(target.found),
            target.found.timelines.get(plan.base.cluster_id, []),
            self._segments,
            functools.partial(self._fetch_base, target),
            self._backups.host.snapshots,
        )

    def is_empty(self, target: RestoreTarget) -> bool:
        """Return whether a target is known to have no client's key. This may download its backup.

        Of another unit's snapshot, only the revision is known.
        """
        if self._other_unit(target):
            return target.plan.revision <= 1

        def in_base(deleted: Collection[bytes] = ()) -> bool:
            path = self._fetch_base(target)
            return self._backups.host.snapshots.has_client_key(path, target.plan.revision, deleted)

        if target.found.listing.local:  # Reading it costs little, and shows any damage.
            return not in_base()
        paths = [self._segments / each.file for each in target.plan.segments]
        return not client_keys.in_plan(target.plan, paths, in_base)

    def build(self, target: RestoreTarget) -> pathlib.Path:
        """Return a snapshot with a target's data."""
        plan = target.plan
        if target.found.listing.local:
            self._backups.require_own(target.found.listing, plan.base)
        return self._fetch(target, plan, self._folder)

    def _choose_remote(self, revision: int, at: float | None) -> RestoreTarget:
        points = restore_target.read_points(self._backups, self._cluster_name)
        self._segments.mkdir(mode=0o700, parents=True, exist_ok=True)
        with restore_target.as_backup_error(points.listing):
            history = HistoryReader(points, self._archive(points), self._segments)
            point = RecoveryPoint(revision) if at is None else history.point_at(at)
            # A first plan only shows which cluster had the revision. The final plan also depends
            # on the users and roles that this cluster had then.
            wanted = Revision(point.revision, point.cluster_id)
            cluster_id = choice.choose(points, wanted, self._damaged).base.cluster_id
        segments = points.segments_leading_to(point.revision, cluster_id, at)
        auth = self._read_auth(points, cluster_id, point.revision, at, segments)
        plan = self._settle(points, Revision(point.revision, cluster_id, auth, at))
        later = self._count_later(points, plan)
        return RestoreTarget(plan, points, later, at, point.uncertainty, auth)

    def _settle(self, points: RecoveryPoints, wanted: choice.Wanted) -> RebuildPlan:
        """Return a plan whose segments are downloaded, intact, and of the backup's history."""

        def find_file(segment: Segment) -> pathlib.Path | None:
            intact = self._archive(points).download_intact([segment], self._segments)
            return self._segments / segment.file if intact else None

        def attempt() -> RebuildPlan:
            plan = choice.choose(points, wanted, self._damaged)
            if plan.segments:
                paths = rebuild.download(self._archive(points), plan.segments, self._segments)
                listed = points.timelines[plan.base.cluster_id]
                lineage.check(plan, paths, listed, self._damaged, find_file)
                if plan.base.cluster_id in points.listing.reverted:
                    lineage.check_stored_first(plan, paths, listed, find_file)
            return plan

        with restore_target.as_backup_error():
            return self.until_intact(attempt)

    def _read_auth(
        self,
        points: RecoveryPoints,
        cluster_id: int,
        revision: int,
        at: float | None,
        segments: list[Segment],
    ) -> auth_history.AuthTarget:
        """Return the auth state at a point, from the backups and the last two of `segments`."""
        self._segments.mkdir(mode=0o700, parents=True, exist_ok=True)
        headers = auth_history.read_headers(self._archive(points), segments[-2:], self._segments)
        return auth_history.target_at(revision, at, points.trusted_backups(cluster_id), headers)

    def _add_left_out(self, found: Assessment, target: RestoreTarget) -> RestoreTarget:
        """Return a target that the charm chose, with the data that it passes over."""
        warnings = left_out.list_warnings(found, target.plan, self._damaged)
        newer = left_out.list_newer(found, target.plan, self._damaged)
        return structs.replace(target, warnings=tuple(warnings), newer=tuple(newer))

    def _count_later(self, points: RecoveryPoints, plan: RebuildPlan) -> int:
        """Return how many later revisions of the plan's cluster are stored, or in the cluster."""
        cluster_id = plan.base.cluster_id
        known = [plan.revision, *(w.last for w in points.windows if w.cluster_id == cluster_id)]
        running_id, revision = self._running
        return max(*known, revision if running_id == cluster_id else 0) - plan.revision

    @functools.cached_property
    def _running(self) -> tuple[int, int]:
        """The running cluster's ID and revision, or zeros if it does not respond."""
        with contextlib.suppress(errors.EtcdError), self._backups.cluster.client() as client:
            return client.members(linearizable=False).cluster_id, client.revision()
        return 0, 0

    def _is_continued(self, found: Assessment, plan: RebuildPlan) -> bool:
        """Return whether the running cluster is a plan's own, or has taken that one's place."""
        listing = found.listing
        running_id = self._running[0]
        is_elsewhere = found.stored.folder != self._backups.folder or listing.move
        if is_elsewhere or {running_id, plan.base.cluster_id} & listing.reverted:
            return False
        return running_id == plan.base.cluster_id or plan.base.id in listing.authentic

    def _archive(self, points: RecoveryPoints) -> Archive:
        return self._backups.archive(self._cluster_name, bool(points.listing.primary_error))

    def _other_unit(self, target: RestoreTarget) -> str:
        """Return the other unit that has a target's local snapshot, or ""."""
        location = target.found.listing.local.get(target.plan.base.id)
        return location.unit if location and location.unit != self._backups.local.unit else ""

    def _fetch_base(self, target: RestoreTarget) -> pathlib.Path:
        base = target.plan.base
        return self._fetch(target, RebuildPlan(base.revision, base), self._folder / "base")

    def _fetch(self, target: RestoreTarget, plan: RebuildPlan, into: pathlib.Path) -> pathlib.Path:
        backups = self._backups
        snapshots = backups.host.snapshots
        listing = target.found.listing
        if location := listing.local.get(plan.base.id):
            local = fetch.local_source_of(location, plan.base, plan.revision)
            return fetch.fetch(local, into, snapshots=snapshots).path
        folder = operations.resolve_folder(backups.folder, self._cluster_name)
        source = fetch.source_of(folder, plan.base)
        if plan.revision != plan.base.revision:
            digest = archive.chain_digest(plan.segments)
            source = source.to_point_in_time(revision=plan.revision, segments=digest)
        remote, other = backups.remotes_for(listing, plan.base.id)
        keys = backups.keys
        return fetch.fetch(source, into, remote, None, other, keys, plan.segments, snapshots).path


@contextlib.contextmanager
def open_chooser(
    backups: operations.Operations, cluster_name: str = "", damaged: Iterable[str] = ()
) -> Generator[Chooser]:
    """Yield a `Chooser` whose downloads are deleted afterwards."""
    with create.work_directory(backups.workdir) as folder:
        yield Chooser(backups, folder, cluster_name, damaged)
