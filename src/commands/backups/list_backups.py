"""The `list-backups` action: everything that can be restored."""

from __future__ import annotations

import heapq
from typing import TYPE_CHECKING

import msgspec

from backup.admin import output
from backup.catalog import manifest
from backup.catalog.listing import Listing
from backup.pitr.archive import Place
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote.encryption import Encryption
from backup.remote.error_map import Kind, RemoteError
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import formatting

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from backup.admin.operations import Operations
    from backup.catalog.manifest import Manifest

_OUTDATED = {
    Encryption.CLEAR: "backups in clear text",
    Encryption.PREVIOUS: "backups that need a previous passphrase",
}
_NO_BACKUPS = (
    "no backups. No unit has a local snapshot yet, and there is no remote for backups.\n"
    "To add a remote, integrate s3-credentials with an S3 provider, or set backup-remote."
)
_FIRST_COLUMNS = ("ID", "TAKEN AT", "REVISION", "DB SIZE")
_LOCAL_NOTE = "Local snapshots do not survive the loss of the machines."
# The explanation of each state that needs one. It is printed if a backup is in that state.
_STATE_NOTES = {
    "damaged": "The backup failed verification. It is restored only if you give its ID.",
    "disputed": (
        "The members held different data when the backup was taken, and no majority has confirmed "
        "it. It is restored only if you give its ID."
    ),
    "forked": (
        "The backup is from before the cluster went back in time. It is restored only if you give "
        "its ID."
    ),
    "foreign": (
        "The backup is from another application's cluster. You can restore it. Retention does not "
        "delete it, and recover-total-loss does not use it."
    ),
    "unsigned": (
        "The backup has no valid signature from this application. Another application or an early "
        "charm revision wrote it, or it was modified. The restore action accepts it, but "
        "recover-total-loss does not."
    ),
    "uncompared": (
        "The backup passed a test restore, but its data could not be compared with the cluster's."
    ),
}


@registry.shared("list-backups", "backup list")
def list_backups(host: Host, cluster_name: str) -> CommandResult:
    """List the backups, local snapshots and points in time that can be restored."""
    backups = host.backups()
    local = Listing(()) if cluster_name else backups.local.read()
    # With a remote, the JSON has no local snapshots, so that no script takes one for a backup.
    if backups.is_local_only and not cluster_name:
        table = format_backups(local) if local.manifests else _NO_BACKUPS
        return _list_result(host, RecoveryPoints(local), table)
    with backups.suggesting_snapshots(cluster_name):
        try:
            found = backups.recovery_points(cluster_name)
        except RemoteError as error:
            if error.kind is not Kind.PASSPHRASE:
                raise
            found = backups.assess(cluster_name).points  # Older backups may be readable.
    table = format_backups(found.listing, local)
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


class _Row(msgspec.Struct, frozen=True):
    listing: Listing
    backup: Manifest

    @property
    def taken_at(self) -> float:
        return self.listing.time_of(self.backup)

    @property
    def first_cells(self) -> tuple[str, ...]:
        return (
            self.backup.id,
            manifest.format_time(self.taken_at),
            str(self.backup.revision),
            formatting.format_size(self.backup.database_size),
        )

    @property
    def place(self) -> str:
        if location := self.listing.local.get(self.backup.id):
            return f"{location.unit} disk"
        if self.backup.id in self.listing.secondary_only:
            return "2nd remote"
        return "both remotes" if self.backup.id in (self.listing.copied or ()) else "remote"

    @property
    def state(self) -> str:
        """The most important thing to know before restoring the backup, in one word."""
        if self.backup.doubt:
            return "damaged" if self.backup.damage else "disputed"
        if self.backup.id in self.listing.forked:
            return "forked"
        if self.backup.cluster_id in self.listing.foreign:
            return "foreign"
        if not self.listing.local and self.backup.id not in self.listing.authentic:
            return "unsigned"
        if self.backup.verified_at is None:
            return "unverified"
        return "uncompared" if self.backup.compared is False else "verified"


def format_backups(*listings: Listing) -> str:
    """Return one table of the backups in all listings, followed by notes on them.

    It fits in 120 characters with revisions of nine digits. So a state has at most ten characters,
    and anything longer is a note below the table. The JSON output has the details
    (`output.records`).
    """
    rows = _merge_newest_first(listings)
    cells = [(*row.first_cells, row.place, row.state) for row in rows]
    table = formatting.format_table((*_FIRST_COLUMNS, "WHERE", "STATE"), cells)
    states = {row.state for row in rows}
    notes = [f"{state}: {note}" for state, note in _STATE_NOTES.items() if state in states]
    for listing in listings:
        notes += _describe_listing(listing)
    return "\n".join([table if rows else "no backups", *map(formatting.wrap, notes)])


def _merge_newest_first(listings: Iterable[Listing]) -> list[_Row]:
    """Merge the backups by time, but keep the order within a remote's folder or a unit's disk.

    That order decides which backup is `latest`, and is right even if a clock was wrong.
    """
    by_unit: dict[str, list[_Row]] = {}
    for listing in listings:
        for backup in listing.manifests:
            location = listing.local.get(backup.id)
            by_unit.setdefault(location.unit if location else "", []).append(_Row(listing, backup))
    return list(heapq.merge(*by_unit.values(), key=lambda row: row.taken_at, reverse=True))


def _describe_listing(listing: Listing) -> Iterator[str]:
    for backup in listing.manifests:
        if pin := listing.pins.get(backup.id):
            yield f"{backup.id} is pinned: {pin.description}"
    if listing.locked:
        yield f"Expired copies that the second remote still has: {len(listing.locked)}."
    if listing.owner:
        yield f"The folder belongs to {listing.owner.description}."
    if listing.local:
        yield _LOCAL_NOTE
