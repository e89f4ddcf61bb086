"""Deletes the backups that the retention policy no longer keeps."""

from __future__ import annotations

import logging
import math
import pathlib
import time
from collections.abc import Collection, Iterable

from backup.catalog import listing
from backup.catalog.listing import Listing
from backup.catalog.repository import Catalog
from backup.continuity import expiry
from backup.continuity.assessment import Assessment
from backup.keeper_files import Storage
from backup.pitr import archive, journal
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from keeper.backups.policy import ArchiveSummary
from keeper.host import REAL, Clock, KeeperHost

log = logging.getLogger("etcd-keeper")

_MIN_TIME_LIMIT = 10.0  # seconds that pruning may take, however short the backup interval is
_UNREADABLE_GRACE = 86400.0  # seconds for which an unreadable manifest blocks archive pruning
_MAX_LOCKED = 3  # consecutive locked backups after which pruning stops
# The number of backups that are deleted one at a time before batches are used. With object lock,
# usually only one more lock has expired since the last pruning, so a batch would fail.
_SINGLE_DELETES = 2
_BATCH_SIZE = 50  # backups per batch; kept small because the next backup waits for the batch


class UnreadableManifests:
    """Tracks backups whose manifests cannot be read.

    Such a backup may be the base that old segments are replayed onto. Pruning of the archive
    therefore waits for a day, in case the manifest becomes readable again.
    """

    def __init__(self) -> None:
        self._since: dict[str, float] = {}  # backup ID to monotonic time first seen unreadable

    def blocking_id(self, ids: Iterable[str], now: float) -> str:
        """Record which backups have unreadable manifests, and return one that blocks pruning.

        A backup blocks pruning of the archive for `_UNREADABLE_GRACE` seconds after it is first
        seen to be unreadable. Return its ID, or "" if no backup blocks pruning. `now` is on the
        monotonic clock.
        """
        self._since = {each: self._since.get(each, now) for each in ids}
        return min(
            (i for i, since in self._since.items() if now - since < _UNREADABLE_GRACE), default=""
        )


def delete_backups(
    catalog: Catalog,
    listing: Listing,
    expired: Collection[str],
    every: float = 0.0,
    clock: Clock = time,
) -> tuple[set[str], str]:
    """Delete backups, oldest first.

    A backup that the store has locked is skipped. That is not an error. `every` is the backup
    interval in seconds, or 0 for no time limit. There may be years of backups to delete, so the
    call stops after a quarter of the interval.

    Returns:
        The IDs of the deleted backups, and the error message if the remote does not permit
        deletion, otherwise "".

    Raises:
        RemoteError: the remote fails for another reason.
    """
    removed: set[str] = set()
    locked = 0
    deadline = clock.monotonic() + (max(every / 4, _MIN_TIME_LIMIT) if every else math.inf)
    waiting = [m for m in listing.manifests[::-1] if m.id in expired]
    batching = True
    for next_index, manifest in enumerate(waiting, 1):
        if manifest.id in removed:
            continue
        if clock.monotonic() > deadline:
            left = len(expired) - len(removed)
            log.info("%d more expired backups will be deleted after the next backup", left)
            break
        try:
            catalog.delete(manifest)
        except RemoteError as error:
            if error.kind is error_map.Kind.LOCKED:
                log.info("The expired backup %s is still locked: %s", manifest.id, error)
                locked += 1
                if locked == _MAX_LOCKED:
                    break
                continue
            if error.protected:
                return removed, str(error)
            raise
        locked = 0
        gone = {manifest.id}
        others = waiting[next_index : next_index + _BATCH_SIZE]
        if batching and len(removed) + 1 >= _SINGLE_DELETES and len(others) > 1:
            gone |= catalog.delete_all(others, listing.authentic)
            # If the batch left a backup undeleted, delete one backup at a time from now on,
            # because only a single delete reports why it failed.
            batching = len(gone) > len(others)
        removed |= gone
        for each in sorted(gone):
            log.info("Deleted backup %s, which had expired under backup-retention", each)
    return removed, ""


class ArchivePruner:
    """Remembers the archive between calls, with the help of the archiver's journal."""

    def __init__(self, journal_file: pathlib.Path, host: KeeperHost = REAL) -> None:
        self._clock = host.clock
        self._uploads = journal.Reader(journal_file)
        self._archived = journal.CachedListing()
        self._unread = UnreadableManifests()

    def forget_listing(self) -> None:
        """Make the next call of `prune` list the archive."""
        self._archived.forget()

    def prune(self, storage: Storage, folder: Assessment, remote: rclone.Remote) -> ArchiveSummary:
        """Delete the segments that are older than `archive-retention`, and describe the rest.

        Nothing is deleted while a backup's manifest is unreadable, because a restore from that
        backup might need the old segments.

        Raises:
            RemoteError: the remote fails, or a needed backup has been deleted.
        """
        awaited = self._unread.blocking_id(folder.listing.unreadable, self._clock.monotonic())
        recorded = archive.Archive(remote, storage.folder, keys=storage.signing_keys())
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
        elif old and (gone := bases - _list_backup_ids(remote.child(storage.folder))):
            raise RemoteError(
                error_map.Kind.NOT_FOUND,
                f"backup {min(gone)} no longer exists, but the archived changes must be replayed "
                "onto it",
            )
        elif removed := self._archived.delete(recorded, old):
            log.info("Deleted %d archive segments that were older than archive-retention", removed)
        return ArchiveSummary(bases, points.restorable_since(old))


def _list_backup_ids(folder: rclone.Remote) -> set[str]:
    """Return the IDs of the backups in a folder right now. An operator may have deleted some."""
    names = (entry.name for entry in folder.child(listing.SNAPSHOTS).list())
    return {name.removesuffix(".json") for name in names}
