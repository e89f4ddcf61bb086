"""The `create-backup` action: take a backup now."""

from __future__ import annotations

from backup.admin import output
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from errors import BackupError


@registry.action("create-backup")
def create_backup(
    host: Host, take_over: bool, stop_owner: bool, start_over: bool
) -> CommandResult:
    """Take a backup now."""
    if stop_owner and not take_over:
        raise BackupError("stop-owner only confirms take-over=true. No backup was taken")
    taken = host.backups().create(
        host.say, take_over=take_over, stop_owner=stop_owner, start_over=start_over
    )
    backup = output.backup_results(taken)
    return CommandResult(
        f"{backup['id']}, revision {backup['revision']}", backup, {"backup": backup}
    )
