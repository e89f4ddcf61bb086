"""Configures the keeper for a standby or its primary, and chooses a standby's status."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from backup import keeper_files
from backup.standby import follower
from backup.standby.mirror import Mirror
from backup.standby.status import Status
from hook.backups.manager import Problem
from hook.standby import export, publishing
from machine import files

if TYPE_CHECKING:
    import ops

    from hook.backups.manager import Backups
    from hook.context.unit import Node, PreparedNode
    from relations.peer.relation import Peers

READY, WAITING, BLOCKED = "standby", "standby-waiting", "standby-blocked"
"""The reason keys of a standby's status."""


def configure(model: ops.Model, node: PreparedNode, backups: Backups) -> Problem | None:
    """Configure a standby's keeper. On a primary, write the update for its standbys.

    Raises:
        OSError: a file cannot be written.
    """
    publishing.write_update(model, node, backups.folder)
    if not node.runs("follow_primary"):
        _remove_files(node, backups)
        return None
    if node.ready and not node.root.path.is_dir():
        node.root.ensure()  # The keeper's sandbox can write there only if it exists at its start.
    _record_role(node.peers, export.followed_folder(node.peers))
    try:
        primary = export.read(model, node).primary
    except export.ExportError as error:  # The keeper continues with the previous export.
        return Problem(f"Standby: {error}", reason=BLOCKED)
    _record_role(node.peers, primary.folder)
    if export.followed_folder(node.peers):  # No mirror may exist before the role is stored.
        files.ensure_dir(keeper_files.STANDBY.parent)
        files.write(keeper_files.STANDBY, follower.PRIMARY.to_json(primary), 0o600)
    elif disks := [unit.name for unit in node.peers.units() if unit.token]:
        text = f"{disks[0]} has the data of a cluster. Remove that unit, or reset {export.OPTION}"
        return Problem(f"Standby: {text}", reason=BLOCKED)
    return Problem(f"Standby: {backups.refusal}", reason=BLOCKED) if backups.refusal else None


def _record_role(peers: Peers, folder: str) -> None:
    """On the leader, store the role, unless attached disks give the application its own data."""
    if folder and peers.is_leader() and not any(unit.token for unit in peers.units()):
        peers.set_role_record(peers.role_record().follow(folder))


def _remove_files(node: Node, backups: Backups) -> None:
    """Remove a former standby's files once this unit serves the promoted cluster.

    The hook that confirms the promotion is too early, because Juju may never store its records.
    """
    record = node.peers.generation()
    serves = record and node.state.me.token == record.token and not node.root.blocks_clients()
    if serves and node.peers.restored():
        keeper_files.STANDBY.unlink(missing_ok=True)
        keeper_files.STANDBY_STATUS.unlink(missing_ok=True)
        files.remove(Mirror(backups.workdir).path)


def describe(found: Status, now: float = 0.0) -> tuple[str, str]:
    """Return the reason key and the message of a standby unit's status."""
    now = now or time.time()
    problem = found.problem(now)
    outdated = "the export is out of date. Run export-credentials on the primary"
    parts = (problem, found.summary(now), outdated if found.export_outdated else found.key_warning)
    reason = BLOCKED if problem else READY if found.backup and found.proven_at else WAITING
    return reason, f"Standby: {'; '.join(filter(None, parts))}"
