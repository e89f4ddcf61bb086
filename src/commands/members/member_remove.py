"""The `member-remove` action: remove a member that belongs to no unit."""

from __future__ import annotations

from commands.framework import registry, result
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import membership


@registry.shared("member-remove", "member remove MEMBER")
def member_remove(host: Host, member: str) -> CommandResult:
    """Remove a member that belongs to no unit."""
    with host.client() as client:
        removed = membership.remove(client, member, host.config.units)
    return result.member_result(removed, "removed", f"Removed {removed.name} ({removed.id:x})")
