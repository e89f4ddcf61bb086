"""How long replaced clusters, backups on demand and inherited data outlast the retention."""

from __future__ import annotations

import pytest

from backup.catalog.owner import EarlierCluster, RetentionOptions
from backup.continuity import expiry, promise
from backup.continuity.assessment import Stored, assess
from support.any_record import replace
from unit.backup.pitr.sample_archive import base, segment
from unit.backup.sample_folders import CLAIMANT, OTHER, OURS, assessed, listed

OPTIONS = RetentionOptions("last=1", 100.0)
PRUNING = replace(CLAIMANT, retention=OPTIONS)
REPLACED_AT = 1000.0
END = REPLACED_AT + expiry.GRACE
EARLIER = base(10, cluster_id=6)


def after_restore(*segments, store_time=0.0, owner=OURS, **inherited):
    """Return a folder in which cluster 6 was replaced at `REPLACED_AT`."""
    earlier = (EarlierCluster("6", REPLACED_AT, **inherited),)
    owner = replace(owner, clusters=("6",), retention=OPTIONS, earlier=earlier)
    listing = listed(base(5000), EARLIER, owner=owner, listed_at=END, store_time=store_time)
    return assessed(listing, *segments, claimant=PRUNING)


@pytest.mark.parametrize(
    ("now", "store_time", "expires"),
    [(END - 1, 0.0, False), (END, 0.0, True), (END, END - 1, False), (END - 1, END, False)],
)
def test_replaced_clusters_backup_stays_for_a_week_by_both_clocks(now, store_time, expires):
    assert bool(expiry.find_backups(after_restore(store_time=store_time), now)) == expires


def test_replacement_is_known_while_etcd_is_down():
    listing = after_restore().stored.listing
    found = assess(Stored("here", replace(listing, listed_at=0.0)), PRUNING)
    assert not expiry.find_backups(found, END - 1) and expiry.find_backups(found, END)


@pytest.mark.parametrize(
    ("now", "inherited", "expires"), [(END - 1, None, False), (END, None, True), (END, 0.0, False)]
)
def test_replaced_clusters_archive_stays_for_a_week_or_as_inherited(now, inherited, expires):
    found = after_restore(segment(11, 20, cluster_id=6), archive=inherited)
    assert bool(expiry.plan_archive(found, now).old) == expires


def test_newest_upload_shows_the_stores_time():
    old, new = (
        replace(segment(11, 20), stored=20.0),
        replace(segment(41, 50, 500, 510), stored=510),
    )
    found = assessed(listed(base(40), base(10)), old, new, claimant=PRUNING)
    assert expiry.plan_archive(found, 520.0).old == (old,)


@pytest.mark.parametrize(("damage", "expires"), [("", False), ("bad", True)])
def test_only_a_sound_backup_on_demand_is_held(damage, expires):
    listing = listed(base(20), replace(base(10), on_demand=True, damage=damage))
    assert bool(expiry.find_backups(assessed(listing, claimant=PRUNING), 100.0)) == expires


@pytest.mark.parametrize(
    ("rule", "named"), [("last=9", "(last=9)"), ("", "(none)"), ("last=1", "")]
)
def test_inherited_retention_is_named_if_it_differs(rule, named):
    note = expiry.describe_inherited(after_restore(backups=rule))
    assert named in note and bool(note) == bool(named)


def test_denied_application_inherits_no_retention():
    assert not expiry.describe_inherited(after_restore(owner=OTHER, backups="last=9"))


def test_folder_without_a_backup_needs_no_segment():
    assert promise.list_needed(assessed(listed(), segment(11, 20))) == []


def test_promise_has_no_time_if_the_backup_is_dated_in_the_future():
    assert promise.find(assessed(listed(base(10, at=5000.0))), 100.0) == promise.Promise(10, 0.0)


def test_nothing_looks_rewritten_in_an_empty_archive():
    assert promise.select_rewritten(assessed(listed(base(10))), ()) == []


def test_cluster_that_the_owner_file_does_not_name_yet_has_just_been_replaced():
    listing = listed(base(5000), EARLIER, owner=replace(OURS, retention=OPTIONS), listed_at=END)
    assert not expiry.find_backups(assessed(listing, claimant=PRUNING), END)
