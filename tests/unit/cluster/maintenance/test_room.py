"""A member's room, and the thresholds that follow from it."""

from __future__ import annotations

import pytest

from cluster.analysis.memory import Memory
from cluster.maintenance import policy
from cluster.maintenance.room import Pace, Room, choose_pace

MIB = 1 << 20


def room(size: int, **sizes: int) -> Room:
    """Return a room from sizes in MiB."""
    given = {"quota": 8192, "size": size, "in_use": size, **sizes}
    return Room(**{name: value * MIB for name, value in given.items()})


def test_large_disk_leaves_the_limit_to_the_quota():
    full = room(8000, free=20_000, wal_pinned=640)
    assert full.limit == full.quota
    assert not (full.needs_warning or full.needs_raft_snapshot())


def test_new_member_on_a_small_volume_needs_nothing():
    new = room(1, free=780, wal=128, wal_pinned=64)
    assert not (new.needs_clean_up or new.needs_warning or new.needs_raft_snapshot())


def test_limit_does_not_move_as_etcd_and_a_backup_use_their_space():
    states = (room(0, free=2048, wal=128), room(500, free=1292), room(500, free=792, staged=500))
    assert {each.limit for each in states} == {832 * MIB}


@pytest.mark.parametrize("disk", [500, 2000, 12_000])
def test_clean_up_precedes_the_warning_and_both_leave_room_to_defragment(disk):
    growing = [room(size, free=disk - size) for size in range(disk)]
    clean_up = next(each for each in growing if each.needs_clean_up)
    warning = next(each for each in growing if each.needs_warning)
    assert clean_up.size < warning.size
    assert warning.free >= policy.disk_needed(warning.in_use)


@pytest.mark.parametrize("disk", [800, 2000, 12_000])
def test_growing_data_loses_history_before_it_outgrows_the_disk(disk):
    growing = [room(size, free=disk - size) for size in range(disk)]
    baseline = next(each for each in growing if each.needs_clean_up).in_use
    threatened = next(each for each in growing if each.is_threatened_by_growth(baseline))
    assert not threatened.needs_warning
    assert threatened.choose_history_to_keep(baseline, threatened.in_use) == threatened.free // 4


@pytest.mark.parametrize("free", [250, 1000, 2200, 2800])
def test_other_files_and_a_few_writes_threaten_no_history(free):
    after_a_new_wal_file = room(2020, free=free - 20 - 64)
    assert after_a_new_wal_file.needs_clean_up
    assert not after_a_new_wal_file.is_threatened_by_growth(2000 * MIB)


def test_other_files_cost_only_the_history_that_new_writes_need():
    filling = room(2070, free=180)
    assert filling.is_threatened_by_growth(2000 * MIB)
    assert filling.choose_history_to_keep(2000 * MIB, 1900 * MIB) == (1900 - 280) * MIB
    assert filling.choose_history_to_keep(2000 * MIB, 100 * MIB) is None


@pytest.mark.parametrize("limit", [{"quota": 64}, {"quota": 8192}, {"memory_limit": 850}])
@pytest.mark.parametrize("live_share", [0, 0.3, 0.6, 0.75])
def test_endless_history_stays_below_the_limit(limit, live_share):
    (capacity,) = limit.values()
    live = in_use = baseline = live_share * capacity
    sizes, kept = [], []
    for _ in range(1000):
        in_use += capacity / 200
        now = room(in_use, **limit)
        baseline = min(baseline, now.in_use) if now.needs_clean_up else now.in_use
        if now.is_threatened_by_growth(baseline):
            if keep := now.choose_history_to_keep(baseline, now.in_use - live * MIB):
                kept.append(keep / MIB)
                in_use = live + keep / MIB
            baseline = now.in_use
        sizes.append(now.size / MIB)
    assert max(sizes) < 0.9 * capacity, "EtcdDatabaseNearQuota must not fire"
    assert live + min(kept) > 0.59 * capacity


def test_database_that_starts_nearly_full_is_cleaned_up_before_the_quota():
    assert room(8100).is_threatened_by_growth(8000 * MIB)


def test_unknown_quota_threatens_no_history():
    assert not room(500, quota=0).is_threatened_by_growth(0)


def test_short_lack_of_memory_costs_only_the_history_that_new_writes_need():
    squeezed = room(2100, memory_limit=500)
    assert squeezed.choose_history_to_keep(2000 * MIB, 2000 * MIB) == 1600 * MIB


@pytest.mark.parametrize(
    ("sizes", "waits", "goes"), [({"quota": 1000}, 870, 880), ({"memory_limit": 1000}, 990, 1000)]
)
def test_unarchived_history_waits_until_writes_would_stop(sizes, waits, goes):
    assert not room(waits, **sizes).is_running_out(750 * MIB)
    assert room(goes, **sizes).is_running_out(750 * MIB)


@pytest.mark.parametrize("total", [512, 2048, 4096, 16_384])
def test_largest_database_leaves_memory_for_the_heap(total):
    machine = Memory(total * MIB)
    assert not Memory(machine.total, machine.largest_database(0) - 1).is_short
    large_heap = machine.total // 3
    assert 0 < machine.largest_database(large_heap) < machine.largest_database(0)
    assert machine.largest_database(machine.total) > 0


def test_only_a_burst_needs_the_space_of_the_copy():
    compacted = room(700, in_use=300, free=1000)
    assert compacted.is_needed_for_writes(8 * MIB) and not compacted.is_needed_for_writes(MIB)


def test_wal_alone_can_cause_the_warning():
    assert room(10, free=900, wal=1100, wal_pinned=1024).needs_warning


def test_wal_grows_further_while_a_member_is_behind():
    early, late = (room(10, free=1500, wal_pinned=pinned) for pinned in (256, 512))
    assert early.needs_raft_snapshot() and not early.needs_raft_snapshot(member_behind=True)
    assert late.needs_raft_snapshot(member_behind=True)


@pytest.mark.parametrize(
    ("start", "now", "pace"),
    [
        (room(2000), room(2100), Pace.LIMITED),
        (room(8000, in_use=2000), room(8000, in_use=2100), Pace.LIMITED),
        (room(7000), room(7000), Pace.FULL_SPEED),
        (room(6000), room(6400), Pace.FULL_SPEED),
        (room(400), room(600), Pace.FULL_SPEED),
        (room(8200), room(8201), Pace.FULL_SPEED),
        (room(7000), room(7700), Pace.CANCEL),
        (room(500, free=300), room(650), Pace.CANCEL),
    ],
)
def test_snapshot_pace_follows_the_headroom(start, now, pace):
    assert choose_pace(start, now) is pace
