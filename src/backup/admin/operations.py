"""The backup operations that actions and `etcd-admin` share."""

from __future__ import annotations

import contextlib
import difflib
import functools
import pathlib
import time
from collections.abc import Callable, Generator

import msgspec
from msgspec import structs

import errors
from backup import create, keeper_files, keeper_status, secondary, verify, worker
from backup.catalog import listing, pins, repository
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.owner import Deletions
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.continuity import expiry, forks, missing, reverted
from backup.continuity.assessment import Assessment, Stored, assess
from backup.continuity.missing import FolderMemory, Remembered
from backup.host import REAL, BackupHost
from backup.local.catalog import LocalCatalog
from backup.local.store import ID_PREFIX, LocalSnapshot
from backup.pitr import archive, choice
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote import rclone
from backup.remote.error_map import RemoteError
from backup.restore import fetch
from backup.verify import Verification
from errors import BackupError
from etcd.client.api import Client
from machine import untrusted
from values import juju_run

_MAX_SUGGESTED = 5  # local snapshots in an error message
_PRUNING_TIME = 600.0  # seconds that pruning may take after a backup
# Seconds. The keeper finds a backup within two minutes, and Kubernetes compacts after five.
_COMPARISON_DELAY = 60.0
_DEPTH = 4  # finds a cluster's folder of up to three names; the default has two
_MAX_LISTED = 10


class Operations(msgspec.Struct, frozen=True):
    """Operations on one cluster's backups, run from this unit.

    Backups are on the remotes, or are local snapshots on the units. `find` chooses among both.

    Attributes:
        remote: the root of the primary remote, which several clusters may share. None if there
            is no usable remote.
        folder: this cluster's folder.
        about: the unit that takes new backups, or None if there is no cluster.
        workdir: a directory on a disk with room for a snapshot.
        cluster: etcd's endpoints and the client certificate.
        keys: the application's signing keys.
        claimant: this application's identity, for write access to the folder, and its retention.
        compact: omit the database's free pages from backups.
        archives: the `archive` option.
        copy: the root of the secondary remote, or None.
        local: the local snapshots.
        unavailable_reason: why `remote` is None.
        host: the ports for work on a member or on a snapshot.
    """

    remote: rclone.Remote | None
    folder: str
    about: create.Origin | None
    workdir: pathlib.Path
    cluster: worker.Cluster
    keys: Keys = msgspec.field(default_factory=Keys)
    claimant: Claimant = msgspec.field(default_factory=Claimant)
    compact: bool = False
    copy: rclone.Remote | None = None
    local: LocalCatalog = msgspec.field(default_factory=LocalCatalog)
    unavailable_reason: str = keeper_files.NO_REMOTE
    archives: bool = False
    host: BackupHost = REAL

    @property
    def is_local_only(self) -> bool:
        """Whether no remote is configured. This is False for a remote with invalid settings."""
        return self.remote is None and self.unavailable_reason == keeper_files.NO_REMOTE

    def require_remote(self) -> rclone.Remote:
        """Return the primary remote. Raise `BackupError` if there is no usable remote."""
        if self.remote is None:
            raise BackupError(self.unavailable_reason)
        return self.remote

    def find(
        self, wanted: str, cluster_name: str = "", *, sound: bool = True
    ) -> tuple[Assessment, Manifest]:
        """Return the backup that a `backup-id` names, and the assessment of the place that has it.

        `latest` and `proven` mean this unit's local snapshots only if no remote is configured. A
        remote that fails may have far newer data. For `sound`, see `choice.Named`.

        Raises:
            BackupError: no backup matches, or several do.
            RemoteError: the remote cannot be read. A local snapshot's ID never needs the remote.
        """
        with self.suggesting_snapshots(cluster_name):
            if cluster_name or not self._is_local(wanted):
                found = self.assess(cluster_name)
                if not found.listing.manifests and not found.listing.primary_error:
                    raise BackupError(self.describe_empty(cluster_name))
            else:
                own_only = choice.is_alias(wanted)
                listing = self.local.read_own() if own_only else self.local.read()
                if not listing.manifests:
                    also = f", and {keeper_files.NO_REMOTE}" if self.is_local_only else ""
                    raise BackupError(f"this unit has no local snapshot{also}")
                stored = Stored("", listing, local=self.local.read(), has_keys=False)
                found = assess(stored, Claimant(token=self.claimant.token))
            return found, select(found.listing, wanted, sound=sound)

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
        self,
        say: Callable[[str], None],
        *,
        take_over: bool = False,
        stop_owner: bool = False,
        start_over: bool = False,
        compare_now: bool = False,
    ) -> Manifest:
        """Take a backup now.

        `say` receives progress messages. With `take_over`, become the owner of the folder and of
        all backups in it, and with `stop_owner` even if its owner is running. With `start_over`,
        accept a folder that has lost its backups. With `compare_now`, the comparison with the
        members is not left to the keeper.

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
            stored = self._gather(listing)
            if start_over:
                stored = structs.replace(stored, memory=Remembered())
            found = assess(stored, self.claimant, cluster_id)
            before = found
            if take_over:
                found = found.take_over(stop_owner=stop_owner)
            self._check_may_back_up(client, found)
            if self.copy and (take_over or start_over):
                self._claim_copy(before, take_over=take_over, stop_owner=stop_owner)
            if self.claimant.application and (take_over or not found.is_claimed):
                catalog.write_owner(found.owner_record)
            if start_over:
                catalog.write_deletions(Deletions(listing.deletions.ids, time.time()))
            keeper = keeper_status.FILE.read()
            verifies = (
                keeper.scheduler.role in ("holder", "candidate")
                and not keeper.verification.inconclusive_error
            )
            taken = self.host.etcd.back_up_now(
                client,
                self.cluster,
                catalog,
                self.workdir,
                self.about,
                say=say,
                compact=self.compact,
                comparison_delay=_COMPARISON_DELAY if verifies and not compare_now else 0.0,
            )
        if self.claimant.application:
            self._memory.remember(structs.replace(listing.with_backup(taken), has_owner_file=True))
        return taken

    @property
    def _memory(self) -> FolderMemory:
        return FolderMemory(keeper_files.FOLDERS, self.require_remote().settings, self.folder)

    def _check_may_back_up(self, client: Client, found: Assessment) -> None:
        denial = found.denial
        if not denial and reverted.is_reverted(client, self.cluster, self._read_tips(found)):
            self._catalog().mark_reverted(found.cluster_id)
            denial = reverted.describe(self.claimant.application, self.folder, found.cluster_id)
        if denial:
            raise BackupError(f"No backup was taken: {denial}")

    def _read_tips(self, found: Assessment) -> list[reverted.Tip]:
        tips = reverted.find_backup_tips(found.listing, found.cluster_id)
        # A large archive takes long to list, and the keeper has normally done that.
        keeper = keeper_status.FILE.read()
        if self.archives and not keeper.has_compared_archive(time.time()):
            primary = archive.Archive(self.require_remote(), self.folder)
            # A broken archive must not stop the backups.
            with contextlib.suppress(RemoteError), create.work_directory(self.workdir) as folder:
                tips += reverted.read_archive_tips(primary, found.cluster_id, self.keys, folder)
        return tips

    def _claim_copy(self, primary: Assessment, *, take_over: bool, stop_owner: bool) -> None:
        """Become the owner of the secondary remote's folder, if it is empty or taken over."""
        catalog = self._catalog(self.copy)
        try:
            copies = catalog.read()
        except RemoteError:
            if take_over:
                raise
            return  # The keeper reports a secondary remote that fails.
        if not take_over and (copies.has_owner_file or copies.manifests):
            return
        # Only the primary remote has heartbeats, so it shows sooner that their owner is gone.
        shared = bool(copies.cluster_ids & primary.listing.cluster_ids)
        stored = Stored(self.folder, copies, has_keys=bool(self.keys), secondary=True)
        found = assess(stored, self.claimant, primary.cluster_id)
        found = found.take_over(stop_owner=stop_owner or shared)
        if not found.is_owner:
            raise BackupError(f"No backup was taken. On the secondary remote, {found.denial}")
        catalog.write_owner(found.owner_record)

    def assess(self, cluster_name: str = "", *, with_archive: bool = False) -> Assessment:
        """Read both remotes, and assess this cluster's folder, or the folder `cluster_name`.

        Raises:
            BackupError: `cluster_name` is invalid.
            RemoteError: the remote cannot be read.
        """
        copy = self._catalog(self.copy, cluster_name) if self.copy else None
        primary = self._catalog(self.remote, cluster_name)
        listing = secondary.read(primary, copy, partly=not with_archive)
        found = assess(self._gather(listing, cluster_name), self.claimant)
        if with_archive:
            return self.add_archive(found, cluster_name)
        if listing.secondary_only and not listing.cluster_ids <= forks.list_shared(listing):
            # The archives help to show whether the remotes share one history.
            with contextlib.suppress(RemoteError):
                return self.add_archive(found, cluster_name)
        return found

    def add_archive(self, found: Assessment, cluster_name: str = "") -> Assessment:
        """List the archive, and return the assessment with its segments."""
        if found.listing.local or found.stored.segments:
            return found
        segments = self.archive(cluster_name, bool(found.listing.primary_error)).list_segments()
        return found.with_segments(segments)

    def _gather(self, listing: Listing, cluster_name: str = "") -> Stored:
        """Return a listing together with what the units have stored about the same folder."""
        folder = resolve_folder(self.folder, cluster_name)
        if folder != self.folder:
            return Stored(folder, listing, has_keys=bool(self.keys))
        memory = self._memory.read(self.require_remote().location)
        return Stored(folder, listing, (), self.local.read(), memory, bool(self.keys))

    def recovery_points(self, cluster_name: str = "") -> RecoveryPoints:
        """Return what can be restored from a folder, and its problems. See `assess`."""
        found = self.assess(cluster_name, with_archive=True)
        points = found.points if cluster_name else self._add_problems(found)
        listing = points.listing
        problems = listing.problems
        if listing.move:
            problems = (listing.move.description, *problems)
        elif cluster_name and not listing.manifests and not listing.primary_error:
            problems = (self.describe_empty(cluster_name), *problems)
        return structs.replace(points, listing=structs.replace(listing, problems=problems))

    def listing_once(self) -> Operations:
        """Return these operations for a command that only reads, and needs the points twice."""
        return _ListedOnce(**structs.asdict(self))

    def _add_problems(self, found: Assessment) -> RecoveryPoints:
        """Return the recovery points, with what retention and the assessment have to report."""
        points = found.points
        name = self.claimant.application
        needed = expiry.plan_archive(found, time.time()).bases
        listing = structs.replace(points.listing, archive_bases=needed)
        problems = [found.denial] if found.mismatch == missing.CAUSE else []
        latest = choice.find(points, choice.Named("latest", sound=False))
        if latest and latest.base.cluster_id in listing.reverted:
            problems.append(reverted.describe(name, self.folder, latest.base.cluster_id))
        problems += [found.fork_message] if found.forked else []
        problems += filter(None, (expiry.describe_inherited(found), *listing.problems))
        copies = listing.without({m.id for m in listing.manifests} - (listing.copied or set()))
        locked = frozenset[str]() if found.denial else _find_undeleted(found, copies)
        listing = structs.replace(listing, problems=tuple(problems), locked=locked)
        return structs.replace(points, listing=listing)

    def describe_empty(self, cluster_name: str = "") -> str:
        """Return the message for a folder without backups. Similar folders are named first."""
        folder = resolve_folder(self.folder, cluster_name)
        remote = self.require_remote()
        message = f"there is no backup in the folder {folder} of {remote.location}"
        others = sorted(
            _find_clusters(remote) - {folder},
            key=lambda name: (-difflib.SequenceMatcher(None, folder, name).ratio(), name),
        )
        if not others:
            return f"{message}. Check cluster-name, and that any share is mounted"
        names = ", ".join(untrusted.printable(name, 120) for name in others[:_MAX_LISTED])
        more = f" and {len(others) - _MAX_LISTED} more" if len(others) > _MAX_LISTED else ""
        return f"{message}. To read another folder, give cluster-name as one of {names}{more}"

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

    def verify(self, wanted: str) -> tuple[Manifest, Verification]:
        """Verify a backup by restoring it into a temporary etcd. No cluster is needed.

        Raises:
            BackupError: there is no such backup.
            errors.EtcdError: the verification failed or was inconclusive.
            RemoteError: the backup cannot be downloaded.
        """
        found, manifest = self.find(wanted, sound=False)
        listing = found.listing
        if listing.local:
            source = fetch.local_source_of(listing.local[manifest.id], manifest)
            remote = None
            self.require_own(listing, manifest)
        else:
            source = fetch.source_of(self.folder, manifest)
            remote, _ = self.remotes_for(listing, manifest.id)
        # An unsigned manifest cannot vouch for its backup, so ask the members for their hash.
        trusted = listing.local or manifest.id in listing.authentic
        unsigned = structs.replace(manifest, cluster_hash=None, source_member=0)
        expected = manifest if trusted else unsigned
        try:
            result = self._restore_and_compare(source, remote, expected)
        except (errors.EtcdError, RemoteError) as error:
            # The members of a cluster that went back in time have another history's hash.
            other_history = manifest.cluster_id in listing.reverted | found.forked
            if verify.is_damage(error) and not other_history:
                with contextlib.suppress(RemoteError, OSError):
                    self._update_manifest(found, manifest, lambda m, e=error: m.with_damage(e))
            raise
        self._update_manifest(found, manifest, lambda m: result.record(m, time.time()))
        if result.matched is False:
            raise verify.dispute_error(manifest)
        return manifest, result

    def _update_manifest(
        self, found: Assessment, manifest: Manifest, change: Callable[[Manifest], Manifest]
    ) -> None:
        """Store a verification's result, unless the folder is another application's."""
        listing = found.listing
        if listing.local:
            own = self.require_own(listing, manifest)
            own.update_manifest(change(own.manifest))
        elif found.is_owner:
            catalog = self._catalog(self.remotes_for(listing, manifest.id)[0])
            # The keeper may have updated the manifest meanwhile.
            present = next((m for m in catalog.read().signed if m.id == manifest.id), manifest)
            catalog.update_manifest(change(present), sign=manifest.id in listing.authentic)

    def _restore_and_compare(
        self, source: fetch.Source, remote: rclone.Remote | None, manifest: Manifest
    ) -> Verification:
        # The comparison that `create` left out runs as fast as it would have run there.
        cluster_hash = functools.partial(
            self.cluster.majority_hash, manifest.cluster_id, unlimited=manifest.awaits_comparison
        )
        with create.work_directory(self.workdir) as folder:
            snapshots = self.host.snapshots
            download = functools.partial(
                fetch.fetch, source, folder / "fetched", remote, snapshots=snapshots
            )
            return verify.verify_backup(
                download, folder / "proof", manifest, cluster_hash, snapshots=snapshots
            )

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
            local, manifest = self.find(wanted, sound=False)
            return self._delete_local(local.listing, manifest), "", ""
        assessed = self.assess(with_archive=True)
        known = self._add_problems(assessed)
        found = known.listing
        manifest = select(found, wanted, sound=False)
        if found.primary_error:
            raise BackupError(f"{manifest.id} was not deleted: {found.primary_error}")
        _check_owner(assessed)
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
            self._catalog().write_deletions(found.deletions.with_id(manifest.id))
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

    def pin(self, wanted: str, label: str, by: str) -> tuple[Manifest, pins.BackupPin]:
        """Keep a backup until it is unpinned, regardless of `backup-retention`.

        `wanted` is as for `select`. `label` and `by` are as in `pins.BackupPin`.

        Raises:
            BackupError: there is no such backup, or the label is invalid or cannot be changed.
            RemoteError: the pin could not be written.
        """
        try:
            pin = pins.new_pin(label, by, time.time())
        except ValueError as error:
            raise BackupError(str(error)) from error
        assessed, manifest = self.find(wanted)
        found = assessed.listing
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
        _check_owner(assessed)
        catalog = self._catalog(self.remotes_for(found, manifest.id)[0])
        try:
            catalog.pin(manifest.id, pin)
        except RemoteError as error:
            present = found.pins.get(manifest.id)
            if present is None or not error.protected:
                raise
            if present.label == pin.label:
                return manifest, present
            raise BackupError(
                f"{manifest.id} is already pinned: {present.description}. Its label is unchanged, "
                f"because the store refuses to overwrite the pin: {error}"
            ) from error
        if manifest.id not in {m.id for m in catalog.read().manifests}:
            catalog.unpin(manifest.id)
            raise BackupError(f"{manifest.id} was deleted before it could be pinned")
        return manifest, pin

    def unpin(self, wanted: str) -> str:
        """Unpin a backup, and return its ID.

        Raises:
            BackupError: there is no such backup, it is not pinned, or the store protects the pin.
            RemoteError: the pin could not be deleted.
        """
        assessed = self.find(wanted)[0] if self._is_local(wanted) else self.assess()
        found = assessed.listing
        if found.primary_error:
            raise BackupError(f"Nothing was unpinned: {found.primary_error}")
        name = wanted if wanted in found.pins else select(found, wanted).id
        if name not in found.pins:
            raise BackupError(f"{name} is not pinned. Nothing was changed")
        _check_owner(assessed)
        try:
            self._catalog(self.remotes_for(found, name)[0]).unpin(name)
        except RemoteError as error:
            if not error.protected:
                raise
            raise BackupError(
                f"{name} stays pinned, because the store refuses to delete the pin: {error}"
            ) from error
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


class _ListedOnce(Operations, frozen=True, dict=True):
    """Operations that keep their recovery points, because reading a week's takes seconds."""

    @functools.cached_property
    def _own_points(self) -> RecoveryPoints:
        return super().recovery_points()

    def recovery_points(self, cluster_name: str = "") -> RecoveryPoints:
        """See `Operations`."""
        return super().recovery_points(cluster_name) if cluster_name else self._own_points


def _find_undeleted(found: Assessment, listing: Listing) -> frozenset[str]:
    """Return the IDs of the expired backups that one remote, which has `listing`, still has.

    The result is empty shortly after a backup, because pruning may still be in progress.
    """
    now = time.time()
    points = RecoveryPoints(listing)
    newest = choice.find(points, choice.Newest(replay=False))
    if newest is None or now - listing.time_of(newest.base) < _PRUNING_TIME:
        return frozenset()
    return expiry.find_backups(structs.replace(found, points=points), now)


def _check_owner(found: Assessment) -> None:
    if not found.is_owner:
        raise BackupError(found.denial)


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


def select(listing: Listing, wanted: str, *, sound: bool = True) -> Manifest:
    """Return the backup that an operator names. See `choice.Named`.

    Raises:
        BackupError: no backup matches, or several do.
    """
    try:
        return choice.choose(RecoveryPoints(listing), choice.Named(wanted, sound)).base
    except LookupError as error:
        raise BackupError(str(error)) from error


def _find_clusters(remote: rclone.Remote) -> set[str]:
    suffix = f"/{listing.SNAPSHOTS}"
    with contextlib.suppress(RemoteError):  # The credentials may allow only one folder.
        found = remote.list_folders(_DEPTH, skipped=archive.FOLDER)
        return {name.removesuffix(suffix) for name in found if name.endswith(suffix)}
    return set()
