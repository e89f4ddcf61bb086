"""Decides the next step of the task for local snapshots. There is no I/O here.

In each poll the task performs `next_step(view)` until the step is `EndPoll`. The poll frees space
first, and then takes a snapshot if one is due. `backup.local.policy` has the sizes and the counts.
Durations are in seconds.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

from backup import schedule
from backup.local import policy
from cluster.maintenance import room
from cluster.maintenance.model import Hold

if TYPE_CHECKING:
    from backup.catalog.manifest import Manifest
    from backup.keeper_files import Config, Status
    from backup.local.store import LocalSnapshot

OPERATIONS = (Hold.RESTORE, Hold.RESTART, Hold.UPGRADE)
"""The operations on the cluster to which a snapshot gives way."""
_STATUS_INTERVAL = 60.0  # between requests to etcd while no snapshot is due
_MAX_WAIT = 3600.0  # that a snapshot waits for other work, which may be stuck
_CHECK_INTERVAL = 3600.0  # the least time between two readings of the newest snapshot


class Polls(msgspec.Struct, frozen=True):
    """What the task remembers between polls. Its times are on the monotonic clock.

    Attributes:
        database_size: in bytes, or 0 if this unit's member was not serving at `measured_at`.
        due_since: since when a snapshot has been waiting.
        short_since: since when the disk has lacked its reserve.
    """

    progress: schedule.ScheduleProgress = schedule.ScheduleProgress()
    database_size: int = 0
    measured_at: float = -math.inf
    sampled_at: float = -math.inf
    checked_at: float = -math.inf
    due_since: float = math.inf
    short_since: float = math.inf


class MemberReply(msgspec.Struct, frozen=True):
    """What this unit's member has said in this poll.

    Attributes:
        position: its place among the `voters`, or None if it is no voter or did not respond.
        size: the bytes of its database.
        others_busy: the result of `AskOthers`.
        unchanged: the result of `CheckChanged`.
        error: why it did not respond, unless an outage explains that.
    """

    position: int | None = None
    voters: int = 0
    size: int = 0
    others_busy: bool = False
    unchanged: bool = False
    error: Exception | None = None


class Measure(msgspec.Struct, frozen=True):
    """Ask the member for the size of its database."""


class Delete(msgspec.Struct, frozen=True):
    """Delete snapshots, in this order. `reason` is for the log."""

    snapshots: tuple[LocalSnapshot, ...]
    reason: str


class CheckFiles(msgspec.Struct, frozen=True):
    """Read the newest snapshots until one is intact, and mark the others as damaged."""


class FindKeys(msgspec.Struct, frozen=True):
    """Look for the cluster's first keys, which an empty snapshot lacks."""

    last: Manifest


class AskMember(msgspec.Struct, frozen=True):
    """Ask the member for its status and its place among the voters."""


class AskOthers(msgspec.Struct, frozen=True):
    """Find out whether any member is sending a snapshot, or is defragmented."""


class CheckChanged(msgspec.Struct, frozen=True):
    """Ask the member whether a snapshot would add anything to the last."""

    last: Manifest


class Take(msgspec.Struct, frozen=True):
    """Take a snapshot."""


class PruneSnapshots(msgspec.Struct, frozen=True):
    """Delete the snapshots that `backup.local.policy.select_kept` does not keep."""


class EndPoll(msgspec.Struct, frozen=True):
    """End the poll.

    Attributes:
        sound: no snapshot is missing, so any earlier failure is over.
        unchanged_at: see `ScheduleProgress`.
        error: the failure to report, or None.
    """

    sound: bool = False
    unchanged_at: float = 0.0
    error: Exception | None = None


Step = (
    Measure | Delete | CheckFiles | FindKeys | AskMember | AskOthers | CheckChanged | Take
    | PruneSnapshots | EndPoll
)  # fmt: skip


class LocalView(msgspec.Struct, frozen=True):
    """Everything that the next step depends on.

    Attributes:
        now: the Unix time. `uptime` is the monotonic clock.
        status: what the backup scheduler last reported.
        token: that of this unit's data, or None if it serves none.
        snapshots: newest first.
        disk_size: in bytes, like `disk_free`. Both are 0 while there is no snapshot.
        awaits_keys: the newest snapshot may be from before the cluster's first keys.
        first_data_at: see `ScheduleProgress`.
        done: the steps that this poll has performed.
    """

    now: float
    uptime: float
    config: Config
    status: Status
    hold: Hold
    token: str | None
    snapshots: tuple[LocalSnapshot, ...]
    disk_size: int
    disk_free: int
    memory: Polls
    member: MemberReply
    awaits_keys: bool
    first_data_at: float
    done: tuple[type[Step], ...]

    @property
    def reserve(self) -> int:
        """The bytes that should be free."""
        return policy.reserve(self.disk_size, self.memory.database_size)

    @property
    def is_short(self) -> bool:
        """Whether the disk lacks its reserve. An operation may use that as long as it takes."""
        return (
            bool(self.snapshots) and self.disk_free < self.reserve and self.hold not in OPERATIONS
        )


def next_step(view: LocalView) -> Step:
    """Return what the task does next."""
    config = view.config
    # A restore may need any snapshot, so only the restore itself deletes some then.
    restoring = view.hold is Hold.RESTORE
    prunes = not (restoring or config.keeps_local_snapshots)
    if view.snapshots and not restoring and (step := _free_space(view)):
        return step
    if not config.takes_local_snapshots(view.status):
        old = [
            s
            for s in view.snapshots
            if view.now - s.manifest.taken_at > policy.MAX_AGE_WITH_REMOTE
        ]
        if (
            old
            and prunes
            and config.remote
            and view.status.verified_id
            and Delete not in view.done
        ):
            return Delete(tuple(old), "the remote has backups")
        return EndPoll(sound=True)
    if Take in view.done:
        # The first snapshot after a restore replaces none, because the operator may be trying one
        # snapshot after another.
        sound = [each.manifest for each in view.snapshots if not each.manifest.damage]
        has_earlier = [each.token for each in sound[1:2]] == [view.token]
        return (
            PruneSnapshots()
            if has_earlier and prunes and PruneSnapshots not in view.done
            else EndPoll(sound=True)
        )
    return EndPoll() if view.token is None or restoring else _keep_current(view, view.token)


def read_schedule(config: Config) -> schedule.Schedule:
    """Return the schedule of the local snapshots."""
    return schedule.Schedule(config.local_snapshot_interval, config.local_snapshot_cron)


def _free_space(view: LocalView) -> Step | None:
    """Delete the oldest snapshots if the disk is short of space, and that helps."""
    memory = view.memory
    if any(each is not Measure for each in view.done):
        return None
    if not view.done and view.uptime - memory.measured_at >= _STATUS_INTERVAL:
        return Measure()
    goals = [room.margin(view.disk_size)]
    if view.uptime - memory.short_since >= policy.SHORTAGE_WAIT:
        goals.append(view.reserve)
    snapshots = sorted(view.snapshots, key=lambda each: bool(each.manifest.damage))
    sizes = [each.manifest.stored_size for each in snapshots]
    kept = policy.count_to_keep(sizes, view.disk_free, goals)
    if not kept and not view.done:
        return Measure()
    # While the member is not serving, the newest snapshot may be the last good copy of the data.
    doomed = snapshots[kept if memory.database_size else max(kept, 1) :]
    return Delete(tuple(doomed[::-1]), "the data disk is filling up") if doomed else None


def _keep_current(view: LocalView, token: str) -> Step:
    """Return the next step towards a snapshot that has the member's data."""
    memory = view.memory
    # An idle cluster keeps its newest snapshot for ever, so that is read once in each interval.
    if view.uptime - memory.checked_at >= max(
        view.config.local_snapshot_interval, _CHECK_INTERVAL
    ):
        return CheckFiles()
    last = next((each.manifest for each in view.snapshots if not each.manifest.damage), None)
    if last and last.token != token:  # It is from before a restore, so it protects other data.
        last = None
    progress = memory.progress
    if last:
        stale = view.uptime - memory.sampled_at >= _STATUS_INTERVAL
        if stale and view.awaits_keys and FindKeys not in view.done:
            return FindKeys(last)
        progress = structs.replace(
            progress, taken_at=last.taken_at, first_data_at=view.first_data_at
        )
    if view.now < read_schedule(view.config).due_at(progress, token, view.now):
        return EndPoll(sound=not progress.failures, unchanged_at=progress.unchanged_at)
    if step := _await_turn(view):
        return step
    if last and CheckChanged not in view.done:
        return CheckChanged(last)
    return EndPoll(sound=True, unchanged_at=view.now) if view.member.unchanged else Take()


def _await_turn(view: LocalView) -> Step | None:
    """Return None once neither another member nor an operation on the cluster goes first."""
    member = view.member
    if AskMember not in view.done:
        return AskMember()
    overdue = view.uptime - view.memory.due_since > _MAX_WAIT
    if member.position is None:
        # The unit's status reports a member that is not serving. But it may be only the keeper
        # that cannot connect.
        return EndPoll(error=member.error if overdue else None)
    if AskOthers not in view.done and CheckChanged not in view.done:
        if not policy.may_start(member.position, member.voters, view.now):
            return EndPoll()
        if not overdue:
            return EndPoll() if view.hold in OPERATIONS else AskOthers()
    return EndPoll() if member.others_busy else None
