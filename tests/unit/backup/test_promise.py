"""Which writes the stored objects promise."""

from __future__ import annotations

import pytest

from backup.catalog.listing import Listing
from backup.catalog.write_access import Claimant
from backup.continuity import left_out, promise, vanished
from backup.continuity.assessment import Stored, assess
from backup.continuity.promise import Promise, Reading
from support import keeper_config
from support.any_record import replace
from unit.backup.pitr.sample_archive import CLUSTER, base, segment

BACKUP = replace(base(10), verified_at=1.0)
A, B, C = segment(11, 20), segment(21, 30), segment(31, 40)
READINGS = [Reading(15, 15.0), Reading(21, 21.0), Reading(40, 50.0), Reading(41, 60.0)]


def stored(segments, backups=(BACKUP,), **fields):
    listing = Listing(tuple(backups), authentic=frozenset(each.id for each in backups), **fields)
    return assess(Stored("here", listing, segments), Claimant(), CLUSTER)


@pytest.mark.parametrize(
    ("segments", "damaged", "uploaded", "expected"),
    [
        ((A, B, C), (), 40, Promise(40, 50.0, 0)),
        ((A, C), (), 40, Promise(20, 15.0, 30)),
        ((A, B, C), (B,), 0, Promise(20, 15.0, 30)),
        ((A, B, C), (C,), 0, Promise(30, 21.0, 40)),
        ((A, B), (), 40, Promise(30, 21.0, 40)),
        ((A, B), (), 0, Promise(30, 21.0, 0)),
        ((B,), (), 40, Promise(10, 10.0, 40)),
        ((), (), 0, Promise(10, 10.0, 0)),
    ],
)
def test_promise_ends_at_the_first_hole(segments, damaged, uploaded, expected):
    names = [each.name for each in damaged]
    assert promise.find(stored(segments), 100.0, names, READINGS, uploaded) == expected


def test_backup_in_doubt_promises_nothing():
    assert promise.find(stored((A,), [replace(BACKUP, damage="wrong")]), 100.0) == Promise()


def test_segments_before_the_newest_backup_are_not_needed():
    assert promise.list_needed(stored((A, B, C), [base(20), BACKUP])) == [C, B]


def test_only_a_segment_that_the_store_dates_late_counts_as_rewritten():
    delays = zip((A, B, C), (100, 130, 101), strict=True)
    segments = [replace(each, stored=each.ended + delay) for each, delay in delays]
    assert promise.select_rewritten(stored(segments), segments) == [B]


def test_check_reads_a_bounded_amount_and_at_least_one_segment():
    large = replace(A, size=promise.MAX_READ_BYTES + 1)
    assert promise.limit_reading([large, B]) == [large]
    assert promise.limit_reading([B, C, large]) == [B, C]
    assert len(promise.limit_reading([B] * 5000)) == promise.MAX_READ_SEGMENTS


@pytest.mark.parametrize(
    ("listed", "retention", "count"),
    [
        ((A, B, C), 1000, 0),
        ((A, C), 1000, 1),
        ((), 1000, 3),
        ((C,), 65, 0),  # They have expired.
        ((segment(11, 40),), 1000, 0),  # Another archiver has the same revisions.
        ((A, B, segment(41, 40)), 1000, 1),
    ],
)
def test_only_segments_within_their_retention_vanish(listed, retention, count):
    known = {each.last: each.ended for each in (A, B, C)}
    config = keeper_config.build(archive_retention=retention)
    assert vanished.count_segments(known, listed, config.backups, 100.0) == count


DOUBTED = replace(base(25), damage="wrong")


@pytest.mark.parametrize(
    ("found", "revision", "backup_id"),
    [
        (stored((A, B)), None, ""),
        (stored((A, C)), 40, ""),
        (stored((A,), [DOUBTED, BACKUP]), 25, DOUBTED.id),
        (stored((A, B), [DOUBTED, BACKUP]), None, ""),
        (stored((A,), unreadable=frozenset({base(99).id})), 99, ""),
        (stored((A, C), reverted=frozenset({CLUSTER})), None, ""),
    ],
    ids=["whole", "hole", "doubt", "doubt within reach", "unreadable", "reverted"],
)
def test_stored_data_beyond_the_plan_is_named(found, revision, backup_id):
    plan = replace(found, mismatch="").plan_newest()
    unusable = left_out.find_unusable(found, plan, ())
    assert (unusable and unusable.revision) == revision
    assert (unusable.backup_id if unusable else "") == backup_id
