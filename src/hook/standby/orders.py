"""Reads and writes promotion orders in a hook. `cluster.modes.promotion` has the protocol."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

import background
import errors
from backup import keeper_files
from backup.remote.error_map import RemoteError
from backup.standby import credentials, documents, follower
from cluster.modes import promotion
from errors import BackupError
from etcd.server import service
from keeper.standby.primary import write_fence
from values import juju_run

if TYPE_CHECKING:
    from cluster.model.role_record import Promotion, RoleRecord
    from cluster.model.steps import Fence
    from hook.backups.manager import Backups
    from hook.context.unit import Node

log = logging.getLogger(__name__)

LOOKUP_TIMEOUT = 20.0
"""Seconds that a hook waits for the remotes. A remote that hangs must not keep etcd stopped."""
_UNCHECKED = "the charm cannot check for a promoted standby"


def find(backups: Backups, record: RoleRecord) -> tuple[str, str]:
    """On a primary, return the label of an order to obey, or else why a remote cannot be read."""
    if not record.folders:
        return "", ""
    if backups.refusal:
        return "", f"{_UNCHECKED}: {backups.refusal}"
    deadline = time.monotonic() + LOOKUP_TIMEOUT
    keys = backups.keys
    labels: list[str] = []
    tasks: dict[str, background.Task] = {}
    for remote in filter(None, (backups.remote(), backups.secondary_remote())):
        task = tasks[remote.location] = background.Task(f"order-lookup-{len(tasks)}")
        task.start(lambda at=remote: labels.append(documents.find_order(at, record, keys)))
    problem = ""
    for location, task in tasks.items():
        task.wait(max(0.0, deadline - time.monotonic()))
        if task.running or task.error:
            problem = f"{_UNCHECKED}: {task.error or f'{location} does not respond'}"
        if label := max(labels, default=""):
            return label, ""
    return "", problem


def give(backups: Backups, own: Promotion, application: str) -> None:
    """On a standby, write its order. Raise `errors.EtcdError` if clients must stay blocked."""
    try:
        if (primary := credentials.read()) is None:
            raise BackupError(f"{keeper_files.SECRETS} lacks the primary's export")
        folder = follower.Follower(backups.remote(), primary, backups.workdir).documents
        if not (problem := promotion.describe_late_rival(folder.read_promotion(), own)):
            folder.write_promotion(own.order)
    except (RemoteError, BackupError, OSError) as error:
        log.warning("Cannot order the primary to stop: %s", error)
        problem = f"the primary cannot be ordered to stop: {error}" if own.required else ""
    if problem:
        raise errors.EtcdError(
            f"Not promoted yet: {problem}. Retrying. After five minutes, you can override this: "
            f"see {juju_run.quoted(application, 'promote')}"
        )


def obey(node: Node, step: Fence) -> None:
    """On a replaced primary, fence this unit's data. Stop etcd even if that fails."""
    try:
        write_fence(node.root, step.order, node.state.me.progress.last_started)
    finally:
        service.stop(last=True)
