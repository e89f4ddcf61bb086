"""On a primary: gives the keeper the update that it uploads for the standbys."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from msgspec import structs

from backup import keeper_files
from backup.standby import updates
from hook.backups.manager import EXPORT_KEY, SEQUENCE_KEY
from hook.backups.remotes import Remotes
from hook.standby import export, export_updates, kept_export

if TYPE_CHECKING:
    import ops

    from hook.backups.manager import Backups
    from hook.context.unit import Node
    from hook.standby.export import Export


def record_export(model: ops.Model, node: Node, folder: str) -> Export:
    """On the leader, return the complete, current export. Give it a new number if it changed."""
    current = export.build(model, node, folder)
    state = node.peers.state()
    node.peers.set_role_record(node.peers.role_record().export(folder))
    sequence = int(state.get(SEQUENCE_KEY, 0))
    if not sequence or state.get(EXPORT_KEY) != current.fingerprint:
        # The time also puts the number above any that Juju has lost, such as in its own restore.
        sequence = max(sequence + 1, int(time.time()))
        node.peers.set_state(SEQUENCE_KEY, str(sequence))
        node.peers.set_state(EXPORT_KEY, current.fingerprint)
    return structs.replace(current, sequence=sequence)


def read_remotes(backups: Backups) -> Remotes:
    """Return the remotes in force. Raise `errors.BackupError` if there are none."""
    copy = backups.secondary_remote()
    return Remotes.from_settings(backups.remote().settings, copy.settings if copy else None)


def check_export(model: ops.Model, node: Node, folder: str, remotes: Remotes) -> None:
    """On the leader of a primary, publish what the operator's export lacks."""
    current = export.build(model, node, folder)
    if current.keys:  # Otherwise Juju cannot find their secret now.
        kept_export.compare(node.peers, kept_export.ExportContents.from_export(current, remotes))


def write_update(model: ops.Model, node: Node, folder: str) -> None:
    """On the leader of a primary, write the update.

    Raises:
        OSError: the file cannot be written.
    """
    current = record_export(model, node, folder)
    if not current.keys:
        return  # Juju cannot find their secret now.
    written = updates.parse(keeper_files.SECRETS.read().standby_update, current.keys)
    if not written or (written.sequence, written.export) != (
        current.sequence,
        current.fingerprint,
    ):
        data = export_updates.to_update(current).to_bytes()
        keeper_files.update(keeper_files.SECRETS, standby_update=data)
