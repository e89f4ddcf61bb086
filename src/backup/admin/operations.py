"""The backup operations that actions and `etcd-admin` share."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import time
from typing import TYPE_CHECKING

import errors
from backup import create, keeper_files, schedule, secondary, verify, worker
from backup.admin import folders
from backup.catalog import listing as backup_listing
from backup.catalog import pins, repository
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.continuity import missing, reverted
from backup.continuity.missing import FolderMemory
from backup.local.catalog import LocalCatalog
from backup.local.store import ID_PREFIX, LocalSnapshot
from backup.pitr import archive
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote import rclone
from backup.remote.error_map import RemoteError
from backup.restore import fetch
from backup.verify import Verification
from values import juju_run

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Generator

    from etcd.client.api import Client


_MAX_SUGGESTED = 5  # local snapshots in an error message
_PRUNING_TIME = 600.0  # seconds that pruning may take after a backup


class BackupError(errors.Error):
    """An operation was rejected, and nothing was changed."""


@dataclasses.dataclass(frozen=True)
class Operations:
    """Operations on one cluster's backups, run from this unit.

    Backups are on the remotes, or are local snapshots on the units. `find` chooses among both.

    Attributes:
        remote: the root of the primary remote, which several clusters may share. None if there
            is no usable remote.
        folder: this cluster's folder.
        about: the unit that takes new backups, or None if there is no cluster.
        workdir: a directory on a disk with room for a snapshot.
        cluster: etcd's endpoints and the client certificate.
        retention: the `backup-retention` option.
        keys: the application's signing keys.
        claimant: this application's identity, for checking write access to the folder.
        compact: omit the database's free pages from backups.
        archive_retention: seconds for which recovery points are kept, or 0 for no limit.
        copy: the root of the secondary remote, or None.
        local: the local snapshots.
        unavailable_reason: why `remote` is None.
    """

    remote: rclone.Remote | None
    folder: str
    about: create.Origin | None
    workdir: pathlib.Path
    cluster: worker.Cluster
    retention: str = ""
    keys: Keys = dataclasses.field(default_factory=Keys)
    claimant: Claimant = dataclasses.field(default_factory=Claimant)
    compact: bool = False
    archive_retention: float = 0.0
    copy: rclone.Remote | None = None
    local: LocalCatalog = dataclasses.field(default_factory=LocalCatalog)
    unavailable_reason: str = keeper_files.NO_REMOTE

    @property
    def is_local_only(self) -> bool:
        """Whether no remote is configured. This is False for a remote with invalid settings."""
        return self.remote is None and self.unavailable_reason == keeper_files.NO_REMOTE

    def require_remote(self) -> rclone.Remote:
        """Return the primary remote. Raise `BackupError` if there is no usable remote."""
        if self.remote is None:
            raise BackupError(self.unavailable_reason)
        return self.remote

    def find(self, wanted: str, cluster_name: str = "") -> tuple[Listing, Manifest]:
        """Return the backup that a `backup-id` names, and the listing that has it.

        `latest` and `proven` mean this unit's local snapshots only if no remote is configured. A
        remote that fails may have far newer data.

        Raises:
            BackupError: no backup matches, or several do.
            RemoteError: the remote cannot be read. A local snapshot's ID never needs the remote.
        """
        with self.suggesting_snapshots(cluster_name):
            if cluster_name or not self._is_local(wanted):
                listing = self._read(cluster_name)
                if not listing.manifests and not listing.primary_error:
                    raise BackupError(self.describe_empty(cluster_name))
            else:
                own_only = backup_listing.is_alias(wanted)
                listing = self.local.read_own() if own_only else self.local.read()
                if not listing.manifests:
                    also = f", and {keeper_files.NO_REMOTE}" if self.is_local_only else ""
                    raise BackupError(f"this unit has no local snapshot{also}")
            return listing, select(listing, wanted)

    def _is_local(self, wanted: str) -> bool:
        return self.is_local_only or wanted.strip().startswith(ID_PREFIX)

    @contextlib.contextmanager
    def suggesting_snapshots(self, cluster_name: str = "") -> Generator[None]:
        """Add the IDs of local snapshots to the error of a search that finds no backup."""
        try:
            yield
        except (BackupError, RemoteError) as error:
            found = self.local.read_own().manifests or self.local.read().manifests
            if cluster_name or not found:
                raise
            names = ", ".join(each.id for each in found[:_MAX_SUGGESTED])
            raise BackupError(f"{error}. These local snapshots are available: {names}") from error

    def require_own(self, listing: Listing, manifest: Manifest) -> LocalSnapshot:
        """Return a listed local snapshot. Raise `BackupError` unless it is on this unit."""
        if found := self.local.find_own(manifest.id):
            return found
        unit = listing.local[manifest.id].unit
        raise BackupError(
            f"The snapshot {manifest.id} is on {unit}. Nothing was changed. Run the same command "
            f"on {unit}"
        )

    def create(
        self, say: Callable[[str], None], *, take_over: bool = False, start_over: bool = False
    ) -> Manifest:
        """Take a backup now.

        `say` receives progress messages. With `take_over`, become the folder's owner, even if
        another application owns it. With `start_over`, accept a folder that has lost its backups.

        Raises:
            BackupError: there is no cluster, another application owns the folder, or the folder
                does not agree with the cluster (`backup.continuity`).
            errors.EtcdError: the snapshot failed.
            RemoteError: the upload failed.
        """
        catalog = self._catalog()
        if self.about is None:
            raise BackupError("there is no cluster to back up yet")
        with self.cluster.client() as client:
            cluster_id = client.members(linearizable=False).cluster_id
            listing = catalog.read()
            if not take_over:
                self._check_write_access(listing, cluster_id)
            if not start_over and (problem := self._describe_missing(listing, cluster_id)):
                raise BackupError(f"No backup was taken: {problem}")
            self._check_not_reverted(client, listing, cluster_id)
            owner = self.claimant.to_owner(cluster_id)
            if self.claimant.application and listing.owner != owner:
                catalog.write_owner(owner)
            if self.copy and (take_over or (start_over and self._is_copy_empty())):
                self._catalog(self.copy).write_owner(owner)
            taken = create.create_backup(
                client,
                self.cluster,
                catalog,
                self.workdir,
                self.about,
                say=say,
                compact=self.compact,
            )
        if self.claimant.application:
            self._memory.remember(
                dataclasses.replace(listing.with_backup(taken), has_owner_file=True)
            )
        return taken

    @property
    def _memory(self) -> FolderMemory:
        return FolderMemory(keeper_files.FOLDERS, self.require_remote().settings, self.folder)

    def _describe_missing(self, listing: Listing, cluster_id: int = 0) -> str:
        """Return a message if the primary remote has lost this application's backups, or ""."""
        foreign = self.claimant.denial_reason(listing, self.folder, cluster_id)
        if foreign or listing.primary_error or not self._memory.is_lost(listing):
            return ""
        return missing.describe(self.require_remote().location, self.claimant.application)

    def _is_copy_empty(self) -> bool:
        with contextlib.suppress(RemoteError):  # The keeper reports a secondary remote that fails.
            copies = self._catalog(self.copy).read()
            return not copies.has_owner_file and not copies.manifests
        return False

    def _check_not_reverted(self, client: Client, listing: Listing, cluster_id: int) -> None:
        if cluster_id not in listing.reverted:
            stored = reverted.backed_up_revision(listing, cluster_id)
            if not reverted.is_behind(client, self.cluster, stored):
                return
            self._catalog().mark_reverted(cluster_id)
        raise BackupError(f"No backup was taken: {reverted.describe(self.claimant.application)}")

    def recovery_points(self, cluster_name: str = "") -> RecoveryPoints:
        """Return what can be restored from this cluster's folder, or from `cluster_name`.

        Raises:
            BackupError: `cluster_name` is invalid.
            RemoteError: the remote cannot be read.
        """
        listing = self._read(cluster_name)
        segments = self.archive(cluster_name, bool(listing.primary_error)).list_segments()
        for cluster_id in listing.reverted:
            segments = archive.without_fork(segments, cluster_id)
        found = RecoveryPoints(listing, segments)
        if cluster_name and not listing.manifests and not listing.primary_error:
            problems = (self.describe_empty(cluster_name), *listing.problems)
            return RecoveryPoints(dataclasses.replace(listing, problems=problems), segments)
        if cluster_name:
            return found
        needed, _ = found.plan_pruning(found.retention_cutoff(self.archive_retention))
        listing = dataclasses.replace(listing, archive_bases=needed)
        problems = (*filter(None, [self._describe_missing(listing)]), *listing.problems)
        if listing.newest and listing.newest.cluster_id in listing.reverted:
            problems = (reverted.describe(self.claimant.application), *problems)
        if undeleted := self._undeleted(listing.without(listing.secondary_only)):
            problems += (
                f"{len(undeleted)} backups are older than backup-retention allows, but have not "
                "been deleted. The storage service has either locked them or denied permission to "
                "delete them",
            )
        copies = listing.without({m.id for m in listing.manifests} - (listing.copied or set()))
        listing = dataclasses.replace(listing, problems=problems, locked=self._undeleted(copies))
        return dataclasses.replace(found, listing=listing)

    def describe_empty(self, cluster_name: str = "") -> str:
        """Return the message for a cluster's folder that has no backup."""
        folder = resolve_folder(self.folder, cluster_name)
        return folders.describe_empty(self.require_remote(), folder)

    def archive(self, cluster_name: str = "", secondary_only: bool = False) -> archive.Archive:
        """Return a cluster's change archive.

        Args:
            cluster_name: another cluster's folder, or "" for this cluster's.
            secondary_only: skip the primary remote, because it does not respond.
        """
        primary = self.require_remote()
        remotes = (self.copy, None) if secondary_only and self.copy else (primary, self.copy)
        folder = resolve_folder(self.folder, cluster_name)
        return archive.Archive(remotes[0], folder, remotes[1], self.keys)

    def _read(self, cluster_name: str = "") -> Listing:
        """List the backups on both remotes."""
        copy = self._catalog(self.copy, cluster_name) if self.copy else None
        return secondary.read(self._catalog(self.remote, cluster_name), copy)

    def _undeleted(self, listing: Listing) -> frozenset[str]:
        """Return the IDs of the expired backups that one remote still has.

        The result is empty shortly after a backup, because pruning may still be in progress.
        """
        now = time.time()
        if listing.newest is None or now - listing.time_of(listing.newest) < _PRUNING_TIME:
            return frozenset()
        return listing.expired_ids(schedule.Retention.parse(self.retention), now)

    def _check_write_access(self, listing: Listing, cluster_id: int) -> None:
        if reason := self.claimant.denial_reason(listing, self.folder, cluster_id):
            raise BackupError(reason)

    def verify(self, wanted: str) -> tuple[Manifest, Verification]:
        """Verify a backup by restoring it into a temporary etcd. No cluster is needed.

        Raises:
            BackupError: there is no such backup.
            errors.EtcdError: the verification failed or was inconclusive.
            RemoteError: the backup cannot be downloaded.
        """
        listing, manifest = self.find(wanted)
        if listing.local:
            own = self.require_own(listing, manifest)
            source = fetch.local_source_of(listing.local[manifest.id], manifest)
            found = self._restore_and_compare(source, None, manifest)
            own.update_manifest(found.record(own.manifest, time.time()))
            return manifest, found
        remote, _ = self.remotes_for(listing, manifest.id)
        signed = manifest.id in listing.authentic
        # An unsigned manifest cannot vouch for its backup, so ask the members for their hash.
        trusted = manifest if signed else dataclasses.replace(manifest, cluster_hash=None)
        found = self._restore_and_compare(fetch.source_of(self.folder, manifest), remote, trusted)
        if not self.claimant.denial_reason(listing, self.folder, 0):
            catalog = self._catalog(remote)
            # The keeper may have updated the manifest meanwhile.
            present = next((m for m in catalog.read().signed if m.id == manifest.id), manifest)
            catalog.update_manifest(found.record(present, time.time()), sign=signed)
        return manifest, found

    def _restore_and_compare(
        self, source: fetch.Source, remote: rclone.Remote | None, manifest: Manifest
    ) -> Verification:
        cluster_hash = functools.partial(self.cluster.majority_hash, manifest.cluster_id)
        with create.work_directory(self.workdir) as folder:
            download = functools.partial(fetch.fetch, source, folder / "fetched", remote)
            return verify.verify_backup(download, folder / "proof", manifest, cluster_hash)

    def delete(self, wanted: str) -> tuple[Manifest, str, str]:
        """Delete a backup and its copy.

        Pinned backups, the newest verified backup and backups that the archive needs are
        protected. So is a unit's last local snapshot while the cluster is down.

        Returns:
            The deleted backup, the revisions that can no longer be restored, and the reason why
            the copy on the secondary remote could not be deleted. Each string is "" if it does not
            apply. Failing to delete the copy raises no error.

        Raises:
            BackupError: there is no such backup, or it is protected.
            RemoteError: the delete failed.
        """
        if self._is_local(wanted):
            return self._delete_local(*self.find(wanted)), "", ""
        known = self.recovery_points()
        found = known.listing
        manifest = select(found, wanted)
        if found.primary_error:
            raise BackupError(f"{manifest.id} was not deleted: {found.primary_error}")
        self._check_write_access(found, 0)
        if manifest == found.protected_backup:
            raise BackupError(f"{manifest.id} was not deleted: it is the newest verified backup")
        if manifest.id in found.pins:
            application = self.claimant.application or "etcd"
            unpin = juju_run.quoted(application, f"unpin-backup backup-id={manifest.id}")
            raise BackupError(
                f"{manifest.id} was not deleted, because it is pinned: "
                f"{found.pins[manifest.id].description}. "
                f"To unpin it, run {unpin}"
            )
        lost = known.revisions_lost_without(manifest)
        if lost and manifest.id in found.archive_bases:
            raise BackupError(
                f"{manifest.id} was not deleted: the change archive needs it to restore revisions "
                f"{lost}. To allow the deletion, shorten the archive-retention option"
            )
        if manifest.id not in found.secondary_only:
            self._catalog().delete(manifest)
        try:
            if self.copy and found.copy_state(manifest.id) != "no":
                self._catalog(self.copy).delete(manifest)
        except RemoteError as error:
            return manifest, lost, str(error)
        return manifest, lost, ""

    def _delete_local(self, listing: Listing, manifest: Manifest) -> Manifest:
        own = self.require_own(listing, manifest)
        if len(self.local.read_own().manifests) == 1:
            try:
                with self.cluster.client() as client:
                    client.revision()
            except errors.EtcdError as error:
                raise BackupError(
                    f"{manifest.id} was not deleted. The cluster does not respond, so this may be "
                    "the last good copy of its data"
                ) from error
        own.delete()
        return manifest

    def pin(self, wanted: str, label: str, by: str) -> tuple[Manifest, pins.Pin]:
        """Keep a backup until it is unpinned, regardless of `backup-retention`.

        `wanted` is as for `select`. `label` and `by` are as in `pins.Pin`.

        Raises:
            BackupError: there is no such backup, or the label is invalid.
            RemoteError: the pin could not be written.
        """
        try:
            pin = pins.new_pin(label, by, time.time())
        except ValueError as error:
            raise BackupError(str(error)) from error
        found, manifest = self.find(wanted)
        if location := found.local.get(manifest.id):
            raise BackupError(
                f"{manifest.id} was not pinned. A local snapshot cannot be pinned, because it "
                f"must make room if etcd's disk fills. To keep it, copy {location.path} from "
                f"{location.unit} to another machine"
            )
        # A pin must be written to the primary remote. The keeper service copies pins from there to
        # the secondary remote, but never in the other direction.
        if found.primary_error:
            raise BackupError(f"{manifest.id} was not pinned: {found.primary_error}")
        self._check_write_access(found, 0)
        catalog = self._catalog(self.remotes_for(found, manifest.id)[0])
        catalog.pin(manifest.id, pin)
        if manifest.id not in {m.id for m in catalog.read().manifests}:
            catalog.unpin(manifest.id)
            raise BackupError(f"{manifest.id} was deleted before it could be pinned")
        return manifest, pin

    def unpin(self, wanted: str) -> str:
        """Unpin a backup, and return its ID.

        Raises:
            BackupError: there is no such backup, or it is not pinned.
            RemoteError: the pin could not be deleted.
        """
        found = self.find(wanted)[0] if self._is_local(wanted) else self._read()
        name = wanted if wanted in found.pins else select(found, wanted).id
        if name not in found.pins:
            raise BackupError(f"{name} is not pinned. Nothing was changed")
        self._check_write_access(found, 0)
        self._catalog(self.remotes_for(found, name)[0]).unpin(name)
        if self.copy:  # if this fails, the keeper removes the copy's pin later
            with contextlib.suppress(RemoteError):
                self._catalog(self.copy).unpin(name)
        return name

    def remotes_for(
        self, listing: Listing, wanted: str
    ) -> tuple[rclone.Remote, rclone.Remote | None]:
        """Return the primary and the secondary remote, in the order in which to try them.

        `wanted` is the ID of the backup to read. The primary remote comes first, unless only the
        secondary remote has that backup. The second item is None if there is no secondary remote.
        """
        if self.copy and wanted in listing.secondary_only:
            return self.copy, self.remote
        return self.require_remote(), self.copy

    def _catalog(self, remote: rclone.Remote | None = None, cluster_name: str = "") -> Catalog:
        """Return a cluster's folder. The defaults are the primary remote and this cluster."""
        folder = resolve_folder(self.folder, cluster_name)
        return Catalog(remote or self.require_remote(), folder, keys=self.keys)


def resolve_folder(own: str, cluster_name: str) -> str:
    """Return the folder for `cluster_name`, or `own` if the name is empty.

    Raises:
        BackupError: `cluster_name` is invalid.
    """
    name = cluster_name.strip().strip("/") or cluster_name
    try:
        return repository.folder(cluster_name=name) if name else own
    except ValueError as error:
        raise BackupError(str(error)) from error


def select(listing: Listing, wanted: str) -> Manifest:
    """Return the backup that an operator names. See `listing.select`.

    Raises:
        BackupError: no backup matches, or several do.
    """
    try:
        return backup_listing.select(listing, wanted)
    except LookupError as error:
        raise BackupError(str(error)) from error
