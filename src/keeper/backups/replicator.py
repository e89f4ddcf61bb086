"""Copies verified backups and the change archive to the secondary remote.

Each round of copying runs in a background thread, so a remote that hangs delays no backup. A
failure is reported and retried, and affects nothing else. It is safe for another unit to take over
during a round, because both units store the same objects under the same names.
"""

from __future__ import annotations

import dataclasses
import logging
import math
import time
from typing import TYPE_CHECKING, Any

import background
from backup import keeper_files, schedule, secondary
from backup.catalog import compression
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.continuity import missing as missing_folder
from backup.continuity import reverted
from backup.continuity.missing import FolderMemory
from backup.pitr import journal
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from keeper.backups import retention
from keeper.backups.retention import UnreadableManifests
from keeper.backups.segment_copier import SegmentCopier, staging_folder

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable


log = logging.getLogger("etcd-keeper")

_LIST_INTERVAL = 600.0  # seconds between listings of the secondary remote
_DAMAGED_RETRY = 21600.0  # seconds before a damaged backup is tried again
_STOP_TIMEOUT = 5.0  # seconds to wait for a running round when the keeper stops


@dataclasses.dataclass(frozen=True)
class CopyJob:
    """The input of one round of copying.

    Attributes:
        primary: the contents of the primary remote.
        retention: the retention policy, which applies to both remotes.
        cluster: etcd's cluster ID.
        elected: whether this unit is elected to take backups. Only the elected unit copies
            backups. The other units only list the secondary remote.
    """

    config: keeper_files.Config
    primary: Listing
    retention: schedule.Retention
    cluster: int
    elected: bool


class Replicator:
    """Starts rounds of copying, and remembers the result of the last round."""

    def __init__(self, cache: pathlib.Path) -> None:
        """Create the replicator, which caches the secondary remote's manifests in `cache`.

        The archiver's journal is next to that directory.
        """
        self._segments = SegmentCopier(cache.with_name(journal.FILE))
        self._sync_at = 0.0  # the monotonic time until which a round copies only new segments
        self._cache = cache
        self._task = background.Task("secondary-copy")
        self._seen = ("", "", False)
        self._next = 0.0
        self._failures = 0
        self._more = False
        self._damaged: dict[str, tuple[float, str]] = {}  # backup ID to Unix time and error
        self._unread = UnreadableManifests()
        self._status_fields: dict[str, Any] = {}

    def poll(self, job: CopyJob, now: float) -> dict[str, Any]:
        """Start a round if one is due. Return the `keeper_files.Status` fields about copies."""
        if not job.config.copy:
            self._task.stop(0)
            self._next = 0.0
            return _status_fields()
        if not self._task.running:
            verified = job.primary.protected_backup.id if job.primary.protected_backup else ""
            seen = (job.config.remote_fingerprint, verified, job.elected)
            if seen[0] != self._seen[0]:
                self._failures, self._next = 0, 0.0
            changed = seen != self._seen and not self._failures
            if changed or not 0 < self._next - now < 2 * _LIST_INTERVAL:
                self._sync_at = self._sync_at if seen == self._seen else 0.0
                self._seen = seen
                self._task.start(lambda: self._run_round(job), lambda why: self._fail(job, why))
        return self._status_fields

    def close(self) -> None:
        """Wait a few seconds for the running round to finish."""
        self._task.stop(_STOP_TIMEOUT)

    def _run_round(self, job: CopyJob) -> None:
        """Run one round, record its result, and schedule the next round."""
        began = time.monotonic()
        try:
            brief = job.elected and job.config.export_fingerprint and began < self._sync_at
            if brief and not self._more and self._segments.copy_new(job.config):
                reached = self._segments.reached
                self._status_fields = {**self._status_fields, "changes_copied_at": reached}
            else:
                self._status_fields = self._sync(job)
                self._sync_at = began + _LIST_INTERVAL
        except (RemoteError, OSError) as error:
            log.warning("Cannot update the copies on the secondary remote: %s", error)
            self._fail(job, str(error))
        else:
            self._failures = 0
            delay = _LIST_INTERVAL
            if job.config.export_fingerprint and job.elected:
                # A standby may follow the copy. Spend at most half of the time on keeping up.
                delay = min(delay, max(job.config.archive_interval, time.monotonic() - began))
            self._next = time.time() + (0.0 if self._more else delay)

    def _fail(self, job: CopyJob, message: str) -> None:
        self._failures, self._sync_at = self._failures + 1, 0.0
        self._segments.forget()
        self._next = schedule.next_retry_time(time.time(), self._failures, job.config.interval)
        self._status_fields = {**_status_fields(), **self._status_fields, "copy_error": message}

    def _sync(self, job: CopyJob) -> dict[str, Any]:
        """List the copies. If elected, also copy the next backup or segments, and prune."""
        remote = job.config.copy_root()
        if remote is None:
            return _status_fields()
        catalog = job.config.catalog(remote, self._cache)
        copies = catalog.read()
        self._check_mounted(job.config, remote, copies)
        if job.cluster in job.primary.reverted - copies.reverted and copies.authentic:
            catalog.mark_reverted(job.cluster)  # A standby may follow the copy.
        if (
            job.elected and job.cluster in copies.reverted
        ):  # The primary's marker may have expired.
            raise RemoteError(error_map.Kind.CONFIG, reverted.describe(job.config.application))
        if job.elected:
            copies = self._sync_owner_and_pins(job, catalog, copies)
        signed = bool(job.config.signing_keys())
        lacking = secondary.backups_to_copy(
            job.primary, copies, job.retention, time.time(), signed
        )
        damaged = self._recently_damaged(lacking)
        missing = tuple(manifest for manifest in lacking if manifest.id not in damaged)
        if missing and job.elected:
            self._copy_backup(job, remote, missing[0])
            # List the copies again, because retention needs them in order.
            copies, missing = catalog.read(), missing[1:]
        self._more, reached = job.elected and bool(missing), 0.0
        if job.elected and not missing:
            # Do this even if archiving is off, so that old segments expire as on the primary.
            restoring = retention.restore_in_progress(job.config)
            keep_old = bool(self._unread.blocking_id(copies.unreadable)) or restoring
            changes, copied = self._segments.sync(
                job.config, remote, job.cluster, copies, keep_old
            )
            reached = self._segments.reached
            copies = dataclasses.replace(
                copies, archive_bases=changes.needed | job.primary.archive_bases
            )
            self._more = 0 < copied < len(changes.missing)
            expired = (
                frozenset[str]() if restoring else copies.expired_ids(job.retention, time.time())
            )
            removed, _ = retention.delete_backups(catalog, copies, expired)
            catalog.delete_leftovers(copies.leftovers)
            copies = copies.without(removed)
        newest = copies.newest
        at = copies.time_of(newest) if newest else 0.0
        fields = _status_fields(len(copies.manifests), at, len(missing) + len(damaged), reached)
        return {**fields, "copy_error": next(iter(damaged.values()), "")}

    def _check_mounted(
        self, config: keeper_files.Config, remote: rclone.Remote, copies: Listing
    ) -> None:
        """Raise `RemoteError` if a local folder has lost its copies. Other stores are refilled."""
        if not remote.settings.local_folders:
            return
        directory = self._cache.with_name(keeper_files.FOLDERS.name)
        memory = FolderMemory(directory, remote.settings, config.folder)
        if copies.has_owner_file:
            memory.expect()
        elif memory.is_expected and not copies.manifests:
            message = missing_folder.describe(remote.location, config.application)
            raise RemoteError(error_map.Kind.NOT_FOUND, message)

    def _recently_damaged(self, lacking: Iterable[Manifest]) -> dict[str, str]:
        """Return a map from backup ID to error for the backups recently found to be damaged.

        Only `lacking`, the backups that the secondary remote does not have yet, are considered.
        A damaged backup is not tried again until `_DAMAGED_RETRY` seconds have passed.
        """
        since, found = time.time() - _DAMAGED_RETRY, self._damaged
        return {m.id: found[m.id][1] for m in lacking if m.id in found and found[m.id][0] > since}

    def _copy_backup(self, job: CopyJob, remote: rclone.Remote, manifest: Manifest) -> None:
        """Copy one backup with `_copy`, and remember it if it turns out to be damaged."""
        try:
            _copy(job, remote, manifest)
        except RemoteError as error:
            if error.kind is error_map.Kind.CORRUPT:
                self._damaged[manifest.id] = time.time(), str(error)
            raise

    def _sync_owner_and_pins(self, job: CopyJob, catalog: Catalog, copies: Listing) -> Listing:
        """Update the owner and the pins of the backup folder on the secondary remote.

        If the folder has no owner, this application is recorded as its owner. Pins, which protect
        backups from pruning, are made to match those on the primary remote. If the secondary
        remote refuses to delete a pin, that copy of the backup stays pinned.

        Raises:
            RemoteError: another application owns the folder, or it is not writable.
        """
        claimant = job.config.claimant
        # The secondary remote has no heartbeats. If this application has inherited the primary
        # folder, it has already waited there for the previous owner.
        inherited = any(f"{m.cluster_id:x}" == claimant.continues for m in job.primary.manifests)
        judged = dataclasses.replace(copies, listed_at=math.inf) if inherited else copies
        refused = claimant.denial_reason(judged, job.config.folder, job.cluster)
        if refused:
            raise RemoteError(error_map.Kind.CONFIG, refused)
        owner = claimant.to_owner(job.cluster)
        if job.config.application and copies.owner != owner:
            catalog.remote.check()  # this creates the bucket if it is missing
            catalog.write_owner(owner)
        pins = dict(copies.pins)
        for wanted in {m.id for m in copies.manifests} & {m.id for m in job.primary.manifests}:
            pin = job.primary.pins.get(wanted)
            with error_map.ignore_protected():
                if pin and pins.get(wanted) != pin:
                    catalog.pin(wanted, pin)
                    pins[wanted] = pin
                elif not pin and wanted in pins:
                    catalog.unpin(wanted)
                    del pins[wanted]
        return dataclasses.replace(copies, pins=pins)


def _copy(job: CopyJob, remote: rclone.Remote, manifest: Manifest) -> None:
    """Copy one backup byte for byte to the secondary remote.

    Raises:
        RemoteError: the download or upload failed. The secondary is unchanged.
    """
    config = job.config
    pace = schedule.rate_limits(manifest.stored_size, config.interval).transfer
    with staging_folder(config, manifest.stored_size, manifest.id) as folder:
        path = folder / manifest.file
        config.catalog(config.root().with_rate_limit(pace)).get(manifest, path)
        found = compression.digest(path)
        if (found.size, found.sha256) != (manifest.stored_size, manifest.stored_sha256):
            raise RemoteError(
                error_map.Kind.CORRUPT,
                f"backup {manifest.id} is damaged on the primary remote, so it was not copied",
            )
        catalog = config.catalog(remote.with_rate_limit(pace))
        catalog.publish(manifest, path)
        if pin := job.primary.pins.get(manifest.id):
            catalog.pin(manifest.id, pin)
        log.info("Copied backup %s to %s", manifest.id, catalog.remote.location)


def _status_fields(
    count: int = 0, newest_at: float = 0.0, missing: int = 0, reached: float = 0.0
) -> dict[str, Any]:
    """Return the `keeper_files.Status` fields about the secondary remote."""
    return {
        "copies": count,
        "copied_at": newest_at,
        "uncopied": missing,
        "changes_copied_at": reached,
        "copy_error": "",
    }
