"""Single decisions about stored data, on each side of their limits."""

from __future__ import annotations

import pytest

from backup import schedule
from backup.catalog.listing import Listing
from backup.catalog.owner import FolderOwner
from backup.catalog.write_access import Claimant
from backup.continuity import forks, left_out, promise
from backup.continuity.assessment import Stored, assess
from backup.pitr import choice
from backup.pitr.archive import Place
from backup.pitr.recovery_points import RebuildPlan, RecoveryPoints
from etcd.client.responses import LastWrite
from support.any_record import replace
from unit.backup.pitr.sample_archive import CLUSTER, base, segment

CLAIMANT = Claimant("etcd", "m", "u", "t")


def listed(*backups, **fields) -> Listing:
    return Listing(backups, **{"authentic": frozenset(m.id for m in backups)} | fields)


def assessed(listing: Listing, *segments):
    return assess(Stored("here", listing, segments), CLAIMANT, CLUSTER)


@pytest.mark.parametrize(
    ("fields", "uncompared"),
    [
        ({}, True),
        ({"source_confirmed": True}, False),
        ({"compared": True}, False),
        ({"verified_at": 1.0}, False),
        ({"verified_at": 1.0, "compared": False}, True),
    ],
)
def test_backup_is_compared_when_taken_or_verified(fields, uncompared):
    assert choice.is_uncompared(replace(base(10), **fields)) is uncompared


@pytest.mark.parametrize(("auth_revision", "chosen"), [(0, 10), (5, 20)])
def test_revision_is_built_from_a_compared_backup_with_the_same_users(auth_revision, chosen):
    compared = replace(base(10), compared=True, auth_revision=auth_revision)
    points = RecoveryPoints(listed(base(20), compared), (segment(11, 30),))
    assert choice.choose(points, choice.Revision(25)).base.revision == chosen


@pytest.mark.parametrize(("is_confirmed", "chosen"), [(False, 10), (True, 20)])
def test_backup_that_was_only_restored_replaces_no_confirmed_one(is_confirmed, chosen):
    restored = replace(base(10), verified_at=1.0, compared=False)
    newest = replace(base(20), source_confirmed=is_confirmed)
    points = RecoveryPoints(listed(newest, restored), (segment(11, 30),))
    assert choice.choose(points, choice.Newest()).base.revision == chosen


@pytest.mark.parametrize(
    ("revision", "at", "wanted"),
    [(25, None, [0, 1]), (15, None, [0]), (20, 20.0, [0]), (20, 21.0, [0, 1]), (41, None, [])],
)
def test_point_is_read_from_its_segment_and_the_previous_one(revision, at, wanted):
    segments = segment(11, 20), segment(21, 30), segment(31, 40)
    points = RecoveryPoints(listed(base(10)), segments)
    assert points.segments_leading_to(revision, CLUSTER, at) == [segments[n] for n in wanted]


def test_hole_ends_with_its_gap_unless_the_newest_segments_are_lost_too():
    found = assessed(listed(base(10)), segment(21, 30), segment(31, 40))
    assert promise.find(found, 100.0, uploaded=40).hole_end == 20
    assert promise.find(found, 100.0, uploaded=50).hole_end == 50


@pytest.mark.parametrize(
    ("taken_by", "taken_at", "wanted"),
    [("etcd/0", 900.0, 900.0), ("etcd/1", 900.0, 500.0), ("etcd/0", 10.0**6, 500.0)],
)
def test_unit_counts_its_own_backup_by_its_own_clock(taken_by, taken_at, wanted):
    backup = replace(base(10, at=taken_at), taken_by=taken_by)
    found = assessed(listed(backup, times={backup.id: 500.0}))
    assert found.taken_at(backup, "etcd/0", 1000.0) == wanted


def test_only_the_owner_records_where_its_backups_went():
    assert assessed(listed(base(10))).may_record_move
    owner = FolderOwner("other", "m", "u", "8", "other")
    theirs = Listing((replace(base(10, cluster_id=8), token="other"),), owner=owner)
    assert not assessed(replace(theirs, has_owner_file=True)).may_record_move
    assert not assessed(Listing(())).may_record_move


def test_restore_warns_of_a_newer_manifest_that_cannot_be_read():
    backup, unreadable = base(10), base(20).id
    found = assessed(listed(backup, unreadable=frozenset({unreadable})))
    (warning,) = left_out.list_warnings(found, RebuildPlan(10, backup), ())
    assert unreadable in warning


@pytest.mark.parametrize(("members", "warnings"), [(("a",), 0), (("a", "b"), 1)])
def test_restore_warns_of_a_missing_comparison_unless_there_was_one_member(members, warnings):
    backup = replace(base(10), members=members, verified_at=1.0, compared=False)
    found = left_out.list_warnings(assessed(listed(backup)), RebuildPlan(10, backup), ())
    assert len(list(found)) == warnings


def on_two_remotes(primary, copy, **fields) -> Listing:
    ids = frozenset({copy.id})
    return listed(primary, copy, copied=ids, secondary_only=ids, **fields)


def test_backups_of_different_revisions_may_have_different_last_writes():
    copy, primary = (replace(base(n, 1), last_write=LastWrite("6b", f"{n}")) for n in (10, 20))
    assert not forks.find(on_two_remotes(primary, copy), ())


@pytest.mark.parametrize(("copied_at", "forked"), [(400.0, {CLUSTER}), (600.0, set())])
def test_lower_revision_after_the_copy_was_stored_is_a_fork(copied_at, forked):
    """The unit's clock was set back too, so only the stores' times show the order."""
    primary, copy = base(10, at=100.0), base(20, at=200.0)
    written_at = {primary.file: 500.0, copy.file: copied_at}
    assert forks.find(on_two_remotes(primary, copy, written_at=written_at), ()) == forked


def test_copied_segment_without_a_time_of_upload_counts_by_its_end():
    listing = listed(base(10, at=100.0), copied=frozenset())
    assert not forks.find(listing, [replace(segment(11, 20, 150, 200), place=Place.COPY)])


def test_another_applications_copies_are_no_fork():
    primary, copy = base(10, at=300.0), base(20, at=200.0, cluster_id=8)
    assert not forks.find(on_two_remotes(primary, copy, authentic=frozenset({primary.id})), ())


def test_urgent_backup_is_faster():
    usual, urgent = (schedule.rate_limits(1000, 3600.0, urgent=each) for each in (False, True))
    assert urgent.transfer > usual.transfer


def test_cron_expression_replaces_the_interval():
    assert schedule.next_backup_time(60.0, 86400.0, "seed", "0 * * * *") == 3600.0
