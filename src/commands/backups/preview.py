"""The `preview` action: the archived changes around a point in time."""

from __future__ import annotations

from backup.admin import restore_target
from commands.backups import tables
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult


@registry.shared("preview", "preview")
def preview(
    host: Host, count: int, cluster_name: str, revision: int = 0, time: str = ""
) -> CommandResult:
    """Show the changes around a point in time."""
    newest, changes = restore_target.preview(host.backups(), revision, time, count, cluster_name)
    text = f"The newest revision at that point in time is {newest}"
    return tables.changes_result(changes, text, {"moment": text, "revision": str(newest)})
