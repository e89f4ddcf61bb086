"""The `list-backups` action: everything that can be restored."""

from __future__ import annotations

from backup.admin import backup_table, output
from backup.catalog.listing import Listing
from backup.pitr.recovery_points import RecoveryPoints
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import formatting

_NO_BACKUPS = (
    "no backups. No unit has a local snapshot yet, and there is no remote for backups.\n"
    "To add a remote, integrate s3-credentials with an S3 provider, or set backup-remote."
)


@registry.shared("list-backups", "backup list")
def list_backups(host: Host, cluster_name: str) -> CommandResult:
    """List the backups, local snapshots and points in time that can be restored."""
    backups = host.backups()
    local = Listing(()) if cluster_name else backups.local.read()
    # With a remote, the JSON has no local snapshots, so that no script takes one for a backup.
    if backups.is_local_only and not cluster_name:
        table = backup_table.format_backups(local) if local.manifests else _NO_BACKUPS
        return _list_result(host, RecoveryPoints(local), table)
    with backups.suggesting_snapshots(cluster_name):
        found = backups.recovery_points(cluster_name)
    return _list_result(host, found, backup_table.format_backups(found.listing, local))


def _list_result(host: Host, found: RecoveryPoints, table: str) -> CommandResult:
    notes = found.listing.problems
    results = {"problems": "; ".join(notes)} if notes else {}
    if found.segments:
        results |= {"recoverable": found.summary, "gaps": "; ".join(found.gaps)}
        notes = (found.summary, *found.gaps, *notes)
    if not host.in_action:  # An action has these notes as results of their own.
        table = "\n".join([table, *map(formatting.wrap, notes)])
    return CommandResult(table, output.records(found.listing), results, "backups")
