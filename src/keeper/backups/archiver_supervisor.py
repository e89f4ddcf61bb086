"""Starts, stops and monitors the archiver process (`keeper.archiver`), and prunes the archive."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import logging
import math
import time
from typing import TYPE_CHECKING

import background
from backup import archiver_status, keeper_files
from backup.catalog import listing
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.pitr import archive, auth_history, journal
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from keeper.archiver import outbox
from keeper.backups.handover import SuccessorWatch
from keeper.backups.retention import UnreadableManifests
from machine import processes

if TYPE_CHECKING:
    import pathlib
    import subprocess


log = logging.getLogger("etcd-keeper")

_STOP_TIMEOUT = 10.0  # seconds that the archiver has to exit
_STABLE_AFTER = 120.0  # seconds that a restarted archiver must run before it counts as working
_PRUNE_INTERVAL = 3600.0  # seconds between prunings of the archive
# If the archiver asks for an extra backup, it is taken no sooner than this many seconds after the
# previous backup.
_MIN_BACKUP_GAP = 60.0


class ArchiverSupervisor:
    """Runs one archiver process while this unit is elected to take backups.

    Attributes:
        needed_backups: the IDs of the backups that must be kept because a point-in-time restore
            replays archived changes onto them. `prune` updates this attribute.
        restorable_since: the Unix time from which every point in time can be restored, or 0 if
            this unit has not checked.
    """

    def __init__(self, status: pathlib.Path = keeper_files.ARCHIVE_STATUS) -> None:
        """Create the supervisor. The archiver is started by `ensure`.

        Args:
            status: the archiver's status file. The same path without the file extension is the
                directory in which segments wait to be uploaded.
        """
        self._status = status
        self._process: subprocess.Popen[bytes] | None = None
        self._watch: SuccessorWatch | None = None
        self._config_json = ""
        self._task = background.Task("archiver")
        self._started_at = 0.0  # the monotonic time at which the current process started
        self._wanted_since = 0.0  # the Unix time since which this unit should have been archiving
        self._pruned_at = -math.inf
        self._requested_at = 0.0
        self._unread = UnreadableManifests()
        self._spool = status.with_suffix("")
        self._journal = status.with_name(journal.FILE)
        self._uploads = journal.Reader(self._journal)
        self._archived = journal.CachedListing()
        journal.discard(self._journal)
        self._outbox = outbox.Outbox(status.with_name(keeper_files.OUTBOX.name))
        self.needed_backups: frozenset[str] = frozenset()
        self.restorable_since = 0.0

    def ensure(self, config: keeper_files.Config, base: Manifest | None) -> None:
        """Start, restart or stop the archiver to match the configuration and the election.

        The archive can continue from `base`, the cluster's newest backup. None stops the archiver:
        there is no backup yet, or another unit is elected.
        """
        if self._watch and self._watch.fired:  # The archiver did not exit by a fault.
            self.close()
        config_json = config.to_json() if base and config.archive_interval else ""
        ended = self._process is not None and self._process.poll() is not None
        if config_json == self._config_json and not ended:
            if time.monotonic() - self._started_at > _STABLE_AFTER:
                self._task.record_success()
            return
        if config_json == self._config_json:
            self._record_exit()
            self._stop_process()
        else:
            self.close()
            self._wanted_since = time.time()
        if base and config_json:
            self._start(config_json, base)
            if (process := self._process) is not None:
                self._watch = SuccessorWatch(config, lambda: _end(process))

    def upload_leftovers(self, config: keeper_files.Config) -> None:
        """Upload, in the background, segments on this unit that no archiver is going to upload."""
        if self._process is None:
            try:
                self._outbox.take_all(self._spool)
            except OSError as error:  # a full disk must not stop the backups
                log.warning(
                    "Cannot move the leftover archive segments in %s to the upload queue: %s",
                    self._spool,
                    error.strerror,
                )
        self._outbox.upload(config)

    def _record_exit(self) -> None:
        """Count the archiver's exit as a failure of its task, and record it in its status file.

        Otherwise the status would go stale, which looks the same as an archiver that has moved to
        another unit.
        """
        why = "the archiver process exited"
        self._task.record_failure(why)
        before = archiver_status.Status.read(self._status)
        if before.at < self._wanted_since:
            # The lag and the error are those of an earlier archiver, perhaps of another cluster.
            before = archiver_status.Status(at=self._wanted_since, wanted=before.wanted)
        status = dataclasses.replace(
            before,
            at=time.time(),
            waiting_since=before.waiting_since or before.at,
            error=before.error
            or f"{why}. Run `journalctl -u etcd-keeper` on this unit to see why",
        )
        with contextlib.suppress(OSError):  # the disk may be full, which must not stop backups
            keeper_files.write(self._status, status.to_json())

    def _start(self, config_json: str, base: Manifest) -> None:
        self._process = processes.start(
            processes.python("keeper.archiver"),
            stdin=processes.PIPE,
            stderr=None,
            environment=processes.MALLOC_SETTINGS,
            session=True,
        )
        self._started_at = time.monotonic()
        auth = auth_history.state_of(base)
        settings = {
            "config": config_json,
            "status": str(self._status),
            "spool": str(self._spool),
            "base": [
                base.revision,
                base.taken_at,
                auth.revision,
                base.oldest_revision,
                auth.enabled,
            ],
        }
        assert self._process.stdin  # noqa: S101
        self._process.stdin.write(json.dumps(settings).encode() + b"\n")
        self._process.stdin.flush()
        self._config_json = config_json
        self._pruned_at = -math.inf  # prune soon: `needed_backups` is unknown or out of date
        log.info("Started the archiver on this unit")

    def close(self) -> None:
        """Stop the archiver. Closing its standard input makes it upload its last segment."""
        self._task.record_success()
        self._stop_process()

    def clear_status(self) -> None:
        """Delete a stopped archiver's status, which says that the archive has every change."""
        self._status.unlink(missing_ok=True)

    def _stop_process(self) -> None:
        process, self._process, self._config_json = self._process, None, ""
        self.restorable_since = 0.0
        if self._watch:
            self._watch.close()
            self._watch = None
        if process is None:
            return
        _end(process)
        journal.discard(self._journal)

    def needs_backup(self, taken: float) -> bool:
        """Return whether the archiver has asked for a backup since the newest one was taken.

        `taken` is the Unix time of the newest backup.
        """
        now, status = time.time(), archiver_status.Status.read(self._status)
        # Remember the request, because the archiver forgets it when it restarts.
        self._requested_at = min(max(self._requested_at, status.wanted), now)
        return (
            self._process is not None
            and now - taken >= _MIN_BACKUP_GAP
            and self._requested_at > taken
        )

    def status_message(self, now: float) -> str:
        """Return the archive's problem for `juju status`, or "" if there is none."""
        return archiver_status.Status.read(self._status).problem_message(now)

    @property
    def pruning_due(self) -> bool:
        """Whether it is time to call `prune` again."""
        return self._process is not None and time.monotonic() - self._pruned_at > _PRUNE_INTERVAL

    def prune(self, config: keeper_files.Config, listing: Listing, remote: rclone.Remote) -> None:
        """Delete the archive segments that are older than `archive-retention`.

        This also updates `needed_backups` and `restorable_since`.

        Nothing is deleted while a backup's manifest is unreadable, because a restore from that
        backup might need the old segments.

        Raises:
            RemoteError: the remote fails, or a needed backup has been deleted.
        """
        self._pruned_at, awaited = time.monotonic(), self._unread.blocking_id(listing.unreadable)
        recorded = archive.Archive(remote, config.folder, keys=config.signing_keys())
        self._archived.add(self._uploads.take_new())
        found = RecoveryPoints(listing, self._archived.segments(recorded))
        self.needed_backups, old = found.plan_pruning(
            found.retention_cutoff(config.archive_retention)
        )
        self.restorable_since = found.restorable_since(old)
        if old and awaited:
            log.info(
                "Not deleting expired archive segments yet: the manifest of backup %s is "
                "unreadable, and that backup may need them",
                awaited,
            )
            return
        if old and (gone := self.needed_backups - _stored_backup_ids(remote.child(config.folder))):
            raise RemoteError(
                error_map.Kind.NOT_FOUND,
                f"backup {min(gone)} no longer exists, but the archived changes must be replayed "
                "onto it",
            )
        if removed := self._archived.delete(recorded, old):
            log.info("Deleted %d archive segments that were older than archive-retention", removed)


def _end(process: subprocess.Popen[bytes]) -> None:
    """Let an archiver upload its last segment, and then kill it and its children."""
    assert process.stdin  # noqa: S101
    if process.stdin.closed:  # Another thread has done so, and the process ID may be in use again.
        process.wait()
        return
    with contextlib.suppress(OSError):
        process.stdin.close()
    processes.kill_session(process, _STOP_TIMEOUT)


def _stored_backup_ids(folder: rclone.Remote) -> set[str]:
    """Return the IDs of the backups in a folder right now. An operator may have deleted some."""
    names = (entry.name for entry in folder.child(listing.SNAPSHOTS).list())
    return {name.removesuffix(".json") for name in names}
