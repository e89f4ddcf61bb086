"""Decides which backups and segments of a folder expire. There is no I/O here.

Both remotes, and `list-backups`, use this one answer. A backup stays if any of these holds:

- `backup-retention` keeps it, or an inherited retention does (`backup.catalog.write_access`);
- it is pinned, or is the newest backup or the newest verified one;
- a point in time that `archive-retention` promises needs it (`backup.pitr.pruning`);
- its cluster was replaced in the last week, so the operator may still try another backup;
- it is one of the last few that were taken on demand, and is less than a week old.
"""

from __future__ import annotations

import contextlib
import functools
from typing import TYPE_CHECKING

from backup import schedule
from backup.catalog.owner import EarlierCluster, RetentionOptions
from backup.pitr import pruning
from values import durations
from values.invalid import InvalidValueError

if TYPE_CHECKING:
    from backup.continuity.assessment import Assessment

GRACE = durations.WEEK
"""Seconds for which a replaced cluster's data, and a backup that was taken on demand, stay."""
ON_DEMAND = 5
"""How many of the newest backups that were taken on demand stay for `GRACE`."""


def find_backups(folder: Assessment, now: float) -> frozenset[str]:
    """Return the IDs of the backups that expire, unless `plan_archive` needs them."""
    listing = folder.listing
    options = folder.claimant.retention
    if options is None:
        return frozenset()
    earlier = _index_earlier(folder)
    expired = listing.expired_ids(_parse(options.backups), now)
    # An inherited rule also keeps the new owner's backups, because those must take the places of
    # the inherited ones. A rule that keeps everything has no places.
    for rule in {each.backups for each in earlier.values() if each.backups is not None}:
        if _parse(rule) != schedule.Retention():
            expired &= listing.expired_ids(_parse(rule), now)
    now = min(now, listing.store_time or now)  # A fast clock on this unit deletes nothing early.
    held = {
        cluster_id
        for cluster_id, each in earlier.items()
        if now < each.replaced_at + GRACE
        or (each.backups is not None and _parse(each.backups) == schedule.Retention())
    }
    on_demand = [m for m in listing.own if m.on_demand and not listing.doubt(m)][:ON_DEMAND]
    kept = [m for m in on_demand if now < listing.time_of(m) + GRACE]
    kept += (m for m in listing.own if m.cluster_id in held)
    return expired - {each.id for each in kept}


def plan_archive(folder: Assessment, now: float) -> pruning.Pruning:
    """Return the backups that the archive needs, and the segments that expire."""
    points = folder.points
    own = (folder.claimant.retention or RetentionOptions()).archive
    earlier = _index_earlier(folder)
    stored = max((each.stored for each in points.segments), default=0.0)
    now = min(now, max(stored, points.listing.store_time) or now)

    def since(cluster_id: int) -> float:
        cluster = earlier.get(cluster_id)
        if cluster and now < cluster.replaced_at + GRACE:
            return 0.0
        periods = (own,) if cluster is None or cluster.archive is None else (own, cluster.archive)
        return now - max(periods) if all(periods) else 0.0

    return pruning.plan(points, since)


def is_left_to_store(folder: Assessment) -> bool:
    """Return whether `backup-retention` deletes nothing, as it should beside an expiry rule."""
    options = folder.claimant.retention or RetentionOptions()
    return _parse(options.backups) == schedule.Retention()


def describe_inherited(folder: Assessment) -> str:
    """Return a note if an inherited `backup-retention` is in force and differs, or else ""."""
    own = (folder.claimant.retention or RetentionOptions()).backups
    rules = {each.backups for each in _index_earlier(folder).values()}
    others = sorted(r or "none" for r in rules if r is not None and _parse(r) != _parse(own))
    if folder.denial or not others:
        return ""
    return (
        f"the backup-retention of the folder's previous owner ({'; '.join(others)}) also applies, "
        "until the inherited backups are gone or you change that option"
    )


def _index_earlier(folder: Assessment) -> dict[int, EarlierCluster]:
    """Return the earlier clusters by ID, from the owner file if the running one is unknown."""
    owner = folder.owner_record if folder.cluster_id else folder.listing.owner
    return {int(each.id, 16): each for each in owner.earlier} if owner else {}


@functools.lru_cache(16)
def _parse(text: str) -> schedule.Retention:
    """Return a `backup-retention`, or a policy that keeps everything if it is invalid."""
    with contextlib.suppress(InvalidValueError):
        return schedule.Retention.parse(text)
    return schedule.Retention()
