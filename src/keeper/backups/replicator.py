"""Copies verified backups and the change archive to the secondary remote.

Each round of copying runs in a background thread, so a remote that hangs delays no backup. A
failure is reported and retried, and affects nothing else. It is safe for another unit to take over
during a round, because both units store the same objects under the same names.
"""

from __future__ import annotations

import functools
import logging
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

import background
from backup import keeper_files, schedule, secondary
from backup.catalog import compression
from backup.catalog.listing import SNAPSHOTS, Listing
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.continuity import forks
from backup.continuity import missing as missing_folder
from backup.continuity.assessment import Assessment, Stored, assess
from backup.continuity.missing import FolderMemory, Remembered
from backup.pitr import archive, journal
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from keeper.backups import retention
from keeper.backups.retention import UnreadableManifests
from keeper.backups.segment_copier import Archives, SegmentCopier, staging_folder
from keeper.backups.status import CopyStatus
from keeper.host import REAL, Host

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Iterable


log = logging.getLogger("etcd-keeper")

_LIST_INTERVAL = 600.0  # seconds between listings of the secondary remote
_DAMAGED_RETRY = 21600.0  # seconds before a damaged backup is tried again
_STOP_TIMEOUT = 5.0  # seconds to wait for a running round when the keeper stops


class CopyJob(msgspec.Struct, frozen=True):
    """The input of one round of copying.

    Attributes:
        primary: the assessment of the primary remote.
        elected: whether this unit is elected to take backups. Only the elected unit copies
            backups. The other units only list the secondary remote.
        needed: the IDs of the backups to keep whatever `backup-retention` says.
    """

    config: keeper_files.Config
    primary: Assessment
    elected: bool
    needed: frozenset[str] = frozenset()


class Replicator:
    """Starts rounds of copying, and remembers the result of the last round."""

    def __init__(self, cache: pathlib.Path, host: Host = REAL) -> None:
        """Create the replicator, which caches the secondary remote's manifests in `cache`.

        The archiver's journal is next to that directory.
        """
        self._host = host
        self._clock = host.clock
        self._segments = SegmentCopier(journal.FILE.beside(cache).path, host.store)
        self._sync_at = 0.0  # the monotonic time until which a round copies only new segments
        self._cache = cache
        self._task = background.Task("secondary-copy")
        self._seen = ("", "", False)
        self._next = 0.0
        self._failures = 0
        self._more = False
        self._damaged: dict[str, tuple[float, str]] = {}  # backup ID to Unix time and error
        self._unread = UnreadableManifests()
        self._status = CopyStatus()

    def poll(self, job: CopyJob, now: float) -> CopyStatus:
        """Start a round if one is due. Return the result of the last one."""
        if not job.config.copy:
            self._task.stop(0)
            self._next = 0.0
            return CopyStatus()
        if not self._task.running:
            verified = job.primary.listing.protected_backup
            seen = (job.config.remote_fingerprint, verified.id if verified else "", job.elected)
            if seen[0] != self._seen[0]:
                self._failures = 0
                self._next = 0.0
            changed = seen != self._seen and not self._failures
            if changed or not 0 < self._next - now < 2 * _LIST_INTERVAL:
                self._sync_at = self._sync_at if seen == self._seen else 0.0
                self._seen = seen
                self._task.start(lambda: self._run_round(job), lambda why: self._fail(job, why))
        return self._status

    def close(self) -> None:
        """Wait a few seconds for the running round to finish."""
        self._task.stop(_STOP_TIMEOUT)

    def _run_round(self, job: CopyJob) -> None:
        """Run one round, record its result, and schedule the next round."""
        began = self._clock.monotonic()
        try:
            brief = job.elected and job.config.export_fingerprint and began < self._sync_at
            if brief and not self._more and self._segments.copy_new(job.config):
                reached = self._segments.reached
                self._status = structs.replace(self._status, changes_copied_at=reached)
            else:
                self._status = self._sync(job)
                self._sync_at = began + _LIST_INTERVAL
        except (RemoteError, OSError) as error:
            log.warning("Cannot update the copies on the secondary remote: %s", error)
            self._fail(job, str(error))
        else:
            self._failures = 0
            delay = _LIST_INTERVAL
            if job.config.export_fingerprint and job.elected:
                # A standby may follow the copy. Spend at most half of the time on keeping up.
                delay = min(
                    delay, max(job.config.archive_interval, self._clock.monotonic() - began)
                )
            self._next = self._clock.time() + (0.0 if self._more else delay)

    def _fail(self, job: CopyJob, message: str) -> None:
        self._failures = self._failures + 1
        self._sync_at = 0.0
        self._segments.forget()
        self._next = schedule.next_retry_time(
            self._clock.time(), self._failures, job.config.interval
        )
        self._status = structs.replace(self._status, copy_error=message)

    def _sync(self, job: CopyJob) -> CopyStatus:
        """List the copies. If elected, also copy the next backup or segments, and prune."""
        config = job.config
        remote = self._host.store.secondary(config)
        if remote is None:
            return CopyStatus()
        catalog = config.catalog(remote, self._cache)
        copies = self._assess(job, remote, catalog.read())
        if copies.mismatch == missing_folder.CAUSE or (job.elected and copies.denial):
            raise RemoteError(error_map.Kind.CONFIG, copies.denial)
        primary = structs.replace(job.primary.listing, archive_bases=job.needed)
        unmarked = job.primary.cluster_id in primary.reverted - copies.listing.reverted
        if unmarked and copies.listing.authentic:
            catalog.mark_reverted(job.primary.cluster_id)  # A standby may follow the copy.
        read_archives = functools.cache(lambda: self._segments.read(config, remote))
        forked: frozenset[int] = frozenset()
        if job.elected:
            forked = _find_forks(job, copies.listing, read_archives)
            copies = self._assess(job, remote, _sync_owner_and_pins(job, catalog, copies))
        primary = primary.without({m.id for m in primary.manifests if m.cluster_id in forked})
        lacking = secondary.backups_to_copy(
            primary, copies.listing, config.retention_policy, self._clock.time(), bool(config.keys)
        )
        damaged = self._recently_damaged(lacking)
        missing = tuple(manifest for manifest in lacking if manifest.id not in damaged)
        if missing and job.elected:
            self._copy_backup(job, remote, missing[0])
            # List the copies again, because retention needs them in order.
            copies = self._assess(job, remote, catalog.read())
            missing = missing[1:]
        self._more = job.elected and bool(missing)
        listing = copies.listing
        reached = 0.0
        if job.elected and not missing:
            archives = read_archives()
            usable = tuple(each for each in archives.primary if each.cluster_id not in forked)
            listing = self._sync_archive(job, remote, copies, archives._replace(primary=usable))
            reached = self._segments.reached
        return CopyStatus(
            copies=len(listing.manifests),
            copied_at=listing.time_of(listing.newest) if listing.newest else 0.0,
            uncopied=len(missing) + len(damaged),
            changes_copied_at=reached,
            copy_error=next(filter(None, damaged.values()), ""),
        )

    def _assess(self, job: CopyJob, remote: rclone.Remote, copies: Listing) -> Assessment:
        """Assess the copies. Only a local folder can count as missing: other stores are refilled.

        The secondary remote has no heartbeats. If this application has inherited the primary
        folder, it has already waited there for the previous owner.
        """
        config = job.config
        primary = job.primary
        memory = Remembered()
        if remote.settings.local_folders:
            directory = self._cache.with_name(keeper_files.FOLDERS.name)
            file = FolderMemory(directory, remote.settings, config.folder)
            memory = file.read(remote.location)
            if copies.has_owner_file:
                file.expect()
        stored = Stored(
            config.folder, copies, memory=memory, has_keys=bool(config.keys), secondary=True
        )
        known = primary.own_clusters & primary.listing.cluster_ids
        return assess(stored, config.claimant, primary.cluster_id, known)

    def _sync_archive(
        self, job: CopyJob, remote: rclone.Remote, copies: Assessment, archives: Archives
    ) -> Listing:
        """Copy segments, prune the secondary remote, and return its remaining backups.

        This is done even if archiving is off, so that old segments expire as on the primary.
        """
        config = job.config
        listing = copies.listing
        restoring = self._host.etcd.is_restoring(config)
        keep_old = (
            bool(self._unread.blocking_id(listing.unreadable, self._clock.monotonic()))
            or restoring
        )
        changes, copied = self._segments.sync(config, remote, copies, archives, keep_old)
        self._more = 0 < copied < len(changes.missing)
        expired = listing.expired_ids(config.retention_policy, self._clock.time())
        expired = frozenset[str]() if restoring else expired - changes.needed - job.needed
        catalog = config.catalog(remote, self._cache)
        removed, _ = retention.delete_backups(catalog, listing, expired, clock=self._clock)
        catalog.delete_leftovers(listing.leftovers)
        return listing.without(removed)

    def _recently_damaged(self, lacking: Iterable[Manifest]) -> dict[str, str]:
        """Return a map from backup ID to error for the backups recently found to be damaged.

        Only `lacking`, the backups that the secondary remote does not have yet, are considered.
        A damaged backup is not tried again until `_DAMAGED_RETRY` seconds have passed.
        """
        since = self._clock.time() - _DAMAGED_RETRY
        found = self._damaged
        return {m.id: found[m.id][1] for m in lacking if m.id in found and found[m.id][0] > since}

    def _copy_backup(self, job: CopyJob, remote: rclone.Remote, manifest: Manifest) -> None:
        """Copy one backup with `_copy`, and remember it if it turns out to be damaged or gone."""
        primary = self._host.store.primary(job.config)
        try:
            _copy(job, primary, remote, manifest)
        except RemoteError as error:
            if error.kind is error_map.Kind.CORRUPT:
                self._damaged[manifest.id] = self._clock.time(), str(error)
            elif error.kind is error_map.Kind.NOT_FOUND and _is_deleted(
                primary.child(job.config.folder), manifest
            ):
                self._damaged[manifest.id] = self._clock.time(), ""  # Retention was faster.
                return
            raise


def _is_deleted(folder: rclone.Remote, manifest: Manifest) -> bool:
    return folder.child(SNAPSHOTS).find(f"{manifest.id}.json") is None


def _find_forks(
    job: CopyJob, copies: Listing, read_archives: Callable[[], Archives]
) -> frozenset[int]:
    """Return the IDs of the clusters whose data on the primary remote must not be copied.

    Raises:
        RemoteError: the running cluster is one of them.
    """
    primary = job.primary
    both = secondary.merge_listings(primary.listing, copies)
    segments: list[archive.Segment] = []
    if not primary.listing.cluster_ids <= forks.list_shared(both):
        archives = read_archives()
        segments = archive.merge_segments(archives.primary, archives.copy)
    stored = structs.replace(primary.stored, listing=both, segments=segments)
    found = assess(stored, primary.claimant, primary.cluster_id)
    if primary.cluster_id in found.forked:
        raise RemoteError(error_map.Kind.CONFIG, found.fork_message)
    return found.forked


def _sync_owner_and_pins(job: CopyJob, catalog: Catalog, found: Assessment) -> Listing:
    """Record this application as the owner of the copies, and give them the primary's pins.

    If the secondary remote refuses to delete a pin, that copy of the backup stays pinned.
    """
    copies = found.stored.listing
    primary = job.primary.listing
    if not found.is_claimed:
        catalog.remote.check()  # this creates the bucket if it is missing
        catalog.write_owner(found.owner_record)
        copies = structs.replace(copies, owner=found.owner_record, has_owner_file=True)
    pins = dict(copies.pins)
    for wanted in {m.id for m in copies.manifests} & {m.id for m in primary.manifests}:
        pin = primary.pins.get(wanted)
        with error_map.ignore_protected():
            if pin and pins.get(wanted) != pin:
                catalog.pin(wanted, pin)
                pins[wanted] = pin
            elif not pin and wanted in pins:
                catalog.unpin(wanted)
                del pins[wanted]
    return structs.replace(copies, pins=pins)


def _copy(job: CopyJob, primary: rclone.Remote, remote: rclone.Remote, manifest: Manifest) -> None:
    """Copy one backup byte for byte to the secondary remote.

    Raises:
        RemoteError: the download or upload failed. The secondary is unchanged.
    """
    config = job.config
    pace = schedule.rate_limits(manifest.stored_size, config.interval).transfer
    with staging_folder(config, manifest.stored_size, manifest.id) as folder:
        path = folder / manifest.file
        config.catalog(primary.with_rate_limit(pace)).get(manifest, path)
        found = compression.digest(path)
        if (found.size, found.sha256) != (manifest.stored_size, manifest.stored_sha256):
            raise RemoteError(
                error_map.Kind.CORRUPT,
                f"backup {manifest.id} is damaged on the primary remote, so it was not copied",
            )
        catalog = config.catalog(remote.with_rate_limit(pace))
        catalog.publish(manifest, path)
        if pin := job.primary.listing.pins.get(manifest.id):
            catalog.pin(manifest.id, pin)
        log.info("Copied backup %s to %s", manifest.id, catalog.remote.location)
