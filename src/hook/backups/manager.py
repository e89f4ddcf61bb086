"""Chooses the application's remotes and folder, and configures the keeper's backups."""

from __future__ import annotations

import contextlib
import functools
import logging
import time
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

import errors
from backup import keeper_files
from backup.catalog import listing, repository
from backup.catalog.owner import RetentionOptions
from backup.catalog.repository import Catalog
from backup.catalog.write_access import Claimant
from backup.continuity.missing import FolderMemory
from backup.local.catalog import LocalCatalog
from backup.remote import encryption, rclone, selection
from backup.remote.error_map import Kind, RemoteError
from backup.remote.selection import Choice
from backup.stores import STORES, StoreAccess
from cluster.analysis import revision_bump
from cluster.model.generation import RemoteBackup, Source
from cluster.model.mode import Role
from cluster.modes import table
from hook.backups import related_remote, remotes
from hook.certificates import operator_clients
from keeper import reporting, systemd_unit
from relations.peer.schema import PeerError

if TYPE_CHECKING:
    import pathlib

    import ops

    from backup.admin.operations import Operations
    from backup.catalog.signing import Keys
    from backup.remote.settings import RemoteSettings
    from hook.context.unit import Node, ObservedNode

log = logging.getLogger(__name__)

AUTH_KEY = "authentication"
"""Key in the application's state. Its value is `on` while authentication is enabled."""
EXPORT_KEY = "standby-export"
"""Key in the application's state for `keeper_files.Exported.export_fingerprint`."""
SEQUENCE_KEY = "standby-sequence"
"""Key in the application's state for `keeper_files.Exported.export_sequence`."""
FOLDER_KEY = "backup-folder"
"""Key in the application's state for the `FolderMemory.name` of the folder that has backups."""
_SNAPSHOTS_KEY = "local-snapshots"  # in a unit's `extras`


class BackupProblem(msgspec.Struct, frozen=True):
    """A problem with the backups or the options, for the unit status.

    Attributes:
        waiting: another application has yet to respond, so the operator has nothing to fix.
        transient: the problem can clear at any time, without a Juju event.
        reason: the public reason key.
        delays_start: the problem is why the unit has no cluster yet.
    """

    message: str
    waiting: bool = False
    transient: bool = False
    reason: str = "backups"
    delays_start: bool = False

    @classmethod
    def from_write_error(cls, error: OSError) -> BackupProblem:
        """Return the problem that the keeper's files cannot be written."""
        return cls(
            f"Cannot update the configuration of etcd-keeper and etcd-admin: {error.strerror}. "
            "They keep their previous configuration. The charm will retry",
            transient=True,
        )


def record_auth(node: ObservedNode) -> None:
    """On the leader, record in the peer relation whether authentication is enabled."""
    if not node.peers.is_leader() or node.members is None:
        return
    try:
        with node.client() as online:
            enabled = online.auth_enabled()
    except errors.EtcdError as error:  # the keeper triggers another hook if it matters
        log.debug("Cannot determine whether authentication is enabled: %s", error)
        return
    node.peers.set_state(AUTH_KEY, "on" if enabled else "")
    keeper_files.update(keeper_files.INPUTS, auth_recorded=enabled)


class Backups:
    """The application's backups, as seen from this unit.

    A remote, its credentials, its passphrases and the folder form one group of options. While any
    of them is refused, all stay as the keeper last used them.

    Args:
        chosen: the primary remote, as the operator has configured it.
        folder: the application's folder on that remote.
        copy: the secondary remote, if there is one.
        store: opens the remotes.
    """

    def __init__(
        self,
        node: Node,
        chosen: Choice,
        folder: str,
        copy: Choice | None = None,
        store: StoreAccess = STORES,
    ):
        self._store = store
        self.node = node
        self._chosen = chosen
        self._copy = copy or selection.OFF
        self._folder = folder

    @classmethod
    def from_charm(cls, charm: ops.CharmBase, node: Node, related: Choice) -> Backups:
        """Build a `Backups` from the charm's options and the S3 relation's remote, `related`."""
        model = charm.model
        chosen, copy = remotes.choose(model, node, related)
        name = node.settings.cluster_name
        folder = repository.folder(model.name, model.uuid, charm.app.name, name)
        return cls(node, chosen, folder, copy)

    def configure_keeper(self) -> list[BackupProblem]:
        """Write the keeper's configuration, and return every problem with the backups.

        A new remote must pass a write, read and delete test before it is used, and its passphrases
        must fit the folder. The keeper continues with the previous remote until then, and while
        the new settings are invalid or unreadable.
        """
        self.node.root.reclaim_ownership()  # See `keeper.disk_watch`.
        publish_snapshots(self.node)
        scrapers = b"".join(operator_clients.scraper_certificates(self.node).values())
        settings, problem = self._choose_keeper_remote()
        awaits = settings is None and not self.is_off
        keeper_files.update(keeper_files.INPUTS, scrapers=scrapers.decode(), awaits_remote=awaits)
        is_previous = problem is not None and settings is not None
        folder = self._read_previous_folder() if is_previous else self._folder
        if settings:
            self._share_folder_memory(settings, folder)
        self._track_related_remote(settings)
        systemd_unit.ensure(
            self.node.charm_dir,
            self._keeper_config(folder),
            settings,
            self._settings if self.folder == folder else settings,
            self.keys,
            selection.match_encryption(settings, self._copy_settings),
        )
        failure = reporting.backup_problem(time.time())
        if problem and settings and settings != self._chosen.settings:
            outcome = self._describe_previous(settings, is_failing=bool(failure))
            problem = structs.replace(problem, message=f"{problem.message}. {outcome}")
        copy_message = self._copy.message
        if copy_message and self._copy_settings:
            cause = copy_message.removeprefix(selection.NOT_COPIED)
            copy_message = f"Copies still go to the previous remote: {cause}"
        found = (
            problem,
            BackupProblem(failure),
            BackupProblem(
                copy_message, transient=self._copy.state is selection.RemoteState.UNREADABLE
            ),
            BackupProblem(reporting.task_problem(), reason="keeper"),
        )
        return [each for each in found if each and each.message]

    def _describe_previous(self, previous: RemoteSettings, *, is_failing: bool) -> str:
        if is_failing:
            return "The previous remote fails too"
        lacks_encryption = self.node.options.get(encryption.OPTION) and not previous.is_encrypted
        if previous.key and _differs_only_in_passphrase(previous, self._chosen.settings):
            return "Backups still use the previous passphrase"
        how = ", in clear text" if lacks_encryption else ""
        return f"Backups still go to the previous remote{how}"

    @property
    def _previous(self) -> RemoteSettings | None:
        """The keeper's remote, if commands must use it in place of the configured one.

        Commands use a new remote that failed its test only if they can read backups there, as with
        a key that allows only a restore.
        """
        is_usable = self._chosen.settings and not self._is_useless
        return None if self.is_off or is_usable else keeper_files.SECRETS.read().remote

    @property
    def _is_useless(self) -> bool:
        """Whether the configured remote has failed its test, and commands must not use it."""
        settings = self._chosen.settings
        return bool(settings and self._name(settings) == keeper_files.INPUTS.read().useless_remote)

    def _name(self, settings: RemoteSettings) -> str:
        return f"{settings.fingerprint} {self._folder}"

    @property
    def _settings(self) -> RemoteSettings | None:
        """The primary remote for commands."""
        return self._previous or (None if self._is_useless else self._chosen.settings)

    @property
    def folder(self) -> str:
        """The application's folder on the remote that commands use."""
        return self._read_previous_folder() if self._previous else self._folder

    def _read_previous_folder(self) -> str:
        config = keeper_files.read_config()
        return config.storage.folder if config else self._folder

    @property
    def _copy_settings(self) -> RemoteSettings | None:
        """The secondary remote in force: the previous one, while the configured one is refused."""
        if self._copy.settings or self._copy == selection.OFF:
            return self._copy.settings
        copy, primary = keeper_files.SECRETS.read().copy, self._settings
        is_distinct = copy and primary and copy.path != primary.path
        return selection.match_encryption(primary, copy) if is_distinct else None

    def _track_related_remote(self, settings: RemoteSettings | None) -> None:
        """Remember the keeper's remote, `settings`, if it is the relation's."""
        if self.node.settings.backup_remote:
            related_remote.FILE.remove()
        elif settings is None:
            related_remote.record_removal()
        elif settings == self._chosen.settings:
            related_remote.FILE.write(related_remote.Target(settings, self.archives))

    def _share_folder_memory(self, settings: RemoteSettings, folder: str) -> None:
        """Let a new unit know that the folder has backups, in case it lacks the share's mount."""
        peers = self.node.peers
        memory = FolderMemory(keeper_files.FOLDERS, settings, folder)
        if peers.state().get(FOLDER_KEY) == memory.name:
            memory.expect()
        elif memory.is_expected and peers.is_leader():
            peers.set_state(FOLDER_KEY, memory.name)

    def _choose_keeper_remote(self) -> tuple[RemoteSettings | None, BackupProblem | None]:
        """Return the remote for the keeper and, if that is not the configured one, the reason."""
        settings = self._chosen.settings
        state = self._chosen.state
        if state is selection.RemoteState.OFF:
            return None, None
        before = keeper_files.SECRETS.read().remote
        if settings is None:
            return before, BackupProblem(
                self._chosen.message,
                waiting=state is selection.RemoteState.WAITING,
                transient=state is selection.RemoteState.UNREADABLE,
            )
        remote = self._store.connect(settings)
        catalog = Catalog(remote, self._folder)
        is_slip = False
        try:
            checked = keeper_files.INPUTS.read().checked_remote
            if checked != settings.fingerprint and not self._only_reads(catalog):
                catalog.check_passphrases(before.passphrases.keys if before else [])
                in_use = before.key if before and before.fingerprint == checked else ""
                if is_slip := self._is_new_slip(remote, in_use):
                    raise RemoteError(Kind.CONFIG, _describe_slip(settings))
                remote.check()
                keeper_files.update(keeper_files.INPUTS, checked_remote=settings.fingerprint)
        except RemoteError as error:
            is_new = before not in (None, settings)
            is_useless = is_slip or (is_new and (error.transient or catalog.read_owner() is None))
            name = self._name(settings) if is_useless else ""
            keeper_files.update(keeper_files.INPUTS, useless_remote=name)
            changed = "passphrase" if _differs_only_in_passphrase(before, settings) else "remote"
            subject = f"The new {changed} failed" if is_new else "Backups are not running"
            return before, BackupProblem(f"{subject}: {error}", transient=error.transient)
        keeper_files.update(keeper_files.INPUTS, useless_remote="")
        return settings, None

    def _is_new_slip(self, remote: rclone.Remote, in_use: str) -> bool:
        """Return whether the passphrase looks like a mistake, and encrypts no backups yet.

        `in_use` is the key with which the keeper has written so far.
        """
        key = remote.settings.key
        if key in ("", in_use) or not remote.settings.passphrases.slip:
            return False
        folders = filter(None, (self._folder, self.node.peers.role_record().primary))
        listed = (remote.child(f"{each}/{listing.SNAPSHOTS}").partly().list() for each in folders)
        return not any(entry.key == key for entries in listed for entry in entries)

    def _only_reads(self, catalog: Catalog) -> bool:
        """Return whether this application takes no backups, and uses another one's folder.

        That is a dry run of a recovery, which must not write to the remote, not even as a test.
        A standby never writes either, nor does a drill.
        """
        node = self.node
        if node.mode.role in (Role.STANDBY, Role.DRILL):
            return True
        if node.settings.backup_interval or not node.settings.cluster_name:
            return False
        owner = catalog.read_owner()
        return owner is not None and not self.claimant.has_name_of(owner)

    def remote(self) -> rclone.Remote:
        """Return the primary remote for commands. See `_previous`.

        Raises:
            BackupError: no usable remote is configured, and none was before.
        """
        if (settings := self._settings) is None:
            raise errors.BackupError(self.refusal)
        return self._store.connect(settings)

    @property
    def is_off(self) -> bool:
        """Whether the operator has configured no remote, not even an invalid one."""
        return self._chosen.state is selection.RemoteState.OFF

    @property
    def archives(self) -> bool:
        """Whether the archive runs. It needs a remote and scheduled backups."""
        return self.node.settings.archives and not self.is_off

    @property
    def refusal(self) -> str:
        """Why there is no usable remote, or "" if there is one."""
        if self._settings:
            return ""
        if refused := self._chosen.settings:  # Only a slip refuses a remote with no previous one.
            return _describe_slip(refused)
        return self._chosen.message or keeper_files.NO_REMOTE

    def secondary_remote(self) -> rclone.Remote | None:
        """Return the secondary remote, or None if there is none."""
        return self._store.connect(settings) if (settings := self._copy_settings) else None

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

    def build_operations(self) -> Operations:
        """Return the operator's commands on these backups."""
        # Everyday hooks do not load the code that takes, verifies and restores backups.
        from backup import create, worker
        from backup.admin import operations

        node = self.node
        committed = self.node.peers.generation()
        return operations.Operations(
            remote=None if self.refusal else self.remote(),
            unavailable_reason=self.refusal,
            local=build_local_catalog(node),
            folder=self.folder,
            about=create.Origin(node.unit, node.root.path, revision_bump.highest_known(committed))
            if committed
            else None,
            workdir=self.workdir,
            keys=self.keys,
            claimant=self.claimant,
            compact=node.settings.backup_compact,
            archives=self.archives,
            copy=self.secondary_remote(),
            cluster=worker.Cluster(
                node.unit_endpoints() or node.endpoints(), node.local_url, node.current_admin_tls()
            ),
        )

    @functools.cached_property
    def keys(self) -> Keys:
        """The keys that sign this application's manifests, read once."""
        return self.node.peers.ensure_backup_keys(keeper_files.SECRETS.read().keys)

    @property
    def claimant(self) -> Claimant:
        """This application's identity, which decides whether it may write to the folder."""
        committed = self.node.peers.generation()
        settings = self.node.settings
        options = RetentionOptions(settings.backup_retention, settings.archive_retention)
        claimant = Claimant(
            *self.node.peers.identity,
            retention=options if settings.prunes else None,
            backups_off=not settings.backup_interval,
        )
        if committed is None:
            return claimant
        claimant = structs.replace(claimant, token=committed.token, generation=committed.number)
        # A recovery continues the data of the last restore.
        restored = committed if committed.source is Source.BACKUP else self.node.peers.restored()
        if restored is None or not isinstance(detail := restored.detail, RemoteBackup):
            return claimant
        return structs.replace(
            claimant, continues=detail.cluster, owner_wrote_at=detail.owner_wrote_at
        )

    @property
    def workdir(self) -> pathlib.Path:
        """The directory for temporary copies of the database, on the data disk."""
        return self.node.root.path / "backup"

    def _keeper_config(self, folder: str) -> keeper_files.Config:
        node = self.node
        settings = node.settings
        committed = node.peers.generation()
        claimant = self.claimant
        state = node.peers.state()
        return keeper_files.Config(
            keeper_files.UnitIdentity(
                unit=node.unit,
                member=node.member,
                application=claimant.application,
                model=claimant.model,
                model_uuid=claimant.model_uuid,
                units=sum(unit.alive for unit in node.peers.units()),
                is_leader=node.peers.is_leader(),
            ),
            keeper_files.Lineage(
                generation=claimant.generation,
                token=claimant.token,
                highest_revision=revision_bump.highest_known(committed),
                restored_from=claimant.continues,
                owner_wrote_at=claimant.owner_wrote_at,
                takeover=node.takeover is not None,
            ),
            _describe_connection(node),
            keeper_files.Storage(folder, unavailable_reason=self.refusal),
            _select_backup_options(node, archives=self.archives),
            keeper_files.SnapshotOptions(
                local_snapshot_interval=settings.local_snapshot_interval,
                local_snapshot_cron=settings.local_snapshot_cron,
                keeps_local_snapshots=not settings.prunes_local_snapshots,
            ),
            keeper_files.Workspace(str(self.workdir)),
            _describe_monitoring(node),
            keeper_files.Exported(state.get(EXPORT_KEY, ""), int(state.get(SEQUENCE_KEY, 0))),
        )


def _describe_connection(node: Node) -> keeper_files.MemberConnection:
    tls = node.admin_tls()
    facts = dict(node.certificate_facts())
    return keeper_files.MemberConnection(
        endpoints=tuple(sorted(node.unit_endpoints())),
        local=node.local_url,
        ca=str(tls.ca),
        cert=str(tls.cert),
        key=str(tls.key),
        ca_fingerprint=facts["client"].ca_fingerprint if "client" in facts else "",
    )


def _select_backup_options(node: Node, *, archives: bool) -> keeper_files.BackupOptions:
    settings = node.settings
    return keeper_files.BackupOptions(
        interval=settings.backup_interval if table.TASKS["backups"].allow(node.mode) else 0.0,
        retention=settings.retention_in_force,
        cron=settings.backup_cron,
        compact=settings.backup_compact,
        archive_interval=settings.archive_interval if archives else 0.0,
        archive_retention=settings.archive_retention_in_force,
        keeps_backups=not settings.prunes,
    )


def _describe_monitoring(node: Node) -> keeper_files.Monitoring:
    dates = node.certificate_dates()
    scraped = operator_clients.scraper_certificates(node)
    return keeper_files.Monitoring(
        metrics_port=node.settings.metrics_port,
        metrics_address=node.addresses.client_bind if scraped else "",
        tls_min_version=node.settings.tls_min_version,
        certificates={name: end for name, (_, end) in dates.items()},
        certificates_from={name: begin for name, (begin, _) in dates.items()},
    )


def _differs_only_in_passphrase(old: RemoteSettings | None, new: RemoteSettings | None) -> bool:
    return bool(old and new and structs.replace(old, passphrases=new.passphrases) == new)


def _describe_slip(settings: RemoteSettings) -> str:
    return (
        f"the passphrase in {encryption.OPTION} is {settings.passphrases.slip}, which is easy to "
        "guess. Give the secret the content of your file, with passphrase#file=FILE"
    )


def _has_backup(remote: rclone.Remote, detail: RemoteBackup) -> bool:
    """Return whether a backup's manifest can be read from a remote now."""
    try:
        Catalog(remote, detail.folder).manifest(detail.id)
    except RemoteError as error:
        log.warning("Cannot read backup %s from %s: %s", detail.id, remote.location, error)
        return False
    return True


def publish_snapshots(node: Node) -> None:
    """Publish this unit's snapshots. The keeper triggers a hook when they change."""
    node.peers.set_extra(_SNAPSHOTS_KEY, LocalCatalog(node.unit, node.root.path).to_json())


def build_local_catalog(node: Node) -> LocalCatalog:
    """Return the snapshots of this unit, and of the other units that are not being removed."""
    others: dict[str, str] = {}
    for unit in node.peers.units():
        if unit.alive and unit.peer_url and unit.name != node.unit:
            with contextlib.suppress(PeerError):  # That unit reports its malformed databag.
                others[unit.name] = node.peers.extras(unit.name).get(_SNAPSHOTS_KEY, "")
    return LocalCatalog(node.unit, node.root.path, others)
