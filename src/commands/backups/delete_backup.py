"""The `delete-backup` action: delete one backup from the remotes."""

from __future__ import annotations

from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult


@registry.shared("delete-backup", "backup delete BACKUP-ID")
def delete_backup(host: Host, backup_id: str) -> CommandResult:
    """Delete a backup, and its copy on the secondary remote."""
    manifest, lost, copy_problem = host.backups().delete(backup_id)
    deleted = {"deleted": manifest.id}
    text = f"Deleted {manifest.id}"
    if lost:
        deleted["unreachable"] = lost
        text += f". Revisions {lost} can no longer be restored"
    if copy_problem:
        deleted["copy-stays"] = copy_problem
        text += f". Its copy on the secondary remote was not deleted: {copy_problem}"
    return CommandResult(text, deleted, deleted)
