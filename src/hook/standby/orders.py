"""Reads and writes promotion orders in a hook. `cluster.modes.promotion` has the protocol."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import errors
from backup import keeper_files
from backup.admin.operations import BackupError
from backup.remote.error_map import RemoteError
from backup.standby import documents, follower
from cluster.modes import promotion

if TYPE_CHECKING:
    from cluster.model.role_record import Promotion, RoleRecord
    from hook.backups.manager import Backups

log = logging.getLogger(__name__)


def find(backups: Backups, record: RoleRecord) -> tuple[str, str]:
    """On a primary, return the label of an order to obey, or else why a remote cannot be read."""
    problem = ""
    if record.folders and not backups.refusal:
        for remote in filter(None, (backups.remote(), backups.secondary_remote())):
            try:
                label = documents.find_order(remote, record, backups.keys)
            except RemoteError as error:
                label, problem = "", f"the charm cannot check for a promoted standby: {error}"
            if label:
                return label, ""
    return "", problem


def give(backups: Backups, own: Promotion, application: str) -> None:
    """On a standby, write its order. Raise `errors.EtcdError` if clients must stay blocked."""
    try:
        primary = follower.PRIMARY.read_json(keeper_files.STANDBY.read_text())
        folder = follower.Follower(backups.remote(), primary, backups.workdir).documents
        if not (problem := promotion.describe_late_rival(folder.read_promotion(), own)):
            folder.write_promotion(own.order)
    except (RemoteError, BackupError, OSError) as error:
        log.warning("Cannot order the primary to stop: %s", error)
        problem = f"the primary cannot be ordered to stop: {error}" if own.required else ""
    if problem:
        raise errors.EtcdError(
            f"Not promoted yet: {problem}. Retrying. After five minutes, you can override this: "
            f"see `juju run {application}/leader promote`"
        )
