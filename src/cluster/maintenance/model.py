"""The input and output of the maintenance policy. Sizes are in bytes, and times in seconds."""

from __future__ import annotations

import enum
import math

import msgspec


class Options(msgspec.Struct, frozen=True):
    """The operator's choices. This record is stored, so its field names are storage keys.

    Attributes:
        auto_defrag: defragment a member when the unused part of its database file reaches both
            `free_percent` and `free_bytes`.
        single_member: defragment even if the cluster is too small to stop a member.
        window: when a planned defragmentation may start; see `values.windows`.
        free_percent: the threshold for the unused share of the database file.
        free_bytes: the threshold for its unused bytes.
        recover_nospace: free space and disarm the alarm under NOSPACE.
        keep_seconds: how much history a periodic `auto-compaction-retention` keeps, or 0.
        keep_revisions: how many revisions `auto-compaction-retention` keeps in revision mode, or
            0.
        max_request: the largest request that etcd accepts.
    """

    auto_defrag: bool = True
    single_member: bool = False
    window: str = ""
    free_percent: int = 50
    free_bytes: int = 100 << 20
    recover_nospace: bool = True
    keep_seconds: float = 0.0
    keep_revisions: int = 0
    max_request: int = 1536 << 10


class Hold(enum.Enum):
    """An operation of the charm that maintenance must wait for. The values are stored."""

    NONE = "none"
    RESTORE = "restore"  # a restore, a recovery or a rollback is in progress
    RESTART = "restart"
    UPGRADE = "upgrade"
    ROTATION = "rotation"
    MEMBERSHIP = "membership"  # a unit is joining or leaving


class Database(msgspec.Struct, frozen=True):
    """One member and its database.

    Attributes:
        ready: it is a voter that serves reads, has caught up, and has no sign of wrong data.
        size: the size of the file. This is what counts towards the quota.
        in_use: the part of the file that a defragmentation would keep.
        quota: the quota that the member is running with.
        snapshotting: it is sending a snapshot to a client.
        down: it serves no reads, and no work such as a defragmentation explains that.
    """

    id: int
    name: str
    ready: bool = False
    size: int = 0
    in_use: int = 0
    quota: int = 0
    snapshotting: bool = False
    down: bool = False

    @property
    def free(self) -> int:
        """The bytes that a defragmentation would return to the disk."""
        return self.size - self.in_use


class History(msgspec.Struct, frozen=True):
    """How far the history of the keys may be compacted.

    Attributes:
        compacted: the revision up to which it is already compacted.
        expired: the revision up to which `auto-compaction-retention` allows compaction.
        archived: the revision up to which this unit knows the change archive to be complete, or
            None if there is no archive.
    """

    compacted: int = 0
    expired: int = 0
    archived: int | None = None

    def limit(self, revision: int) -> int:
        """Return how far towards `revision` the retention and the archive allow a compaction."""
        return min(revision, self.expired, revision if self.archived is None else self.archived)

    def lacks(self, revision: int) -> bool:
        """Return whether there is an archive that is not known to reach `revision`."""
        return self.archived is not None and self.archived < revision


class PastMaintenance(msgspec.Struct, frozen=True):
    """What this unit's keeper remembers of its earlier maintenance. Times are in seconds.

    Attributes:
        full_for: how long NOSPACE has been active, or the time since the last partial compaction.
        down_for: how long a member has been down while NOSPACE was active.
        queued_for: how long the keeper has waited for another member that makes no progress.
        since_compaction: the time since the keeper last compacted.
        compactions: how many compactions, by any keeper, it has seen during this NOSPACE alarm.
        since_defrag: the time since the keeper last started a defragmentation.
        failures: how many defragmentations in a row have failed or were interrupted.
        recoveries: how often the keeper has defragmented under NOSPACE within
            `policy.RECOVERY_PERIOD`.
    """

    full_for: float = 0.0
    down_for: float = 0.0
    queued_for: float = 0.0
    since_compaction: float = math.inf
    compactions: int = 0
    since_defrag: float = math.inf
    failures: int = 0
    recoveries: int = 0


class Situation(msgspec.Struct, frozen=True):
    """Everything that `policy.decide` may use.

    Attributes:
        leader: the raft leader's member ID.
        units: the number of Juju units.
        now: the Unix time.
        free_disk: the free space on this unit's data disk.
        full: a NOSPACE alarm is active.
        settled: the members have finished freeing the pages of the last compaction.
        history: how far the key history may be compacted. It is known only while a NOSPACE alarm
            is active.
    """

    own: Database
    others: tuple[Database, ...]
    leader: int
    units: int
    now: float
    free_disk: int
    full: bool = False
    settled: bool = True
    options: Options = Options()
    hold: Hold = Hold.NONE
    history: History = History()
    past: PastMaintenance = PastMaintenance()

    @property
    def members(self) -> tuple[Database, ...]:
        """All members, in the order in which they are defragmented: the raft leader is last."""
        return tuple(sorted((self.own, *self.others), key=lambda m: (m.id == self.leader, m.name)))


class Compact(msgspec.Struct, frozen=True):
    """Discard the history before a revision. With `unarchived`, the archive may lack some."""

    revision: int
    unarchived: bool = False


class Defragment(msgspec.Struct, frozen=True):
    """Defragment this unit's member.

    If `successor` is not 0, first move raft leadership to the member with that ID. With `hidden`,
    hide the member meanwhile, so that clients use the others.
    """

    successor: int = 0
    hidden: bool = False


class DisarmNoSpace(msgspec.Struct, frozen=True):
    """Disarm the NOSPACE alarms."""


type Step = Compact | Defragment | DisarmNoSpace


class MaintenanceState(enum.Enum):
    """What maintenance is doing on a unit, or why it is not. The values are a metric label."""

    IDLE = "idle"
    COMPACTING = "compacting"  # compacting, or waiting for a compaction to finish
    DEFRAGMENTING = "defragmenting"
    QUEUED = "queued"  # another member must be defragmented first
    SNAPSHOT = "snapshot"  # a snapshot must finish first
    DISABLED = "disabled"
    SINGLE_MEMBER = "single-member"
    OUTSIDE_WINDOW = "outside-window"
    TOO_SOON = "too-soon"  # this member was defragmented a short time ago
    BUSY = "busy"  # only in reports that release 1.1 stored
    HELD = "held"  # see `Hold`
    DEGRADED = "degraded"
    NO_DISK_SPACE = "no-disk-space"
    FAILED = "failed"
    # The remaining states occur only under NOSPACE.
    STALLED = "stalled"  # the member that must be defragmented first makes no progress
    UNARCHIVED = "unarchived"  # only in reports that releases before 2.0 stored
    REPEATED = "repeated"  # the database fills up again and again
    FULL = "full"  # live keys, or history within the retention, fill the database


class Decision(msgspec.Struct, frozen=True):
    """The result of the policy.

    Attributes:
        awaited: the name of the member that must be defragmented before this one, in the states
            QUEUED and STALLED.
    """

    state: MaintenanceState
    step: Step | None = None
    awaited: str = ""


class Prefix(msgspec.Struct, frozen=True):
    """A key prefix, and the bytes of its current keys and values."""

    name: str
    size: int


class Contents(msgspec.Struct, frozen=True):
    """What fills a database. Both fields are empty until it has been measured.

    Attributes:
        prefixes: the largest prefixes, largest first.
        history: most of the database is history within the configured retention.
    """

    prefixes: tuple[Prefix, ...] = ()
    history: bool = False


class MaintenanceReport(msgspec.Struct, frozen=True):
    """What the keeper reports to hooks and metrics. Its field names are storage keys.

    Attributes:
        state: the state of the last decision.
        full: whether a NOSPACE alarm was active at the last decision.
        awaited: see `Decision`.
        in_use: the bytes in use in this unit's database, roughly.
        contents: what fills the database, in the state FULL.
        started_at: when the last defragmentation started, as a Unix time, or 0.
        finished_at: when a defragmentation last succeeded, or 0.
        error: why the last defragmentation failed, or "".
        recoveries: the Unix times at which the latest defragmentations under NOSPACE finished.
        failures: see `PastMaintenance`.
        compacted_at: when history was last compacted to stay within the room, or 0.
        unarchived_at: when history was last compacted although it was not archived, or 0.
    """

    state: MaintenanceState = MaintenanceState.IDLE
    full: bool = False
    awaited: str = ""
    in_use: int = 0
    contents: Contents = Contents()
    started_at: float = 0.0
    finished_at: float = 0.0
    error: str = ""
    recoveries: tuple[float, ...] = ()
    failures: int = 0
    compacted_at: float = 0.0
    unarchived_at: float = 0.0
