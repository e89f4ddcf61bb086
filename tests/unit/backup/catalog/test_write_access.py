"""Who may write to a folder, what a denial advises, and which retention an owner records."""

from __future__ import annotations

import pytest

from backup.catalog import write_access
from backup.catalog.owner import EarlierCluster, Heartbeat, Move, RetentionOptions
from support.any_record import replace
from unit.backup.pitr.sample_archive import CLUSTER, base
from unit.backup.sample_folders import CLAIMANT, NAMESAKE, OTHER, OURS, listed, theirs

SOON, LATE = 20.0, 10.0**6  # times of a listing: the owner of `theirs()` may run, or is gone
LONG, SHORT = RetentionOptions("last=50", 5000.0), RetentionOptions("last=1", 100.0)


def find(listing, folder="here", cluster_id=CLUSTER, *, secondary=False, **changes):
    claimant = replace(CLAIMANT, **changes)
    return write_access.find_access(claimant, listing, folder, cluster_id, secondary=secondary)


@pytest.mark.parametrize(
    ("fields", "backups_off", "inherits"),
    [
        ({"owner": OTHER, "listed_at": LATE}, False, True),
        ({"owner": OTHER, "listed_at": SOON}, False, False),
        ({"owner": OTHER, "listed_at": LATE}, True, False),
        ({"has_owner_file": True, "listed_at": LATE}, False, False),
    ],
    ids=["gone", "running", "drill", "unreadable-owner"],
)
def test_restored_backups_are_inherited_only_from_a_gone_owner(fields, backups_off, inherits):
    access = find(listed(theirs(), **fields), continues="8", backups_off=backups_off)
    assert (not access.denial, 8 in access.clusters) == (inherits, inherits)


@pytest.mark.parametrize(("restored", "inherits"), [("9", True), ("5", False)])
def test_namesake_inherits_by_restoring_any_backup_of_the_folder(restored, inherits):
    earlier = theirs(5, cluster_id=9)
    listing = listed(theirs(), earlier, unsigned=[earlier], owner=NAMESAKE, listed_at=SOON)
    assert (not find(listing, continues=restored).denial) == inherits


@pytest.mark.parametrize(
    ("owner", "recorded", "family"),
    [
        ("8", ("9",), {8, 9}),
        ("9", ("8",), {8, 9}),
        ("9", (), {8}),
    ],
    ids=["inherited", "just-restored", "stranger"],
)
def test_owner_file_links_the_clusters_of_one_application(owner, recorded, family):
    listing = listed(theirs(), owner=replace(OTHER, cluster_id=owner, clusters=recorded))
    assert write_access.find_family(listing, 8) == family


def test_owner_keeps_the_clusters_that_it_has_recorded():
    assert 8 in find(listed(theirs(), owner=replace(OURS, clusters=("8",)))).clusters


@pytest.mark.parametrize(
    ("folder", "fields", "is_own"),
    [
        ("m-u/etcd", {}, True),
        ("shared", {}, False),
        ("m-u/etcd", {"has_owner_file": True}, False),
        ("m-u/etcd", {"heartbeat": Heartbeat(15.0)}, False),
        ("m-u/etcd", {"unsigned": []}, False),
    ],
    ids=["first-release", "other-folder", "unreadable-owner", "taken-over", "signed"],
)
def test_unsigned_earlier_generation_is_own_only_in_the_default_folder(folder, fields, is_own):
    listing = listed(theirs(), **{"unsigned": [theirs()]} | fields)
    assert (8 in find(listing, folder, generation=2).clusters) == is_own


def test_unknown_token_and_unknown_cluster_match_nothing():
    backup = theirs(token="")
    listing = listed(backup, unsigned=[backup], owner=replace(OTHER, cluster_id="damaged"))
    access = find(listing, cluster_id=0, token="")
    assert 8 not in access.clusters and "cluster-name=here-new" in access.denial


def test_owner_is_known_by_its_token_while_etcd_is_down():
    assert not find(listed(theirs(), owner=OURS), cluster_id=0).denial


@pytest.mark.parametrize("is_ours", [True, False])
def test_newest_backup_decides_if_the_owners_cluster_has_none(is_ours):
    newest = base(10, cluster_id=6) if is_ours else theirs(cluster_id=6)
    assert (not find(listed(newest, owner=NAMESAKE)).denial) == is_ours


@pytest.mark.parametrize(
    ("backups", "secondary", "advised"),
    [
        ([theirs()], False, True),
        ([theirs()], True, False),
        ([base(20), theirs()], False, False),
        ([], False, False),
    ],
    ids=["namesake", "secondary", "own-is-newest", "only-damaged"],
)
def test_restore_is_advised_only_if_it_brings_the_namesakes_data(backups, secondary, advised):
    damaged = {"stored_ids": frozenset({"a"}), "written_at": {"a.json": 1.0}}
    listing = listed(*backups, owner=NAMESAKE, listed_at=SOON, **damaged)
    denial = find(listing, secondary=secondary).denial
    assert ("restore time=latest" in denial, "take-over" in denial) == (advised, not advised)


def test_namesake_is_sent_to_where_the_backups_went():
    assert "there" in find(listed(theirs(), owner=NAMESAKE, move=Move(15.0, "there"))).denial


@pytest.mark.parametrize(("listed_at", "offered"), [(SOON, False), (LATE, True)])
def test_take_over_is_offered_only_once_the_owner_is_gone(listed_at, offered):
    denial = find(listed(theirs(), owner=OTHER, listed_at=listed_at)).denial
    assert ("take-over=true" in denial) == offered


@pytest.mark.parametrize(("period", "gone_at"), [(60.0, 2150.0), (0.0, 4030.0)])
def test_owner_is_gone_after_two_heartbeats_or_else_two_backups(period, gone_at):
    beat = Heartbeat(2000.0, period)
    listing = listed(theirs(2000), theirs(1000), heartbeat=beat, listed_at=2000.0)
    assert write_access.gone_at(listing) == gone_at


@pytest.mark.parametrize(("store_time", "gone_at"), [(100.0, 130.0), (0.0, 5030.0)])
def test_owners_fast_clock_counts_unless_the_store_has_a_time(store_time, gone_at):
    listing = listed(theirs(5000), listed_at=100.0, store_time=store_time)
    assert write_access.gone_at(listing) == gone_at


def record(listing, retention=SHORT):
    """Return the owner record of `CLAIMANT`, for which cluster 8 is an earlier one."""
    return replace(CLAIMANT, retention=retention).to_owner(CLUSTER, {8}, listing)


@pytest.mark.parametrize(("listed_at", "store_time"), [(900.0, 100.0), (100.0, 900.0)])
def test_slow_clock_does_not_backdate_a_replacement(listed_at, store_time):
    (cluster,) = record(listed(theirs(), listed_at=listed_at, store_time=store_time)).earlier
    assert cluster.replaced_at == 900.0


@pytest.mark.parametrize(
    ("owner", "is_signed", "inherited"),
    [
        (None, True, None),
        (None, False, ""),
        (OTHER, True, "last=50"),
        (NAMESAKE, False, "last=50"),
        (NAMESAKE, True, None),
        (replace(NAMESAKE, token="t"), False, None),
    ],
    ids=["own", "no-record", "other", "namesake", "restored", "same-token"],
)
def test_retention_is_inherited_only_from_another_deployment(owner, is_signed, inherited):
    fields = {"owner": replace(owner, retention=LONG)} if owner else {}
    listing = listed(base(10, cluster_id=8) if is_signed else theirs(), **fields)
    assert record(listing).earlier[0].backups == inherited


@pytest.mark.parametrize(
    "owner", [replace(OTHER, retention=SHORT), OURS], ids=["second-heir", "options-unknown"]
)
def test_inherited_retention_is_carried_over(owner):
    earlier = (EarlierCluster("8", 0.0, LONG.backups, LONG.archive),)
    assert record(listed(theirs(), owner=replace(owner, earlier=earlier))).earlier == earlier


@pytest.mark.parametrize(("owner", "recorded"), [(OURS, LONG), (OTHER, None)])
def test_refused_options_leave_only_the_applications_own_retention(owner, recorded):
    listing = listed(theirs(), owner=replace(owner, retention=LONG))
    assert record(listing, retention=None).retention == recorded
