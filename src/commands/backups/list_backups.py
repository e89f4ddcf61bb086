"""The `list-backups` action: everything that can be restored."""

from __future__ import annotations

import math
from typing import Any

from msgspec import structs

from backup.admin import backup_table, output
from backup.catalog import manifest
from backup.catalog.listing import Listing
from backup.pitr.recovery_points import RecoveryPoints, RecoveryWindow
from commands.backups import tables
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
    # The JSON list has either the remote's backups or this unit's snapshots, so that no script
    # takes a local snapshot for a backup. The result `local-snapshots` has the other snapshots.
    if backups.is_local_only and not cluster_name:
        found = RecoveryPoints(backups.local.read_own())
        table = backup_table.format_backups(local) if local.manifests else _NO_BACKUPS
    else:
        with backups.suggesting_snapshots(cluster_name):
            found = backups.recovery_points(cluster_name)
        table = backup_table.format_backups(found.listing, local)
    result = _list_result(host, found, table)
    others = local.without(found.listing.local)
    if not others.manifests:
        return result
    return structs.replace(
        result,
        results={**result.results, "local-snapshots": ", ".join(m.id for m in others.manifests)},
        json_results={"local-snapshots": backup_table.format_local_files(others)},
    )


def _list_result(host: Host, found: RecoveryPoints, table: str) -> CommandResult:
    listing = found.listing
    summary = {
        "recoverable": [_window_record(each) for each in found.windows] if found.segments else [],
        "gaps": list(found.gaps) if found.segments else [],
        "owner": listing.owner.description if listing.owner else None,
        "problems": list(listing.problems),
    }
    records = tables.with_summary(output.records(listing), summary)
    results = {"problems": "; ".join(listing.problems)} if listing.problems else {}
    if results and not records and not host.in_action:
        host.say(results["problems"])  # The JSON output has no record that could hold them.
    notes = listing.problems
    if found.segments:
        results |= {"recoverable": found.summary, "gaps": "; ".join(found.gaps)}
        notes = (found.summary, *found.gaps, *notes)
    if not host.in_action:  # An action has these notes as results of their own.
        table = "\n".join([table, *map(formatting.wrap, notes)])
    return CommandResult(table, records, results, "backups")


def _window_record(window: RecoveryWindow) -> dict[str, Any]:
    return {
        "cluster-id": f"{window.cluster_id:x}",
        "first-revision": window.first,
        "last-revision": window.last,
        "from": manifest.format_time(math.ceil(window.began)),
        "to": manifest.format_time(window.ended),
    }
