"""Which deletes count as one deletion, and how they are read from the archive."""

from __future__ import annotations

import types

import pytest

from backup.admin.undelete import grouping, scans
from backup.admin.undelete.grouping import MAX_GAP, Deletes, Period


def at(revision, keys=1, last_write=0):
    return Deletes(revision, revision, keys, last_write)


def loop(first, count, pace):
    return [at(first + pace * number) for number in reversed(range(count))]


@pytest.mark.parametrize(
    ("deletes", "starts"),
    [
        ([], []),
        ([at(30), at(20), at(10)], [10]),
        ([at(30, keys=5), at(20, keys=5)], [20]),
        ([at(30), at(20, keys=5)], [20]),
        ([at(30, keys=5), at(20)], [30, 20]),
        ([at(30, last_write=15), at(20), at(10)], [20, 10]),
        ([at(30, last_write=20), at(20)], [30, 20]),
        ([at(211), at(10)], [211, 10]),
        (loop(10, 4, 200), [610, 410, 210, 10]),
        (loop(10, 5, 200), [10]),
        (loop(10, 5, MAX_GAP + 1), [4014, 3013, 2012, 1011, 10]),
        ([*loop(1210, 1000, 1), *loop(10, 1000, 1)], [1210, 10]),
        ([*loop(1000, 100, 7), *loop(10, 100, 7)], [10]),  # a busy cluster, and a hiccup
    ],
)
def test_deletes_are_grouped_by_revision_if_the_time_is_unknown(deletes, starts):
    assert [each.first for each in grouping.iter_deletions(deletes, lambda _: Period())] == starts


@pytest.mark.parametrize(
    ("times", "precision", "starts"),
    [
        ({11: 3600, 10: 0}, 1, [11, 10]),
        ({11: 6, 10: 0}, 1, [11, 10]),
        ({5000: 1, 10: 0}, 1, [10]),
        ({12: 40, 11: 20, 10: 0}, 1, [10]),
        ({12: 120, 11: 60, 10: 0}, 1, [12, 11, 10]),
        ({13: 22, 12: 21, 11: 20, 10: 0}, 1, [11, 10]),
        ({11: 120, 10: 0}, 60, [11, 10]),
        ({11: 60, 10: 0}, 60, [10]),  # Both may have been written at the end of a minute.
    ],
)
def test_deletes_are_grouped_by_time(times, precision, starts):
    def locate(revision):
        return Period(times[revision] - precision, times[revision])

    assert [each.first for each in grouping.iter_deletions(map(at, times), locate)] == starts


def segment(ended, *changes):
    return types.SimpleNamespace(began=ended - 10, ended=ended), [
        types.SimpleNamespace(revision=revision, key=key, deleted=lease is None, lease=lease)
        for revision, key, lease in changes
    ]


def test_archive_scan_counts_no_lock_and_stops_soon_after_a_deletion():
    segments = iter(
        [
            segment(9000, (10, b"job/4d", None), (11, b"session", None)),
            segment(8900, (8, b"job/4d", 77), (9, b"session", 78)),
            segment(5000, (6, b"a", 77), (7, b"a", None), (7, b"b", None)),
            segment(2000),
            segment(1000, (2, b"old", None)),
        ]
    )
    assert list(scans.iter_archived_deletes(segments, {77})) == [
        Deletes(11, 11, 0, example=b"session"),
        Deletes(10, 10, 0, example=b"job/4d"),
        Deletes(7, 7, 2, last_write=6, example=b"a"),
    ]
    assert len(list(segments)) == 1
