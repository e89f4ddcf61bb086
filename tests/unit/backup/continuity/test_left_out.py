"""The messages about data that a restore does not use."""

from __future__ import annotations

import pytest

from backup.catalog.listing import Listing, Location
from backup.catalog.owner import Move
from backup.continuity import left_out
from backup.pitr.recovery_points import RebuildPlan
from support.any_record import replace
from unit.backup.pitr.sample_archive import CLUSTER, base, segment
from unit.backup.sample_folders import CLAIMANT, OTHER, OURS, assessed, listed, theirs

OLD, NEW = base(10), base(20)
FAILED = replace(NEW, damage="bad")


def plan_for(backup) -> RebuildPlan:
    return RebuildPlan(backup.revision, backup)


def warn(found, backup=OLD, damaged=()) -> str:
    return "\n".join(left_out.list_warnings(found, plan_for(backup), damaged))


def on_units(*revisions: int) -> Listing:
    snapshots = tuple(replace(base(each), id=f"local-{each}") for each in revisions)
    return Listing(snapshots, local={each.id: Location("etcd/0", "/it") for each in snapshots})


@pytest.mark.parametrize(("unsigned", "stops"), [([FAILED], False), ([FAILED, OLD], True)])
def test_forged_doubt_does_not_stop_the_restore_of_a_signed_backup(unsigned, stops):
    found = assessed(listed(FAILED, OLD, unsigned=unsigned))
    assert bool(left_out.find_unusable(found, plan_for(OLD), ())) == stops


def test_folder_that_was_left_points_only_to_its_successor():
    move = Move(30.0, "there", place="there")
    found = assessed(listed(NEW, OLD, move=move))
    assert [each.move for each in left_out.list_newer(found, plan_for(OLD), ())] == [move]


@pytest.mark.parametrize(
    ("local", "damaged", "offered"),
    [((15,), (), [20]), ((25, 15), (), [20, 25]), ((15,), (OLD.id, NEW.id), [15])],
)
def test_local_snapshot_is_offered_if_it_is_newer_than_the_remote(local, damaged, offered):
    found = assessed(listed(NEW, OLD), local=on_units(*local))
    assert [
        each.revision for each in left_out.list_newer(found, plan_for(OLD), damaged)
    ] == offered


def test_local_snapshot_is_not_compared_with_another_applications_backup():
    found = assessed(listed(theirs(), owner=OTHER), local=on_units(99))
    assert not list(left_out.list_newer(found, plan_for(theirs()), ()))


def test_local_snapshot_of_a_cluster_that_went_back_in_time_is_not_newer():
    found = assessed(listed(OLD, reverted=frozenset({CLUSTER})), local=on_units(99))
    assert not list(left_out.list_newer(found, plan_for(OLD), ()))
    assert "went back in time" in warn(found)


def test_only_revisions_after_a_gap_are_called_lost():
    assert not warn(assessed(listed(OLD), segment(11, 20)))
    assert "21 to 40" in warn(assessed(listed(OLD), segment(11, 20), segment(31, 40)))


def test_backup_in_doubt_is_not_continued_by_the_archive():
    assert "21 to 30" in warn(assessed(listed(FAILED), segment(21, 30)), FAILED)


def test_backup_that_was_confirmed_when_taken_needs_no_later_comparison():
    backup = replace(OLD, members=("a", "b"), compared=False, source_confirmed=True)
    assert not warn(assessed(listed(backup)), backup)


@pytest.mark.parametrize(
    ("listing", "damaged", "why"),
    [
        (listed(FAILED, OLD), (), "failed verification"),
        (listed(NEW, OLD), (NEW.id,), "is damaged"),
        (listed(NEW, OLD, unsigned=[NEW]), (), "did not sign"),
        (listed(OLD, unreadable=frozenset({NEW.id, base(1).id})), (), "cannot be read"),
    ],
    ids=["failed", "damaged", "unsigned", "unreadable"],
)
def test_warning_names_the_newer_backup_and_why_it_is_not_used(listing, damaged, why):
    warning = warn(assessed(listing), damaged=damaged)
    assert NEW.id in warning and why in warning


@pytest.mark.parametrize("unsigned", [[], [NEW, OLD]], ids=["both-signed", "neither-signed"])
def test_newer_backup_of_equal_trust_causes_no_warning(unsigned):
    assert not warn(assessed(listed(NEW, OLD, unsigned=unsigned)))


def test_revert_and_fork_are_warned_of():
    assert "writes since then" in warn(assessed(listed(OLD, reverted=frozenset({CLUSTER}))))
    forked = replace(assessed(listed(OLD)), forked=frozenset({CLUSTER}))
    assert "secondary remote" in warn(forked)


@pytest.mark.parametrize(
    ("backup", "changes", "warning"),
    [
        (theirs(), {}, "from another cluster"),
        (theirs(), {"continues": "5"}, "before the last restore"),
        (replace(OLD, token="earlier"), {}, "before the last restore"),
        (replace(OLD, token=""), {}, ""),
        (theirs(), {"token": ""}, ""),
    ],
    ids=["foreign", "restored-before", "earlier", "no-token", "no-cluster"],
)
def test_data_of_another_generation_is_warned_of(backup, changes, warning):
    found = warn(assessed(listed(backup), claimant=replace(CLAIMANT, **changes)), backup)
    assert warning in found and bool(found) == bool(warning)


@pytest.mark.parametrize(
    ("other", "fields", "recorded", "named"),
    [
        (theirs(5), {}, (), True),
        (theirs(5), {}, ("8",), False),
        (theirs(50), {}, ("8",), True),
        (theirs(50), {"signers": {}}, ("8",), False),
        (theirs(50), {"authentic": frozenset({OLD.id, theirs(50).id})}, (), False),
        (theirs(5, token="t"), {"unsigned": [theirs(5)], "has_owner_file": False}, (), False),
    ],
    ids=["foreign", "inherited", "taken-over", "same-key", "earlier-key", "first-release"],
)
def test_other_cluster_is_named_unless_it_led_to_the_backup(other, fields, recorded, named):
    found = assessed(listed(OLD, other, owner=replace(OURS, clusters=recorded), **fields))
    assert (f"backup-id={other.id}" in warn(found)) == named


def test_newer_foreign_backup_is_not_called_a_forgery():
    assert "did not sign" not in warn(assessed(listed(theirs(50), OLD, owner=OURS)))


def test_another_applications_earlier_cluster_is_no_other_cluster():
    found = assessed(listed(theirs(), theirs(5, cluster_id=9), owner=OTHER))
    assert "backup-id=" not in warn(found, theirs())
