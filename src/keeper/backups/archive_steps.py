"""Performs the scheduler's steps for the archive: runs the archiver, checks and prunes."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from msgspec import structs

from backup import archiver_status
from backup.pitr import journal
from backup.remote.error_map import RemoteError
from etcd.changelog import auth
from keeper.archiver.start import Base
from keeper.backups.archive_watch import ArchiveWatch
from keeper.backups.archiver_supervisor import ArchiverSupervisor
from keeper.backups.policy import ArchiveSummary
from keeper.backups.retention import ArchivePruner

if TYPE_CHECKING:
    import pathlib

    from backup.remote import rclone
    from etcd.client.api import Client
    from keeper.backups.policy import BackupView, CheckArchive, Supervise
    from keeper.backups.timing import Timekeeper
    from keeper.host import KeeperHost

log = logging.getLogger("etcd-keeper")


class ArchiveSteps:
    """Holds all that this unit knows of the archive.

    Attributes:
        summary: the result of the last pruning.
    """

    def __init__(self, status: pathlib.Path, timekeeper: Timekeeper, host: KeeperHost) -> None:
        """Create the steps. The archiver's files are next to the keeper's `status` file."""
        uploads = journal.FILE.beside(status).path
        self.archiver = ArchiverSupervisor(archiver_status.FILE.beside(status).path, host)
        self.watch = ArchiveWatch(uploads)
        self.summary = ArchiveSummary()
        self._pruner = ArchivePruner(uploads, host)
        self._timekeeper = timekeeper

    def leave_folder(self) -> None:
        """Forget the archive, because the remote or the cluster has changed."""
        self.summary = ArchiveSummary()
        self._forget_check()

    def supervise(self, step: Supervise, view: BackupView, client: Client) -> None:
        """Start or stop the archiver, and upload what an earlier one has left."""
        assert view.folder  # noqa: S101
        config = view.config
        base = None
        if step.archives and view.folder.newest:
            base = Base.from_manifest(view.folder.newest)
        elif step.archives and config.backups.archive_interval:
            base = Base.before_first_backup(
                view.poll.revision, view.now, auth.read_current(client)
            )
        if self.archiver.ensure(config, base):
            self._timekeeper.set(pruned_at=0.0)  # What the archive needs is unknown or outdated.
        if base is None or not config.backups.archive_interval:  # Another unit may prune now.
            self._forget_check()
        self.watch.follow(config, view.folder)
        if step.uploads:
            self.archiver.upload_leftovers(config.storage)
        else:
            self.archiver.clear_status()

    def check(self, step: CheckArchive, view: BackupView, remote: rclone.Remote) -> int:
        """Check for a hole, and return the number of segments that have vanished."""
        assert view.folder and view.archiver  # noqa: S101
        self._timekeeper.set(probed_at=view.now)
        is_running = view.archiver.cluster_id == view.poll.cluster_id
        uploaded = view.archiver.stored if is_running else 0
        try:
            if step.probe and self.watch.probe(view.config, remote):
                return 0
            self._timekeeper.set(checked_at=view.now)
            return self.watch.check(
                view.config, view.folder, remote, uploaded, view.now, thorough=step.thorough
            )
        except (RemoteError, OSError) as error:  # A broken archive must not stop the backups.
            log.warning("Cannot check the archive: %s", error)
            return 0

    def prune(self, view: BackupView, remote: rclone.Remote) -> None:
        """Delete the expired segments. Raise `RemoteError` if that fails."""
        assert view.folder  # noqa: S101
        self._timekeeper.set(pruned_at=view.now)
        self.summary = structs.replace(self.summary, outdated=True)
        self.summary = self._pruner.prune(view.config.storage, view.folder, remote)

    def prune_again(self) -> None:
        """Have the archive listed for pruning, because it has lost objects."""
        self._pruner.forget_listing()
        self.summary = structs.replace(self.summary, restorable_since=0.0)
        self._timekeeper.set(pruned_at=0.0)

    def _forget_check(self) -> None:
        self.watch.forget()
        self._timekeeper.set(checked_at=0.0)
