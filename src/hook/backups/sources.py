"""Selects the backup or the point in time to restore, for an action or an automatic recovery."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from msgspec import structs

import errors
from backup import secondary
from backup.admin import latest, operations, restore_target
from backup.catalog.repository import Catalog
from backup.continuity import assessment
from backup.pitr import archive, auth_history, choice
from backup.remote.error_map import RemoteError
from backup.restore import fetch, total_loss
from cluster.analysis import recovery_source
from cluster.model import versions
from cluster.model.generation import RemoteBackup
from etcd.release import install
from etcd.server import service
from hook.backups import snapshot_lists
from hook.backups.manager import AUTH_KEY, Backups
from hook.lifecycle import installed_releases
from values import juju_run

if TYPE_CHECKING:
    from backup.catalog.listing import Listing
    from backup.catalog.manifest import Manifest
    from backup.continuity.assessment import Assessment
    from cluster.model.generation import PointInTime, UnitSnapshot


log = logging.getLogger(__name__)

_START_EMPTY = ". To start a new, empty cluster instead, set cluster-name to an unused name"


class RestoreSources:
    """The backups and the archive that this application can restore."""

    def __init__(self, backups: Backups):
        self._node = backups.node
        self._backups = backups
        self._folder = backups.folder

    def select_backup(
        self, wanted: str, cluster_name: str = ""
    ) -> tuple[RemoteBackup | UnitSnapshot, latest.LeftOut]:
        """Return the description from which the units restore a backup, and what it leaves out.

        Args:
            wanted: a backup ID, part of one, `latest` or `proven`.
            cluster_name: another cluster's folder, or "" for this application's.
        """
        backups = self._backups.build_operations()
        found, manifest = backups.find(wanted, cluster_name)
        self._check_readable(manifest)
        explicit = not choice.is_alias(wanted)
        left_out = latest.find_left_out(backups, found, manifest, cluster_name, explicit=explicit)
        if location := found.listing.local.get(manifest.id):
            return fetch.local_source_of(location, manifest), left_out
        return self._detail(found.listing, manifest, cluster_name), left_out

    def select_latest(
        self, cluster_name: str = ""
    ) -> tuple[RemoteBackup | UnitSnapshot, str, list[str]]:
        """Return the record of everything that can be recovered, a description, and warnings."""
        found = latest.choose(self._backups.build_operations(), cluster_name)
        detail, warnings = self._point_detail(found, cluster_name)
        if not cluster_name and self._node.peers.state().get(AUTH_KEY):
            extra_state = auth_history.with_authentication(detail.extra_state)
            detail = structs.replace(detail, extra_state=extra_state)
        return detail, latest.describe(found), [*warnings, *found.warnings]

    def select_point_in_time(
        self, revision: int, named: str, cluster_name: str = ""
    ) -> tuple[PointInTime | UnitSnapshot, str, list[str]]:
        """Choose a point in time to restore.

        Return the record that names the data to restore, a description, and warnings.

        Args:
            revision: the revision to restore, as in `backup.admin.restore_target`.
            named: the time to restore, or the label of a pinned backup. See `restore_target`.
            cluster_name: another cluster's folder, or "" for this application's.
        """
        found = restore_target.choose(
            self._backups.build_operations(), revision, named, cluster_name
        )
        detail, warnings = self._point_detail(found, cluster_name)
        return detail, found.description, warnings

    def ownership_note(self, detail: RemoteBackup | UnitSnapshot) -> str:
        """Return why restoring this backup will not give this application its folder, or ""."""
        if not isinstance(detail, RemoteBackup):
            return ""
        if detail.folder != self._folder or detail.authentic == "yes":
            return ""
        heir = structs.replace(
            self._backups.claimant, continues=detail.cluster, owner_wrote_at=detail.owner_wrote_at
        )
        found = assessment.assess(self._assess().stored, heir)
        return "" if found.is_owner else found.denial

    def highest_revision(self) -> int:
        """Return the highest revision in the local snapshots and the readable backups."""
        local = snapshot_lists.build_catalog(self._node).read().highest_revision
        try:
            return max(local, self._assess().listing.highest_revision)
        except (errors.BackupError, RemoteError) as error:
            log.info("Cannot list the backups to find their highest revision: %s", error)
            return local

    def find_recovery_source(self) -> tuple[RemoteBackup | None, str]:
        """Decide how a cluster without any data starts, according to the options.

        Returns:
            A pair. The first item is the backup to recover from, or None. The second is the reason
            why an empty cluster must not be bootstrapped, or "" if it may be.
        """
        settings = self._node.settings
        if not settings.recover_total_loss and not settings.cluster_name:
            return None, ""
        continues = settings.recover_total_loss and settings.cluster_name
        if self._backups.is_off and not continues:
            return None, ""  # Nothing suggests that there ever were backups.
        install.await_install()  # rclone is installed in the background.
        try:
            found = self._assess()
            listing = found.listing
            secondary.check_visible(
                listing, self._backups.remote(), self._backups.secondary_remote()
            )
        except (errors.BackupError, RemoteError) as error:
            return None, f"the backups in {self._folder} cannot be checked: {error}"
        unread = self._backups.secondary_remote() is not None and listing.copied is None
        if listing.primary_error or (unread and not listing.manifests):
            why = listing.primary_error or listing.problems[-1]
            return None, f"the backups in {self._folder} cannot be checked: {why}"
        application = self._node.application
        preview = juju_run.quoted(application, "restore time=latest dry-run=true")
        # Suggest starting an empty cluster only if the application has never had a cluster.
        other = _START_EMPTY if self._node.peers.generation() is None else ""
        if not listing.manifests and listing.unreadable:
            return None, (
                f"the folder {self._folder} may hold your data, but its backups cannot be "
                f"checked: the manifest of backup {max(listing.unreadable)} cannot be read. To "
                f"see why, run {juju_run.quoted(application, 'list-backups')}{other}"
            )
        if not listing.manifests:
            return None, ""
        if settings.recover_total_loss and listing.newest_verified is not None:
            try:
                return self._keep_auth(listing, self._latest_source(found)), ""
            except (RemoteError, errors.ArchiveError) as error:
                return None, (
                    f"the newest data in the backup folder {self._folder} cannot be determined: "
                    f"{error}. To see what is left, run {preview}"
                )
        proven = ", none verified by this application" if settings.recover_total_loss else ""
        return None, (
            f"the folder {self._folder} has {len(listing.manifests)} backups{proven}. To preview "
            f"a restore of the newest data, run {preview}{other}"
        )

    def _check_readable(self, manifest: Manifest) -> None:
        _check_version(
            manifest,
            service.version(),
            empty=installed_releases.no_unit_has_data(self._node),
            awaited=installed_releases.describe_awaited(self._node),
        )

    def _point_detail(
        self, found: restore_target.RestoreTarget, cluster_name: str
    ) -> tuple[PointInTime | UnitSnapshot, list[str]]:
        manifest = found.plan.base
        listing = found.found.listing
        self._check_readable(manifest)
        leases = restore_target.check_leases(self._backups.build_operations(), found, cluster_name)
        warnings = [leases.warning] if leases.warning else []
        if location := listing.local.get(manifest.id):
            return fetch.local_source_of(location, manifest, found.plan.revision), warnings
        detail = self._detail(listing, manifest, cluster_name).to_point_in_time(
            revision=found.plan.revision,
            segments=archive.chain_digest(found.plan.segments),
            segment_list=leases.segment_list,
            authentic="yes" if found.authentic(self._backups.keys) else "no",
        )
        if found.auth.enabled:
            extra_state = auth_history.with_authentication(detail.extra_state)
            detail = structs.replace(detail, extra_state=extra_state)
        return detail, warnings

    def _latest_source(self, found: Assessment) -> RemoteBackup:
        """Return the backup to recover from, plus the changes that were archived after it."""
        peers = self._node.peers
        # A replay that has failed would fail on every retry, so recover the backup alone.
        if not any(unit.failure and unit.replay_failed for unit in peers.units()):
            found = found.with_segments(self._archive().list_segments())
        restored = peers.restored()
        listing = found.listing
        sound = [each for each in listing.signed if not listing.doubt(each)]
        base = recovery_source.choose(sound, peers.generation(), restored)
        if base is None:
            assert restored is not None  # noqa: S101 - only a restore excludes every backup
            return total_loss.last_restore_source(restored, listing, self._folder)
        segments = found.points.timelines.get(base.cluster_id, [])
        detail = total_loss.with_changes(self._detail(listing, base), segments, self._backups.keys)
        total_loss.check_no_newer_backup(listing, detail.revision)
        return detail

    def _keep_auth(self, listing: Listing, detail: RemoteBackup) -> RemoteBackup:
        """Return `detail`, marked to turn authentication on if the lost cluster had it on."""
        peers = self._node.peers
        recorded = self._archive()
        if peers.state().get(AUTH_KEY) or total_loss.auth_last_enabled(
            listing, recorded, peers.restored()
        ):
            return total_loss.with_authentication(detail)
        return detail

    def _detail(
        self, listing: Listing, manifest: Manifest, cluster_name: str = ""
    ) -> RemoteBackup:
        # When restoring from another cluster's folder, also count the revisions in this
        # application's own backups, because its clients may have seen any of them.
        high = max(listing.highest_revision, self.highest_revision() if cluster_name else 0)
        return structs.replace(
            fetch.source_of(operations.resolve_folder(self._folder, cluster_name), manifest),
            revision=manifest.revision,
            extra_state=manifest.extra_state,
            first_revision=high,
            cluster=f"{manifest.cluster_id:x}",
            authentic="yes" if manifest.id in listing.authentic else "no",
            owner_wrote_at=0 if listing.primary_error else listing.last_written,
        )

    def _archive(self) -> archive.Archive:
        return archive.Archive(
            self._backups.remote(),
            self._folder,
            self._backups.secondary_remote(),
            self._backups.keys,
        )

    def _assess(self) -> Assessment:
        """List both remotes, without their archives."""
        first = Catalog(self._backups.remote(), self._folder, keys=self._backups.keys)
        copy = self._backups.secondary_remote()
        listing = secondary.read(
            first, copy and Catalog(copy, self._folder, keys=self._backups.keys)
        )
        return assessment.assess(assessment.Stored(self._folder, listing), self._backups.claimant)


def _check_version(
    manifest: Manifest, installed: tuple[int, int, int], *, empty: bool = False, awaited: str = ""
) -> None:
    """Reject a backup from a newer minor version of etcd than the installed one.

    If no unit has data (`empty`), etcd can be upgraded without intermediate versions.

    Raises:
        BackupError: the backup is too new.
    """
    taken = manifest.storage_version or manifest.etcd_version
    minor = versions.minor_of(taken)
    # A backup without a storage version is in the format of 3.5 or older. Even a newer etcd writes
    # the 3.5 format while its cluster has 3.5 members.
    if not manifest.storage_version:
        minor = min(minor, (3, 5))
    if minor > installed[:2]:
        own = versions.dotted(installed)
        raise errors.BackupError(
            f"backup {manifest.id} is from etcd {taken}, but {own} is installed. Nothing was "
            "changed. Before you restore it, "
            f"{versions.restore_instructions(installed, minor, empty=empty, awaited=awaited)}"
        )
