"""A member's room: the lesser of its quota and what its disk allows. Sizes are in bytes.

The disk must hold the write-ahead log (WAL), the database, and one copy of the database for a
defragmentation or a backup. The status, `usage`, the clean-up and the charm's own snapshots all
take their thresholds from here.
"""

from __future__ import annotations

import enum

import msgspec

WAL_FILE = 64 << 20
"""etcd allocates its WAL in files of about this size, and exits if it cannot."""
WAL_KEPT = 6 * WAL_FILE
"""The WAL of a member that has run for a while: five files, and one allocated in advance."""
WAL_RESERVE = WAL_KEPT + 2 * WAL_FILE
_MAX_MARGIN = 1280 << 20  # above the threshold of the alert EtcdDiskNearlyFull
_CLEAN_UP_AT = 0.8  # the share of the limit; the rest is for the writes during the clean-up
_LEAST_GROWTH = 16 << 20  # by which the data must grow before any history is discarded
_DISCARD_FACTOR = 4  # on a disk that other files fill, the most history to discard per new byte
_BURST = 120.0  # seconds of writes that may pile up in the WAL before etcd deletes its files
_UNLIMITED = 1 << 62


class Room(msgspec.Struct, frozen=True):
    """One member's database and disk.

    Attributes:
        size: the size of the database file.
        in_use: the part of the file that etcd cannot reuse now.
        free: the free disk space. Only the member's own unit knows this and the later fields.
        wal: the size of the WAL.
        wal_pinned: the part of the WAL that etcd keeps until its next raft snapshot.
        staged: the charm's temporary copies of the database, such as a backup in progress.
    """

    quota: int
    size: int
    in_use: int
    free: int = _UNLIMITED
    wal: int = WAL_KEPT
    wal_pinned: int = 0
    staged: int = 0

    @property
    def disk_limit(self) -> int:
        """The largest database that leaves space for one copy and for the WAL."""
        shared = self.size + self.free + self.staged + min(self.wal, WAL_KEPT)
        return max(shared - WAL_RESERVE, 0) // 2

    @property
    def limit(self) -> int:
        """The size that the database should not exceed."""
        return min(self.quota, self.disk_limit)

    @property
    def is_limited_by_disk(self) -> bool:
        """Whether the disk allows less than the quota."""
        return self.disk_limit < self.quota

    @property
    def needs_clean_up(self) -> bool:
        """Whether the data is close to the disk's limit. etcd itself enforces the quota."""
        return self.is_limited_by_disk and self.in_use >= _CLEAN_UP_AT * self.disk_limit

    @property
    def needs_warning(self) -> bool:
        """Whether the database or the WAL has outgrown the disk."""
        return self.size > self.disk_limit or self.wal_pinned > self.free + self.staged

    @property
    def headroom(self) -> int:
        """How much more can be in use before etcd raises NOSPACE or runs out of disk space."""
        return max(min(self.quota, self.size + self.free - WAL_FILE) - self.in_use, 0)

    def is_needed_for_writes(self, rate: float) -> bool:
        """Return whether writes of `rate` bytes per second need the space of the copy too."""
        return 0 < self.free - self.in_use < _BURST * rate

    def is_threatened_by_growth(self, baseline: int) -> bool:
        """Return whether the data has grown so much from `baseline` that history should go.

        `baseline` is the bytes that were in use when the clean-up became necessary. If they fit in
        the limit, the data is outgrowing the disk, and is stopped before it reaches the limit.
        Otherwise other files have taken the space, perhaps only briefly. A compaction gives none
        of it back, so it waits until the data has used a third of the space that was left.
        """
        fitted = baseline <= self.disk_limit
        allowed = (1 - _CLEAN_UP_AT) * self.disk_limit / 2 if fitted else self.headroom / 2
        return self.needs_clean_up and self.in_use - baseline >= max(allowed, _LEAST_GROWTH)

    def choose_history_to_keep(self, baseline: int, history: int) -> int | None:
        """Return how much of the newest history a clean-up leaves, or None if too little would go.

        If other files have taken the space, only enough goes to make room for further writes.
        `baseline` is as for `is_threatened_by_growth`.
        """
        keep = min((self.free + self.staged) // 4, self.free // 2)
        if baseline > self.disk_limit:
            keep = max(keep, history - _DISCARD_FACTOR * (self.in_use - baseline))
        return keep if history - keep >= WAL_FILE else None

    def needs_raft_snapshot(self, *, member_behind: bool = False) -> bool:
        """Return whether the WAL takes too much of the disk to wait for etcd's next raft snapshot.

        A member that is down or behind may need a whole database after an early snapshot. So the
        WAL may then grow further.
        """
        return self.wal_pinned >= max(2 * WAL_FILE, self.free // (3 if member_behind else 8))


def margin(disk_size: int) -> int:
    """Return the free space below which optional files, such as local snapshots, give way."""
    return min(max(disk_size // 4, WAL_KEPT), _MAX_MARGIN)


def restore_space(database_size: int) -> int:
    """Return the space that a restore takes at its peak, without any margin.

    There are two copies while a download is decompressed, and while a unit keeps an unpacked file
    for the others. The restored copy then becomes the database (`etcd.offline.in_place`).
    """
    return 2 * database_size


class Pace(enum.Enum):
    """How a snapshot in progress continues."""

    LIMITED = enum.auto()
    FULL_SPEED = enum.auto()
    CANCEL = enum.auto()


def choose_pace(start: Room, now: Room) -> Pace:
    """Return how a snapshot continues, given its member's room at the start and now.

    A member reuses no page that is freed during a snapshot. So every write takes new pages, and a
    compaction can take as many as the whole database has. A member that starts without headroom
    has nothing to gain from a cancellation.
    """
    taken = now.in_use - start.in_use
    if start.headroom and 2 * taken > start.headroom:
        return Pace.CANCEL
    nearly_full = 4 * start.headroom < start.size or 8 * taken > start.headroom
    # This protects the disk of another unit's member, whose free space is unknown.
    bloating = now.size - start.size > max(WAL_FILE, start.size // 4)
    return Pace.FULL_SPEED if nearly_full or bloating else Pace.LIMITED
