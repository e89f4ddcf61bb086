"""Selects the backup or the point in time to restore, for an action or an automatic recovery."""

from __future__ import annotations

import contextlib
import logging
from typing import NamedTuple

from msgspec import structs

import background
import errors
from backup import secondary
from backup.admin import operations, restore_target
from backup.admin.chooser import Chooser, open_chooser
from backup.admin.restore_target import RestoreTarget
from backup.catalog.manifest import Manifest
from backup.continuity import assessment
from backup.continuity.assessment import Assessment
from backup.pitr import archive, auth_history, choice, segment_list
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote.error_map import RemoteError
from backup.restore import fetch, total_loss
from cluster.model import versions
from cluster.model.generation import RemoteBackup, UnitSnapshot
from etcd.release import install
from etcd.server import service
from hook.backups import damage_reports, manager
from hook.backups.manager import AUTH_KEY, Backups
from hook.lifecycle import installed_releases
from values import juju_run, plurals

log = logging.getLogger(__name__)

_START_EMPTY = ". To start a new, empty cluster instead, set cluster-name to an unused name"
_LISTING_TIMEOUT = 20.0  # seconds; a recovery from a disk must not depend on the remote


class ChosenSource(NamedTuple):
    """Stored data that is to be restored.

    Attributes:
        detail: the record from which the units restore it.
        warnings: messages for the operator.
        is_empty: it is known to have no client's key.
    """

    detail: RemoteBackup | UnitSnapshot
    target: RestoreTarget
    warnings: tuple[str, ...]
    is_empty: bool


class RestoreSources:
    """The backups and the archive that this application can restore."""

    def __init__(self, backups: Backups):
        self._node = backups.node
        self._backups = backups
        self._folder = backups.folder

    def select(
        self,
        backup_id: str = "",
        revision: int = 0,
        time: str = "",
        cluster_name: str = "",
        *,
        check_keys: bool = False,
    ) -> ChosenSource:
        """Return the data that the parameters of `restore` name.

        `check_keys` also finds out whether it is empty, which may download a backup.
        """

        def attempt() -> ChosenSource:
            if backup_id:
                target = chooser.backup(backup_id)
            elif restore_target.is_latest(time):
                target = chooser.newest()
            else:
                target = chooser.point(revision, restore_target.parse_point(revision, time))
            self._check_readable(target.plan.base)
            empty = (check_keys or bool(target.found.listing.local)) and chooser.is_empty(target)
            leases = chooser.check_leases(target)
            detail = self._build_detail(target, leases.segment_list, cluster_name)
            unread = target.found.listing.primary_error
            if unread:  # The count would cover only what can be read.
                target = structs.replace(target, later_revisions=None)
            found = (leases.warning, *target.warnings, unread and f"WARNING: {unread}")
            warnings = tuple(filter(None, found))
            return ChosenSource(detail, target, warnings, empty)

        backups = self._backups.build_operations()
        with open_chooser(backups, cluster_name, damage_reports.read(self._node)) as chooser:
            return chooser.until_intact(attempt)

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
        local = manager.build_local_catalog(self._node).read().highest_revision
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
        if listing.move:
            advice = listing.move.advise(application)
            return None, f"the folder {self._folder} lacks the newest backups: {advice}{other}"
        if not listing.manifests and listing.unreadable:
            return None, (
                f"the folder {self._folder} may hold your data, but its backups cannot be "
                f"checked: the manifest of backup {max(listing.unreadable)} cannot be read. To "
                f"see why, run {juju_run.quoted(application, 'list-backups')}{other}"
            )
        if not listing.manifests:
            return None, ""
        if settings.recover_total_loss and listing.protected_backup in listing.signed:
            try:
                return self._choose_recovery(found), ""
            except (errors.BackupError, RemoteError, errors.ArchiveError) as error:
                return None, (
                    f"the newest data in the backup folder {self._folder} cannot be determined: "
                    f"{error}. To see what is left, run {preview}"
                )
        proven = ", none verified by this application" if settings.recover_total_loss else ""
        backups = plurals.count(len(listing.manifests), "backup")
        return None, (
            f"the folder {self._folder} has {backups}{proven}. To preview "
            f"a restore of the newest data, run {preview}{other}"
        )

    def find_newer_source(self, revision: int) -> tuple[RemoteBackup | None, str]:
        """Decide whether a recovery from quorum loss uses the backups instead of a disk.

        `revision` is that disk's. A remote that cannot be listed stops nothing, because it may be
        lost with the other members.

        Returns:
            A pair. The first item is the stored data, or None unless it is newer than the disk.
            The second is the reason why newer data cannot be used, or "".
        """
        reach = find_reach(self._backups)
        if reach is None:
            log.warning("Cannot read the backups, which may be newer than the surviving disks")
        if reach is None or reach <= revision:
            return None, ""
        try:
            found = self._assess()
            detail = self._choose_recovery(found)
        except (errors.BackupError, RemoteError, errors.ArchiveError) as error:
            return None, f"they cannot be restored: {error}"
        if detail.revision <= revision:  # The later backups or segments are damaged.
            return None, ""
        if int(detail.cluster, 16) in found.listing.reverted:
            return None, "the cluster went back in time, so each has writes that the other lacks"
        return detail, ""

    def _check_readable(self, manifest: Manifest) -> None:
        minor = versions.minor_of(manifest.storage_version)
        _check_version(
            manifest,
            versions.parse(installed_releases.release_for(self._node, minor)) or service.version(),
            empty=installed_releases.no_unit_has_data(self._node),
            awaited=installed_releases.describe_awaited(self._node),
        )

    def _choose_recovery(self, found: Assessment) -> RemoteBackup:
        """Return what `time=latest` would restore of the signed data since the last restore."""
        node = self._node
        backups = self._backups.build_operations()
        signed = [s for s in backups.archive().list_segments() if s.is_authentic(backups.keys)]
        points = found.with_segments(signed).points
        restored = node.peers.restored()
        wanted = total_loss.wanted_since(restored)
        damaged = damage_reports.read(node)
        if restored and choice.find(points, wanted, damaged) is None:
            detail = total_loss.last_restore_source(restored, found.listing, self._folder)
        else:
            # Every hook asks again until the recovery starts. The segments stay for those hooks,
            # and for this unit's part of the recovery.
            target = Chooser(backups, node.download_dir, damaged=damaged).newest_among(
                points, wanted
            )
            plan = target.plan
            total_loss.check_no_newer_backup(found.listing, plan.revision)
            listed = points.timelines.get(plan.base.cluster_id, ())
            detail = self._build_remote_detail(target, segment_list.encode(plan.segments, listed))
        return _with_authentication(detail) if node.peers.state().get(AUTH_KEY) else detail

    def _build_detail(
        self, target: RestoreTarget, segments: str, cluster_name: str
    ) -> RemoteBackup | UnitSnapshot:
        plan = target.plan
        if location := target.found.listing.local.get(plan.base.id):
            return fetch.local_source_of(location, plan.base, plan.revision)
        return self._build_remote_detail(target, segments, cluster_name)

    def _build_remote_detail(
        self, target: RestoreTarget, segments: str, cluster_name: str = ""
    ) -> RemoteBackup:
        """Return the record of a target. `segments` is a result of `segment_list.encode`."""
        plan = target.plan
        listing = target.found.listing
        # When restoring from another cluster's folder, also count the revisions in this
        # application's own backups, because its clients may have seen any of them.
        own = self.highest_revision() if cluster_name else 0
        detail = structs.replace(
            fetch.source_of(operations.resolve_folder(self._folder, cluster_name), plan.base),
            revision=plan.revision,
            extra_state=plan.base.extra_state,
            first_revision=max(listing.highest_revision, own, plan.revision),
            cluster=f"{plan.base.cluster_id:x}",
            authentic="yes" if target.authentic(self._backups.keys) else "no",
            owner_wrote_at=0 if listing.primary_error else listing.last_written,
            etcd_version=choice.find_storage_version(target.found, plan),
        )
        if plan.revision != plan.base.revision:
            digest = archive.chain_digest(plan.segments)
            detail = detail.to_point_in_time(segments=digest, segment_list=segments)
        return _with_authentication(detail) if target.auth.enabled else detail

    def _assess(self) -> Assessment:
        return self._backups.build_operations().assess()


def find_reach(backups: Backups) -> int | None:
    """Return the revision that the backups reach, 0 without any, or None if that is unknown.

    They reach beyond a survivor that was down or cut off before the other members were lost.
    """
    if backups.refusal:
        return 0
    found: list[RecoveryPoints] = []
    with contextlib.suppress(errors.Error):
        stored = backups.build_operations()
        task = background.Task("list-backups")
        task.start(lambda: found.append(stored.recovery_points()))
        task.wait(_LISTING_TIMEOUT)
    if not found:
        return None
    plan = choice.find(found[0], choice.Newest(signed=True))
    return plan.revision if plan else 0


def _with_authentication(detail: RemoteBackup) -> RemoteBackup:
    extra_state = auth_history.with_authentication(detail.extra_state)
    return structs.replace(detail, extra_state=extra_state)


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
