"""Which backup or point a name or a time means, and the message if there is none."""

from __future__ import annotations

import pytest

from backup.catalog.listing import Location
from backup.pitr import choice, pruning
from backup.pitr.recovery_points import RebuildPlan, RecoveryPointError, RecoveryPoints
from backup.remote.encryption import Encryption
from support.any_record import replace
from unit.backup.pitr.sample_archive import CLUSTER, base, segment
from unit.backup.sample_folders import listed, theirs

FAILED = replace(base(20), damage="bad")


def points(backups, *segments, **fields) -> RecoveryPoints:
    return RecoveryPoints(listed(*backups, **fields), segments)


@pytest.mark.parametrize("wanted", [choice.Newest(), choice.Named("latest", sound=False)], ids=str)
def test_latest_is_foreign_only_if_the_application_has_no_backup(wanted):
    foreign = {"foreign": frozenset({8}), "unsigned": [base(10)]}
    assert choice.choose(points([theirs(50), base(10)], **foreign), wanted).revision == 10
    assert choice.choose(points([theirs(50)], **foreign), wanted).revision == 50


@pytest.mark.parametrize(("sound", "revision"), [(True, 10), (False, 20)])
def test_latest_includes_a_failed_backup_only_on_request(sound, revision):
    found = choice.choose(points([FAILED, base(10)]), choice.Named("latest", sound))
    assert found.revision == revision


@pytest.mark.parametrize(
    ("backup", "why"), [(FAILED, "failed verification"), (base(20), "it is damaged")]
)
def test_refusal_says_why_the_newest_backup_is_unsound(backup, why):
    with pytest.raises(RecoveryPointError, match=why):
        choice.choose(points([backup]), choice.Newest(), {backup.id})


def test_backup_with_another_passphrase_is_not_called_absent():
    locked = base(20).id
    found = points(
        [base(10)], unreadable=frozenset({locked}), encryption={locked: Encryption.UNKNOWN}
    )
    with pytest.raises(RecoveryPointError, match="another passphrase"):
        choice.choose(found, choice.Named(locked))
    with pytest.raises(RecoveryPointError, match="there is no backup"):
        choice.choose(found, choice.Named("absent"))
    assert choice.choose(found, choice.Named("2026")).revision == 10


def test_verified_backup_is_preferred_to_a_newer_one_that_was_only_confirmed():
    verified = replace(base(10), verified_at=1.0, compared=True)
    found = points([replace(base(20), source_confirmed=True), verified], segment(11, 30))
    assert choice.choose(found, choice.Newest()).base == verified


def test_forged_backup_cannot_claim_a_comparison():
    forged = replace(base(10), compared=True)
    found = points([base(20), forged], segment(11, 30), unsigned=[forged])
    assert choice.choose(found, choice.Revision(25)).base == base(20)


@pytest.mark.parametrize("at", [15.0, 105.0])
def test_time_decides_between_two_segments_with_the_same_revisions(at):
    histories = segment(11, 20), replace(segment(11, 20, 100, 110), digest="1" * 32)
    plan = choice.choose(points([base(10)], *histories), choice.Revision(15, at=at))
    assert [each.began <= at <= each.ended for each in plan.segments] == [True]


def test_time_in_a_quiet_period_uses_the_segment_before_it():
    found = points([base(10)], segment(11, 20), segment(21, 20, 20, 80))
    assert choice.choose(found, choice.Revision(20, at=50.0)).segments == (segment(11, 20),)


def test_time_without_an_archive_means_the_backup_of_that_second():
    assert points([base(20), base(10, at=10.5)]).backup_at(10.0).revision == 10


def test_local_snapshots_offer_only_their_own_times():
    found = points([base(10)], local={base(10).id: Location("etcd/0", "/it")})
    with pytest.raises(RecoveryPointError, match="no local snapshot"):
        found.backup_at(11.0)


def test_refused_revision_names_the_nearest_earlier_one():
    found = points([base(30), base(20), base(10)])
    with pytest.raises(RecoveryPointError, match=r"earlier revision is 20$"):
        found.plan_rebuild(25)
    with pytest.raises(RecoveryPointError) as refused:
        found.plan_rebuild(5)
    assert "earlier revision" not in str(refused.value)


def test_refused_time_suggests_only_a_point_that_can_be_restored():
    stray = segment(11, 15, 30, 40, cluster_id=9)
    found = points([base(90), base(10)], segment(11, 20), stray)
    with pytest.raises(RecoveryPointError, match="pass revision 20 "):
        found.backup_at(50.0)


def test_plan_says_that_it_replays_the_archive():
    assert "1 archive segment" in RebuildPlan(20, base(10), (segment(11, 20),)).description


def test_window_begins_with_the_first_segment_in_a_backups_history():
    (window,) = points([base(30, 11)], segment(11, 20), segment(21, 30)).windows
    assert window.began == 11.0


def test_window_ends_with_its_last_backup():
    (window,) = points([base(30, 11), base(20, 1)]).windows
    assert window.ended == 30.0


@pytest.mark.parametrize(
    ("backups", "segments", "since"),
    [
        ([], [segment(11, 20)], 0.0),
        ([base(10)], [segment(11, 20), segment(22, 30)], 0.0),
        ([base(10)], [segment(11, 10, 15, 70)], 15.0),
        ([base(20)], [segment(11, 30)], 20.0),
    ],
    ids=["no-backup", "open-gap", "idle", "archive-is-older"],
)
def test_every_point_is_restorable_only_since_a_backup_and_the_last_gap(backups, segments, since):
    assert points(backups, *segments).restorable_since() == since


def test_gap_that_no_backup_has_closed_is_listed():
    (gap,) = points([base(10)], segment(11, 20), segment(31, 40)).gaps
    assert "revisions 21 to 30," in gap
    assert points([base(10)], segment(11, 10, 15, 70)).gaps == ()
    assert points([], segment(11, 20)).gaps == ()


def test_time_in_a_gap_has_no_segment_to_read():
    assert points([base(10)], segment(11, 20)).segments_leading_to(50, CLUSTER, 60.0) == []


def test_newest_data_never_expires():
    before, after = segment(11, 20), segment(21, 30)
    verified = replace(base(10), verified_at=1.0)
    found = points([base(20), verified], before, after)
    assert pruning.plan(found, lambda _: 10.0**6).old == (before,)


def test_archive_keeps_the_backup_before_it_although_a_later_one_has_the_history():
    found = points([base(30, 1), base(10, size=10**6)], segment(11, 20), segment(21, 30))
    assert base(10).id in pruning.plan(found, lambda _: 0.0).bases


def test_archive_without_an_earlier_backup_keeps_its_first_backup():
    found = points([base(28), base(15)], segment(11, 20), segment(21, 30))
    assert pruning.plan(found, lambda _: 0.0).bases == {base(15).id}


def test_time_in_a_quiet_period_ignores_a_later_history():
    held, other = segment(11, 20), replace(segment(11, 30, 100, 110), digest="1" * 32)
    found = points([base(10)], held, segment(21, 20, 20, 80), other)
    assert choice.choose(found, choice.Revision(20, at=50.0)).segments == (held,)
