"""The `create-backup` action: take a backup now."""

from __future__ import annotations

from backup.admin import output
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult


@registry.action("create-backup")
def create_backup(host: Host, take_over: bool, start_over: bool) -> CommandResult:
    """Take a backup now."""
    taken = host.backups().create(host.say, take_over=take_over, start_over=start_over)
    backup = output.backup_results(taken)
    return CommandResult(
        f"{backup['id']}, revision {backup['revision']}", backup, {"backup": backup}
    )
