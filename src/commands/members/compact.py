"""The `compact` action: discard the history before a revision."""

from __future__ import annotations

from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import compact_defrag


@registry.action("compact")
def compact(host: Host, revision: int, physical: bool) -> CommandResult:
    """Discard the history before a revision. 0 means the current revision."""
    with host.client() as client:
        done = compact_defrag.compact(client, revision, physical)
    return CommandResult(
        f"compacted revision {done}", {"compacted": done}, {"compacted": str(done)}
    )
