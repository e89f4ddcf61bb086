"""A member's room: the least of its quota and what its disk and its memory allow.

The disk must hold the write-ahead log (WAL), the database, and one copy of the database for a
defragmentation or a backup. The status, `usage`, the clean-up and the charm's own snapshots all
take their thresholds from here. Sizes are in bytes.

The clean-up discards the oldest history when the data has grown to three quarters of the room.
etcd reuses the freed pages, so the file stops growing, and needs no defragmentation. History that
is not archived waits until half of the remaining space is gone too.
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
_CLEAN_UP_AT = 0.7  # the share of the limit from which the data's growth is watched
_STEP = 0.05  # the share of the limit by which the data then grows before each clean-up
_KEPT = 0.6  # the share of the quota or the memory that is in use after a clean-up
_LEAST_GROWTH = 16 << 20  # the smallest step, unless the quota is small
_DISCARD_FACTOR = 4  # above the limit, the most history to discard per new byte
_BURST = 120.0  # seconds of writes that may pile up in the WAL before etcd deletes its files
_UNLIMITED = 1 << 62


class Room(msgspec.Struct, frozen=True):
    """One member's database, disk and memory.

    Attributes:
        size: the size of the database file.
        in_use: the part of the file that etcd cannot reuse now.
        free: the free disk space. Only the member's own unit knows this and the later fields.
        wal: the size of the WAL.
        wal_pinned: the part of the WAL that etcd keeps until its next raft snapshot.
        staged: the charm's temporary copies of the database, such as a backup in progress.
        memory_limit: the largest database that the machine's memory allows.
    """

    quota: int
    size: int
    in_use: int
    free: int = _UNLIMITED
    wal: int = WAL_KEPT
    wal_pinned: int = 0
    staged: int = 0
    memory_limit: int = _UNLIMITED

    @property
    def disk_limit(self) -> int:
        """The largest database that leaves space for one copy and for the WAL."""
        shared = self.size + self.free + self.staged + min(self.wal, WAL_KEPT)
        return max(shared - WAL_RESERVE, 0) // 2

    @property
    def limit(self) -> int:
        """The size that the database should not exceed."""
        return min(self.quota, self.disk_limit, self.memory_limit)

    @property
    def is_limited_by_disk(self) -> bool:
        """Whether the disk allows less than the quota."""
        return self.disk_limit < self.quota

    @property
    def needs_clean_up(self) -> bool:
        """Whether the data is close to its limit. A quota of 0 is unknown, and sets none."""
        return self.quota > 0 and self.in_use >= _CLEAN_UP_AT * self.limit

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

    def is_tight(self, rate: float) -> bool:
        """Return whether a burst, or `rate` bytes per second, can soon use up the headroom."""
        return self.headroom < max(_BURST * rate, WAL_KEPT)

    def is_threatened_by_growth(self, baseline: int) -> bool:
        """Return whether the data has grown so much from `baseline` that history should go.

        `baseline` is the bytes that were in use when the clean-up became necessary, or at the last
        clean-up. If they fit on the disk, the data is stopped before it reaches the limit.
        Otherwise other files have taken the space, perhaps only briefly. A compaction gives none
        of it back, so it waits until the data has used a third of the space that was left.
        """
        allowed = self.headroom / 2
        if baseline <= self.disk_limit:
            allowed = min(allowed, _STEP * self.limit)
        least = min(_LEAST_GROWTH, self.quota // 100)
        return self.needs_clean_up and self.in_use - baseline >= max(allowed, least)

    def choose_history_to_keep(self, baseline: int, history: int) -> int | None:
        """Return how much of the newest history a clean-up leaves, or None if too little would go.

        `history` is the bytes of `in_use` that hold old values, and `baseline` is as for
        `is_threatened_by_growth`. However large the current values are, some history stays for
        watchers that lag behind. If the limit has fallen below the data, perhaps only briefly,
        only enough goes to make room for further writes.
        """
        capacity = min(self.quota, self.memory_limit)
        live = self.in_use - history
        up_to_target = int(_KEPT * capacity) - live
        quarter_of_the_rest = (capacity - live) // 4
        for_watchers = capacity // 32
        keep = max(up_to_target, quarter_of_the_rest, for_watchers)
        if self.is_limited_by_disk:  # History may take only a part of the free space.
            keep = min(keep, (self.free + self.staged) // 4, self.free // 2)
        if baseline > self.limit:
            most_to_discard = _DISCARD_FACTOR * (self.in_use - baseline)
            keep = max(keep, history - most_to_discard)
        worth_a_compaction = min(WAL_FILE, capacity // 32)
        return keep if history - keep >= worth_a_compaction else None

    def is_running_out(self, due_from: int) -> bool:
        """Return whether writes will stop unless history goes that is not archived.

        `due_from` is the bytes that were in use when that history was due to go. The archive may
        use half of the headroom of that time, or the last quarter of the memory.
        """
        return self.in_use - due_from >= min(self.headroom, self.memory_limit // 4)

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
