"""Decide what one unit's keeper does next to keep the database small and writable.

Each keeper defragments only its own member, because no other keeper knows that member's free disk
space and running backups. Under NOSPACE etcd grants no lease and stores no key, so the keepers
cannot elect a coordinator. Instead, every keeper derives the same queue from the members' sizes:
the members that need a defragmentation, by name, with the raft leader last. A member leaves the
queue when its file has shrunk, and nothing starts while any member does not serve reads.

There is one exception: recovery from NOSPACE continues without a member that stays down. That
costs no quorum, because a member votes while it is defragmented online. The alarm of the missing
member is disarmed with the others. If that member returns with a full database, it raises NOSPACE
again, and is then the only member in the queue.

For a planned defragmentation, a member with a large database is hidden from clients, which would
otherwise wait for it (`blocking`).

Compacting and disarming are idempotent, so any keeper may do them.

Usually no alarm comes: a keeper compacts before its member runs out of `room`. If the disk or the
memory is the limit, it does not raise NOSPACE itself: one small machine would block the whole
cluster, and below its quota etcd still appends each rejected write to the WAL.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import structs

from cluster.analysis import absence
from cluster.maintenance import blocking, room
from cluster.maintenance.model import (
    Compact,
    Database,
    Decision,
    Defragment,
    DisarmNoSpace,
    Hold,
    MaintenanceState,
    Options,
    Situation,
)
from values import windows

RECOVERY_LIMIT = 3
"""How often a member is defragmented under NOSPACE within `RECOVERY_PERIOD`."""
RECOVERY_PERIOD = 3600.0  # seconds
DEFRAG_GAP = 3600.0  # seconds between a defragmentation of a member and its next planned one
RETRY_GAPS = (0.0, 0.0, 0.0, 60.0, 600.0)
"""The seconds between defragmentations under NOSPACE, by the number of failures in a row.

The first retries are immediate, because the cause is often over already, as after a power cut.
"""
DOWN_WAIT = 30.0  # seconds that recovery from NOSPACE waits for a member that is down
RESTART_WAIT = 300.0  # the same during a rolling restart, which may be applying a higher quota
QUEUE_TIMEOUT = 900.0  # seconds to wait for the member ahead in the queue to start defragmenting
COMPACTION_GAP = 30.0  # seconds between full compactions; expiring leases keep adding revisions
PARTIAL_COMPACTIONS = 12  # the most compactions that try to keep history; see `_revision_to_keep`
_ESTIMATES = 2  # how many of them aim at half of the quota
# Seconds that recovery from NOSPACE waits for the change archive to catch up. After that, it
# continues with what could be compacted so far, or else discards history that is not archived.
ARCHIVE_WAIT = 45.0  # longer than `COMPACTION_GAP`
_COPIES = 16  # see `target_size`


def decide(now: Situation) -> Decision:
    """Return this unit's next step, or the reason why there is none."""
    return _recover(now) if now.full else _plan_defrag(now)


def is_fragmented(size: int, in_use: int, options: Options) -> bool:
    """Return whether enough of a database file is unused to make it worth defragmenting.

    The unused part must reach both `options.free_bytes` and `options.free_percent`.
    """
    free = size - in_use
    return in_use > 0 and free >= options.free_bytes and 100 * free >= options.free_percent * size


def disk_needed(in_use: int) -> int:
    """Return the bytes of free disk space that a defragmentation needs to copy the database."""
    return in_use + room.WAL_FILE


def may_free_space(options: Options, hold: Hold) -> bool:
    """Return whether the keeper may clean up to stay within its member's room."""
    return options.recover_nospace and hold is not Hold.RESTORE


def is_freeing_space(now: Situation) -> bool:
    """Return whether recovery from NOSPACE is at the stage of compacting and defragmenting."""
    return now.full and _decide_without_shrinking(_without_down_members(now)) is None


def target_size(quota: int, options: Options) -> int:
    """Return the size to which a full database must shrink to be worth a defragmentation.

    bbolt copies the pages that it changes, so a few large writes grow the file by many times their
    size. The target leaves room for such writes, which would otherwise raise NOSPACE again at
    once.
    """
    for_copies = min(_COPIES * options.max_request, quota // 4)
    return quota - max(quota // 20, for_copies, _least_room(quota, options))


def count_recoveries(times: Iterable[float], now: float) -> int:
    """Return how many of these Unix times are within the last `RECOVERY_PERIOD`."""
    return sum(0 <= now - at < RECOVERY_PERIOD for at in times)


def needs_hiding(in_use: int, members: int, *, full: bool) -> bool:
    """Return whether a member should be hidden from clients for its defragmentation."""
    return members >= absence.REDUNDANT and not blocking.is_allowed(in_use, alarm=full)


def decide_requested(now: Situation, *, paused: bool) -> Decision:
    """Return the step for an operator's request to hide and defragment, or why there is none."""
    obstacles = {
        MaintenanceState.NO_DISK_SPACE: now.free_disk < disk_needed(now.own.in_use),
        MaintenanceState.DEGRADED: not all(member.ready for member in now.members),
        # A restart would apply any option, release or CA that is waiting for one.
        MaintenanceState.HELD: paused or now.hold is not Hold.NONE,
    }
    if obstacle := next((state for state, applies in obstacles.items() if applies), None):
        return Decision(obstacle)
    return Decision(
        MaintenanceState.DEFRAGMENTING, Defragment(_choose_successor(now, []), hidden=True)
    )


# Planned defragmentation


def _plan_defrag(now: Situation) -> Decision:
    queue = [m for m in now.members if is_fragmented(m.size, m.in_use, now.options)]
    if now.own not in queue:
        return Decision(MaintenanceState.IDLE)
    if obstacle := _obstacle_to_planned_defrag(now):
        return Decision(obstacle)
    # A member that cannot be defragmented must not hold up the others for ever.
    if now.past.queued_for < QUEUE_TIMEOUT * queue.index(now.own):
        return Decision(MaintenanceState.QUEUED, awaited=queue[0].name)
    return _defragment(now, queue)


def _obstacle_to_planned_defrag(now: Situation) -> MaintenanceState | None:
    options = now.options
    past = now.past
    hidden = needs_hiding(now.own.in_use, len(now.members), full=False)
    stalls_clients = not now.others or not (hidden or blocking.is_allowed(now.own.in_use))
    obstacles = {
        MaintenanceState.DISABLED: not options.auto_defrag,
        MaintenanceState.SINGLE_MEMBER: stalls_clients and not options.single_member,
        MaintenanceState.HELD: now.hold is not Hold.NONE or now.units != len(now.members),
        MaintenanceState.DEGRADED: not all(member.ready for member in now.members),
        MaintenanceState.FAILED: past.failures > 0 and past.since_defrag < DEFRAG_GAP,
        MaintenanceState.TOO_SOON: past.since_defrag < DEFRAG_GAP,
        MaintenanceState.NO_DISK_SPACE: now.free_disk < disk_needed(now.own.in_use),
        MaintenanceState.OUTSIDE_WINDOW: not windows.parse(options.window).is_open(now.now),
        MaintenanceState.COMPACTING: not now.settled,
    }
    return next((state for state, applies in obstacles.items() if applies), None)


def _defragment(now: Situation, queue: list[Database]) -> Decision:
    """Defragment this unit's member. A raft leader first hands leadership to another member."""
    if now.own.snapshotting:
        return Decision(MaintenanceState.SNAPSHOT)  # etcd would freeze until the snapshot ends
    hidden = needs_hiding(now.own.in_use, len(now.members), full=now.full)
    return Decision(
        MaintenanceState.DEFRAGMENTING, Defragment(_choose_successor(now, queue), hidden)
    )


def _choose_successor(now: Situation, queue: list[Database]) -> int:
    """Return the ID of the next raft leader, or 0 if leadership stays where it is."""
    if now.own.id != now.leader or not now.others:
        return 0
    return min(now.others, key=lambda member: (member in queue, member.name)).id


# Recovery from NOSPACE


def _recover(now: Situation) -> Decision:
    """Return the next step of recovery from NOSPACE: compact, defragment, then disarm the alarm.

    Upgrades, CA rotations and the defragmentation window do not delay the recovery. Waiting for
    any of them could take days, and an upgrade itself waits for the alarm to clear.
    """
    now = _without_down_members(now)
    decision = _decide_without_shrinking(now) or _compact(now) or _shrink_files(now)
    if decision.state is MaintenanceState.FULL and _awaits_archive(now):
        return _compact_unarchived(now) or decision
    return decision


def _without_down_members(now: Situation) -> Situation:
    """Return the situation without the members that have been down for too long to wait for.

    Such a member also halts a rolling restart, so the restart no longer holds up the recovery.
    """
    restarting = now.hold is Hold.RESTART
    if now.past.down_for < (RESTART_WAIT if restarting else DOWN_WAIT):
        return now
    running = tuple(member for member in now.others if not member.down)
    return structs.replace(now, others=running, hold=Hold.NONE if restarting else now.hold)


def _decide_without_shrinking(now: Situation) -> Decision | None:
    """Return the decision under NOSPACE if shrinking the database is unnecessary or not allowed.

    Return None if the recovery should continue with compaction and defragmentation.
    """
    if not now.options.recover_nospace:
        return Decision(MaintenanceState.DISABLED)
    if now.hold is Hold.RESTORE:
        return Decision(MaintenanceState.HELD)
    if not all(member.ready for member in now.members):
        return Decision(MaintenanceState.DEGRADED)
    if all(_is_roomy(member, member.size, now.options) for member in now.members):
        return Decision(MaintenanceState.IDLE, DisarmNoSpace())
    if now.hold is Hold.RESTART:  # the restart may be applying a higher quota
        return Decision(MaintenanceState.HELD)
    if now.past.recoveries >= RECOVERY_LIMIT and not _is_roomy(now.own, now.own.size, now.options):
        return _ask_operator(now, MaintenanceState.REPEATED)
    return None


def _compact(now: Situation) -> Decision | None:
    """Return the decision to compact, or to wait for a compaction to finish.

    Return None if there is nothing to compact or wait for. etcd's figure for the bytes in use is
    then up to date.
    """
    history = now.history
    past = now.past
    if not now.settled:
        return Decision(MaintenanceState.COMPACTING)
    if not _needs_compaction(now):
        return None
    if any(member.snapshotting for member in now.members):
        return Decision(
            MaintenanceState.SNAPSHOT
        )  # that member counts no freed pages until the snapshot ends
    partial = _is_compaction_partial(now)
    revision = history.limit(_revision_to_keep(now) if partial else history.expired)
    if revision > history.compacted and (partial or past.since_compaction >= COMPACTION_GAP):
        return Decision(MaintenanceState.COMPACTING, Compact(revision))
    if _awaits_archive(now) and past.full_for < ARCHIVE_WAIT:
        return Decision(MaintenanceState.COMPACTING)
    return None


def _compact_unarchived(now: Situation) -> Decision | None:
    """Return the decision to compact regardless of the archive, because nothing else helps."""
    decision = _compact(structs.replace(now, history=structs.replace(now.history, archived=None)))
    if decision and isinstance(decision.step, Compact):
        return Decision(decision.state, Compact(decision.step.revision, unarchived=True))
    return decision


def _is_compaction_partial(now: Situation) -> bool:
    """Return whether to keep the history that fits, rather than compact all that has expired."""
    retains = now.options.keep_seconds or now.options.keep_revisions
    return not retains and now.past.compactions < PARTIAL_COMPACTIONS


def _revision_to_keep(now: Situation) -> int:
    """Return the oldest revision that the next partial compaction keeps.

    etcd does not report the size of a range of revisions, so the keepers compact a part and
    measure again. The first compactions assume that all revisions have the same size, and aim at
    half of the quota. The other half is for new writes, or the alarm would soon return. If the
    database still does not fit, each further compaction keeps a quarter of the revisions.
    """
    share = 0.25
    if now.past.compactions < _ESTIMATES:  # aim a little lower, because live keys take space too
        share = 0.9 * min(m.quota / 2 / max(m.in_use, m.quota / 2) for m in now.members)
    return now.history.expired - int(share * (now.history.expired - now.history.compacted))


def _needs_compaction(now: Situation) -> bool:
    """Return whether there is expired history, and a member needs the space that it takes.

    Live keys may fill more than half of the quota. So after the first partial compactions, it is
    enough that every database fits.
    """
    if _is_compaction_partial(now) and now.past.compactions >= _ESTIMATES:
        crowded = not all(_is_roomy(m, m.in_use, now.options) for m in now.members)
    else:
        crowded = any(2 * member.in_use > member.quota for member in now.members)
    return crowded and now.history.expired > now.history.compacted


def _awaits_archive(now: Situation) -> bool:
    return _needs_compaction(now) and now.history.lacks(now.history.expired)


def _shrink_files(now: Situation) -> Decision:
    """Return the next step to defragment the members one at a time and then disarm NOSPACE.

    Neither is done if some member's database would still be too full afterwards.
    """
    options = now.options
    queue = [member for member in now.members if _gains_room(member, options)]
    if any(
        m not in queue and m.quota - m.size < _least_room(m.quota, options) for m in now.members
    ):
        if _needs_compaction(now) and now.past.full_for < ARCHIVE_WAIT:
            return Decision(MaintenanceState.COMPACTING)  # compact again after `COMPACTION_GAP`
        return _ask_operator(now, MaintenanceState.FULL)
    if not queue:
        return Decision(MaintenanceState.IDLE, DisarmNoSpace())
    if now.own in queue and now.free_disk < disk_needed(now.own.in_use):
        return Decision(MaintenanceState.NO_DISK_SPACE)
    retry_gap = RETRY_GAPS[min(now.past.failures, len(RETRY_GAPS) - 1)]
    if now.own in queue and now.past.since_defrag < retry_gap:
        return Decision(MaintenanceState.FAILED)
    if queue[0] != now.own:
        stalled = now.past.queued_for >= QUEUE_TIMEOUT
        return Decision(
            MaintenanceState.STALLED if stalled else MaintenanceState.QUEUED, awaited=queue[0].name
        )
    return _defragment(now, queue)


def _ask_operator(now: Situation, state: MaintenanceState) -> Decision:
    """Stop in `state`, unless the disk is nearly full: no other remedy works until it has room."""
    return Decision(MaintenanceState.NO_DISK_SPACE if now.free_disk < room.WAL_FILE else state)


def _least_room(quota: int, options: Options) -> int:
    """Return the bytes that must be free below the quota to avoid an immediate new NOSPACE."""
    return max(quota // 100, options.max_request + (1 << 20))


def _is_roomy(member: Database, size: int, options: Options) -> bool:
    return size <= target_size(member.quota, options)


def _gains_room(member: Database, options: Options) -> bool:
    """Return whether defragmenting would shrink a too-large database file to the target size."""
    return (
        not _is_roomy(member, member.size, options)
        and _is_roomy(member, member.in_use, options)
        and member.free >= member.quota // 100
    )
