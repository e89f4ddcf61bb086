"""When local snapshots are taken, and how much disk space they leave free. There is no I/O here.

Sizes are in bytes, and times in seconds.
"""

from __future__ import annotations

from backup import schedule
from values import durations
from values.invalid import InvalidValueError

COUNT = 5
"""The number of snapshots that a unit keeps."""
MAX_AGE_WITH_REMOTE = 7 * durations.DAY
"""The age at which a snapshot is deleted once a remote has a verified backup."""
SHORTAGE_WAIT = 600.0
"""How long the reserve may be in use, as by a defragmentation, before snapshots are deleted."""
_SLOT = 10.0
# The lower limit covers a new WAL file and a configuration check. The upper limit is above the
# threshold of the alert EtcdDiskNearlyFull.
_MIN_FREE = (384 << 20, 1280 << 20)
_COPIES = 3  # copies of the database that a restore from a compressed file makes


def parse_interval(text: str) -> float:
    """Parse `local-snapshot-interval`. Return 0 for `off`."""
    if durations.is_off(text):
        return 0.0
    seconds = durations.parse(text)
    if 0 < seconds < schedule.MIN_INTERVAL:
        raise InvalidValueError(f"Use at least {schedule.MIN_INTERVAL:.0f}s, or off")
    return seconds


def is_due(last: float, interval: float, now: float) -> bool:
    """Return whether `interval` has passed since `last`, or the clock was set back before it."""
    return not -schedule.MAX_CLOCK_SKEW <= now - last < interval


def may_start(position: int, members: int, now: float) -> bool:
    """Return whether the member at `position` in the member list may start a snapshot now.

    Members have time slots rather than a lock, which etcd does not grant under an alarm. Nothing
    starts late in a slot, so that the next member can see the snapshot in progress and wait.
    """
    slot, elapsed = divmod(now, _SLOT)
    return slot % members == position and elapsed < _SLOT / 2


def min_free(disk_size: int) -> int:
    """Return the free space below which snapshots are deleted at once."""
    return min(max(disk_size // 4, _MIN_FREE[0]), _MIN_FREE[1])


def reserve(disk_size: int, database_size: int) -> int:
    """Return the free space that is left for etcd, a defragmentation, an upgrade or a restore."""
    return min_free(disk_size) + _COPIES * database_size
