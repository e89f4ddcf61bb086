"""The `move-leader` action: make another member the raft leader."""

from __future__ import annotations

from commands.framework import registry, result
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import membership


@registry.shared("move-leader", "move-leader TO")
def move_leader(host: Host, to: str) -> CommandResult:
    """Transfer raft leadership."""
    with host.client() as client:
        new = membership.move_leader(client, to)
    return result.member_result(new, "leader", f"{new.name} ({new.id:x}) is now the raft leader")
