"""Gets a running cluster's last writes to the remote before `restore time=latest` replaces it.

Clients may keep writing, so the goal is the revision that the cluster had when the action began.
Later writes are archived after the restore (`hook.backups.last_writes`).
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import errors
from backup.pitr import auth_history, choice
from backup.remote.error_map import RemoteError
from cluster.access.model import CHARM_PREFIX
from etcd.admin import upload_request
from etcd.changelog import auth
from machine.waiting import wait_until

if TYPE_CHECKING:
    from backup.admin.operations import Operations
    from backup.admin.restore_target import RestoreTarget
    from hook.backups.manager import Backups

log = logging.getLogger(__name__)

UPLOAD_WAIT = 20.0
"""Seconds that a restore waits for the archive, before it takes a backup instead."""
_RELIST = 2.0  # seconds between two listings meanwhile


def find_obstacle(backups: Backups) -> str:
    """Return why the cluster's last writes are not saved without being asked, or ""."""
    if backups.is_off:
        return "there is no remote for backups"
    if not backups.node.settings.backup_interval:
        return "scheduled backups are off"
    return ""


def lacks_users(backups: Backups, target: RestoreTarget) -> bool:
    """Return whether the running cluster's users or roles have changed since a target's backup.

    Such a change has no revision, and only a new backup can save it.
    """
    if not target.running_revision:
        return False
    try:
        with backups.build_operations().cluster.client() as client:
            return auth.differs(client, auth_history.state_of(target.plan.base))
    except errors.EtcdError as error:
        log.info("Cannot compare the users with the backup's: %s", error)
        return False


def await_archive(backups: Backups, target: RestoreTarget) -> bool:
    """Have the archiver upload now. Return whether the remote reached the cluster's revision."""
    if not backups.archives or target.unusable:
        return False
    operations = backups.build_operations()
    wanted = target.running_revision
    try:
        with operations.cluster.client() as client:
            upload_request.send(client)
        return wait_until(lambda: _find_reach(operations) >= wanted, UPLOAD_WAIT, _RELIST)
    except (errors.EtcdError, RemoteError) as error:
        log.info("Cannot wait for the archive: %s", error)
        return False


def back_up(backups: Backups) -> str:
    """Take a backup that is compared with the members. Return why that failed, or ""."""
    operations = backups.build_operations()
    try:
        with operations.cluster.client() as client:
            if client.count() <= client.count(prefix=CHARM_PREFIX):
                return "the cluster has no keys"  # The operator must want earlier data.
        operations.create(log.info, compare_now=True)
    except (errors.BackupError, errors.EtcdError, RemoteError) as error:
        return str(error)
    return ""


def _find_reach(operations: Operations) -> int:
    plan = choice.find(operations.assess(with_archive=True).points, choice.Newest())
    return plan.revision if plan else 0
