"""Copies verified backups and the change archive to the secondary remote.

`copy_policy` decides what is copied and deleted, and when. Each round runs in a
background thread, so a remote that hangs delays no backup. A failure is reported and retried, and
affects nothing else. It is safe for another unit to take over during a round, because both units
store the same objects under the same names.
"""

from __future__ import annotations

import contextlib
import functools
import logging
import pathlib
import shutil
from collections.abc import Callable, Generator, Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec import structs

import background
from backup import keeper_files, schedule
from backup.catalog.listing import SNAPSHOTS, Listing
from backup.catalog.manifest import Manifest
from backup.catalog.pins import BackupPin
from backup.catalog.repository import Catalog
from backup.continuity import vanished
from backup.continuity.assessment import Assessment, Stored, assess
from backup.continuity.missing import FolderMemory, Remembered
from backup.keeper_status import CopyStatus
from backup.pitr import index, journal
from backup.pitr.archive import Archive, Segment
from backup.pitr.pruning import Pruning
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from backup.stores import StoreAccess
from etcd.storage import snapshot_hash
from keeper.backups import copy_policy, retention
from keeper.backups.copy_policy import Archives, CopyJob, Rounds
from keeper.backups.retention import UnreadableManifests
from keeper.host import REAL, KeeperHost
from machine import files
from machine.waiting import DutyCycle
from values import juju_run

log = logging.getLogger("etcd-keeper")

_STOP_TIMEOUT = 5.0  # seconds to wait for a running round when the keeper stops


class RoundResult(NamedTuple):
    """The result of a round. With `more`, the next one follows at once."""

    status: CopyStatus
    more: bool = False


class Replicator:
    """Starts rounds of copying, and remembers the result of the last round."""

    def __init__(self, cache: pathlib.Path, host: KeeperHost = REAL) -> None:
        """Create the replicator, which caches the secondary remote's manifests in `cache`.

        The archiver's journal is next to that directory.
        """
        self._host = host
        self._clock = host.clock
        self._cache = cache
        self._segments = SegmentCopier(journal.FILE.beside(cache).path, host.store)
        self._task = background.Task("secondary-copy")
        self._unread = UnreadableManifests()
        self._awaited = ""  # the result of `_unread.blocking_id` for the last listing
        self._rounds = Rounds()
        self._duty = DutyCycle()
        self._token: str | None = None  # of this unit's data when the running round was started
        self._damaged: dict[str, tuple[float, str]] = {}  # see `copy_policy.select_damaged`
        self._status = CopyStatus()
        self._copies: Assessment | None = None  # the last that this unit listed while elected
        self._vanished: list[str] = []

    def take_vanished(self) -> list[str]:
        """Return the results of `vanished.find_copies` since the last call."""
        return [self._vanished.pop() for _ in range(len(self._vanished))]

    def poll(self, job: CopyJob, now: float) -> CopyStatus:
        """Start a round if one is due. Return the result of the last one."""
        if not job.config.storage.copy:
            self._task.stop(0)
            self._rounds = Rounds()
            self._copies = None
            return CopyStatus()
        if not self._task.running and (due := copy_policy.start_round(self._rounds, job, now)):
            self._rounds = due
            self._token = self._host.etcd.served_token(job.config.workspace)
            self._task.start(lambda: self._run_round(job), lambda why: self._fail(job, why))
        return self._status

    def close(self) -> None:
        """Wait a few seconds for the running round to finish."""
        self._task.stop(_STOP_TIMEOUT)

    def _run_round(self, job: CopyJob) -> None:
        """Run one round, record its result, and schedule the next round."""
        began = self._clock.time()
        listed_until = self._rounds.listed_until
        brief = listed_until and job.elected and job.config.standby.export_fingerprint
        try:
            if brief and self._segments.copy_new(job.config):
                status = structs.replace(self._status, changes_copied_at=self._segments.reached)
                end = RoundResult(status)
            else:
                end = self._sync(job)
                listed_until = 0.0 if end.more else began + copy_policy.LIST_INTERVAL
        except (RemoteError, OSError) as error:
            log.warning("Cannot update the copies on the secondary remote: %s", error)
            self._fail(job, str(error))
            return
        now = self._clock.time()
        rest = self._duty.rest_after(now - began)
        pause = 0.0 if end.more else copy_policy.pause_after(job, rest)
        self._status = end.status
        self._rounds = Rounds(self._rounds.trigger, now + pause, listed_until)

    def _fail(self, job: CopyJob, message: str) -> None:
        failures = self._rounds.failures + 1
        retry_at = schedule.next_retry_time(
            self._clock.time(), failures, job.config.backups.interval
        )
        self._rounds = Rounds(self._rounds.trigger, retry_at, failures=failures)
        self._segments.forget()
        self._status = structs.replace(self._status, copy_error=message)

    def _sync(self, job: CopyJob) -> RoundResult:
        """List the secondary remote. On the elected unit, also bring it up to date."""
        remote = self._host.store.secondary(job.config.storage)
        if remote is None:
            return RoundResult(CopyStatus())
        catalog = job.config.storage.catalog(remote, self._cache)
        copies = self._list(job, remote, catalog)
        if copy_policy.lacks_revert_marker(job, copies):
            catalog.mark_reverted(job.primary.cluster_id)
        if not job.elected:
            return RoundResult(self._describe(job, copies, frozenset()))

        read_archives = functools.cache(lambda: self._segments.read(job.config.storage, remote))
        forked = _find_forked(job, copies, read_archives)
        if not copies.is_recorded:
            copies = self._assess(job, remote, _claim(catalog, copies))
        if pins := copy_policy.diff_pins(job, copies):
            copies = self._assess(job, remote, _set_pins(catalog, copies.stored.listing, pins))
        if backup := self._find_next(job, copies, forked):
            self._copy_backup(job, remote, backup, copies.stored.listing)
            copies = self._list(job, remote, catalog)  # Retention needs them in order.
            forked = _find_forked(job, copies, read_archives)
            if self._find_next(job, copies, forked):
                return RoundResult(self._describe(job, copies, forked), more=True)

        # The archive is handled even if archiving is off, so that old segments expire here too.
        archives = read_archives()
        pruning, absent = copy_policy.diff_archives(copies, archives, self._clock.time(), forked)
        batches = copy_policy.split_batches(absent)
        copied = self._segments.copy(job.config, job.primary.cluster_id, batches, archives.copy)
        if not self._is_restoring(job.config.workspace):
            copies = self._assess(job, remote, self._prune(job, catalog, copies, pruning))
            self._copies = copies
        status = self._describe(job, copies, forked, self._segments.reached)
        return RoundResult(status, more=0 < copied < len(absent))

    def _list(self, job: CopyJob, remote: rclone.Remote, catalog: Catalog) -> Assessment:
        """List and assess the copies. Raise `RemoteError` if the round must not continue."""
        listing = catalog.read()
        self._awaited = self._unread.blocking_id(listing.unreadable, self._clock.monotonic())
        copies = self._assess(job, remote, listing)
        before = self._copies
        self._copies = copies if job.elected else None
        if before and job.elected and _locate(before) == _locate(copies):
            self._vanished += vanished.find_copies(before, copies, job.config.backups)
        if refusal := copy_policy.find_refusal(job, copies):
            raise RemoteError(error_map.Kind.CONFIG, refusal)
        return copies

    def _find_next(
        self, job: CopyJob, copies: Assessment, forked: frozenset[int]
    ) -> Manifest | None:
        now = self._clock.time()
        damaged = copy_policy.select_damaged(self._damaged, now)
        lacking = copy_policy.list_lacking(job, copies, forked, now)
        return next((each for each in lacking if each.id not in damaged), None)

    def _describe(
        self, job: CopyJob, copies: Assessment, forked: frozenset[int], reached: float = 0.0
    ) -> CopyStatus:
        now = self._clock.time()
        damaged = copy_policy.select_damaged(self._damaged, now)
        lacking = copy_policy.list_lacking(job, copies, forked, now)
        return copy_policy.describe(copies, lacking, damaged, reached)

    def _is_restoring(self, workspace: keeper_files.Workspace) -> bool:
        """Return whether units may still download anything, or a restore has outdated the job.

        A slow round can outlast a whole restore.
        """
        etcd = self._host.etcd
        return etcd.is_restoring(workspace) or etcd.served_token(workspace) != self._token

    def _prune(
        self, job: CopyJob, catalog: Catalog, copies: Assessment, pruning: Pruning
    ) -> Listing:
        """Delete expired segments and backups, and leftovers. Return the remaining backups."""
        listing = copies.stored.listing
        expired = copy_policy.find_expired(job, copies, pruning, self._clock.time())
        self._segments.delete(() if self._awaited else pruning.old)
        gone, _ = retention.delete_backups(catalog, listing, expired, 0, self._clock)
        catalog.delete_leftovers(listing.leftovers)
        return listing.without(gone)

    def _assess(self, job: CopyJob, remote: rclone.Remote, copies: Listing) -> Assessment:
        """Assess the copies. Only a local folder can count as missing: other stores are refilled.

        The secondary remote has no heartbeats. If this application has inherited the primary
        folder, it has already waited there for the previous owner.
        """
        config = job.config
        primary = job.primary
        memory = Remembered(location=remote.location)
        if remote.settings.local_folders:
            directory = self._cache.with_name(keeper_files.FOLDERS.name)
            file = FolderMemory(directory, remote.settings, config.storage.folder)
            memory = file.read(remote.location)
            if copies.has_owner_file:
                file.expect()
        stored = Stored(
            config.storage.folder,
            copies,
            memory=memory,
            has_keys=bool(config.storage.keys),
            secondary=True,
            replaced=primary.owner_record.earlier,
        )
        known = primary.own_clusters & primary.listing.cluster_ids
        return assess(stored, config.claimant, primary.cluster_id, known)

    def _copy_backup(
        self, job: CopyJob, remote: rclone.Remote, manifest: Manifest, copies: Listing
    ) -> None:
        """Copy one backup with `_copy`, and remember it if it must not hold up the others."""
        primary = self._host.store.primary(job.config.storage)
        try:
            _copy(job, primary, remote, manifest)
        except RemoteError as error:
            if error.protected and manifest.id in copies.stored_ids:
                message = f"the damaged copy of backup {manifest.id} cannot be replaced: {error}"
                log.warning("On the secondary remote, %s", message)
                self._damaged[manifest.id] = self._clock.time(), message
                return
            if error.kind is error_map.Kind.CORRUPT:
                self._damaged[manifest.id] = self._clock.time(), str(error)
            elif error.kind is error_map.Kind.NOT_FOUND:
                folder = primary.child(job.config.storage.folder).child(SNAPSHOTS)
                if folder.find(f"{manifest.id}.json") is None:  # Retention was faster.
                    self._damaged[manifest.id] = self._clock.time(), ""
                    return
            raise


def _locate(copies: Assessment) -> tuple[str, str]:
    return copies.stored.memory.location, copies.stored.folder


def _find_forked(
    job: CopyJob, copies: Assessment, read_archives: Callable[[], Archives]
) -> frozenset[int]:
    """Return `Assessment.forked`. Raise `RemoteError` if the running cluster is forked."""
    if copy_policy.shares_every_history(job, copies):
        return frozenset()
    both = copy_policy.assess_both(job, copies, read_archives())
    if job.primary.cluster_id in both.forked:
        raise RemoteError(error_map.Kind.CONFIG, both.fork_message)
    return both.forked


def _claim(catalog: Catalog, copies: Assessment) -> Listing:
    """Write the owner file, and return the listing with it."""
    listing = copies.stored.listing
    owner = copies.owner_record
    required = not copies.is_claimed  # Otherwise the file is only out of date.
    try:
        if required:
            catalog.remote.check()
        catalog.write_owner(owner)
    except RemoteError as error:
        if required or not error.protected:
            raise
        return listing
    return listing.with_owner(owner)


def _set_pins(
    catalog: Catalog, listing: Listing, changes: Mapping[str, BackupPin | None]
) -> Listing:
    """Return the listing with its new pins. A pin that the store refuses to delete stays."""
    pins = dict(listing.pins)
    for backup_id, pin in changes.items():
        with error_map.ignore_protected():
            if pin:
                catalog.pin(backup_id, pin)
                pins[backup_id] = pin
            else:
                catalog.unpin(backup_id)
                del pins[backup_id]
    return structs.replace(listing, pins=pins)


def _copy(job: CopyJob, primary: rclone.Remote, remote: rclone.Remote, manifest: Manifest) -> None:
    """Copy one backup byte for byte to the secondary remote.

    Raises:
        RemoteError: the download or upload failed. The secondary is unchanged.
    """
    config = job.config
    pace = schedule.rate_limits(manifest.stored_size, config.backups.interval).transfer
    with _staging_folder(config.workspace, manifest.stored_size, manifest.id) as folder:
        path = folder / manifest.file
        config.storage.catalog(primary.with_rate_limit(pace)).get(manifest, path)
        found = snapshot_hash.digest(path)
        if (found.size, found.sha256) != (manifest.stored_size, manifest.stored_sha256):
            verify = juju_run.quoted(
                config.identity.application, f"verify-backup backup-id={manifest.id}"
            )
            raise RemoteError(
                error_map.Kind.CORRUPT,
                f"backup {manifest.id} is damaged on the primary remote, so it was not copied. To "
                f"mark it as damaged, so that no restore relies on it, run {verify}",
            )
        catalog = config.storage.catalog(remote.with_rate_limit(pace))
        catalog.publish(manifest, path)
        if pin := job.primary.listing.pins.get(manifest.id):
            catalog.pin(manifest.id, pin)
        log.info("Copied backup %s to %s", manifest.id, catalog.remote.location)


class SegmentCopier:
    """Remembers both archives between rounds. Its methods raise `RemoteError` and `OSError`."""

    def __init__(self, journal_file: pathlib.Path, store: StoreAccess) -> None:
        self._store = store
        self._uploads = journal.Reader(journal_file)
        self._recorded = journal.CachedListing()
        self._copied = journal.CachedListing(journal.check_interval)  # Lost copies are replaced.
        self._target: Archive | None = None  # on the secondary remote
        self._cluster = 0
        self._newest: list[Segment] = []  # of the current cluster, on the secondary remote

    @property
    def reached(self) -> float:
        """The Unix time up to which the secondary remote has the changes, or 0."""
        return max((each.ended for each in self._newest), default=0.0)

    def forget(self) -> None:
        """Make the next `read` list both archives."""
        self._recorded.forget()
        self._copied.forget()

    def read(self, storage: keeper_files.Storage, remote: rclone.Remote) -> Archives:
        """Return the segments on both remotes. `remote` is the secondary one."""
        keys = storage.signing_keys()
        self._take_uploads()
        primary = self._recorded.segments(
            Archive(self._store.primary(storage), storage.folder, keys=keys)
        )
        self._target = Archive(remote, storage.folder, keys=keys)
        return Archives(primary, self._copied.segments(self._target))

    def copy(
        self,
        config: keeper_files.Config,
        cluster_id: int,
        batches: Iterable[Sequence[Segment]],
        have: Sequence[Segment],
    ) -> int:
        """Copy segments, and return how many were intact. `have` are the copies so far."""
        remote = self._store.secondary(config.storage)
        assert remote  # noqa: S101
        copied: list[Segment] = []
        stored = set(have)
        for batch in batches:
            if new := [each for each in batch if each not in stored]:
                copied += self._copy_batch(config, remote, new)
            if incomplete := [each for each in batch if each in stored]:
                with error_map.ignore_protected():  # A locked copy must not fail every round.
                    copied += self._copy_batch(config, remote, incomplete)
        self._copied.add(copied)
        self._cluster = cluster_id
        self._record_newest(config.storage, config.standby, remote, (*copied, *have))
        return len(copied)

    def copy_new(self, config: keeper_files.Config) -> bool:
        """Copy the archiver's uploads since the last round. Return False if more is needed."""
        new = self._take_uploads()
        if new is None:
            return False
        batches = copy_policy.split_batches(new)
        return self.copy(config, self._cluster, batches, self._newest) == len(new)

    def delete(self, segments: Sequence[Segment]) -> None:
        """Delete copies, and the leftovers of interrupted uploads that `read` has found."""
        assert self._target, "call `read` first"  # noqa: S101
        self._copied.delete(self._target, segments)

    def _take_uploads(self) -> tuple[Segment, ...] | None:
        new = self._uploads.take_new()
        self._recorded.add(new)
        if new is None:
            self._copied.forget()  # Another unit may have been elected meanwhile.
        return new

    def _copy_batch(
        self, config: keeper_files.Config, remote: rclone.Remote, batch: Sequence[Segment]
    ) -> tuple[Segment, ...]:
        size = sum(segment.size for segment in batch)
        pace = schedule.rate_limits(size, config.backups.interval).transfer
        source = Archive(
            self._store.primary(config.storage).with_rate_limit(pace), config.storage.folder
        )
        with _staging_folder(config.workspace, size, "archive segments") as folder:
            if intact := source.download_intact(batch, folder):
                Archive(remote.with_rate_limit(pace), config.storage.folder).upload_all(
                    intact, folder
                )
        if len(intact) < len(batch):
            self._recorded.forget()  # The others may have been pruned since the listing.
        return intact

    def _record_newest(
        self,
        storage: keeper_files.Storage,
        exported: keeper_files.Exported,
        remote: rclone.Remote,
        stored: Iterable[Segment],
    ) -> None:
        """Remember the newest copies, and write their index if a standby may follow them."""
        own = {each for each in stored if each.cluster_id == self._cluster}
        before = self._newest
        self._newest = sorted(own, key=lambda each: (each.last, each.ended))[-index.LENGTH :]
        if exported.export_fingerprint and self._newest != before:
            content = index.render(self._newest, storage.signing_keys())
            try:
                for name in index.list_file_names(self._newest):
                    Archive(remote, storage.folder).remote.put_bytes(name, content)
            except RemoteError as error:
                log.debug("Cannot write the archive's index on the secondary remote: %s", error)


@contextlib.contextmanager
def _staging_folder(
    workspace: keeper_files.Workspace, size: int, what: str
) -> Generator[pathlib.Path]:
    """Provide a temporary folder for `size` bytes, or raise `RemoteError` if they do not fit."""
    folder = workspace.own_workdir / "copy"
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        if files.space_problem(folder, size):
            message = f"not enough disk space on this unit to copy {what}"
            raise RemoteError(error_map.Kind.FULL, message)
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)
