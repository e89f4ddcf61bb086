"""Verifies a backup, and the archived changes that lead to it from the previous backup.

Verifying a large backup can take hours, and the next backups must not wait for it. So it runs in a
background thread, which waits for a child process to do the work.
"""

from __future__ import annotations

import contextlib
import itertools
import logging
import pathlib
import threading
from collections.abc import Sequence
from typing import NamedTuple

from msgspec import structs

import background
import errors
from backup import keeper_files, verify, worker
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.pitr import archive, choice, journal
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote import rclone
from backup.remote.error_map import RemoteError
from backup.verify import InconclusiveError, VerificationError
from keeper.backups.policy import Verifying
from keeper.host import REAL, KeeperHost
from machine import files
from machine.waiting import Backoff

log = logging.getLogger("etcd-keeper")

_BACKOFF = (60.0, 21600.0)  # seconds before retrying if verification cannot run: first, maximum
_STOP_TIMEOUT = 5.0  # seconds that a cancelled verification has to remove its files
_COPIES = 4  # database copies on disk at once: two for a verification and two for a backup
_NO_ROOM = "not enough disk space on this unit to verify one backup while taking the next"


class VerificationErrors(NamedTuple):
    """The fields of `VerificationStatus` that describe how a verification ended."""

    verification_error: str = ""
    inconclusive_error: str = ""


class Verifier:
    """Runs at most one verification at a time.

    Attributes:
        state: what `keeper.backups.policy` needs to know. Its `in_use` is not empty from `start`
            until the result is taken.
    """

    def __init__(self, journal_file: pathlib.Path | None = None, host: KeeperHost = REAL) -> None:
        self._host = host
        self._journal = journal_file
        self.state = Verifying()
        self._backoff = Backoff(*_BACKOFF)
        self._task = background.Task("verification")
        self._cancelled = threading.Event()
        # Whether the disk lacks the space to take a backup while this verification runs.
        self._disk_tight = False
        self._error: Exception | None = None

    def start(self, config: keeper_files.Config, listing: Listing, manifest: Manifest) -> None:
        """Start verifying a backup and the archive up to it. `take_result` returns the outcome."""
        listing = _prefer_compared(listing, manifest)
        before = (m for m in listing.sound if m.cluster_id == manifest.cluster_id)
        base = next((m for m in before if m.revision < manifest.revision), manifest)
        in_use = frozenset({manifest.id, base.id})
        self.state = structs.replace(self.state, in_use=in_use, attempted_id=manifest.id)
        self._cancelled = threading.Event()
        self._error = None
        self._disk_tight = True  # assume that disk space is short until it has been checked
        self._task.start(lambda: self._run(config, listing, manifest), self._record_crash)

    def take_result(self) -> VerificationErrors | None:
        """Return how a verification ended, once. Return None if none has just finished."""
        if not self.state.in_use or self._task.running:
            return None
        self.state = structs.replace(self.state, in_use=frozenset())
        if self._cancelled.is_set():
            return None
        if self._error:
            return self._handle_failure(self._error)
        self._backoff.reset()
        return VerificationErrors()

    def close(self) -> None:
        """Cancel the running verification. It starts from the beginning later."""
        if not self.state.in_use or self._cancelled.is_set():
            self._task.stop(0)
            return
        log.info(
            "Cancelling the verification of backup %s. It will be retried later",
            self.state.attempted_id,
        )
        self._cancelled.set()
        self.state = structs.replace(self.state, attempted_id="")
        self._task.stop(_STOP_TIMEOUT)

    def end_delay(self) -> None:
        """Allow the next attempt at once. Call this after the clock was set back."""
        self.state = structs.replace(self.state, not_before=0.0)

    def free_disk_for_backup(self) -> str:
        """Cancel the running verification if the disk has no space for a backup as well.

        Return a message that reports the cancellation, or "" if nothing was cancelled.
        """
        if not self.state.in_use or self._cancelled.is_set() or not self._disk_tight:
            return ""
        self.close()
        self._back_off()
        return _NO_ROOM

    def _run(self, config: keeper_files.Config, listing: Listing, manifest: Manifest) -> None:
        try:
            config.workspace.own_workdir.mkdir(mode=0o700, parents=True, exist_ok=True)
            needed = _COPIES * (manifest.full_size or manifest.size)
            self._disk_tight = bool(files.space_problem(config.workspace.own_workdir, needed))
            root = self._host.store.primary(config.storage)
            catalog = config.storage.catalog(root)
            verified = verify_backup(config, catalog, manifest, self._cancelled, self._host)
            if config.backups.archive_interval:
                listing = listing.with_backup(verified)
                recent = journal.read(self._journal) if self._journal else ()
                verify_archive(
                    config, root, catalog, listing, verified, self._cancelled, recent, self._host
                )
        except (errors.EtcdError, RemoteError, OSError) as error:
            if not self._cancelled.is_set():  # `close` has already logged a cancellation
                log.warning("Cannot verify backup %s: %s", manifest.id, error)
            self._error = error

    def _record_crash(self, message: str) -> None:
        """Record an unexpected error, which says nothing about the backup."""
        self._error = InconclusiveError(message)

    def _handle_failure(self, error: Exception) -> VerificationErrors:
        """Return the messages for an error. Retry only if the stored data is not at fault."""
        if verify.is_damage(error):
            self.state = structs.replace(self.state, failed_id=self.state.attempted_id)
            return VerificationErrors(verification_error=str(error))
        if not (isinstance(error, RemoteError) and error.protected):
            self._back_off()
        return VerificationErrors(inconclusive_error=str(error))

    def _back_off(self) -> None:
        """Delay the next attempt, for twice as long each time.

        Each attempt downloads the whole backup, and the cause of the failure may be permanent.
        """
        not_before = self._host.clock.time() + self._backoff.next_delay()
        self.state = structs.replace(self.state, attempted_id="", not_before=not_before)


def verify_backup(
    config: keeper_files.Config,
    catalog: Catalog,
    manifest: Manifest,
    cancelled: threading.Event | None = None,
    host: KeeperHost = REAL,
) -> Manifest:
    """Restore a backup into a temporary etcd, and record the result in its manifest.

    Setting `cancelled` stops the work.

    Raises:
        errors.EtcdError: the backup is bad, or the verification could not run.
        RemoteError: the manifest cannot be updated.
    """
    began = host.clock.monotonic()
    try:
        found = host.etcd.verify_backup(config, manifest, cancelled)
    except VerificationError as error:
        with contextlib.suppress(RemoteError):  # The damage is the error to report.
            catalog.update_manifest(manifest.with_damage(error))
        raise
    finally:
        worker.remove_work_files(config.workspace)
    verified = found.record(manifest, host.clock.time())
    catalog.update_manifest(verified)
    if found.matched is False:
        raise verify.dispute_error(manifest)
    log.info("Verified backup %s in %.1f s", manifest.id, host.clock.monotonic() - began)
    if not verified.compared:
        log.warning("Backup %s was only restored, and not compared with the members", manifest.id)
    return verified


def verify_archive(
    config: keeper_files.Config,
    remote: rclone.Remote,
    catalog: Catalog,
    listing: Listing,
    manifest: Manifest,
    cancelled: threading.Event | None = None,
    recent: tuple[archive.Segment, ...] = (),
    host: KeeperHost = REAL,
) -> Manifest:
    """Roll the previous backup forward to a verified backup, and check that their data is equal.

    `remote` is the root of the remote, and `listing` is the content of `catalog`. Setting
    `cancelled` stops the work. Return `manifest`, marked if the archive could be verified. The
    archive is listed only if this unit's `recent` uploads are not enough.

    If the data differs, the backup is marked as damaged, unless the members have vouched for it.

    Raises:
        errors.EtcdError: the child process was killed.
        RemoteError: the data differs, or the archive cannot be downloaded.
        OSError: the disk is full.
    """
    ours = [m for m in listing.manifests if m.id in listing.authentic or not config.storage.keys]
    if _revision_already_verified(ours, manifest):
        return _mark_archive_verified(catalog, manifest, host.clock.time())
    recorded = archive.Archive(remote, config.storage.folder, keys=config.storage.signing_keys())
    target = manifest.revision, manifest.cluster_id
    plan = RecoveryPoints(listing, recent).plan_roll_forward(*target)
    if plan is None or plan.base not in ours:
        found = RecoveryPoints(listing, recorded.list_segments(manifest.cluster_id))
        plan = found.plan_roll_forward(*target)
    if plan is None or not manifest.hash:
        log.info(
            "Skipping the verification of the archive: it has no unbroken history from an "
            "earlier backup to backup %s",
            manifest.id,
        )
        return manifest
    began = host.clock.monotonic()
    try:
        host.etcd.verify_archive(config, plan, manifest, cancelled)
    except verify.MismatchError as error:
        if choice.is_uncompared(manifest):
            with contextlib.suppress(RemoteError):  # The mismatch is the error to report.
                catalog.update_manifest(manifest.with_damage(error))
        raise
    except VerificationError as error:
        if set(plan.segments) <= set(recorded.list_segments(manifest.cluster_id)):
            raise
        gone = "segments were deleted, or expired under archive-retention, before being verified"
        raise InconclusiveError(gone) from error
    finally:
        worker.remove_work_files(config.workspace)
    log.info(
        "Verified the archive up to %s in %.1f s", manifest.id, host.clock.monotonic() - began
    )
    return _mark_archive_verified(catalog, manifest, host.clock.time())


def _prefer_compared(listing: Listing, target: Manifest) -> Listing:
    """Return a listing without the backups that were only restored since the last compared one.

    Such a backup may be from a damaged member, so a replay onto it says nothing about `target`.
    """
    same = (m for m in listing.sound if m.cluster_id == target.cluster_id)
    earlier = [m for m in same if m.revision < target.revision]
    restored = list(itertools.takewhile(lambda m: m.compared is False, earlier))
    return listing.without({m.id for m in restored}) if restored != earlier else listing


def _revision_already_verified(ours: Sequence[Manifest], manifest: Manifest) -> bool:
    """Return whether the archive was verified up to another backup of the same revision.

    That result still holds, because nothing has been written since. Repeating the verification
    might be impossible, because the segments that it used may have been pruned.
    """
    here = (manifest.cluster_id, manifest.revision)
    same = (m for m in ours if (m.cluster_id, m.revision) == here and m.id != manifest.id)
    return any(m.archive_verified_at is not None for m in same)


def _mark_archive_verified(catalog: Catalog, manifest: Manifest, now: float) -> Manifest:
    verified = structs.replace(manifest, archive_verified_at=float(int(now)))
    catalog.update_manifest(verified)
    return verified
