"""What an assessment says of a folder that is lost, reverted, left, or another application's."""

from __future__ import annotations

import pytest

from backup.catalog.owner import Move, RetentionOptions
from backup.continuity import missing, reverted
from backup.continuity.missing import Remembered
from support.any_record import replace
from unit.backup.pitr.sample_archive import CLUSTER, base
from unit.backup.sample_folders import (
    CLAIMANT,
    NAMESAKE,
    OTHER,
    OURS,
    assessed,
    listed,
    remember,
    theirs,
)

REVERTED = frozenset({CLUSTER})
VERIFIED = replace(base(10), verified_at=1.0, archive_verified_at=1.0)
SEEN = remember(base(50))


@pytest.mark.parametrize(("place", "is_left"), [("this", False), ("another", True)])
def test_folder_is_not_left_if_only_its_address_has_changed(place, is_left):
    listing = listed(base(10), move=Move(20.0, "here", place=place))
    assert bool(assessed(listing, memory=Remembered(place="this")).listing.move) == is_left


@pytest.mark.parametrize(
    ("listing", "memory", "mismatch"),
    [
        (listed(VERIFIED, owner=OURS, reverted=REVERTED), Remembered(), reverted.CAUSE),
        (listed(VERIFIED, owner=OURS), SEEN, missing.CAUSE),
    ],
    ids=["reverted", "missing"],
)
def test_folder_that_does_not_match_the_cluster_promises_nothing(listing, memory, mismatch):
    found = assessed(listing, memory=memory)
    assert found.denial and found.is_owner and found.mismatch == mismatch
    assert not (found.current or found.newest or found.verified)
    assert found.may_record_move == (mismatch == reverted.CAUSE)


@pytest.mark.parametrize("fields", [{"reverted": REVERTED}, {}], ids=["reverted", "missing"])
def test_mismatch_does_not_make_another_applications_folder_ours(fields):
    assert not assessed(listed(theirs(), owner=OTHER, **fields), memory=SEEN).is_owner


def test_folder_is_not_missing_while_only_the_copies_can_be_listed():
    assert not assessed(listed(primary_error="down"), memory=SEEN).denial


@pytest.mark.parametrize(
    ("listing", "cannot_unmount", "is_emptied"),
    [(listed(), True, True), (listed(), False, False), (listed(base(50)), True, False)],
)
def test_only_a_folder_that_cannot_be_unmounted_is_emptied(listing, cannot_unmount, is_emptied):
    memory = replace(SEEN, cannot_unmount=cannot_unmount)
    assert assessed(listing, memory=memory).is_emptied == is_emptied


@pytest.mark.parametrize(
    ("listing", "backups_off", "records"),
    [
        (listed(owner=OURS), False, True),
        (listed(theirs(), owner=NAMESAKE), False, True),
        (listed(theirs(), owner=NAMESAKE), True, False),
    ],
    ids=["claimed", "successor", "drill"],
)
def test_successor_records_its_move_unless_it_is_a_drill(listing, backups_off, records):
    claimant = replace(CLAIMANT, backups_off=backups_off)
    assert assessed(listing, claimant=claimant).may_record_move == records


@pytest.mark.parametrize(("stop_owner", "clusters"), [(False, {7}), (True, {7, 8})])
def test_running_owners_folder_is_taken_only_on_request(stop_owner, clusters):
    found = assessed(listed(theirs(), owner=OTHER, listed_at=20.0))
    taken = found.take_over(stop_owner=stop_owner)
    assert (not taken.denial, taken.own_clusters & {7, 8}) == (stop_owner, clusters)


def test_owner_takes_over_the_foreign_backups_in_its_folder():
    found = assessed(listed(base(20), theirs(), listed_at=20.0))
    assert found.listing.foreign and not found.take_over(stop_owner=False).listing.foreign


@pytest.mark.parametrize("has_keys", [True, False])
def test_unsigned_backup_counts_only_without_signing_keys(has_keys):
    found = assessed(listed(VERIFIED, unsigned=[VERIFIED]), has_keys=has_keys)
    counted = next(iter(found.current), None), found.verified, found.archive_verified
    assert set(counted) == {None if has_keys else VERIFIED}


def test_owner_record_names_only_own_clusters_that_have_backups():
    owner = replace(OURS, clusters=("5", "6"))
    found = assessed(listed(base(20), base(15, cluster_id=6), theirs(), owner=owner))
    assert found.owner_record.clusters == ("6",)


@pytest.mark.parametrize(
    ("changes", "is_outdated", "claimed", "recorded"),
    [
        ({}, False, True, True),
        ({}, True, True, False),
        ({"retention": RetentionOptions("last=9")}, False, True, False),
        ({"cluster_id": "6"}, False, False, False),
    ],
    ids=["current", "passphrase", "retention", "restored"],
)
def test_owner_file_is_written_again_after_a_change(changes, is_outdated, claimed, recorded):
    claimant = replace(CLAIMANT, retention=RetentionOptions("last=1"))
    owner = replace(OURS, **{"retention": claimant.retention} | changes)
    listing = listed(base(10), owner=owner, owner_is_outdated=is_outdated)
    found = assessed(listing, claimant=claimant)
    assert (found.is_claimed, found.is_recorded) == (claimed, recorded)


def test_own_backup_from_a_moment_ago_counts_by_the_units_clock():
    found = assessed(listed(base(10, at=990.0), times={base(10).id: 500.0}))
    assert found.taken_at(found.newest, "etcd/0", 1000.0) == 990.0
