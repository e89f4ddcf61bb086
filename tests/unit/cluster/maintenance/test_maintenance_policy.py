"""The policy of automatic defragmentation and of recovery from NOSPACE."""

from __future__ import annotations

import datetime
import itertools
from typing import Any

import pytest

from cluster.maintenance import policy
from cluster.maintenance.model import (
    Compact,
    Database,
    Decision,
    Defragment,
    DisarmNoSpace,
    History,
    Hold,
    MaintenanceState,
    Options,
    PastMaintenance,
    Situation,
)
from support.any_record import replace

MIB = 1 << 20
QUOTA = 1000  # MiB
MONDAY_NOON = datetime.datetime(2024, 1, 1, 12, tzinfo=datetime.UTC).timestamp()
FRAGMENTED, TIDY = (800, 100), (100, 100)  # MiB: the file, and the part in use
FULL, COMPACTED = (1000, 1000), (1000, 100)
LATE = policy.ARCHIVE_WAIT
RETENTION = Options(keep_revisions=10)
LONG_DOWN = PastMaintenance(down_for=policy.DOWN_WAIT)


def database(number: int, sizes: tuple[int, int], **changes: Any) -> Database:
    size, in_use = (each * MIB for each in sizes)
    plain = Database(number + 1, f"etcd-{number}", True, size, in_use, QUOTA * MIB)
    return replace(plain, **changes)


def situation(*members: Database | tuple[int, int], me: int = 0, **changes: Any) -> Situation:
    """Return what the keeper of `etcd-{me}` sees. By default the last member is the leader."""
    found = [m if isinstance(m, Database) else database(n, m) for n, m in enumerate(members)]
    others = (*found[:me], *found[me + 1 :])
    plain = Situation(found[me], others, found[-1].id, len(found), MONDAY_NOON, 1 << 40)
    return replace(plain, **changes)


def decide(*members: Database | tuple[int, int], **changes: Any) -> Decision:
    return policy.decide(situation(*members, **changes))


def recover(*members: Database | tuple[int, int], **changes: Any) -> Decision:
    return decide(*members, full=True, **changes)


@pytest.mark.parametrize(
    ("sizes", "due"),
    [((200, 100), True), ((199, 100), False), ((99, 1), False), ((900, 500), False)],
    ids=["both", "neither", "share only", "bytes only"],
)
def test_defrag_needs_both_size_and_percentage_thresholds(sizes, due):
    assert decide(sizes, TIDY, TIDY).step == (Defragment(hidden=True) if due else None)


@pytest.mark.parametrize(
    ("changes", "state"),
    [
        ({"options": Options(auto_defrag=False)}, MaintenanceState.DISABLED),
        ({"options": Options(window="01:00-05:00")}, MaintenanceState.OUTSIDE_WINDOW),
        *(({"hold": hold}, MaintenanceState.HELD) for hold in Hold if hold is not Hold.NONE),
        ({"units": 4}, MaintenanceState.HELD),
        ({"units": 2}, MaintenanceState.HELD),
        ({"free_disk": 150 * MIB}, MaintenanceState.NO_DISK_SPACE),
        ({"past": PastMaintenance(since_defrag=60)}, MaintenanceState.TOO_SOON),
        ({"past": PastMaintenance(since_defrag=60, failures=1)}, MaintenanceState.FAILED),
        ({"settled": False}, MaintenanceState.COMPACTING),
    ],
)
def test_planned_defrag_waits_for_its_preconditions(changes, state):
    assert decide(FRAGMENTED, TIDY, TIDY, **changes) == Decision(state)


def test_planned_defrag_runs_inside_the_window():
    assert decide(FRAGMENTED, TIDY, TIDY, options=Options(window="Mon 11-13")).step


@pytest.mark.parametrize("full", [False, True])
def test_no_maintenance_runs_on_degraded_cluster(full):
    down = database(1, (0, 0), ready=False)
    assert decide(COMPACTED, down, TIDY, full=full) == Decision(MaintenanceState.DEGRADED)


@pytest.mark.parametrize("full", [False, True])
def test_defrag_waits_for_a_snapshot(full):
    own = database(0, COMPACTED, snapshotting=True)
    assert decide(own, TIDY, TIDY, full=full) == Decision(MaintenanceState.SNAPSHOT)


def test_defrag_of_single_member_cluster_needs_operator_consent():
    assert decide(FRAGMENTED) == Decision(MaintenanceState.SINGLE_MEMBER)
    assert decide(FRAGMENTED, options=Options(single_member=True)).step == Defragment()


@pytest.mark.parametrize("full", [False, True])
@pytest.mark.parametrize("count", [2, 3, 5])
def test_keepers_agree_on_which_member_to_defragment(count, full):
    """For any leader and any set of fragmented members, exactly one keeper acts."""
    for sizes in itertools.product((COMPACTED, TIDY), repeat=count):
        needy = [n for n, each in enumerate(sizes) if each == COMPACTED]
        for leader in range(count) if needy else ():
            given = {"leader": leader + 1, "full": full, "options": Options(single_member=True)}
            steps = [decide(*sizes, me=n, **given).step for n in range(count)]
            ((actor, step),) = [(n, step) for n, step in enumerate(steps) if step]
            assert isinstance(step, Defragment)
            assert (actor == leader) == (needy == [leader]) == bool(step.successor)
            assert step.successor != actor + 1


def test_planned_defrag_skips_a_stuck_member_after_timeout():
    waited = PastMaintenance(queued_for=policy.QUEUE_TIMEOUT)
    assert decide(FRAGMENTED, TIDY, FRAGMENTED, me=2) == Decision(
        MaintenanceState.QUEUED, awaited="etcd-0"
    )
    assert decide(FRAGMENTED, TIDY, FRAGMENTED, me=2, past=waited).step == Defragment(
        2, hidden=True
    )


def test_nospace_recovery_reports_a_stuck_member():
    waited = PastMaintenance(queued_for=policy.QUEUE_TIMEOUT)
    stalled = Decision(MaintenanceState.STALLED, awaited="etcd-0")
    assert recover(COMPACTED, COMPACTED, TIDY, me=1, past=waited) == stalled


@pytest.mark.parametrize(
    ("history", "revision"),
    [(History(0, 80), 80), (History(0, 80, archived=50), 50), (History(0, 80, archived=99), 80)],
)
def test_compaction_respects_retention_and_archive_position(history, revision):
    assert recover(FULL, history=history, options=RETENTION).step == Compact(revision)


def test_unarchived_history_goes_only_after_the_wait_for_the_archive():
    seen = {"history": History(50, 80, archived=50), "options": RETENTION}
    assert recover(FULL, **seen) == Decision(MaintenanceState.COMPACTING)
    late = PastMaintenance(full_for=LATE)
    assert recover(FULL, **seen, past=late).step == Compact(80, unarchived=True)


def test_defrag_proceeds_without_the_archive():
    history = History(0, 80, archived=0)
    assert recover((1000, 700), history=history).step is None
    assert (
        recover((1000, 700), history=history, past=PastMaintenance(full_for=LATE)).step
        == Defragment()
    )


def test_history_is_kept_if_defrag_frees_enough_space():
    assert recover(COMPACTED, history=History(0, 80)).step == Defragment()


def test_new_revisions_do_not_postpone_defrag():
    recent = PastMaintenance(since_compaction=5)
    seen = {"history": History(79, 80), "past": recent, "options": RETENTION}
    assert recover((1000, 700), **seen).step == Defragment()


def compact_until_done(
    live: float, revisions: list[tuple[int, float]]
) -> tuple[float, MaintenanceState]:
    """Let the policy compact a full database. Return the MiB of history left, and the last state.

    `revisions` is the history, oldest first, as runs of (number of revisions, MiB in total).
    """
    newest, compacted = sum(count for count, _ in revisions), 0
    for compactions in range(policy.PARTIAL_COMPACTIONS + 2):
        kept, end = 0.0, 0
        for count, size in revisions:
            end += count
            kept += size * min(max(end - compacted, 0), count) / count
        seen = {
            "history": History(compacted, newest),
            "past": PastMaintenance(compactions=compactions),
        }
        decision = recover((QUOTA, int(live + kept)), **seen)
        if not isinstance(decision.step, Compact):
            return kept, decision.state
        compacted = decision.step.revision
    raise AssertionError("the compactions do not end")


@pytest.mark.parametrize(
    ("live", "revisions", "least", "most"),
    [
        (1, [(10**6, 999)], 400, 500),
        (300, [(10**6, 700)], 150, 250),
        (700, [(10**6, 300)], 50, 250),
        (1, [(10**8, 9), (1000, 990)], 240, 950),
        (1, [(1000, 990), (10**6, 9)], 4, 9),
    ],
    ids=["only history", "few live keys", "many live keys", "large lately", "small lately"],
)
def test_recent_history_is_kept(live, revisions, least, most):
    kept, state = compact_until_done(live, revisions)
    assert least <= kept <= most
    assert state is MaintenanceState.DEFRAGMENTING


def test_all_history_is_compacted_before_database_is_reported_full():
    assert compact_until_done(995, [(10**9, 5)]) == (0, MaintenanceState.FULL)


def test_compaction_waits_for_up_to_date_database_sizes():
    """Otherwise it would discard history for space that is already free."""
    history, reading = History(0, 80), database(1, FULL, snapshotting=True)
    assert recover(FULL, history=history, settled=False) == Decision(MaintenanceState.COMPACTING)
    assert recover(FULL, reading, history=history) == Decision(MaintenanceState.SNAPSHOT)


def test_database_is_reported_full_only_after_compaction_finishes():
    assert recover(FULL, settled=False) == Decision(MaintenanceState.COMPACTING)
    assert recover(FULL) == Decision(MaintenanceState.FULL)


@pytest.mark.parametrize("hold", [Hold.NONE, Hold.UPGRADE, Hold.ROTATION, Hold.MEMBERSHIP])
def test_nospace_recovery_ignores_limits_of_planned_defrag(hold):
    options = Options(auto_defrag=False, window="01:00-02:00")
    recent = PastMaintenance(since_defrag=60)
    assert recover(COMPACTED, options=options, hold=hold, past=recent).step == Defragment()


@pytest.mark.parametrize(
    ("changes", "state"),
    [
        ({"options": Options(recover_nospace=False)}, MaintenanceState.DISABLED),
        ({"hold": Hold.RESTORE}, MaintenanceState.HELD),
        ({"hold": Hold.RESTART}, MaintenanceState.HELD),
        ({"free_disk": 150 * MIB}, MaintenanceState.NO_DISK_SPACE),
        ({"past": PastMaintenance(since_defrag=30, failures=3)}, MaintenanceState.FAILED),
        ({"past": PastMaintenance(recoveries=policy.RECOVERY_LIMIT)}, MaintenanceState.REPEATED),
    ],
)
def test_nospace_recovery_stops_and_reports_what_blocks_it(changes, state):
    assert recover(COMPACTED, **changes) == Decision(state)


@pytest.mark.parametrize(("failures", "gap"), [(1, 0), (2, 0), (3, 60), (4, 600), (50, 600)])
def test_failed_nospace_recovery_backs_off(failures, gap):
    assert (
        recover(COMPACTED, past=PastMaintenance(since_defrag=gap, failures=failures)).step
        == Defragment()
    )
    assert (
        recover(COMPACTED, past=PastMaintenance(since_defrag=gap - 1, failures=failures)).step
        is None
    )


def test_nospace_recovery_continues_without_a_dead_member():
    dead = database(0, (0, 0), ready=False, down=True)
    assert recover(dead, COMPACTED, COMPACTED, me=1) == Decision(MaintenanceState.DEGRADED)
    assert recover(dead, COMPACTED, COMPACTED, me=1, past=LONG_DOWN).step == Defragment()
    assert recover(dead, TIDY, COMPACTED, me=2, past=LONG_DOWN).step == Defragment(successor=2)
    assert recover(dead, TIDY, TIDY, me=1, past=LONG_DOWN).step == DisarmNoSpace()
    assert decide(dead, COMPACTED, TIDY, me=1, past=LONG_DOWN) == Decision(
        MaintenanceState.DEGRADED
    )


def test_nospace_recovery_waits_for_a_busy_member():
    dead, busy = database(1, (0, 0), ready=False, down=True), database(2, (0, 0), ready=False)
    assert recover(COMPACTED, dead, busy, past=LONG_DOWN) == Decision(MaintenanceState.DEGRADED)


def test_halted_restart_does_not_block_nospace_recovery():
    members = COMPACTED, database(1, (0, 0), ready=False, down=True), TIDY
    assert recover(*members, hold=Hold.RESTART, past=LONG_DOWN).step is None
    assert recover(
        *members, hold=Hold.RESTART, past=PastMaintenance(down_for=policy.RESTART_WAIT)
    ).step


@pytest.mark.parametrize("sizes", [COMPACTED, FULL])
@pytest.mark.parametrize(
    "past",
    [
        PastMaintenance(),
        PastMaintenance(since_defrag=0, failures=9),
        PastMaintenance(recoveries=9),
    ],
)
def test_full_disk_is_reported_before_other_problems(sizes, past):
    assert recover(sizes, free_disk=30 * MIB, past=past) == Decision(
        MaintenanceState.NO_DISK_SPACE
    )


def test_disarm_needs_free_quota_on_every_member():
    assert recover(TIDY, TIDY, TIDY).step == DisarmNoSpace()
    assert recover(TIDY, TIDY, COMPACTED).step is None
    assert recover(COMPACTED, TIDY, FULL) == Decision(MaintenanceState.FULL)


@pytest.mark.parametrize("quota", [1020, 2000])
def test_higher_quota_clears_the_alarm(quota):
    raised = [database(n, FULL, quota=quota * MIB) for n in range(3)]
    assert recover(*raised).step == DisarmNoSpace()
    assert recover(*raised[:2], FULL).step is None, "the last member has not restarted yet"


def test_higher_quota_keeps_the_history():
    raised = database(0, FULL, quota=2000 * MIB)
    exhausted = PastMaintenance(recoveries=policy.RECOVERY_LIMIT)
    assert recover(raised, history=History(0, 80), past=exhausted).step == DisarmNoSpace()


def test_defrag_never_runs_twice_in_a_row():
    """Whatever size a defragmentation leaves, the next step is not another one."""
    for size, slack in itertools.product(range(900, 1010), (0, 1, 5)):
        assert not isinstance(recover((size, size - slack)).step, Defragment)


def test_past_nospace_recoveries_are_forgotten_after_an_hour():
    assert policy.count_recoveries([0.0, 5000.0, 7000.0, 9999.0], now=7200.0) == 2


def test_only_a_large_database_is_defragmented_hidden():
    assert decide((800, 32), TIDY, TIDY).step == Defragment()
    assert decide((800, 33), TIDY, TIDY).step == Defragment(hidden=True)


def test_one_of_two_members_is_never_stopped():
    assert decide(FRAGMENTED, TIDY) == Decision(MaintenanceState.SINGLE_MEMBER)
    assert decide(FRAGMENTED, TIDY, options=Options(single_member=True)).step == Defragment()


@pytest.mark.parametrize(
    ("changes", "paused", "state"),
    [
        ({}, False, MaintenanceState.DEFRAGMENTING),
        ({}, True, MaintenanceState.HELD),
        ({"hold": Hold.RESTART}, False, MaintenanceState.HELD),
        ({"free_disk": MIB}, True, MaintenanceState.NO_DISK_SPACE),
        (
            {"others": (database(1, TIDY), database(2, TIDY, ready=False))},
            False,
            MaintenanceState.DEGRADED,
        ),
    ],
)
def test_request_stops_a_member_only_if_that_is_safe(changes, paused, state):
    decision = policy.decide_requested(situation(TIDY, TIDY, TIDY, **changes), paused=paused)
    assert (decision.state, bool(decision.step)) == (
        state,
        state is MaintenanceState.DEFRAGMENTING,
    )
