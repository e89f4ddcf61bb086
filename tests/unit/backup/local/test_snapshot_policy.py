"""Which local snapshot counts as the last one, and which ones may be deleted."""

from __future__ import annotations

import pytest

from backup.local import policy
from support.any_record import replace
from unit.backup.pitr.sample_archive import base

GIB = 1 << 30
NEW, OLD = base(20, at=2000.0), base(10, at=1000.0)


@pytest.mark.parametrize(
    ("snapshots", "last"),
    [
        ([NEW, OLD], NEW),
        ([replace(NEW, damage="bad"), OLD], OLD),
        ([replace(NEW, token="before"), OLD], None),
        ([], None),
    ],
    ids=["newest", "damaged", "restored", "none"],
)
def test_last_snapshot_is_sound_and_of_the_present_data(snapshots, last):
    assert policy.find_last(snapshots, "t") == last


def test_remote_supersedes_only_snapshots_that_are_a_week_old():
    assert policy.select_superseded([NEW, OLD], 1500.0 + policy.MAX_AGE_WITH_REMOTE) == [OLD]


@pytest.mark.parametrize(("database_size", "deleted"), [(GIB, [20, 10]), (0, [10])])
def test_full_disk_keeps_the_newest_snapshot_of_a_stopped_member(database_size, deleted):
    large = [replace(each, stored_size=GIB // 8) for each in (NEW, OLD)]
    chosen = policy.select_for_space(large, 100 * GIB, 0, database_size, -1.0)
    assert [each.revision for each in chosen] == deleted


def test_small_snapshot_needs_less_margin_than_a_large_one():
    small, large = (policy.space_to_take(100 * GIB, size)[1] for size in (1 << 20, GIB))
    assert small < large
