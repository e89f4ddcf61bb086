"""The `endpoint-status` action: the state of each member."""

from __future__ import annotations

from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import formatting


@registry.shared("endpoint-status", "endpoint status")
def endpoint_status(host: Host) -> CommandResult:
    """Show each member's version, database size and raft state."""
    with host.client() as client:
        found = formatting.query_endpoints(client)
    version = {"cluster-version": found.cluster_version}
    return CommandResult(found.table(), found.records(), version, "endpoints")
