"""What may stay in a folder right after pruning. `promises` says what must.

The ages of earlier clusters come from the owner file, which `records` compares with the truth.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any

from simulation.backups import promises, records
from simulation.backups.world import WEEK, require

if TYPE_CHECKING:
    from backup.catalog.owner import FolderOwner
    from simulation.backups.world import Changes, Snapshot, World

_SLACK = 120.0  # seconds by which a segment's name may differ from the truth


def find_verified_pair(world: World) -> set[str]:
    """Return the newest backup, and the one from which its verification replays the archive."""
    app = world.machine.app
    backups = promises.read_folder(world, world.buckets["primary"], app.options["folder"]).backups
    own = {name: b.state.revision for name, b in backups.items() if b.cluster_id == app.cluster.id}
    earlier = [name for name, revision in own.items() if revision < max(own.values())]
    return {*list(own)[:1], *earlier[:1]}


def check_folder(world: World, place: str, before: dict[str, Any], needed: set[str]) -> None:
    """Check that each backup and segment has a reason to stay. `before` has the old objects."""
    app, bucket = world.machine.app, world.buckets[place]
    owner = records.read_owner(world, bucket)
    if bucket.locked_for or owner is None:
        return
    folder = records.read_folder(world, place)
    # No keeper trusts its own clock beyond the time of the newest record that it has listed.
    prefix = f"{app.options['folder']}/snapshots/"
    now = max((at for name, (_, at) in before.items() if name.startswith(prefix)), default=0.0)
    periods = _find_periods(owner, app.options["archive_retention"], now)
    shortest = _find_periods(owner, app.options["archive_retention"], world.now)
    ours = {n: b for n, b in folder.backups.items() if b.cluster_id in periods}
    kept = needed | _select_kept(owner, folder, ours, now)
    # The copy's archive is pruned as if it had all of the primary remote's segments.
    known = folder.segments | (
        records.read_folder(world, "primary").segments if place == "copy" else {}
    )
    for cluster_id, period in periods.items():
        backups = {n: b for n, b in ours.items() if b.cluster_id == cluster_id}
        segments = {n: s for n, s in known.items() if s.header.cluster_id == cluster_id}
        young = [s for s in segments.values() if s.ended > now - period - _SLACK]
        since = world.now - shortest[cluster_id]
        starts = [s for s in young if not any(_precedes(p, s, since) for p in young)]
        kept.update(*(_list_bases(backups, each, segments) for each in starts))
        newest = next(iter(ours), "")
        revisions = [b.state.revision for b in backups.values()]
        reached = backups[newest].state.revision if newest in backups else math.inf
        for each in starts:
            before = [r for r in revisions if r < each.header.first - (not each.header.size)]
            reached = min(reached, max(before, default=0))
        old = [n for n, s in segments.items() if s not in young and s.header.last <= reached]
        require(folder.segments.keys().isdisjoint(old), "an expired segment is not pruned", old)
    require(ours.keys() <= kept, "an expired backup is not pruned", ours.keys() - kept)


def _find_periods(owner: FolderOwner, own: float, now: float) -> dict[int, float]:
    """Return the seconds for which the segments of each of the owner's clusters stay."""
    periods = {int(owner.cluster_id, 16): own}
    for each in owner.earlier:
        held = now < each.replaced_at + WEEK or each.archive == 0
        periods[int(each.id, 16)] = math.inf if held else max(own, each.archive or 0.0)
    return periods


def _select_kept(
    owner: FolderOwner, folder: promises.Folder, ours: dict[str, Snapshot], now: float
) -> set[str]:
    """Return the backups that stay whatever the archive needs."""
    rules = {owner.retention.backups, *(each.backups for each in owner.earlier if each.backups)}
    counted = {name: each for name, each in ours.items() if name not in folder.pinned}
    kept = folder.pinned.union(*(promises.select_kept(each, counted, now) for each in rules))
    kept.update([name for name in ours if name in folder.verified][:1])
    held = [e.id for e in owner.earlier if now < e.replaced_at + WEEK or e.backups == ""]
    kept.update(name for name, each in ours.items() if f"{each.cluster_id:x}" in held)
    on_demand = [name for name, each in ours.items() if each.on_demand][: promises.ON_DEMAND]
    return kept | {name for name in on_demand if now < ours[name].taken_at + WEEK}


def _precedes(earlier: Changes, later: Changes, since: float) -> bool:
    """Return whether a segment continues another one, which has certainly not expired."""
    joined = earlier.header.first < later.header.first <= earlier.header.last + 1
    return joined and earlier.ended > since + _SLACK


def _list_bases(
    backups: dict[str, Snapshot], segment: Changes, segments: dict[str, Changes]
) -> set[str]:
    """Return the backups from which the start of a segment may be rebuilt."""
    first = segment.header.first
    revisions = {each.state.revision for each in backups.values()}
    before = sorted(each for each in revisions if each < first)
    usable = before[-1:]
    joined = first - 1 in {*revisions, *(each.header.last for each in segments.values())}
    if not (before and joined and segment.header.size):  # No replay leads into the segment.
        usable = [*before[-2:], *(each for each in revisions if each >= first)]
    return {name for name, each in backups.items() if each.state.revision in usable}


def check_archive_is_copied(world: World) -> None:
    """Check that a round has copied the running cluster's segments that have not expired."""
    app, copied = world.machine.app, records.read_folder(world, "copy").segments
    since = world.now - app.options["archive_retention"] + _SLACK
    for name, each in records.read_folder(world, "primary").segments.items():
        if each.header.cluster_id == app.cluster.id and each.ended > since:
            require(name in copied, "a segment is not copied", name)


def find_truncated_copy(world: World) -> str:
    """Return the name of a segment whose copy is cut off, although it can be copied again."""
    primary, copy = world.buckets["primary"], world.buckets["copy"]
    # An unreadable manifest stops the pruning of segments that are no longer worth copying.
    if copy.locked_for or any(".json" in name for name in copy.originals):
        return ""
    for name, original in copy.originals.items():
        sound, stored = (each.objects.get(name, (b"",))[0] for each in (primary, copy))
        ours = name.startswith(f"{world.app.options['folder']}/archive/")
        if ours and sound == original and 0 < len(stored) < len(sound):
            return name
    return ""
