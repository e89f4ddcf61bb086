"""The one choice of a backup and its segments."""

from __future__ import annotations

import itertools

import hypothesis
import hypothesis.strategies as st
import pytest

from backup.catalog.listing import Listing
from backup.pitr import recovery_points
from backup.pitr.choice import Named, Newest, Revision, choose, find, find_storage_version
from backup.pitr.recovery_points import RecoveryPointError, RecoveryPoints
from support.any_record import replace
from unit.backup.pitr.sample_archive import base, segment

OLD, NEW = replace(base(10), verified_at=1.0), replace(base(20), verified_at=1.0)
ARCHIVE = (segment(11, 20), segment(21, 30), segment(31, 40))


def history(*backups, segments=ARCHIVE, unsigned=()):
    signed = frozenset(each.id for each in backups)
    return RecoveryPoints(Listing((*unsigned, *backups), authentic=signed), tuple(segments))


def line(*ends, start=0.0):
    """Return one archiver's segments, each of which begins when the previous one ended."""
    return [
        segment(before + 1, last, start + 1 + number, start + 2 + number)
        for number, (before, last) in enumerate(itertools.pairwise(ends))
    ]


@pytest.mark.parametrize(
    ("damaged", "start", "revision"),
    [
        ((), NEW, 40),
        ((ARCHIVE[2].name,), NEW, 30),
        ((ARCHIVE[1].name,), NEW, 20),
        ((ARCHIVE[0].name,), NEW, 40),
        ((NEW.id,), OLD, 40),
        ((NEW.id, ARCHIVE[0].name), OLD, 10),
    ],
)
def test_damage_costs_only_what_depends_on_it(damaged, start, revision):
    plan = choose(history(NEW, OLD), Newest(), damaged)
    assert (plan.base, plan.revision) == (start, revision)


def test_revision_is_built_around_damage():
    points = history(NEW, OLD)
    assert choose(points, Revision(25), {NEW.id}).base == OLD
    assert find(points, Revision(25), {ARCHIVE[1].name}) is None


@pytest.mark.parametrize("wanted", [Newest(), Named("latest")])
def test_unsigned_backup_never_replaces_a_signed_one(wanted):
    points = history(OLD, unsigned=[base(99)])
    assert choose(points, wanted).base == OLD
    with pytest.raises(RecoveryPointError, match=OLD.id):
        choose(points, wanted, {OLD.id})


def test_unsigned_backup_is_used_only_if_allowed():
    points = history(unsigned=[NEW])
    assert choose(points, Newest()).base == NEW
    assert find(points, Newest(signed=True)) is None


def test_signed_backups_need_no_clock():
    restored = base(1000, cluster_id=8)
    points = history(NEW, restored)
    assert choose(points, Newest()).base == restored
    assert choose(points, Newest(cluster_id=7)).revision == 40
    assert choose(points, Newest(not_before=1000)).base == restored
    assert find(points, Newest(not_before=1001)) is None


@pytest.mark.parametrize(
    ("changes", "segments", "start"),
    [({}, ARCHIVE, 10), ({}, ARCHIVE[1:], 20), ({"auth_revision": 5}, ARCHIVE, 20)],
    ids=["same data", "gap", "other users"],
)
def test_unverified_backup_is_used_only_if_it_adds_data(changes, segments, start):
    plan = choose(history(replace(base(20), **changes), OLD, segments=segments), Newest())
    assert (plan.base.revision, plan.revision) == (start, 40)


def test_only_an_id_selects_a_damaged_backup():
    points = history(NEW, OLD)
    names = ("latest", "proven", NEW.id)
    assert [choose(points, Named(name), {NEW.id}).base for name in names] == [OLD, OLD, NEW]


def test_empty_segments_extend_the_time_but_not_the_chain():
    first, idle, beyond_gap = segment(21, 30), segment(31, 30, 30, 90), segment(35, 40, 95, 99)
    plan = choose(history(NEW, segments=(beyond_gap, idle, first)), Newest())
    assert (plan.segments, plan.archived_until) == ((first,), 90)


def test_chain_stays_with_one_archiver():
    """After a resume from a memory snapshot, a second line of segments leaves the first."""
    before, after = line(20, 30, 40), line(20, 25, 25, 50, 60, start=100)
    plan = choose(history(NEW, segments=(*before, *after)), Newest())
    assert list(plan.segments) == [each for each in after if not each.is_empty]


@pytest.mark.parametrize(("at", "start"), [(2.5, 0), (102.5, 100)])
def test_time_decides_between_two_histories(at, start):
    lines = {0: line(20, 30, 40), 100: line(20, 25, 50, 60, start=100)}
    plan = choose(history(NEW, segments=(*lines[0], *lines[100])), Revision(35, at=at))
    assert list(plan.segments) == lines[start][:2]


@hypothesis.given(
    st.lists(st.lists(st.integers(0, 30), min_size=2, max_size=6).map(sorted), max_size=4),
    st.integers(0, 30),
    st.integers(0, 35),
)
def test_chain_reaches_every_revision_before_the_first_gap(lines, after, until):
    segments = [each for n, ends in enumerate(lines) for each in line(*ends, start=100 * n)]
    held = {revision for each in segments for revision in range(each.first, each.last + 1)}
    reach = next(revision for revision in range(after, 40) if revision + 1 not in held)
    assert recovery_points.find_reach(segments, after) == reach
    reached = after
    for each in recovery_points.segment_chain(segments, after, until):
        assert each.first - 1 <= reached < until
        reached = max(reached, each.last)
    assert reached >= min(reach, until)


@pytest.mark.parametrize("wanted", [Newest(), Revision(20), Revision(25)], ids=str)
@pytest.mark.parametrize("checked", [{"compared": False}, {"verified_at": None}], ids=str)
def test_compared_backup_wins_if_the_archive_continues_it(wanted, checked):
    uncompared = replace(NEW, **checked)
    assert choose(history(uncompared, OLD), wanted).base == OLD
    assert choose(history(uncompared, OLD, segments=ARCHIVE[1:]), wanted).base == uncompared


def test_backup_that_was_only_restored_does_not_replace_a_compared_one():
    confirmed = replace(NEW, verified_at=None, source_confirmed=True)
    assert choose(history(confirmed, replace(OLD, compared=False)), Newest()).base == confirmed


@pytest.mark.parametrize("wanted", [Newest(), Revision(25)], ids=str)
def test_plan_through_an_upgrade_keeps_the_later_version(wanted):
    upgraded = replace(NEW, verified_at=None, storage_version="3.7.0")
    points = history(upgraded, replace(OLD, storage_version="3.6.0"))
    plan = choose(points, wanted)
    assert (plan.base.id, find_storage_version(points, plan)) == (OLD.id, "3.7.0")
    assert find_storage_version(points, choose(points, Revision(15))) == "3.6.0"


@pytest.mark.parametrize("wanted", [Newest(), Revision(25)], ids=str)
def test_backup_from_before_a_downgrade_replaces_no_later_one(wanted):
    downgraded = replace(NEW, verified_at=None, storage_version="3.6.0")
    points = history(downgraded, replace(OLD, storage_version="3.7.0"))
    assert choose(points, wanted).base == downgraded
