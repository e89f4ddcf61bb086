"""Which deletes count as one deletion, and how they are read from the archive."""

from __future__ import annotations

import types

import pytest

from backup.admin.undelete import grouping, scans
from backup.admin.undelete.grouping import MAX_GAP, Deletes


def at(revision, keys=1, last_write=0):
    return Deletes(revision, revision, keys, last_write, keys > 1)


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
        ([at(10 + MAX_GAP), at(10)], [10]),
        ([at(11 + MAX_GAP), at(10)], [11 + MAX_GAP, 10]),
    ],
)
def test_deletes_are_grouped(deletes, starts):
    assert [each.first for each in grouping.iter_deletions(deletes)] == starts


def segment(ended, *changes):
    return types.SimpleNamespace(began=ended - 10, ended=ended), [
        types.SimpleNamespace(revision=revision, key=key, deleted=lease is None, lease=lease)
        for revision, key, lease in changes
    ]


def test_archive_scan_ignores_leases_and_stops_soon_after_a_deletion():
    segments = iter(
        [
            segment(9000, (9, b"lock", None)),
            segment(8900, (8, b"lock", 77)),
            segment(5000, (6, b"a", 0), (7, b"a", None), (7, b"b", None)),
            segment(2000),
            segment(1000, (2, b"old", None)),
        ]
    )
    assert list(scans.iter_archived_deletes(segments)) == [at(7, keys=2, last_write=6)]
    assert len(list(segments)) == 1
