"""Configures the keeper for a standby or its primary, and chooses a standby's status."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from backup.standby import credentials
from backup.standby import status as standby_status
from backup.standby.mirror import Mirror
from backup.standby.status import StandbyStatus
from hook.backups.manager import BackupProblem
from hook.standby import export, publishing
from machine import files

if TYPE_CHECKING:
    import ops

    from hook.backups.manager import Backups
    from hook.context.unit import Node, PreparedNode
    from relations.peer.relation import Peers

READY, WAITING, BLOCKED = "standby", "standby-waiting", "standby-blocked"
"""The reason keys of a standby's status."""


def configure(model: ops.Model, node: PreparedNode, backups: Backups) -> BackupProblem | None:
    """Configure a standby's keeper. On a primary, write the update for its standbys.

    Raises:
        OSError: a file cannot be written.
    """
    publishing.write_update(model, node, backups.folder)
    if node.runs("follow_primary"):
        problem = _follow_primary(model, node, backups)
        return BackupProblem(f"Standby: {problem}", reason=BLOCKED) if problem else None
    if _serves_restored_cluster(node):
        _remove_standby_files(backups)
    return None


def _follow_primary(model: ops.Model, node: PreparedNode, backups: Backups) -> str:
    """Tell the keeper which primary to follow. Return what blocks the standby, or ""."""
    if node.ready and not node.root.path.is_dir():
        node.root.ensure()  # The keeper's sandbox can write there only if it exists at its start.
    _record_role(node.peers, export.followed_folder(node.peers))
    try:
        primary = export.read(model, node).primary
    except export.ExportError as error:  # The keeper continues with the previous export.
        return str(error)
    _record_role(node.peers, primary.folder)

    if export.followed_folder(node.peers):  # No mirror may exist before the role is stored.
        credentials.FILE.write(primary)
    elif disks := [unit.name for unit in node.peers.units() if unit.token]:
        return f"{disks[0]} has the data of a cluster. Remove that unit, or reset {export.OPTION}"
    return backups.refusal


def _record_role(peers: Peers, folder: str) -> None:
    """On the leader, store the role, unless attached disks give the application its own data."""
    if folder and peers.is_leader() and not any(unit.token for unit in peers.units()):
        peers.set_role_record(peers.role_record().follow(folder))


def _serves_restored_cluster(node: Node) -> bool:
    """Return whether this unit serves clients from restored data, as it does after a promotion.

    Only then may a former standby's files go. The hook that confirms the promotion is too early,
    because Juju may never store its records.
    """
    record = node.peers.generation()
    if record is None or node.state.me.token != record.token:
        return False
    return not node.root.blocks_clients() and node.peers.restored() is not None


def _remove_standby_files(backups: Backups) -> None:
    credentials.FILE.remove()
    standby_status.FILE.remove()
    files.remove(Mirror(backups.workdir).path)


def describe(found: StandbyStatus, now: float = 0.0) -> tuple[str, str]:
    """Return the reason key and the message of a standby unit's status."""
    now = now or time.time()
    problem = found.problem(now)
    if problem:
        reason = BLOCKED
    elif found.backup and found.proven_at:
        reason = READY
    else:
        reason = WAITING

    warning = found.key_warning
    if found.export_outdated:
        warning = "the export is out of date. Run export-credentials on the primary"
    message = "; ".join(filter(None, (problem, found.summary(now), warning)))
    return reason, f"Standby: {message}"
