"""The scheduler's access to the backup folder on the primary remote."""

from __future__ import annotations

import logging
import pathlib
from collections.abc import Collection, Iterable

from msgspec import structs

from backup import create
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.owner import Heartbeat
from backup.catalog.repository import Catalog
from backup.continuity import reverted
from backup.continuity.assessment import Assessment, Stored, assess
from backup.continuity.missing import FolderMemory
from backup.keeper_files import Config, Storage
from backup.pitr.archive import Archive
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from etcd.client.api import Client
from keeper.backups import retention
from keeper.host import KeeperHost

log = logging.getLogger("etcd-keeper")

_ARCHIVE_TRIES = 3  # attempts to read the archive before backups continue without that check


class BackupFolder:
    """One cluster's view of one folder. Its methods raise `RemoteError` if the remote fails.

    Attributes:
        assessment: the assessment of the last listing, with this unit's changes since. None until
            the first listing.
    """

    def __init__(
        self,
        config: Config,
        cluster_id: int,
        cache: pathlib.Path,
        memories: pathlib.Path,
        host: KeeperHost,
    ) -> None:
        """Create the view. `cache` holds manifests, and `memories` the files of `FolderMemory`."""
        self.config = config
        self.cluster_id = cluster_id
        self.remote: rclone.Remote = host.store.primary(config.storage)
        self.assessment: Assessment | None = None
        self._host = host
        self._cache = cache
        self._memory = FolderMemory(memories, self.remote.settings, config.storage.folder)
        self._archive_compared = False
        self._archive_failures = 0
        self._unrecorded_revert = False

    def continue_from(self, previous: BackupFolder) -> None:
        """Keep a revert that the remote refused to record, if only the credentials are new."""
        if (previous._memory.name, previous.cluster_id) == (self._memory.name, self.cluster_id):
            self._unrecorded_revert = previous._unrecorded_revert

    def is_for(self, storage: Storage, cluster_id: int) -> bool:
        """Return whether `storage` names the same folder, for the same cluster."""
        place = storage.remote, storage.keys, storage.folder, cluster_id
        own = self.config.storage
        return place == (own.remote, own.keys, own.folder, self.cluster_id)

    def suspect_revert(self) -> None:
        """Have the next `read` compare the archive with the cluster again.

        An archive can take long to list, so that is otherwise done only once.
        """
        self._archive_compared = False
        self._archive_failures = 0

    def read(self, client: Client) -> None:
        """List the folder, compare it with the cluster, and assess it.

        Raises:
            errors.EtcdError: the cluster does not respond.
        """
        # Remove the work directories that killed actions left behind.
        create.remove_stale_directories(pathlib.Path(self.config.workspace.workdir))
        listing = self._list()
        if not self._assess(listing).denial and self._is_reverted(listing, client):
            listing = structs.replace(listing, reverted=listing.reverted | {self.cluster_id})
            self._record_revert()
        self._use(listing)

    def claim(self) -> None:
        """Record this application as the folder's owner."""
        owner = self._assessed.owner_record
        self._catalog.write_owner(owner)
        self._use(self._listing.with_owner(owner))

    def renew(self, backup_ids: Iterable[str], *, marker: bool) -> None:
        """Write some pins again, and with `marker`, the record of a revert."""
        if marker:
            self._catalog.mark_reverted(self.cluster_id)
        for backup_id in backup_ids:
            self._catalog.pin(backup_id, self._listing.pins[backup_id])

    def send_heartbeat(self, period: float) -> float:
        """Record that the owner is running. Return `period`, or the longer one of the store."""
        beat = Heartbeat(float(int(self._host.clock.time())), period)
        return self._catalog.write_heartbeat(beat, self._listing.old_heartbeats)

    def add(self, manifest: Manifest) -> None:
        """Include a backup that this unit has just stored."""
        self._use(self._listing.with_backup(manifest))

    def delete(self, ids: Collection[str]) -> tuple[set[str], str]:
        """Delete backups and leftovers. Return the same as `retention.delete_backups`."""
        listing = self._listing
        catalog = self._catalog
        removed, error = retention.delete_backups(
            catalog, listing, ids, self.config.backups.interval, self._host.clock
        )
        self._use(listing.without(removed))
        catalog.delete_leftovers(listing.leftovers)
        return removed, error

    @property
    def _assessed(self) -> Assessment:
        assert self.assessment, "call `read` first"  # noqa: S101
        return self.assessment

    @property
    def _listing(self) -> Listing:
        return self._assessed.stored.listing

    @property
    def _catalog(self) -> Catalog:
        return self.config.storage.catalog(self.remote, self._cache)

    def _list(self) -> Listing:
        """List the folder. A full disk on this unit must not stop the backups."""
        try:
            # The heartbeat's content matters only in a folder that is another application's.
            if self.assessment and self.assessment.is_claimed:
                listing = self._catalog.read(heartbeat=False)
                if listing.owner == self._listing.owner:
                    return listing
            return self._catalog.read()
        except RemoteError as error:
            other_disk = self.config.workspace.own_workdir / "manifests"
            if error.kind is not error_map.Kind.FULL:
                raise
            if self._cache != other_disk:
                log.warning("Caching backup manifests on the data disk from now on: %s", error)
                self._cache = other_disk
                return self._list()
            if self.assessment is None:
                raise
            log.warning("Cannot list the backups, so the previous listing is used: %s", error)
            return self._listing

    def _assess(self, listing: Listing) -> Assessment:
        config = self.config
        memory = self._memory.read(self.remote.location)
        stored = Stored(
            config.storage.folder, listing, memory=memory, has_keys=bool(config.storage.keys)
        )
        return assess(stored, config.claimant, self.cluster_id)

    def _use(self, listing: Listing) -> None:
        self.assessment = found = self._assess(listing)
        if found.is_emptied:
            log.warning("The earlier backups are missing from %s", self.remote.location)
        if not found.denial or found.mismatch == reverted.CAUSE:
            self._memory.remember(listing)

    def _is_reverted(self, listing: Listing, client: Client) -> bool:
        if self._unrecorded_revert:
            return True
        tips = reverted.find_backup_tips(listing, self.cluster_id)
        archive_tips = None if self._archive_compared else self._read_archive_tips()
        cluster = self._host.etcd.cluster(self.config.connection)
        found = reverted.is_reverted(client, cluster, [*tips, *(archive_tips or ())])
        self._archive_compared |= archive_tips is not None and not found
        return found

    def _read_archive_tips(self) -> list[reverted.Tip] | None:
        """Return the end of the archive, or None if archiving is off or the archive is broken."""
        config = self.config
        if not config.backups.archive_interval:
            return None
        archive = Archive(self.remote, config.storage.folder)
        keys = config.storage.signing_keys()
        try:
            with create.work_directory(pathlib.Path(config.workspace.workdir)) as folder:
                return reverted.read_archive_tips(archive, self.cluster_id, keys, folder)
        except (RemoteError, OSError) as error:
            self._archive_failures += 1
            transient = isinstance(error, RemoteError) and error.transient
            if transient and self._archive_failures < _ARCHIVE_TRIES:
                raise
            # A broken archive must not stop the backups.
            log.warning("Cannot compare the archive with the cluster: %s", error)
            return None

    def _record_revert(self) -> None:
        log.warning("The cluster went back in time: the remote has writes that it lacks")
        try:
            self._catalog.mark_reverted(self.cluster_id)
            self._unrecorded_revert = False
        except RemoteError as error:
            log.warning("Cannot record on the remote that the cluster went back: %s", error)
            self._unrecorded_revert = True
