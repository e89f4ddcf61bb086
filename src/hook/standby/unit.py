"""Configures the keeper for a standby or its primary, and chooses a standby's status."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING

from backup import keeper_files
from backup.standby import credentials
from backup.standby import status as standby_status
from backup.standby.status import StandbyStatus
from hook.backups.manager import EXPORT_KEY, BackupProblem
from hook.context import inheritance
from hook.standby import kept_export
from machine import files

if TYPE_CHECKING:
    import ops

    from hook.backups.manager import Backups
    from hook.context.unit import Node, PreparedNode

READY, WAITING, BLOCKED = "standby", "standby-waiting", "standby-blocked"
"""The reason keys of a standby's status."""


def configure(model: ops.Model, node: PreparedNode, backups: Backups) -> BackupProblem | None:
    """Configure a standby's keeper. On a primary, write the update for its standbys.

    Raises:
        OSError: a file cannot be written.
    """
    # An application that is neither a primary nor a standby does not load their code.
    if _leads_primary(node):
        from hook.standby import publishing

        publishing.write_update(model, node, backups.folder)
    else:
        keeper_files.update(keeper_files.SECRETS, standby_update=b"")
    if node.runs("follow_primary"):
        from hook.standby import following

        problem = following.follow_primary(model, node, backups)
        return BackupProblem(f"Standby: {problem}", reason=BLOCKED) if problem else None
    _forget_overruled_options(node)
    if _serves_restored_cluster(node):
        _remove_standby_files(backups)
    return None


def check_export(model: ops.Model, node: Node, backups: Backups) -> None:
    """Store the export's current fingerprint. The leader first publishes what the export lacks.

    Call this after a new remote has been tested. One that is refused needs no new export.

    Raises:
        OSError: a file cannot be written.
    """
    if _leads_primary(node) and not backups.refusal:
        from hook.standby import publishing

        publishing.check_export(model, node, backups.folder, publishing.read_remotes(backups))
    kept_export.store_fingerprint(node)


def _leads_primary(node: Node) -> bool:
    return node.peers.is_leader() and bool(node.peers.state().get(EXPORT_KEY))


def _forget_overruled_options(node: Node) -> None:
    """On the leader, drop each inherited option that a valid value overrules, so a reset works."""
    state = node.peers.state()
    if inheritance.KEY in state and node.peers.is_leader():
        kept = inheritance.select_to_keep(inheritance.read(state), node.inherited, node.settings)
        node.peers.set_state(inheritance.KEY, json.dumps(kept, sort_keys=True) if kept else "")


def _serves_restored_cluster(node: Node) -> bool:
    """Return whether this unit serves clients from restored data, as it does after a promotion.

    Only then may a former standby's files go. The hook that confirms the promotion is too early,
    because Juju may never store its records.
    """
    record = node.peers.generation()
    if record is None or node.state.me.disk.token != record.token:
        return False
    return not node.root.blocks_clients() and node.peers.restored() is not None


def _remove_standby_files(backups: Backups) -> None:
    credentials.write(None)
    standby_status.FILE.remove()
    files.remove(backups.workdir / keeper_files.MIRROR_FOLDER)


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


def suggest_copy(node: Node, found: StandbyStatus) -> str:
    """Return advice to use the export's second remote if the first gives no backup, or "".

    The charm does not switch by itself: the first remote may only be unreachable, and may hold
    newer writes than the second.
    """
    copy = node.inherited.get(inheritance.COPY)
    if not copy or found.backup or not (found.remote_error or found.shortfall):
        return ""
    command = inheritance.format_command(node.application, {inheritance.REMOTE: copy})
    return f". If the first remote's backups are lost, use the second remote: `{command}`"
