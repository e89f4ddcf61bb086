"""The `history` action: the archived changes to some keys."""

from __future__ import annotations

from backup.admin import restore_target
from commands.backups import tables
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult


@registry.shared("history", "history PREFIX")
def history(host: Host, prefix: str, since: str, count: int, cluster_name: str) -> CommandResult:
    """List the most recent archived changes to keys with a prefix."""
    changes = restore_target.history(host.backups(), prefix, since, count + 1, cluster_name)
    truncated = len(changes) > count
    changes = changes[-count:]
    text = f"Changes to keys with prefix {prefix!r} (since={since}): {len(changes)}"
    if truncated:
        text += (
            ". Earlier changes are left out. To see them, increase count or give a longer prefix"
        )
    return tables.changes_result(changes, text, {"truncated": str(truncated).lower()})
