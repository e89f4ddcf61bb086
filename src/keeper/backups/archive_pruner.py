"""Deletes the archive's expired segments on the primary remote."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from backup.catalog import listing
from backup.continuity import expiry
from backup.continuity.assessment import Assessment
from backup.pitr import archive, journal
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from keeper.backups.policy import ArchiveSummary
from keeper.backups.retention import UnreadableManifests
from keeper.host import REAL, Host

if TYPE_CHECKING:
    import pathlib

    from backup.keeper_files import Config
    from backup.remote import rclone

log = logging.getLogger("etcd-keeper")


class ArchivePruner:
    """Remembers the archive between calls, with the help of the archiver's journal."""

    def __init__(self, journal_file: pathlib.Path, host: Host = REAL) -> None:
        self._clock = host.clock
        self._uploads = journal.Reader(journal_file)
        self._archived = journal.CachedListing()
        self._unread = UnreadableManifests()

    def prune(self, config: Config, folder: Assessment, remote: rclone.Remote) -> ArchiveSummary:
        """Delete the segments that are older than `archive-retention`, and describe the rest.

        Nothing is deleted while a backup's manifest is unreadable, because a restore from that
        backup might need the old segments.

        Raises:
            RemoteError: the remote fails, or a needed backup has been deleted.
        """
        awaited = self._unread.blocking_id(folder.listing.unreadable, self._clock.monotonic())
        recorded = archive.Archive(remote, config.folder, keys=config.signing_keys())
        self._archived.add(self._uploads.take_new())
        found = folder.with_segments(self._archived.segments(recorded))
        points = found.points
        bases, old = expiry.plan_archive(found, self._clock.time())
        if old and awaited:
            log.info(
                "Not deleting expired archive segments yet: the manifest of backup %s is "
                "unreadable, and that backup may need them",
                awaited,
            )
        elif old and (gone := bases - _list_backup_ids(remote.child(config.folder))):
            raise RemoteError(
                error_map.Kind.NOT_FOUND,
                f"backup {min(gone)} no longer exists, but the archived changes must be replayed "
                "onto it",
            )
        elif removed := self._archived.delete(recorded, old):
            log.info("Deleted %d archive segments that were older than archive-retention", removed)
        return ArchiveSummary(bases, points.restorable_since(old), found.gap_end)


def _list_backup_ids(folder: rclone.Remote) -> set[str]:
    """Return the IDs of the backups in a folder right now. An operator may have deleted some."""
    names = (entry.name for entry in folder.child(listing.SNAPSHOTS).list())
    return {name.removesuffix(".json") for name in names}
