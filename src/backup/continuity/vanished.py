"""Notices backups, copies and segments that are gone before their retention ended. No I/O.

A backup may go for three reasons: retention, `delete-backup`, or an expiry rule of the store. The
first is worked out again, and the second leaves a signed record (`owner.Deletions`). An expiry
rule goes with `backup-retention=none`. It takes the oldest backups, and keeps them for longer than
the schedule and the archive need. A deletion that looks the same cannot be told from it.
"""

from __future__ import annotations

import bisect
from typing import TYPE_CHECKING

from msgspec import structs

from backup.catalog import listing as catalog_listing
from backup.catalog import manifest
from backup.continuity import expiry
from backup.continuity.assessment import assess
from backup.keeper_status import Losses
from backup.pitr import pruning, recovery_points
from values import durations

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from backup.continuity.assessment import Assessment
    from backup.keeper_files import BackupOptions
    from backup.pitr.archive import Segment

REPORTED = durations.WEEK
"""Seconds for which a loss is reported, unless the operator accepts it or the backups return."""
_RULE_SLACK = 2 * durations.DAY  # a store applies its rule about daily, and in any order
_MAX_IDS = 1000


def update(
    losses: Losses,
    before: Assessment | None,
    now: Assessment,
    options: BackupOptions,
    copies: Collection[str] = (),
) -> Losses:
    """Return the losses after a listing. `before` is this unit's previous one, if it is elected.

    Other units may have other options for a while, so they notice only a folder that is emptied.

    `copies` are results of `find_copies` from before the listing. They count only if the primary
    remote still has the backup, because `delete-backup` deletes both.
    """
    listing = now.listing
    at = listing.listed_at
    deletions = listing.deletions
    found = _find_gone(before, now) if before and _is_comparable(before, now) else set[str]()
    seen = now.stored.memory.seen
    # After an acceptance, the folder is empty until the action's backup arrives.
    if now.is_emptied and seen and seen.newest and not deletions.accepted_at:
        found.add(seen.newest)
    if _fits_rule(found, now, options):
        found.clear()
    is_open = deletions.accepted_at < losses.vanished_at > at - REPORTED
    known = set(losses.vanished) if is_open else set[str]()
    found -= {*known, *deletions.ids}
    present = {each.id for each in listing.manifests}
    lost_copies = len(present.intersection(copies))
    return Losses(
        vanished=tuple(sorted((known | found) - present)[-_MAX_IDS:]),
        vanished_copies=(losses.vanished_copies if is_open else 0) + lost_copies,
        vanished_segments=losses.vanished_segments if is_open else 0,
        vanished_at=at if found or lost_copies else losses.vanished_at,
    )


def find_copies(before: Assessment, now: Assessment, options: BackupOptions) -> set[str]:
    """Return the IDs of the backups that have left the secondary remote between two listings."""
    found = _find_gone(before, now) if _is_comparable(before, now) else set[str]()
    return set() if _fits_rule(found, now, options) else found


def count_segments(
    known: Mapping[int, float], listed: Sequence[Segment], options: BackupOptions, now: float
) -> int:
    """Return how many known segments have a last revision that the archive no longer has.

    `known` maps the last revision of each segment to the Unix time at which it ended. `listed` is
    the cluster's archive, sorted by name. If `archive-retention` keeps everything, an expiry rule
    may delete what is a day old.
    """
    since = now - (options.archive_retention or durations.DAY)
    ends = sorted(each.ended for each in listed)
    if len(ends) > pruning.MAX_SEGMENTS // 2:  # Their number may have expired the oldest.
        since = max(since, ends[-(pruning.MAX_SEGMENTS // 2)])
    runs = recovery_points.split_at_gaps(each for each in listed if not each.is_empty)
    firsts = [run[0].first for run in runs]
    lasts = [max(each.last for each in run) for run in runs]

    def is_listed(revision: int) -> bool:
        index = bisect.bisect_right(firsts, revision) - 1
        return index >= 0 and revision <= lasts[index]

    return sum(ended > since and not is_listed(last) for last, ended in known.items())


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
    damaged after that has since freed its place, so neither change counts here. If a backup was
    both taken and deleted between them, nothing says whose place it took.
    """
    listing = now.stored.listing
    present = {each.id for each in listing.manifests}
    old = before.listing
    gone = [each for each in old.own if each.id not in present]
    deleted = set(listing.deletions.ids) - set(old.deletions.ids)
    if not gone or max(deleted, default="") > max(each.id for each in old.own):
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


def _fits_rule(gone: Collection[str], now: Assessment, options: BackupOptions) -> bool:
    """Return whether an expiry rule, as the manual describes it, explains a loss."""
    needed = max(options.interval, options.archive_retention if options.archive_interval else 0.0)
    latest = now.listing.listed_at - needed - durations.DAY
    oldest = min(map(now.listing.time_of, now.listing.manifests), default=latest)
    is_old = max(gone, default="") < _stamp(min(latest, oldest + _RULE_SLACK))
    return is_old and expiry.is_left_to_store(now)


def _stamp(at: float) -> str:
    """Return a text that sorts after the IDs of the backups from up to a Unix time."""
    return manifest.format_time(max(at, 0.0)).replace("-", "").replace(":", "") + "~"
