"""Configures the keeper's backups, and selects the backup to restore."""

from __future__ import annotations

import functools
import logging
import time
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

import errors
from backup import create, keeper_files, secondary, worker
from backup.admin import latest, operations, restore_target
from backup.catalog import listing as backup_listing
from backup.catalog import repository
from backup.catalog.repository import Catalog
from backup.catalog.write_access import Claimant
from backup.continuity import assessment
from backup.continuity.missing import FolderMemory
from backup.pitr import archive, auth_history
from backup.remote import rclone, selection
from backup.remote.error_map import RemoteError
from backup.restore import fetch, total_loss
from cluster.analysis import recovery_source, revision_bump
from cluster.model import versions
from cluster.model.generation import RemoteBackup, Source
from cluster.model.mode import Role
from cluster.modes import table
from etcd.release import install
from etcd.server import service
from hook.backups import snapshot_sharing
from hook.certificates import operator_clients
from hook.lifecycle import upgrade
from keeper import reporting, systemd_unit
from machine import files, processes
from relations import rclone_config
from values import juju_run

if TYPE_CHECKING:
    import pathlib

    import ops

    from backup.catalog.listing import Listing
    from backup.catalog.manifest import Manifest
    from backup.catalog.signing import Keys
    from backup.continuity.assessment import Assessment
    from backup.remote.selection import Choice
    from backup.remote.settings import Settings
    from cluster.model.generation import PointInTime, UnitSnapshot
    from hook.context.unit import Node, ObservedNode


log = logging.getLogger(__name__)

_START_EMPTY = ". To start a new, empty cluster instead, set cluster-name to an unused name"
CHECKED = files.MEMORY / "remote-checked"
AUTH_KEY = "authentication"
"""Key in the application's state. Its value is `on` while authentication is enabled."""
EXPORT_KEY = "standby-export"
"""Key in the application's state for `Config.export_fingerprint`."""
SEQUENCE_KEY = "standby-sequence"
"""Key in the application's state for `Config.export_sequence`."""
FOLDER_KEY = "backup-folder"
"""Key in the application's state for the `FolderMemory.name` of the folder that has backups."""


class Problem(msgspec.Struct, frozen=True):
    """A problem with the backups or the options, for the unit status.

    Attributes:
        waiting: another application has yet to respond, so the operator has nothing to fix.
        transient: the problem can clear at any time, without a Juju event.
        reason: the key in `cluster.status.reasons`.
    """

    message: str
    waiting: bool = False
    transient: bool = False
    reason: str = "backups"

    @classmethod
    def from_write_error(cls, error: OSError) -> Problem:
        """Return the problem that the keeper's files cannot be written."""
        return cls(
            f"Cannot update the configuration of etcd-keeper and etcd-admin: {error.strerror}. "
            "They keep their previous configuration. The charm will retry",
            transient=True,
        )


def record_auth(node: ObservedNode) -> None:
    """On the leader, record in the peer relation whether authentication is enabled."""
    keeper_files.AUTH_CHANGED.unlink(missing_ok=True)
    if not node.peers.is_leader() or node.members is None:
        return
    try:
        with node.client() as online:
            enabled = online.auth_enabled()
    except errors.EtcdError as error:  # the keeper triggers another hook if it matters
        log.debug("Cannot determine whether authentication is enabled: %s", error)
        return
    node.peers.set_state(AUTH_KEY, "on" if enabled else "")
    if enabled:
        files.ensure_dir(keeper_files.AUTH_RECORDED.parent)
        keeper_files.AUTH_RECORDED.touch()
    else:
        keeper_files.AUTH_RECORDED.unlink(missing_ok=True)


class Backups:
    """The application's backups, as seen from this unit.

    Args:
        chosen: the primary remote.
        folder: the application's folder on the remote.
        copy: the secondary remote, if there is one.
    """

    def __init__(self, node: Node, chosen: Choice, folder: str, copy: Choice | None = None):
        self._node = node
        self._chosen = chosen
        self._copy = copy or selection.OFF
        self.folder = folder

    @classmethod
    def from_charm(cls, charm: ops.CharmBase, node: Node, related: Choice) -> Backups:
        """Build a `Backups` from the charm's options and the S3 relation's remote, `related`."""
        config, environment = rclone_config.read(charm.model, charm.config)
        settings = node.settings
        way = (config, settings.backup_bandwidth, environment, processes.proxies())
        chosen = selection.choose(related, settings.backup_remote, *way)
        second = selection.choose(selection.OFF, settings.backup_copy_remote, *way)
        copy = selection.choose_copy(chosen, second)
        model = charm.model
        folder = repository.folder(model.name, model.uuid, charm.app.name, settings.cluster_name)
        return cls(node, chosen, folder, copy)

    def configure_keeper(self) -> Problem | None:
        """Write the keeper's configuration, and return any problem with the backups.

        A new remote must pass a write, read and delete test before it is used. The keeper
        continues with the previous remote until then, and while the new settings are invalid or
        unreadable.
        """
        self._node.root.reclaim_ownership()  # See `keeper.backups.root_access`.
        snapshot_sharing.publish_snapshots(self._node)
        scrapers = b"".join(operator_clients.scraper_certificates(self._node).values())
        if scrapers or keeper_files.SCRAPERS.exists():
            files.write(keeper_files.SCRAPERS, scrapers.decode(), 0o644)
        settings, problem = self._choose_keeper_remote()
        if settings:
            self._share_folder_memory(settings)
        unread = self._copy.state is selection.State.UNREADABLE
        systemd_unit.ensure(
            self._node.charm_dir,
            self._keeper_config(),
            settings,
            self._chosen.settings,
            self.keys,
            systemd_unit.configured_copy_remote() if unread else self._copy.settings,
        )
        if problem:
            return problem
        if message := reporting.backup_problem(time.time()) or self._copy.message:
            return Problem(message, transient=unread)
        return Problem(message, reason="keeper") if (message := reporting.task_problem()) else None

    def _share_folder_memory(self, settings: Settings) -> None:
        """Let a new unit know that the folder has backups, in case it lacks the share's mount."""
        peers = self._node.peers
        memory = FolderMemory(keeper_files.FOLDERS, settings, self.folder)
        if peers.state().get(FOLDER_KEY) == memory.name:
            memory.expect()
        elif memory.is_expected and peers.is_leader():
            peers.set_state(FOLDER_KEY, memory.name)

    def _choose_keeper_remote(self) -> tuple[Settings | None, Problem | None]:
        """Return the remote for the keeper and, if that is not the configured one, the reason."""
        settings = self._chosen.settings
        state = self._chosen.state
        if state is selection.State.OFF:
            return None, None
        if settings is None:
            before = systemd_unit.configured_remote()
            sentence = self._chosen.message
            if before and state is selection.State.INVALID:
                sentence += ". Backups still go to the previous remote"
            waiting = selection.State.WAITING
            unread = selection.State.UNREADABLE
            return before, Problem(sentence, waiting=state is waiting, transient=state is unread)
        try:
            if files.read_or_empty(CHECKED) != settings.fingerprint and not self.only_reads():
                rclone.Remote(settings).check()
                files.ensure_dir(CHECKED.parent)
                files.write(CHECKED, settings.fingerprint)
        except RemoteError as error:
            before = systemd_unit.configured_remote()
            if before is None or before == settings:
                return before, Problem(
                    f"Backups are not running: {error}", transient=error.transient
                )
            sentence = (
                f"Backups still go to the previous remote, because the new one failed: {error}"
            )
            return before, Problem(sentence, transient=error.transient)
        return settings, None

    def only_reads(self) -> bool:
        """Return whether this application takes no backups, and uses another one's folder.

        That is a dry run of a recovery, which must not write to the remote, not even as a test.
        A standby never writes either, nor does a promoted one without backups: a rehearsal.
        """
        node = self._node
        rehearsal = node.settings.standby and not node.settings.backup_interval
        if node.mode.role is Role.STANDBY or rehearsal:
            return True
        if node.settings.backup_interval or not node.settings.cluster_name:
            return False
        owner = Catalog(self.remote(), self.folder).read_owner()
        return owner is not None and not self._claimant.has_name_of(owner)

    def ownership_note(self, detail: RemoteBackup | UnitSnapshot) -> str:
        """Return why restoring this backup will not give this application its folder, or ""."""
        if not isinstance(detail, RemoteBackup):
            return ""
        if detail.folder != self.folder or detail.authentic == "yes":
            return ""
        heir = structs.replace(
            self._claimant, continues=detail.cluster, owner_wrote_at=detail.owner_wrote_at
        )
        found = assessment.assess(self._assess().stored, heir)
        return "" if found.is_owner else found.denial

    def remote(self) -> rclone.Remote:
        """Return the configured remote, even if the keeper still uses the previous one.

        The new remote need not have passed the write test, because listing and restoring only
        read. Also, an operator who has just changed the remote does not expect to restore or
        delete backups on the old one.

        Raises:
            BackupError: no usable remote is configured.
        """
        if self._chosen.settings is None:
            raise operations.BackupError(self.refusal)
        return rclone.Remote(self._chosen.settings)

    @property
    def refusal(self) -> str:
        """Why there is no usable remote, or "" if there is one."""
        return "" if self._chosen.settings else self._chosen.message or keeper_files.NO_REMOTE

    def secondary_remote(self) -> rclone.Remote | None:
        """Return the secondary remote, or None if there is none."""
        return rclone.Remote(self._copy.settings) if self._copy.settings else None

    def remotes_for(self, detail: RemoteBackup) -> tuple[rclone.Remote, rclone.Remote | None]:
        """Return the remote to restore a backup from, and the other remote if there are two.

        The secondary remote comes first only if it has the backup and the primary does not.
        Otherwise the primary comes first, so that any error describes the primary.

        Raises:
            BackupError: no usable remote is configured.
        """
        first = self.remote()
        copy = self.secondary_remote()
        if copy is not None and not _has_backup(first, detail) and _has_backup(copy, detail):
            return copy, first
        return first, copy

    def build_operations(self) -> operations.Operations:
        """Return the operator's commands on these backups."""
        node = self._node
        committed = self._node.peers.generation()
        return operations.Operations(
            remote=None if self.refusal else self.remote(),
            unavailable_reason=self.refusal,
            local=snapshot_sharing.build_catalog(node),
            folder=self.folder,
            about=create.Origin(node.unit, node.root.path, revision_bump.highest_known(committed))
            if committed
            else None,
            workdir=self.workdir,
            retention=node.settings.backup_retention,
            keys=self.keys,
            claimant=self._claimant,
            compact=node.settings.backup_compact,
            archive_retention=node.settings.archive_retention,
            archives=node.settings.archive,
            copy=self.secondary_remote(),
            cluster=worker.Cluster(
                node.unit_endpoints() or node.endpoints(), node.local_url, node.current_admin_tls()
            ),
        )

    def select_backup(
        self, wanted: str, cluster_name: str = ""
    ) -> tuple[RemoteBackup | UnitSnapshot, latest.LeftOut]:
        """Return the description from which the units restore a backup, and what it leaves out.

        Args:
            wanted: a backup ID, part of one, `latest` or `proven`.
            cluster_name: another cluster's folder, or "" for this application's.
        """
        backups = self.build_operations()
        found, manifest = backups.find(wanted, cluster_name)
        self._check_readable(manifest)
        explicit = not backup_listing.is_alias(wanted)
        left_out = latest.find_left_out(backups, found, manifest, cluster_name, explicit=explicit)
        if location := found.listing.local.get(manifest.id):
            return fetch.local_source_of(location, manifest), left_out
        return self._detail(found.listing, manifest, cluster_name), left_out

    def select_latest(
        self, cluster_name: str = ""
    ) -> tuple[RemoteBackup | UnitSnapshot, str, list[str]]:
        """Return the record of everything that can be recovered, a description, and warnings."""
        found = latest.choose(self.build_operations(), cluster_name)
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
        found = restore_target.choose(self.build_operations(), revision, named, cluster_name)
        detail, warnings = self._point_detail(found, cluster_name)
        return detail, found.description, warnings

    def _check_readable(self, manifest: Manifest) -> None:
        _check_version(
            manifest,
            service.version(),
            empty=upgrade.no_unit_has_data(self._node),
            awaited=upgrade.describe_awaited(self._node),
        )

    def _point_detail(
        self, found: restore_target.RestoreTarget, cluster_name: str
    ) -> tuple[PointInTime | UnitSnapshot, list[str]]:
        manifest = found.plan.base
        listing = found.found.listing
        self._check_readable(manifest)
        leases = restore_target.check_leases(self.build_operations(), found, cluster_name)
        warnings = [leases.warning] if leases.warning else []
        if location := listing.local.get(manifest.id):
            return fetch.local_source_of(location, manifest, found.plan.revision), warnings
        detail = self._detail(listing, manifest, cluster_name).to_point_in_time(
            revision=found.plan.revision,
            segments=archive.chain_digest(found.plan.segments),
            segment_list=leases.segment_list,
            authentic="yes" if found.authentic(self.keys) else "no",
        )
        if found.auth.enabled:
            extra_state = auth_history.with_authentication(detail.extra_state)
            detail = structs.replace(detail, extra_state=extra_state)
        return detail, warnings

    def highest_revision(self) -> int:
        """Return the highest revision in the local snapshots and the readable backups."""
        local = snapshot_sharing.build_catalog(self._node).read().highest_revision
        try:
            return max(local, self._assess().listing.highest_revision)
        except (operations.BackupError, RemoteError) as error:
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
        if self._chosen.state is selection.State.OFF and not continues:
            return None, ""  # Nothing suggests that there ever were backups.
        install.await_install()  # rclone is installed in the background.
        try:
            found = self._assess()
            listing = found.listing
            secondary.check_visible(listing, self.remote(), self.secondary_remote())
        except (operations.BackupError, RemoteError) as error:
            return None, f"the backups in {self.folder} cannot be checked: {error}"
        unread = self._copy.settings is not None and listing.copied is None
        if listing.primary_error or (unread and not listing.manifests):
            why = listing.primary_error or listing.problems[-1]
            return None, f"the backups in {self.folder} cannot be checked: {why}"
        application = self._node.application
        preview = juju_run.quoted(application, "restore time=latest dry-run=true")
        # Suggest starting an empty cluster only if the application has never had a cluster.
        other = _START_EMPTY if self._node.peers.generation() is None else ""
        if not listing.manifests and listing.unreadable:
            return None, (
                f"the folder {self.folder} may hold your data, but its backups cannot be checked: "
                f"the manifest of backup {max(listing.unreadable)} cannot be read. To see why, "
                f"run {juju_run.quoted(application, 'list-backups')}{other}"
            )
        if not listing.manifests:
            return None, ""
        if settings.recover_total_loss and listing.newest_verified is not None:
            try:
                return self._keep_auth(listing, self._latest_source(found)), ""
            except (RemoteError, errors.ArchiveError) as error:
                return None, (
                    f"the newest data in the backup folder {self.folder} cannot be determined: "
                    f"{error}. To see what is left, run {preview}"
                )
        proven = ", none verified by this application" if settings.recover_total_loss else ""
        return None, (
            f"the folder {self.folder} has {len(listing.manifests)} backups{proven}. To preview "
            f"a restore of the newest data, run {preview}{other}"
        )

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
            return total_loss.last_restore_source(restored, listing, self.folder)
        segments = found.points.timelines.get(base.cluster_id, [])
        detail = total_loss.with_changes(self._detail(listing, base), segments, self.keys)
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
            fetch.source_of(operations.resolve_folder(self.folder, cluster_name), manifest),
            revision=manifest.revision,
            extra_state=manifest.extra_state,
            first_revision=high,
            cluster=f"{manifest.cluster_id:x}",
            authentic="yes" if manifest.id in listing.authentic else "no",
            owner_wrote_at=0 if listing.primary_error else listing.last_written,
        )

    def _archive(self) -> archive.Archive:
        return archive.Archive(self.remote(), self.folder, self.secondary_remote(), self.keys)

    def _assess(self) -> Assessment:
        """List both remotes, without their archives."""
        first = Catalog(self.remote(), self.folder, keys=self.keys)
        copy = self.secondary_remote()
        listing = secondary.read(first, copy and Catalog(copy, self.folder, keys=self.keys))
        return assessment.assess(assessment.Stored(self.folder, listing), self._claimant)

    @functools.cached_property
    def keys(self) -> Keys:
        """The keys that sign this application's manifests, read once."""
        return self._node.peers.ensure_backup_keys(keeper_files.read_keys())

    @property
    def _claimant(self) -> Claimant:
        """This application's identity, which decides whether it may write to the folder."""
        committed = self._node.peers.generation()
        place = self._node.peers.identity
        if committed is None:
            return Claimant(*place)
        claimant = Claimant(*place, committed.token, generation=committed.number)
        # A recovery continues the data of the last restore.
        restored = committed if committed.source is Source.BACKUP else self._node.peers.restored()
        if restored is None or not isinstance(detail := restored.detail, RemoteBackup):
            return claimant
        return structs.replace(
            claimant, continues=detail.cluster, owner_wrote_at=detail.owner_wrote_at
        )

    @property
    def workdir(self) -> pathlib.Path:
        """The directory for temporary copies of the database, on the data disk."""
        return self._node.root.path / "backup"

    def _keeper_config(self) -> keeper_files.Config:
        node = self._node
        settings = self._node.settings
        committed = node.peers.generation()
        tls = node.admin_tls()
        claimant = self._claimant
        facts = dict(node.certificate_facts())
        dates = node.certificate_dates()
        scraped = operator_clients.scraper_certificates(node)
        return keeper_files.Config(
            unit=node.unit,
            member=node.member,
            endpoints=tuple(sorted(node.unit_endpoints())),
            local=node.local_url,
            ca=str(tls.ca),
            cert=str(tls.cert),
            key=str(tls.key),
            generation=committed.number if committed else 0,
            token=committed.token if committed else "",
            highest_revision=revision_bump.highest_known(committed),
            folder=self.folder,
            interval=settings.backup_interval if table.TASKS["backups"].allow(node.mode) else 0.0,
            retention=settings.backup_retention,
            workdir=str(self.workdir),
            units=sum(unit.alive for unit in node.peers.units()),
            is_leader=node.peers.is_leader(),
            certificates={name: end for name, (_, end) in dates.items()},
            certificates_from={name: begin for name, (begin, _) in dates.items()},
            ca_fingerprint=facts["client"].ca_fingerprint if "client" in facts else "",
            metrics_port=settings.metrics_port,
            tls_min_version=settings.tls_min_version,
            application=claimant.application,
            model=claimant.model,
            model_uuid=claimant.model_uuid,
            restored_from=claimant.continues,
            owner_wrote_at=claimant.owner_wrote_at,
            compact=settings.backup_compact,
            archive_interval=settings.archive_interval if settings.archive else 0.0,
            archive_retention=settings.archive_retention,
            unavailable_reason=self.refusal,
            local_snapshot_interval=settings.local_snapshot_interval,
            local_snapshot_cron=settings.local_snapshot_cron,
            cron=settings.backup_cron,
            takeover=node.takeover is not None,
            metrics_address=node.addresses.client_bind if scraped else "",
            export_fingerprint=node.peers.state().get(EXPORT_KEY, ""),
            export_sequence=int(node.peers.state().get(SEQUENCE_KEY, 0)),
        )


def _has_backup(remote: rclone.Remote, detail: RemoteBackup) -> bool:
    """Return whether a backup's manifest can be read from a remote now."""
    try:
        Catalog(remote, detail.folder).manifest(detail.id)
    except RemoteError as error:
        log.warning("Cannot read backup %s from %s: %s", detail.id, remote.location, error)
        return False
    return True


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
        raise operations.BackupError(
            f"backup {manifest.id} is from etcd {taken}, but {own} is installed. Nothing was "
            "changed. Before you restore it, "
            f"{versions.restore_instructions(installed, minor, empty=empty, awaited=awaited)}"
        )
