"""When local snapshots start, and when they give way to etcd's need for disk space."""

from __future__ import annotations

import pytest

from backup.local import policy
from cluster.maintenance import room
from support import memory_store

DISK, DATABASE = 100 << 30, 2 << 30
RESERVE = policy.reserve(DISK, DATABASE)


def test_disk_is_short_below_its_reserve_unless_an_operation_uses_it():
    for hold in policy.Hold:
        assert not policy.is_short(DISK, RESERVE, DATABASE, hold)
        assert policy.is_short(DISK, RESERVE - 1, DATABASE, hold) != (hold in policy.OPERATIONS)


def test_new_snapshot_leaves_the_reserve():
    assert policy.space_to_take(DISK, DATABASE) == (RESERVE + DATABASE, room.margin(DISK))


@pytest.mark.parametrize(("short_for", "deleted"), [(0.0, 0), (policy.SHORTAGE_WAIT, 1)])
def test_lasting_shortage_deletes_the_oldest_snapshot(short_for, deleted):
    snapshots = [memory_store.manifest(at, 10, stored_size=DATABASE) for at in (2.0, 1.0)]
    chosen = policy.select_for_space(snapshots, DISK, RESERVE - 1, DATABASE, short_for)
    assert chosen == snapshots[2 - deleted :]


def test_members_start_their_snapshots_early_in_their_own_slots():
    started = [second for second in range(30) if policy.may_start(1, 3, second)]
    assert started == [10, 11, 12, 13, 14]
