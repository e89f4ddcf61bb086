"""The `pin-backup` action: protect a backup from automatic deletion."""

from __future__ import annotations

from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult


@registry.shared("pin-backup", "backup pin BACKUP-ID LABEL")
def pin_backup(host: Host, backup_id: str, label: str) -> CommandResult:
    """Protect a backup from automatic deletion."""
    manifest, pin = host.backups().pin(backup_id, label, host.caller)
    pinned = {"pinned": manifest.id, "label": pin.label, "by": pin.by}
    return CommandResult(f"Pinned {manifest.id}: {pin.description}", pinned, pinned)
