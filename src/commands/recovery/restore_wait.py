"""Wait for the outcome of a restore, for `etcd-admin restore --wait`.

On every reconcile, the charm writes the state of the current cluster and of any restore to the
file of `AdminConfig`. This module polls that file instead of running hooks, because hooks would
compete with the restore for Juju's machine lock.
"""

from __future__ import annotations

import errors
from etcd.server import service
from hook.lifecycle.admin_command import AdminConfig, RestoreProgress
from machine.waiting import wait_until

_POLL = 1.0  # seconds


class NotRestoredError(errors.Error):
    """The restore was cancelled, rolled back or replaced."""


class WaitTimeoutError(errors.Error):
    """The restore has no outcome yet. It continues."""


def is_confirmed(progress: RestoreProgress, number: int) -> bool:
    """Return whether a restore is confirmed as healthy, or False while it is in progress.

    `number` is the number of the generation (the new cluster) that the restore creates.

    Raises:
        NotRestoredError: the restore was cancelled, rolled back or replaced by a later one.
    """
    if progress.committed == number and not progress.rolled_back:
        return progress.confirmed
    if progress.committed < number and progress.proposed == number:
        return False
    reason = progress.reason or "see juju status"
    if progress.committed <= number:
        raise NotRestoredError(f"the restore was cancelled, and nothing was changed: {reason}")
    if progress.committed == number + 1 and progress.rolled_back:
        raise NotRestoredError(f"the restore was rolled back to the previous data: {reason}")
    raise NotRestoredError(
        f"a later restore or recovery (generation {progress.committed}) has replaced the restored "
        "data. See juju status"
    )


def wait(number: int, timeout: float) -> None:
    """Wait until a restore is confirmed as healthy and this unit's etcd accepts clients.

    `number` is the number of the generation (the new cluster) that the restore creates.

    Raises:
        NotRestoredError: the restore failed.
        WaitTimeoutError: `timeout` seconds have passed.
    """

    def is_finished() -> bool:
        return is_confirmed(AdminConfig.read().progress, number) and not service.blocks_clients()

    if not wait_until(is_finished, timeout, _POLL):
        raise WaitTimeoutError(
            f"the restore is not finished after {timeout:.0f} s. It continues: see juju status"
        )
