"""The `list-backups` action: everything that can be restored."""

from __future__ import annotations

from typing import TYPE_CHECKING

from backup.admin import backup_table, output
from backup.catalog.listing import Listing
from backup.pitr.archive import Place
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote.encryption import Encryption
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import formatting

if TYPE_CHECKING:
    from collections.abc import Iterator

    from backup.admin.operations import Operations

_OUTDATED = {
    Encryption.CLEAR: "backups in clear text",
    Encryption.PREVIOUS: "backups that need a previous passphrase",
}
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
    table = backup_table.format_backups(found.listing, local)
    return _list_result(host, found, table, "; ".join(_describe_remote(backups, found.listing)))


def _describe_remote(backups: Operations, listing: Listing) -> Iterator[str]:
    """Yield where the backups are, and how they are encrypted."""
    yield backups.require_remote().settings.description
    if backups.copy:
        yield f"copies in {backups.copy.settings.description}"
    for state, text in _OUTDATED.items():
        if ids := listing.encrypted_as(state):
            yield f"{text}: {len(ids)}, up to {ids[-1]}"


def _select_copies(found: RecoveryPoints) -> RecoveryPoints:
    """Return what the secondary remote could restore without the primary."""
    listing = found.listing
    lacking = {each.id for each in listing.manifests} - (listing.copied or set())
    segments = tuple(each for each in found.segments if each.place is not Place.PRIMARY)
    return found if listing.primary_error else RecoveryPoints(listing.without(lacking), segments)


def _list_result(host: Host, found: RecoveryPoints, table: str, remote: str = "") -> CommandResult:
    notes = found.listing.problems
    results = {"problems": "; ".join(notes)} if notes else {}
    if found.segments:
        results |= {"recoverable": found.summary, "gaps": "; ".join(found.gaps)}
        notes = (found.summary, *found.gaps, *notes)
        if found.listing.copied is not None:
            results["recoverable-copy"] = summary = _select_copies(found).summary
            notes = (*notes, f"second remote alone: {summary}")
    if remote:
        results["remote"] = remote
        notes = (f"remote: {remote}", *notes)
    if not host.in_action:  # An action has these notes as results of their own.
        table = "\n".join([table, *map(formatting.wrap, notes)])
    return CommandResult(table, output.records(found.listing), results, "backups")
