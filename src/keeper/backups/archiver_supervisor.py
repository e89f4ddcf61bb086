"""The keeper's hold on its archiver (`keeper.archiver`): started, ended, and listened to."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import logging
import math
import time
from typing import TYPE_CHECKING

from backup import archiver_status, keeper_files
from backup.catalog import listing
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.pitr import archive, auth_history
from backup.pitr.recovery_points import Moments
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from keeper.archiver import outbox
from keeper.backups.retention import Unread
from machine import processes

if TYPE_CHECKING:
    import pathlib
    import subprocess


log = logging.getLogger("etcd-keeper")

_END = 10.0  # seconds for it to end
_THIN = 3600.0  # seconds between two looks for segments that are too old
_REST = 60.0  # seconds between a backup and one that is taken for the archive


class Archiving:
    """One process at most, on the unit that takes the backups.

    Attributes:
        needed: ids of the backups that the archive begins from, as last seen.
        since: from when on every moment can be restored, seconds since the epoch; 0 where this
            unit has not looked.
    """

    def __init__(self, status: pathlib.Path = archiver_status.FILE) -> None:
        """Start nothing yet.

        Args:
            status: the file that it writes; segments wait in the folder of that name beside it.
        """
        self._status = status
        self._process: subprocess.Popen[bytes] | None = None
        self._told = ""
        self._thinned = -math.inf
        self._wanted = 0.0
        self._unread = Unread()
        self._spool = status.with_suffix("")
        self._outbox = outbox.Outbox(status.with_name(outbox.FOLDER.name))
        self.needed: frozenset[str] = frozenset()
        self.since = 0.0

    def follow(self, config: keeper_files.Config, base: Manifest | None) -> None:
        """Have it run exactly where this unit takes the backups, with what the charm says now.

        Args:
            config: what that is.
            base: the newest backup of the cluster, from which the archive can go on; None where
                there is none yet, or another unit takes them.
        """
        told = config.to_json() if base and config.archive_interval else ""
        ended = self._process is not None and self._process.poll() is not None
        if told == self._told and not ended:
            return
        if ended and told:
            self._tell_for_it()
        self.close()
        if base and told:
            self._start(told, base)

    def upload_leftovers(self, config: keeper_files.Config) -> None:
        """Upload, in the background, segments on this unit that no archiver is going to upload."""
        if self._process is None:
            try:
                self._outbox.take_all(self._spool)
            except OSError as error:  # a full disk must not stop the backups
                log.warning("segments in %s cannot be moved: %s", self._spool, error.strerror)
        self._outbox.upload(config)

    def _tell_for_it(self) -> None:
        """Tell of an archiver that ended: one that was killed looks like one on another unit."""
        before, now = archiver_status.Status.read(self._status), time.time()
        since = before.waiting_since or before.at or now
        why = "the archiver ended: see `journalctl -u etcd-keeper`"
        told = dataclasses.replace(before, at=now, waiting_since=since, error=before.error or why)
        with contextlib.suppress(OSError):  # a full disk, for which it ended: backups go on
            keeper_files.write(self._status, told.to_json())

    def _start(self, told: str, base: Manifest) -> None:
        self._process = processes.start(
            processes.python("keeper.archiver"),
            stdin=processes.PIPE,
            stderr=None,
            session=True,
        )
        auth = auth_history.state_of(base)
        given = {
            "config": told,
            "status": str(self._status),
            "spool": str(self._spool),
            "base": [base.revision, base.taken_at, auth.revision, base.first, auth.enabled],
        }
        assert self._process.stdin  # noqa: S101
        self._process.stdin.write(json.dumps(given).encode() + b"\n")
        self._process.stdin.flush()
        self._told = told
        self._thinned = -math.inf  # what the archive needs was not seen yet, or moved since
        log.info("this unit archives the cluster's changes")

    def close(self) -> None:
        """Stop the archiver. Closing its standard input makes it upload its last segment."""
        process, self._process, self._told = self._process, None, ""
        self.since = 0.0
        if process is None:
            return
        assert process.stdin  # noqa: S101
        with contextlib.suppress(OSError):
            process.stdin.close()
        processes.end(process, _END)

    def wants(self, taken: float) -> bool:
        """Whether the archive needs a newer backup than the newest.

        Args:
            taken: when that was taken, seconds since the epoch.
        """
        now, told = time.time(), archiver_status.Status.read(self._status)
        self._wanted = min(max(self._wanted, told.wanted), now)  # also by one that has ended since
        return self._process is not None and now - taken >= _REST and self._wanted > taken

    def trouble(self, now: float) -> str:
        """What `juju status` is to say of the archive, "" for nothing."""
        return archiver_status.Status.read(self._status).trouble(now)

    @property
    def thins(self) -> bool:
        """Whether it is time to do so again."""
        return self._process is not None and time.monotonic() - self._thinned > _THIN

    def thin(self, config: keeper_files.Config, listing: Listing, remote: rclone.Remote) -> None:
        """Remove segments that are older than the archive reaches back, and see what it needs.

        Not while the backup that they lead on from may be one that cannot be read now.

        Raises:
            rclone_errors.RemoteError: that cannot be done now.
        """
        self._thinned, awaited = time.monotonic(), self._unread.awaited(listing.unread)
        recorded = archive.Archive(remote, config.folder, keys=config.seals())
        found = Moments(listing, recorded.read())
        self.needed, old = found.needed(found.kept_since(config.archive_retention))
        self.since = found.unbroken_since(old)
        if old and awaited:
            log.info("old changes stay: %s has no manifest that can be read", awaited)
            return
        if old and (gone := self.needed - _there(remote.child(config.folder))):
            raise RemoteError(
                error_map.Kind.NOT_FOUND, f"{min(gone)}, which changes lead on from, is gone"
            )
        if removed := recorded.delete(old):
            log.info("%d segments of the archive removed by archive-retention", removed)


def _there(folder: rclone.Remote) -> set[str]:
    """The ids of backups that are in a folder now: an operator may have deleted some."""
    names = (entry.name for entry in folder.child(listing.SNAPSHOTS).list())
    return {name.removesuffix(".json") for name in names}
