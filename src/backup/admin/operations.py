"""The backup operations that actions and `etcd-admin` share."""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import functools
import itertools
import time
from typing import TYPE_CHECKING, Any

import errors
from backup import create, keeper_files, schedule, secondary, verify, worker
from backup.catalog import listing as backup_listing
from backup.catalog import manifest, pins, repository
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.continuity import missing, reverted
from backup.continuity.missing import FolderMemory
from backup.pitr import archive
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote import rclone
from backup.remote.error_map import RemoteError
from backup.restore import fetch
from backup.verify import Verification
from etcd.admin import formatting

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable

    from etcd.client.api import Client


_PRUNING_TIME = 600.0  # seconds that pruning may take after a backup


class BackupError(errors.Error):
    """An operation was rejected, and nothing was changed."""


@dataclasses.dataclass(frozen=True)
class Operations:
    """Operations on one cluster's backups, run from this unit.

    Attributes:
        remote: the root of the primary remote, which several clusters may share.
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
    """

    remote: rclone.Remote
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
        if self.about is None:
            raise BackupError("there is no cluster to back up yet")
        catalog = self._catalog()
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
        return FolderMemory(keeper_files.FOLDERS, self.remote.settings, self.folder)

    def _describe_missing(self, listing: Listing, cluster_id: int = 0) -> str:
        """Return a message if the primary remote has lost this application's backups, or ""."""
        foreign = self.claimant.denial_reason(listing, self.folder, cluster_id)
        if foreign or listing.primary_error or not self._memory.is_lost(listing):
            return ""
        return missing.describe(self.remote.location, self.claimant.application)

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

    def archive(self, cluster_name: str = "", secondary_only: bool = False) -> archive.Archive:
        """Return a cluster's change archive.

        Args:
            cluster_name: another cluster's folder, or "" for this cluster's.
            secondary_only: skip the primary remote, because it does not respond.
        """
        remotes = (self.copy, None) if secondary_only and self.copy else (self.remote, self.copy)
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
        listing = self._read()
        manifest = select(listing, wanted)
        remote, _ = self.remotes_for(listing, manifest.id)
        may_write = not self.claimant.denial_reason(listing, self.folder, 0)
        stored = fetch.source_of(self.folder, manifest)
        cluster_hash = functools.partial(self.cluster.majority_hash, manifest.cluster_id)
        with create.work_directory(self.workdir) as folder:
            download = functools.partial(fetch.fetch, stored, folder / "fetched", remote)
            found = verify.verify_backup(download, folder / "proof", manifest, cluster_hash)
        if may_write:
            hashed, sign = (found.hash, found.compacted), manifest.id in listing.authentic
            catalog = self._catalog(remote)
            # The keeper may have updated the manifest meanwhile.
            present = next((m for m in catalog.read().signed if m.id == manifest.id), manifest)
            catalog.mark_verified(present, time.time(), found.keys, hashed, sign=sign)
        return manifest, found

    def delete(self, wanted: str) -> tuple[Manifest, str, str]:
        """Delete a backup and its copy.

        Pinned backups, the newest verified backup and backups that the archive needs are
        protected.

        Returns:
            The deleted backup, the revisions that can no longer be restored, and the reason why
            the copy on the secondary remote could not be deleted. Each string is "" if it does not
            apply. Failing to delete the copy raises no error.

        Raises:
            BackupError: there is no such backup, or it is protected.
            RemoteError: the delete failed.
        """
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
            raise BackupError(
                f"{manifest.id} was not deleted, because it is pinned: "
                f"{found.pins[manifest.id].description}. "
                f"To unpin it, run `juju run {application}/leader unpin-backup "
                f"backup-id={manifest.id}`"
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
        found = self._read()
        manifest = select(found, wanted)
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
        found = self._read()
        name = wanted if wanted in found.pins else select(found, wanted).id
        self._check_write_access(found, 0)
        if name not in found.pins:
            raise BackupError(f"{name} is not pinned. Nothing was changed")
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
        return self.remote, self.copy

    def _catalog(self, remote: rclone.Remote | None = None, cluster_name: str = "") -> Catalog:
        """Return a cluster's folder. The defaults are the primary remote and this cluster."""
        folder = resolve_folder(self.folder, cluster_name)
        return Catalog(remote or self.remote, folder, keys=self.keys)


def resolve_folder(own: str, cluster_name: str) -> str:
    """Return the folder for `cluster_name`, or `own` if the name is empty.

    Raises:
        BackupError: `cluster_name` is invalid.
    """
    try:
        return repository.folder(cluster_name=cluster_name) if cluster_name else own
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


_COLUMNS = (
    "ID", "TAKEN AT", "REVISION", "DB SIZE", "SIZE", "ETCD", "CLUSTER", "PROVEN AT", "AUTHENTIC",
    "COPY", "PINNED",
)  # fmt: skip
_OPTIONAL_COLUMNS = ("COPY", "PINNED")  # shown only if some backup has a value
_UNSIGNED_NOTE = (
    "not authentic: the backup's manifest has no valid signature from this application, so its "
    "contents, including the verification time, cannot be trusted. Either an earlier charm "
    "revision or another application wrote the manifest, or it was modified later. The restore "
    "and verify-backup actions accept such a backup, but recover-total-loss does not use it"
)


def table(listing: Listing) -> str:
    """Return a table of the backups, newest first, followed by the problems on the remote."""
    rows = [
        (
            m.id,
            manifest.format_time(listing.time_of(m)),
            str(m.revision),
            formatting.format_size(m.database_size),
            formatting.format_size(m.size),
            m.etcd_version,
            f"{m.cluster_id:x}",
            manifest.format_time(m.verified_at) if m.verified_at else "-",
            "yes" if m.id in listing.authentic else "no",
            listing.copy_state(m.id) or "-",
            listing.pins[m.id].description if m.id in listing.pins else "-",
        )
        for m in listing.manifests
    ]
    visible = [
        name not in _OPTIONAL_COLUMNS or any(r[n] != "-" for r in rows)
        for n, name in enumerate(_COLUMNS)
    ]
    shown = [tuple(itertools.compress(each, visible)) for each in (_COLUMNS, *rows)]
    text = formatting.format_table(shown[0], shown[1:]) if rows else "no backups"
    note = [_UNSIGNED_NOTE] if len(listing.authentic) < len(rows) else []
    owner = [f"the folder belongs to {listing.owner.description}"] if listing.owner else []
    return "\n".join([text, *note, *owner, *listing.problems])


def records(listing: Listing) -> list[dict[str, Any]]:
    """Return the backups for machine-readable output, newest first."""
    return [
        {
            "id": m.id,
            "taken-at": manifest.format_time(listing.time_of(m)),
            "revision": m.revision,
            "db-size": m.database_size,
            "size": m.size,
            "etcd-version": m.etcd_version,
            "cluster-id": f"{m.cluster_id:x}",
            "generation": m.generation,
            "proven-at": manifest.format_time(m.verified_at) if m.verified_at else None,
            "authentic": m.id in listing.authentic,
            "copy": listing.copy_state(m.id) or None,
            "pinned": listing.pins[m.id].to_result() if m.id in listing.pins else None,
        }
        for m in listing.manifests
    ]


def backup_results(manifest: Manifest) -> dict[str, str]:
    """Return the action results that describe a backup."""
    taken = datetime.datetime.fromtimestamp(manifest.taken_at, datetime.timezone.utc)
    return {
        "id": manifest.id,
        "revision": str(manifest.revision),
        "db-size": str(manifest.database_size),
        "size": str(manifest.size),
        "stored-size": str(manifest.stored_size),
        "sha256": manifest.sha256,
        "taken-at": taken.isoformat(timespec="seconds"),
    }


def verification_results(found: Verification) -> dict[str, str]:
    """Return the action results that describe a verification."""
    compared = "equal to the cluster's" if found.matched else "not compared"
    return {"hash": compared, "seconds": f"{found.seconds:.1f}"}
