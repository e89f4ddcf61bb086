"""Notices backups that are gone before their retention ended. There is no I/O here.

A backup may go for three reasons: retention, `delete-backup`, or an expiry rule of the store. The
first is worked out again, and the second leaves a signed record (`owner.Deletions`). An expiry
rule goes with `backup-retention=none`. It takes the oldest backups, and keeps them for longer than
the schedule and the archive need. A deletion that looks the same cannot be told from it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import structs

from backup.catalog import listing as catalog_listing
from backup.catalog import manifest
from backup.continuity import expiry
from backup.continuity.assessment import assess
from values import durations

if TYPE_CHECKING:
    from collections.abc import Collection

    from backup.continuity.assessment import Assessment
    from backup.keeper_files import Config
    from backup.keeper_status import Status

REPORTED = durations.WEEK
"""Seconds for which a loss is reported, unless the operator accepts it or the backups return."""
_RULE_SLACK = 2 * durations.DAY  # a store applies its rule about daily, and in any order
_MAX_IDS = 1000


def update(status: Status, before: Assessment | None, now: Assessment, config: Config) -> Status:
    """Return the status after a listing. `before` is this unit's previous one, if it is elected.

    Other units may have other options for a while, so they notice only a folder that is emptied.
    """
    listing = now.listing
    at = listing.listed_at
    deletions = listing.deletions
    found = _find_gone(before, now) if before and _is_comparable(before, now) else set[str]()
    seen = now.stored.memory.seen
    # After an acceptance, the folder is empty until the action's backup arrives.
    if now.is_emptied and seen and seen.newest and not deletions.accepted_at:
        found.add(seen.newest)
    if _fits_rule(found, now, config):
        found.clear()
    is_open = deletions.accepted_at < status.vanished_at > at - REPORTED
    known = set(status.vanished) if is_open else set[str]()
    found -= {*known, *deletions.ids}
    missing = (known | found) - {each.id for each in listing.manifests}
    return structs.replace(
        status,
        vanished=tuple(sorted(missing)[-_MAX_IDS:]),
        vanished_at=at if found else status.vanished_at,
    )


def _is_comparable(before: Assessment, now: Assessment) -> bool:
    """Return whether a backup that is only in `before` is a loss that nothing else reports.

    A denial that is new does not matter, because whoever deletes backups can also cause that.
    """
    accepted = now.listing.deletions.accepted_at > before.listing.deletions.accepted_at
    same = before.claimant.retention == now.claimant.retention
    return same and not (accepted or before.denial or now.mismatch)


def _find_gone(before: Assessment, now: Assessment) -> set[str]:
    """Return the IDs of the sound backups that have gone, although retention keeps them.

    Another unit may have pruned between the two listings. A backup that was pinned or found
    damaged after that has since freed its place, so neither change counts here.
    """
    listing = now.stored.listing
    present = {each.id for each in listing.manifests}
    old = before.listing
    gone = [each for each in old.own if each.id not in present]
    if not gone:
        return set()
    times = {m.id: old.time_of(m) for m in gone} | dict(listing.times)
    signers = {**old.signers, **listing.signers}
    unsound = {each.id for each in old.manifests if each.damage}
    remaining = (
        structs.replace(m, damage="") if m.damage and m.id not in unsound else m
        for m in listing.manifests
    )
    both = (*remaining, *gone)
    restored = structs.replace(
        listing,
        manifests=catalog_listing.sort_newest_first(both, times, listing.listed_at, signers),
        times=times,
        signers=signers,
        authentic=listing.authentic | old.authentic,
        owner=old.owner,
        pins={i: pin for i, pin in listing.pins.items() if i in old.pins or i not in present},
    )
    folder = assess(structs.replace(now.stored, listing=restored), now.claimant, now.cluster_id)
    expired = expiry.find_backups(folder, listing.listed_at)
    return {each.id for each in gone if not old.doubt(each)} - expired


def _fits_rule(gone: Collection[str], now: Assessment, config: Config) -> bool:
    """Return whether an expiry rule, as the manual describes it, explains a loss."""
    needed = max(config.interval, config.archive_retention if config.archive_interval else 0.0)
    latest = now.listing.listed_at - needed - durations.DAY
    oldest = min(map(now.listing.time_of, now.listing.manifests), default=latest)
    is_old = max(gone, default="") < _stamp(min(latest, oldest + _RULE_SLACK))
    return is_old and expiry.is_left_to_store(now)


def _stamp(at: float) -> str:
    """Return a text that sorts after the IDs of the backups from up to a Unix time."""
    return manifest.format_time(max(at, 0.0)).replace("-", "").replace(":", "") + "~"
