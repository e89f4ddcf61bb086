"""On a standby: stores the role, and gives the keeper the primary's export."""

from __future__ import annotations

from typing import TYPE_CHECKING

from backup.standby import credentials
from cluster.model.mode import Stage
from hook.backups import remotes
from hook.standby import export, inheriting

if TYPE_CHECKING:
    import ops

    from hook.backups.manager import Backups
    from hook.context.unit import PreparedNode
    from relations.peer.relation import Peers

_GRANT_POLL = 10.0  # seconds


def follow_primary(model: ops.Model, node: PreparedNode, backups: Backups) -> str:
    """Configure the keeper to follow the primary. Return what blocks the standby, or ""."""
    if node.ready and not node.root.path.is_dir():
        node.root.ensure()  # The keeper's sandbox can write there only if it exists at its start.
    try:
        found = export.read(model, node)
    except export.ExportError as error:  # The keeper continues with the previous export.
        if isinstance(error, export.NotGrantedError) and credentials.read() is None:
            node.schedule_reconcile(_GRANT_POLL)
        return str(error)
    primary = found.primary
    _record_role(node.peers, primary.folder)

    if node.peers.role_record().primary:  # No mirror may exist before the role is stored.
        credentials.write(primary)
    elif disks := [unit.name for unit in node.peers.units() if unit.disk.token]:
        return f"{disks[0]} has the data of a cluster. Remove that unit, or reset {export.OPTION}"

    may_change = node.peers.is_leader() and node.mode.stage is Stage.STANDBY
    if may_change and inheriting.inherit(node.peers, found, is_drill=node.mode.drill):
        node.schedule_reconcile_exactly(0)  # Juju sends the leader no event for its own write.
        return ""
    if backups.refusal and found.remotes and not node.peers.state().get(remotes.INHERITED):
        return ""  # The leader has yet to read the export.
    return backups.refusal


def _record_role(peers: Peers, folder: str) -> None:
    """On the leader, store the role, unless attached disks give the application its own data."""
    if peers.is_leader() and not any(unit.disk.token for unit in peers.units()):
        peers.set_role_record(peers.role_record().follow(folder))
