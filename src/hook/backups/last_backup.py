"""Takes the last backup of a cluster whose units are all being removed.

A backup needs quorum. So the units take turns under a lock, and each keeps its etcd running until
it has had its turn. The first unit stores the backup. The others usually find nothing new.
"""

from __future__ import annotations

import contextlib
import logging
from typing import TYPE_CHECKING

from msgspec import structs

import errors
from backup import keeper_files
from backup.admin.operations import Operations
from backup.remote import rclone
from errors import BackupError
from etcd.admin import lease_locks
from keeper.backups import changes
from machine import disks, waiting

if TYPE_CHECKING:
    from backup.catalog.manifest import Manifest
    from etcd.client.api import Client
    from hook.backups.manager import Backups

log = logging.getLogger(__name__)


def take(backups: Backups, seconds: float, *, verify: bool) -> None:
    """Take the last backup of an application. See `LastBackup.run`."""
    try:
        operations = backups.build_operations()
        # Juju may have broken the relation that provides the remote before this hook.
        if operations.remote is None and (previous := keeper_files.REMOTE.read()):
            operations = structs.replace(operations, remote=rclone.Remote(previous))
        operations.require_remote()
        if backups.only_reads():
            raise BackupError("this application only reads the remote")
    except (errors.Error, OSError) as error:
        log.warning("This unit takes no last backup: %s", error)
    else:
        LastBackup(operations).run(seconds, verify=verify)


class LastBackup:
    """One unit's attempt to get every change into a backup."""

    def __init__(self, operations: Operations) -> None:
        self._operations = operations
        self._newest: Manifest | None = None  # the newest backup that is known to exist
        self._is_current = False  # `_newest` was taken or found up to date in this attempt

    def run(self, seconds: float, *, verify: bool = False) -> None:
        """Take a backup if anything has changed, and log the outcome. No failure is raised.

        Args:
            seconds: the time limit, which includes the wait for other units.
            verify: also verify the backup, because an automatic recovery prefers verified ones.
        """
        problem = ""
        with self._operations.cluster.client() as client:
            try:
                with waiting.time_limit(seconds):
                    self._back_up(client, seconds, verify)
            except waiting.TimeLimitReached:
                problem = f"the time limit of {seconds:.0f} s was reached"
            except (errors.Error, OSError) as error:
                problem = disks.explain(error)
            self._log_outcome(client, problem)

    def _back_up(self, client: Client, seconds: float, verify: bool) -> None:
        operations = self._operations
        with contextlib.ExitStack() as stack:
            try:
                # etcd grants no lock during an alarm. Each unit then takes a backup of its own.
                stack.enter_context(lease_locks.acquire(client, lease_locks.LAST_BACKUP, seconds))
            except errors.EtcdError:  # Other units may have stored the backup, and stopped.
                self._find_newest()
                raise
            newest = self._find_newest()
            local = operations.cluster.local
            # The age of the backup does not matter here, so it is judged as if it were new.
            if newest is None or not changes.is_up_to_date(client, local, newest, 0.0, 0.0):
                newest = self._newest = operations.create(log.info)
                log.info("Stored the last backup, %s", newest.id)
            self._is_current = True
            if verify and newest.verified_at is None:
                operations.verify(newest.id)

    def _find_newest(self) -> Manifest | None:
        with contextlib.suppress(BackupError):  # There is none.
            _, self._newest = self._operations.find("latest")
        return self._newest

    def _log_outcome(self, client: Client, problem: str) -> None:
        """Log what the newest backup lacks. Clients may have written since it was taken."""
        newest = self._newest
        missing = self._count_missing(client)
        if problem and self._is_current:
            log.warning("The last backup could not be verified: %s", problem)
        elif problem:
            level = logging.INFO if missing == 0 else logging.WARNING
            log.log(level, "This unit took no last backup: %s", problem)
        if newest is None or missing is None:
            return
        if missing:
            log.warning("Backup %s lacks this member's last %d revisions", newest.id, missing)
        else:
            log.info("Backup %s has every revision of this member", newest.id)

    def _count_missing(self, client: Client) -> int | None:
        """Return how many revisions of this member the newest backup lacks, or None if unknown."""
        local = self._operations.cluster.local
        with contextlib.suppress(errors.EtcdError):
            if self._newest and self._newest.cluster_id == client.status(local).cluster_id:
                return max(client.applied_revision(local) - self._newest.revision, 0)
        return None
