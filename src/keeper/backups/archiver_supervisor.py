"""Starts, stops and monitors the archiver process (`keeper.archiver`)."""

from __future__ import annotations

import contextlib
import logging
from typing import TYPE_CHECKING

from msgspec import structs

import background
from backup import archiver_status, keeper_files
from backup.pitr import journal
from keeper.archiver import outbox
from keeper.archiver.start import Base
from keeper.host import REAL, KeeperHost

if TYPE_CHECKING:
    import pathlib

    from keeper.archiver.child import ArchiverProcess


log = logging.getLogger("etcd-keeper")

_STABLE_AFTER = 120.0  # seconds that a restarted archiver must run before it counts as working


def _select_settings(config: keeper_files.Config) -> tuple[object, ...]:
    """Return all that a running archiver, or the watch for its successor, takes from `config`.

    Both keep the configuration that they started with, so any change here needs a restart.
    """
    storage = config.storage
    lineage = config.lineage
    cluster = lineage.generation, lineage.token, config.identity.application, lineage.takeover
    member = config.identity.member, config.workspace.data_root
    # A connection keeps the certificate and the CAs that it was opened with.
    connection = config.connection, config.monitoring.certificates.get("client")
    remote = storage.secrets, storage.remote, storage.folder, storage.keys
    has_standby = bool(config.standby.export_fingerprint)
    return cluster, member, connection, remote, config.backups.archive_interval, has_standby


class ArchiverSupervisor:
    """Runs one archiver process while this unit is elected to take backups."""

    def __init__(
        self, status: pathlib.Path = archiver_status.FILE.path, host: KeeperHost = REAL
    ) -> None:
        """Create the supervisor. The archiver is started by `ensure`.

        Args:
            status: the archiver's status file. The same path without the file extension is the
                directory in which segments wait to be uploaded.
            host: what the archiver works with.
        """
        self._etcd = host.etcd
        self._clock = host.clock
        self._status = archiver_status.FILE.at(status)
        self._process: ArchiverProcess | None = None
        self._base_revision = 0  # the revision after which that archiver looks for gaps
        self._settings: tuple[object, ...] | None = None  # those of the running archiver
        self._task = background.Task("archiver")
        self._started_at = 0.0  # the monotonic time at which the current process started
        self._wanted_since = 0.0  # the Unix time since which this unit should have been archiving
        self._spool = status.with_suffix("")
        self._journal = journal.FILE.beside(status).path
        journal.discard(self._journal)
        self._outbox = outbox.Outbox(status.with_name(keeper_files.OUTBOX.name), host)

    @property
    def status(self) -> archiver_status.ArchiverStatus | None:
        """The status of this unit's archiver, or None if it should not be running."""
        return self._status.read() if self._process else None

    def ensure(self, config: keeper_files.Config, base: Base | None) -> bool:
        """Start, restart or stop the archiver. Return whether it was started.

        The archiver can continue from `base`. None stops it.

        An archiver knows of no gap before the base that it started from. So it is restarted if the
        base goes back, as when the newest backup is deleted or is found to be damaged.
        """
        went_back = base is not None and base.revision < self._base_revision
        if self._process and (self._process.is_replaced or went_back):  # Neither is a fault.
            self.close()
        wanted = _select_settings(config) if base and config.backups.archive_interval else None
        ended = self._process is not None and self._process.has_exited
        if wanted == self._settings and not ended:
            if self._clock.monotonic() - self._started_at > _STABLE_AFTER:
                self._task.record_success()
            return False
        if wanted == self._settings:
            self._record_exit()
            self._stop_process()
        else:
            self.close()
            self._wanted_since = self._clock.time()
        if base is None or wanted is None:
            return False
        self._process = self._etcd.start_archiver(config, base, self._status.path)
        self._started_at = self._clock.monotonic()
        self._base_revision = base.revision
        self._settings = wanted
        log.info("Started the archiver on this unit")
        return True

    def upload_leftovers(self, storage: keeper_files.Storage) -> None:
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
        self._outbox.upload(storage)

    def _record_exit(self) -> None:
        """Count the archiver's exit as a failure of its task, and record it in its status file.

        Otherwise the status would go stale, which looks the same as an archiver that has moved to
        another unit.
        """
        why = "the archiver process exited"
        self._task.record_failure(why)
        before = self._status.read()
        if before.at < self._wanted_since:
            # The lag and the error are those of an earlier archiver, perhaps of another cluster.
            before = archiver_status.ArchiverStatus(at=self._wanted_since, wanted=before.wanted)
        status = structs.replace(
            before,
            at=self._clock.time(),
            waiting_since=before.waiting_since or before.at,
            error=before.error
            or f"{why}. Run `journalctl -u etcd-keeper` on this unit to see why",
        )
        with contextlib.suppress(OSError):  # the disk may be full, which must not stop backups
            self._status.write(status)

    def close(self) -> None:
        """Stop the archiver. Closing its standard input makes it upload its last segment."""
        self._task.record_success()
        self._stop_process()

    def clear_status(self) -> None:
        """Delete a stopped archiver's status, which says that the archive has every change."""
        self._status.remove()

    def _stop_process(self) -> None:
        process = self._process
        self._process = self._settings = None
        if process is None:
            return
        process.stop()
        journal.discard(self._journal)
