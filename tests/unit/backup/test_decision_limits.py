"""Single decisions about stored data, on each side of their limits."""

from __future__ import annotations

import pytest

from backup import schedule
from backup.catalog import write_access
from backup.catalog.listing import Listing, Location
from backup.catalog.owner import FolderOwner, RetentionOptions
from backup.catalog.write_access import Claimant
from backup.continuity import expiry, forks, left_out, promise, vanished
from backup.continuity.assessment import Stored, assess
from backup.keeper_status import Losses
from backup.pitr import choice
from backup.pitr.archive import Place
from backup.pitr.recovery_points import RebuildPlan, RecoveryPoints
from etcd.client.responses import LastWrite
from support import keeper_config, memory_store
from support.any_record import replace
from support.memory_store import DAY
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


@pytest.mark.parametrize(("spare_end", "wanted"), [(20, (20, 30)), (25, (40, 0))])
def test_promise_passes_a_damaged_segment_only_along_an_overlap(spare_end, wanted):
    own = segment(11, 20, 10, 20), segment(21, 30, 20, 30), segment(31, 40, 30, 40)
    found = assessed(listed(base(10)), *own, segment(11, spare_end, 10, 27))
    promised = promise.find(found, 100.0, damaged={own[0].name})
    assert (promised.revision, promised.hole_end) == wanted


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


def test_fast_clock_expires_no_segment():
    segments = [replace(segment(n, n + 9), stored=n + 9.0) for n in (11, 21, 31)]
    claimant = replace(CLAIMANT, retention=RetentionOptions("none", 100.0))
    found = assess(Stored("here", listed(base(40), base(10)), segments), claimant, CLUSTER)
    assert expiry.plan_archive(found, 10.0**6).old == ()


def test_promise_is_dated_by_the_last_reading_that_a_restore_reaches():
    found = assessed(listed(base(10)), segment(11, 20))
    readings = (promise.Reading(20, 50.0), promise.Reading(21, 60.0))
    assert promise.find(found, 100.0, readings=readings) == promise.Promise(20, 50.0)


def test_compared_backup_is_preferred_to_a_newer_one_that_was_only_restored():
    compared = replace(base(10), verified_at=1.0, compared=True)
    restored = replace(base(20), verified_at=1.0, compared=False)
    points = RecoveryPoints(listed(restored, compared), (segment(11, 30),))
    assert choice.choose(points, choice.Newest()).base == compared


@pytest.mark.parametrize(
    ("newer", "fields", "segments", "revision"),
    [
        ({"damage": "bad"}, {}, [], 20),
        ({"damage": "bad"}, {}, [segment(31, 40)], 40),
        ({"damage": "bad"}, {"unreadable": frozenset({base(50).id})}, [], 50),
        ({"damage": "bad"}, {"reverted": frozenset({CLUSTER})}, [], None),
        ({"damage": "bad", "cluster_id": 8}, {}, [], None),
        ({}, {}, [], None),
    ],
)
def test_restore_names_the_newest_data_that_it_cannot_use(newer, fields, segments, revision):
    found = assessed(listed(replace(base(20), **newer), base(10), **fields), *segments)
    unusable = left_out.find_unusable(found, RebuildPlan(10, base(10)), ())
    assert (unusable and unusable.revision) == revision


def test_damaged_backup_counts_only_for_its_own_cluster():
    ours, theirs = base(20), base(30, cluster_id=8)
    found = assessed(listed(theirs, ours, base(10)))
    unusable = left_out.find_unusable(found, RebuildPlan(10, base(10)), {ours.id, theirs.id})
    assert unusable.revision == 20


@pytest.mark.parametrize(("revision", "newer"), [(10, []), (11, [11])])
def test_newer_local_snapshot_is_offered(revision, newer):
    snapshot = replace(base(revision), id="local-it")
    local = Listing((snapshot,), local={snapshot.id: Location("etcd/0", "/it")})
    found = assess(Stored("here", listed(base(10)), local=local), CLAIMANT, CLUSTER)
    offered = left_out.list_newer(found, RebuildPlan(10, base(10)), ())
    assert [each.revision for each in offered] == newer


@pytest.mark.parametrize(
    ("name", "backups_off", "listed_at", "stop_owner", "allowed"),
    [
        ("etcd", False, 10.0, False, True),
        ("etcd", True, 10.0, False, True),
        ("other", False, 10.0, False, False),
        ("other", False, 10.0, True, True),
        ("other", False, 10.0**6, False, True),
        ("other", True, 10.0**6, True, False),
    ],
)
def test_folder_is_taken_only_from_a_namesake_or_a_gone_owner(
    name, backups_off, listed_at, stop_owner, allowed
):
    owner = FolderOwner(name, "m", "u", "8", "other")
    listing = Listing((base(10, cluster_id=8),), owner=owner, listed_at=listed_at)
    claimant = replace(CLAIMANT, backups_off=backups_off)
    refusal = write_access.refuse_take_over(claimant, listing, "here", 7, stop_owner=stop_owner)
    assert bool(refusal) != allowed


@pytest.mark.parametrize(
    ("days", "archive_interval", "retention", "reported"),
    [(5, 10.0, "none", True), (5, 0.0, "none", False), (9, 10.0, "none", False),
     (9, 10.0, "last=5", True)],
)  # fmt: skip
def test_loss_is_reported_unless_the_stores_expiry_rule_explains_it(
    days, archive_interval, retention, reported
):
    now = 1_800_000_000.0
    old, new = (memory_store.manifest(now - age * DAY, 100 - age) for age in (days, 0))
    options = {"archive_interval": archive_interval, "archive_retention": 7 * DAY}
    config = keeper_config.build(interval=3600.0, retention=retention, **options)

    def read(*backups, claimant=config.claimant):
        times = {each.id: each.taken_at for each in backups}
        return assess(Stored("here", listed(*backups, times=times, listed_at=now)), claimant, 7)

    lost = vanished.find_copies(read(new, old), read(new), config.backups)
    assert lost == ({old.id} if reported else set())
    other = replace(config, retention="last=9").claimant
    assert not vanished.find_copies(read(new, old, claimant=other), read(new), config.backups)


@pytest.mark.parametrize(("age", "count"), [(60.0, 3), (vanished.REPORTED + 1, 1)])
def test_vanished_copies_add_up_while_they_are_reported(age, count):
    found = assessed(listed(base(10), listed_at=10.0**7))
    losses = Losses(vanished_copies=2, vanished_segments=2, vanished_at=10.0**7 - age)
    after = vanished.update(
        losses, None, found, keeper_config.build().backups, {base(10).id, "gone"}
    )
    assert (after.vanished_copies, after.vanished_segments) == (count, count - 1)


def test_backup_covers_only_what_no_other_of_its_cluster_does():
    ours = base(30, 11)
    points = RecoveryPoints(listed(base(99, 1, cluster_id=8), ours, base(20, 15), base(5)))
    assert points.revisions_lost_without(ours) == "11 to 14, 21 to 30"
