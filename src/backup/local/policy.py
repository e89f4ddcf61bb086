"""How local snapshots share the disk and take turns. `backup.schedule` says when one is due.

Sizes are in bytes, and times in seconds. There is no I/O here.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.maintenance import room
from cluster.maintenance.model import Hold
from values import durations

if TYPE_CHECKING:
    from collections.abc import Sequence

    from backup.catalog.manifest import Manifest

COUNT = 5
"""The number of snapshots that a unit keeps."""
EARLIER_SCHEDULE_AGE = 7 * durations.DAY
"""The age up to which snapshots survive a change to a shorter interval."""
MAX_AGE_WITH_REMOTE = 7 * durations.DAY
"""The age at which a snapshot is deleted once a remote has a verified backup."""
SHORTAGE_WAIT = 600.0
"""How long the reserve may be in use, as by a defragmentation, before snapshots are deleted."""
OPERATIONS = (Hold.RESTORE, Hold.RESTART, Hold.UPGRADE)
"""The operations on the cluster to which a snapshot gives way."""
MAX_WAIT = 3600.0
"""How long a snapshot waits for other work, which may be stuck."""
_SLOT = 10.0
_NEGLIGIBLE = room.WAL_FILE  # Less free space than this is of no use to etcd.


def may_start(position: int, members: int, now: float) -> bool:
    """Return whether the member at `position` in the member list may start a snapshot now.

    Members have time slots rather than a lock, which etcd does not grant under an alarm. Nothing
    starts late in a slot, so that the next member can see the snapshot in progress and wait.
    """
    slot, elapsed = divmod(now, _SLOT)
    return slot % members == position and elapsed < _SLOT / 2


def find_last(snapshots: Sequence[Manifest], token: str) -> Manifest | None:
    """Return the newest sound snapshot, unless it is from before a restore.

    `snapshots` are newest first, and `token` is that of the unit's data.
    """
    last = next((each for each in snapshots if not each.damage), None)
    return last if last and last.token == token else None


def select_superseded(snapshots: Sequence[Manifest], now: float) -> list[Manifest]:
    """Return the snapshots to delete once a remote has a verified backup."""
    return [each for each in snapshots if now - each.taken_at > MAX_AGE_WITH_REMOTE]


def select_kept(snapshots: Sequence[tuple[float, float]]) -> list[int]:
    """Return the positions of the snapshots to keep, given each one's age and interval.

    `snapshots` are newest first. The newest `COUNT` stay. A shorter interval may be a slip, and
    must not push out days of history in minutes. So up to `COUNT` snapshots of a longer interval
    stay too, until they are a week old, or as old as that interval would have let them get.
    """
    shortest = min((interval for _, interval in snapshots[:COUNT]), default=0.0)
    earlier = [
        position
        for position, (age, interval) in enumerate(snapshots[COUNT:], COUNT)
        if interval > shortest and age < max(EARLIER_SCHEDULE_AGE, COUNT * interval)
    ]
    # After several changes, prefer the longest interval.
    earlier.sort(key=lambda position: -snapshots[position][1])
    return [*range(min(COUNT, len(snapshots))), *sorted(earlier[:COUNT])]


def reserve(disk_size: int, database_size: int) -> int:
    """Return the free space that is left for etcd, a defragmentation, an upgrade or a restore."""
    return room.margin(disk_size) + _space_for_operations(database_size)


def space_to_take(disk_size: int, database_size: int) -> tuple[int, int]:
    """Return the free space that a new snapshot needs to start, and to continue.

    Snapshots that are too small to be deleted for space need only the smallest margin.
    """
    small = COUNT * database_size < _NEGLIGIBLE
    margin = room.WAL_KEPT if small else room.margin(disk_size)
    return margin + _space_for_operations(database_size) + database_size, margin


def _space_for_operations(database_size: int) -> int:
    """Return the space for a restore, and for the file that an operator brings for it.

    That also covers a defragmentation or an upgrade.
    """
    return room.restore_space(database_size) + database_size


def is_short(disk_size: int, free: int, database_size: int, hold: Hold) -> bool:
    """Return whether the disk lacks its reserve. An operation may use that as long as it takes."""
    return free < reserve(disk_size, database_size) and hold not in OPERATIONS


def select_for_space(
    snapshots: Sequence[Manifest], disk_size: int, free: int, database_size: int, short_for: float
) -> list[Manifest]:
    """Return the snapshots to delete for space: the damaged ones first, and then the oldest.

    `snapshots` are newest first. `database_size` is 0 if the member is not serving. `short_for` is
    how long `is_short` has held, and is negative if it does not hold.
    """
    goals = [room.margin(disk_size)]
    if short_for >= SHORTAGE_WAIT:
        goals.append(reserve(disk_size, database_size))
    best_first = sorted(snapshots, key=lambda each: bool(each.damage))
    kept = count_to_keep([each.stored_size for each in best_first], free, goals)
    # While the member is not serving, the newest snapshot may be the last good copy of the data.
    return best_first[kept if database_size else max(kept, 1) :]


def count_to_keep(sizes: Sequence[int], free: int, goals: Sequence[int]) -> int:
    """Return how many of the newest snapshots stay when the disk is short of space.

    Snapshots go only if that reaches one of the `goals` for the free space, or if etcd is about to
    run out. The newest ones always stay if together they are too small to matter. `sizes` are
    newest first.
    """
    counts = range(len(sizes), -1, -1)
    least = next((count for count in counts if sum(sizes[:count]) < _NEGLIGIBLE), 0)
    for goal in sorted((*goals, room.WAL_KEPT), reverse=True):
        for count in counts:
            if count >= least and free + sum(sizes[count:]) >= goal:
                return count
    return least
