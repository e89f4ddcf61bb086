"""Backups of this application: where they go, and what an operator asks of them."""

from __future__ import annotations

import dataclasses
import functools
import logging
import time
from typing import TYPE_CHECKING

import errors
from backup import archiver_status, create, keeper_files, secondary, worker
from backup.admin import operations, restore_target
from backup.catalog import repository
from backup.catalog.repository import Catalog
from backup.catalog.write_access import Claimant
from backup.pitr import archive, auth_history
from backup.remote import rclone, selection
from backup.remote.error_map import RemoteError
from backup.restore import fetch, total_loss
from cluster.analysis import revision_bump
from cluster.model import versions
from etcd.server import service
from hook.backups import fencing
from hook.lifecycle import upgrade
from keeper import systemd_unit
from machine import files, processes
from relations import rclone_config

if TYPE_CHECKING:
    import pathlib

    import ops

    from backup.catalog.listing import Listing
    from backup.catalog.manifest import Manifest
    from backup.catalog.signing import Keys
    from backup.remote.selection import Choice
    from backup.remote.settings import Settings
    from cluster.model.generation import Detail
    from hook.context.unit import Node


log = logging.getLogger(__name__)

CHECKED = files.MEMORY / "remote-checked"
AUTH_KEY = "authentication"
"""Key in the application's state. Its value is `on` while authentication is enabled."""


@dataclasses.dataclass(frozen=True)
class Problem:
    """What keeps backups, or options, from being as they should be.

    Attributes:
        sentence: for `juju status`.
        waiting: another application's answer is awaited; nobody here can do anything.
        passing: it may be over at any time, and nothing tells of that.
        reason: its key in `cluster.reasons`.
    """

    sentence: str
    waiting: bool = False
    passing: bool = False
    reason: str = "backups"

    @classmethod
    def untold(cls, error: OSError) -> Problem:
        """The keeper's files cannot be written."""
        return cls(
            f"the keeper and etcd-admin were not told what changed ({error.strerror}): "
            "they go on with what they had, and are told once that is mended",
            passing=True,
        )


class Backups:
    """The backups of one application, as one unit sees them.

    Args:
        node: this unit.
        chosen: where they go.
        folder: the application's folder on the remote.
        copy: where copies of them go, None for nowhere.
    """

    def __init__(
        self,
        node: Node,
        chosen: Choice,
        folder: str,
        copy: Choice | None = None,
    ):
        self._node = node
        self._chosen = chosen
        self._copy = copy or selection.OFF
        self._folder = folder

    @classmethod
    def of(cls, charm: ops.CharmBase, node: Node, related: Choice) -> Backups:
        """Those of an application, by its configuration.

        Args:
            charm: the charm.
            node: this unit.
            related: what the `s3-credentials` relation says.
        """
        config, environment = rclone_config.read(charm.model, charm.config)
        settings = node.settings
        way = (config, settings.backup_bandwidth, environment, processes.proxies())
        chosen = selection.choose(related, settings.backup_remote, *way)
        second = selection.choose(selection.OFF, settings.backup_copy_remote, *way)
        copy = selection.choose_copy(chosen, second)
        model = charm.model
        folder = repository.folder(model.name, model.uuid, charm.app.name, settings.cluster_name)
        return cls(node, chosen, folder, copy)

    def ensure(self) -> Problem | None:
        """Tell the keeper of this unit what to do; answers what is wrong with the remote.

        A remote is tried by a write, a read back and a delete before it is used. Until that works,
        and while what is chosen cannot be read or used, the keeper goes on with the one before.
        """
        fencing.tell(self._node)
        self.record_auth()
        settings, problem = self._usable()
        unread = self._copy.state is selection.State.UNREAD
        systemd_unit.ensure(
            self._node.charm_dir,
            self._config(),
            settings,
            self._chosen.settings,
            self._keys,
            systemd_unit.copy_remote() if unread else self._copy.settings,
        )
        now = time.time()
        trouble = keeper_files.Status.read().trouble(now) or keeper_files.silence(now)
        trouble = trouble or archiver_status.Status.read().trouble(now) or self._copy.sentence
        return Problem(trouble, passing=unread) if problem is None and trouble else problem

    def record_auth(self) -> None:
        """On the leader, record in the peer relation whether authentication is enabled."""
        node = self._node
        keeper_files.AUTH_CHANGED.unlink(missing_ok=True)
        if not node.state.leads or node.state.members is None:
            return
        try:
            with node.client() as online:
                enabled = online.auth_enabled()
        except errors.EtcdError as error:  # the keeper triggers another hook if it matters
            log.info("cannot tell whether authentication is enabled: %s", error)
            return
        node.peers.set_state(AUTH_KEY, "on" if enabled else "")
        if enabled:
            files.ensure_dir(keeper_files.AUTH_RECORDED.parent)
            keeper_files.AUTH_RECORDED.touch()
        else:
            keeper_files.AUTH_RECORDED.unlink(missing_ok=True)

    def _usable(self) -> tuple[Settings | None, Problem | None]:
        """The remote that the keeper is to use, and why it is not the one that was chosen."""
        settings, state = self._chosen.settings, self._chosen.state
        if state is selection.State.OFF:
            return None, None
        if settings is None:
            before, sentence = systemd_unit.remote(), self._chosen.sentence
            if before and state is selection.State.WRONG:
                sentence += "; backups still go where they went before"
            waiting, unread = selection.State.WAITING, selection.State.UNREAD
            return before, Problem(sentence, waiting=state is waiting, passing=state is unread)
        try:
            if not self._was_checked(settings):
                rclone.Remote(settings).check()
                files.ensure_dir(CHECKED.parent)
                files.write(CHECKED, settings.fingerprint)
        except RemoteError as error:
            before = systemd_unit.remote()
            if before is None or before == settings:
                return before, Problem(f"Backups are not taken: {error}", passing=error.passing)
            sentence = f"Backups still go where they went before: {error}"
            return before, Problem(sentence, passing=error.passing)
        return settings, None

    def remote(self) -> rclone.Remote:
        """The remote that was chosen, also while the keeper still uses the one before.

        To list and to restore it has to be readable only; and who has just named another remote
        never restores or deletes what is on the former.

        Raises:
            operations.BackupError: there is none.
        """
        if self._chosen.settings is None:
            raise operations.BackupError(self._refusal)
        return rclone.Remote(self._chosen.settings)

    @property
    def _refusal(self) -> str:
        """Why nobody can ask of backups, "" where there is a remote."""
        return "" if self._chosen.settings else self._chosen.sentence or keeper_files.NO_REMOTE

    def copy(self) -> rclone.Remote | None:
        """The remote for copies, None where there is none."""
        return rclone.Remote(self._copy.settings) if self._copy.settings else None

    def holding(self, detail: Detail) -> tuple[rclone.Remote, rclone.Remote | None]:
        """The remote that a backup to restore comes from, and the other one where there are two.

        It is that of the copies where only that one has it: else the first says what is wrong.

        Raises:
            operations.BackupError: there is none.
        """
        first, copy = self.remote(), self.copy()
        if copy is not None and not _has(first, detail) and _has(copy, detail):
            return copy, first
        return first, copy

    def manual(self) -> operations.Operations:
        """What an operator may ask of them.

        Raises:
            operations.BackupError: there is no remote.
        """
        node, committed = self._node, self._node.peers.generation()
        return operations.Operations(
            remote=self.remote(),
            folder=self._folder,
            about=create.About(
                node.unit, committed.number, committed.token, revision_bump.high(committed)
            )
            if committed
            else None,
            workdir=self._workdir,
            retention=node.settings.backup_retention,
            keys=self._keys,
            claimant=self._claimant,
            compact=node.settings.backup_compact,
            archive_retention=node.settings.archive_retention,
            copy=self.copy(),
            cluster=worker.Cluster(tuple(node.endpoints()), node.local_url, node.tls_now()),
        )

    def chosen(self, wanted: str, cluster_name: str = "") -> tuple[Manifest, Detail]:
        """A backup to restore from, and what the generation record says of it.

        Args:
            wanted: id, part of one, `latest` or `proven`.
            cluster_name: another cluster's folder, "" for this application's.
        """
        listing = self._listing(cluster_name)
        manifest = operations.select(listing, wanted)
        _refuse_newer(manifest, service.version(), empty=upgrade.is_empty(self._node))
        # Clients of this application remember what its own backups know of.
        high = max(listing.high, self.high()) if cluster_name else listing.high
        return manifest, self._detail(listing, manifest, high, cluster_name)

    def moment(self, revision: int, named: str, cluster_name: str = "") -> tuple[Detail, str]:
        """What the generation record says of one moment, and what an operator is told of it.

        Args:
            revision: see `chosen.choose`.
            named: see `chosen.choose`.
            cluster_name: as for `chosen`.
        """
        found = restore_target.choose(self.manual(), revision, named, cluster_name)
        manifest, listing = found.way.base, found.found.listing
        _refuse_newer(manifest, service.version(), empty=upgrade.is_empty(self._node))
        high = max(listing.high, self.high()) if cluster_name else listing.high
        detail = dataclasses.replace(
            self._detail(listing, manifest, high, cluster_name),
            source="moment",
            revision=found.way.revision,
            segments=archive.digest(found.way.segments),
            authentic="yes" if found.authentic(self._keys) else "no",
        )
        if found.auth.enabled:
            carries = auth_history.with_authentication(detail.carries)
            detail = dataclasses.replace(detail, carries=carries)
        return detail, found.words

    def high(self) -> int:
        """The highest revision that the backups know of, 0 where they cannot be listed."""
        try:
            return self._listing().high
        except (operations.BackupError, RemoteError) as error:
            log.info("what revisions the backups know of cannot be seen: %s", error)
            return 0

    def origin(self) -> tuple[Detail | None, str]:
        """What a cluster without data is to be founded from, as the operator has it.

        Returns:
            What a record says of the newest proven backup, None for nothing; and one sentence on
            why an empty cluster may not be founded, "" when it may.
        """
        settings = self._node.settings
        if not settings.recover_total_loss and not settings.cluster_name:
            return None, ""
        continues = settings.recover_total_loss and settings.cluster_name
        if self._chosen.state is selection.State.OFF and not continues:
            return None, ""  # nothing says that anything was ever stored
        try:
            listing = self._listing()
            secondary.refuse_unseen(listing, self.remote(), self.copy())
        except (operations.BackupError, RemoteError) as error:
            return None, f"whether {self._folder} has backups cannot be seen: {error}"
        unread = self._copy.settings is not None and listing.copied is None
        if listing.unseen or (unread and not listing.manifests):
            why = listing.unseen or listing.problems[-1]
            return None, f"whether {self._folder} has backups cannot be seen: {why}"
        application = self._node.application
        # Where there was a cluster, no empty one takes its place.
        founds = self._node.peers.generation() is None
        if not listing.manifests and listing.unread:
            other = "; set another cluster-name for an empty cluster" if founds else ""
            return None, (
                f"whether {self._folder} has backups cannot be seen: the manifest of "
                f"{max(listing.unread)} cannot be read{other}"
            )
        if not listing.manifests:
            return None, ""
        if settings.recover_total_loss and listing.proven is not None:
            try:
                return self._keep_auth(listing, self._newest(listing, listing.proven)), ""
            except (RemoteError, errors.ArchiveError) as error:
                return None, (
                    f"what {self._folder} has last cannot be seen: {error}; to choose a backup, "
                    f"run `juju run {application}/leader restore backup-id=ID`"
                )
        proven = "none of them proven by this one, " if settings.recover_total_loss else ""
        other = ", or set another cluster-name for an empty cluster" if founds else ""
        return None, (
            f"the remote has {len(listing.manifests)} backups in {self._folder}, {proven}and they "
            f"are not used unasked: run `juju run {application}/leader restore backup-id=latest`"
            f"{other}"
        )

    def _newest(self, listing: Listing, proven: Manifest) -> Detail:
        """The newest proven backup, with all changes that this application archived since."""
        record = self._node.peers.restored() or self._node.peers.generation()
        if again := total_loss.restored(record, listing, proven, self._folder):
            return again
        detail = self._detail(listing, proven, listing.high)
        # It would fail again and again, and nobody may be there.
        told = (unit.failure for unit in self._node.peers.units() if unit.failure)
        unmade = any(fetch.UNMADE in failure.reason for failure in told)
        # Else somebody went back to an earlier moment since, and had a reason.
        if not unmade and listing.manifests[0].cluster_id == proven.cluster_id:
            recorded = archive.Archive(self.remote(), self._folder, self.copy(), self._keys)
            found = recorded.read(proven.cluster_id)
            detail = total_loss.with_changes(detail, found, self._keys)
        total_loss.refuse_older(listing, detail.revision)
        return detail

    def _keep_auth(self, listing: Listing, detail: Detail) -> Detail:
        """Return the source of an automatic recovery, which must not disable authentication."""
        peers = self._node.peers
        restored = peers.restored()
        recorded = archive.Archive(self.remote(), self._folder, self.copy(), self._keys)
        if peers.state().get(AUTH_KEY) or total_loss.auth_last_enabled(
            listing, recorded, restored.number if restored else 0
        ):
            return total_loss.with_authentication(detail)
        return detail

    def _detail(
        self,
        listing: Listing,
        manifest: Manifest,
        high: int,
        cluster_name: str = "",
    ) -> Detail:

        folder = operations.place(self._folder, cluster_name)
        return dataclasses.replace(
            fetch.to_detail(fetch.Stored.of(folder, manifest)),
            revision=manifest.revision,
            carries=manifest.carries,
            high=high,
            cluster=f"{manifest.cluster_id:x}",
            authentic="yes" if manifest.id in listing.authentic else "no",
        )

    def _listing(self, cluster_name: str = "") -> Listing:
        folder = operations.place(self._folder, cluster_name)
        first = Catalog(self.remote(), folder, keys=self._keys)
        copy = self.copy()
        return secondary.read(first, copy and Catalog(copy, folder, keys=self._keys))

    @functools.cached_property
    def _keys(self) -> Keys:
        """What this application seals manifests with, asked once for each hook."""
        return self._node.peers.ensure_backup_keys(keeper_files.keys())

    @property
    def _claimant(self) -> Claimant:
        """Who wants to write in the folder."""
        committed = self._node.peers.generation()
        place = self._node.peers.place
        if committed is None:
            return Claimant(*place)
        return Claimant(*place, committed.token, committed.detail.cluster)

    @property
    def _workdir(self) -> pathlib.Path:
        return self._node.root.path / "backup"

    def _config(self) -> keeper_files.Config:
        node, settings = self._node, self._node.settings
        committed = node.peers.generation()
        tls, claimant = node.tls(), self._claimant
        facts, dates = dict(node.certificate_facts()), node.certificate_dates()
        return keeper_files.Config(
            unit=node.unit,
            member=node.member,
            endpoints=tuple(sorted(node.endpoints())),
            local=node.local_url,
            ca=str(tls.ca),
            cert=str(tls.cert),
            key=str(tls.key),
            generation=committed.number if committed else 0,
            token=committed.token if committed else "",
            high=revision_bump.high(committed),
            folder=self._folder,
            interval=settings.backup_interval,
            retention=settings.backup_retention,
            workdir=str(self._workdir),
            units=sum(unit.alive for unit in node.peers.units()),
            leads=node.state.leads,
            certificates={name: end for name, (_, end) in dates.items()},
            certificates_from={name: begin for name, (begin, _) in dates.items()},
            believed=facts["client"].ca_fingerprint if "client" in facts else "",
            metrics_port=settings.metrics_port,
            tls_min_version=settings.tls_min_version,
            application=claimant.application,
            model=claimant.model,
            model_uuid=claimant.model_uuid,
            continues=claimant.continues,
            compact=settings.backup_compact,
            archive_interval=settings.archive_interval if settings.archive else 0.0,
            archive_retention=settings.archive_retention,
            refusal=self._refusal,
            cron=settings.backup_cron,
        )

    @staticmethod
    def _was_checked(settings: Settings) -> bool:
        try:
            return CHECKED.read_text() == settings.fingerprint
        except OSError:
            return False


def _has(remote: rclone.Remote, detail: Detail) -> bool:
    """Whether a backup can be had from a remote now."""
    try:
        Catalog(remote, detail.folder).manifest(detail.id)
    except RemoteError as error:
        log.warning("%s cannot be had from %s: %s", detail.id, remote.words, error)
        return False
    return True


def _refuse_newer(
    manifest: Manifest, installed: tuple[int, int, int], *, empty: bool = False
) -> None:
    """Refuse a backup whose etcd is of a newer minor version than the installed one.

    Args:
        manifest: of the backup.
        installed: the version here.
        empty: no unit has data, see `versions.road_to_restore`.

    Raises:
        operations.BackupError: it is; the running cluster is as it was.
    """
    taken = manifest.storage_version or manifest.etcd_version
    minor = versions.minor_of(taken)
    if not manifest.storage_version:  # the store of a later etcd beside members of 3.5 has none
        minor = min(minor, (3, 5))
    if minor > installed[:2]:
        own = versions.dotted(installed)
        raise operations.BackupError(
            f"{manifest.id} is of etcd {taken}, and {own} is installed: nothing was changed; "
            f"before you restore it, {versions.road_to_restore(installed, minor, empty=empty)}"
        )
