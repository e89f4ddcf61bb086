"""The `unpin-backup` action: undo `pin-backup`."""

from __future__ import annotations

from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult


@registry.shared("unpin-backup", "backup unpin BACKUP-ID")
def unpin_backup(host: Host, backup_id: str) -> CommandResult:
    """Let a pinned backup be deleted automatically again."""
    unpinned = {"unpinned": host.backups().unpin(backup_id)}
    text = f"Unpinned {unpinned['unpinned']}. It can now be deleted by backup-retention"
    return CommandResult(text, unpinned, unpinned)
