"""Which revisions and times can be restored, computed from segment names and manifests."""

from __future__ import annotations

import pathlib
import re
import types

import hypothesis
import hypothesis.strategies as st
import pytest

import errors
from backup import schedule
from backup.admin.restore_target import RestoreTarget
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.signing import Keys
from backup.pitr import archive, history, pruning, recovery_points
from backup.pitr.history import HistoryReader, RecoveryPoint
from backup.pitr.recovery_points import RebuildPlan, RecoveryPointError, RecoveryPoints
from etcd.changelog.segment import RevisionReading
from support import memory_store, stored_segments, targets
from support.any_record import replace
from unit.backup.pitr.sample_archive import CLUSTER, base, segment


def held(*parts: Manifest | archive.Segment) -> RecoveryPoints:
    """Return recovery points for backups, newest first, and segments in any order."""
    bases = [part for part in parts if isinstance(part, Manifest)]
    found = tuple(part for part in parts if isinstance(part, archive.Segment))
    return RecoveryPoints(Listing(tuple(bases)), found)


def recorded_with(*segments: archive.Segment, keys: Keys) -> tuple[archive.Segment, ...]:
    """Return the segments that an application trusts among these."""
    store = memory_store.Store()
    for each in segments:
        store.put_bytes(f"here/archive/{each.name}", bytes(10))
    return archive.Archive(store, "here", keys=keys).list_segments()  # type: ignore[arg-type]


def test_summary_of_single_backup_does_not_start_after_it_ends():
    when = "1970-01-01T00:01:40Z (revision 50)"
    assert held(base(50, at=100.5)).summary == f"recoverable from {when} to {when}, no gap"


def test_forged_segments_are_ignored():
    """Otherwise anyone who can add objects could override the archived history."""
    keys = Keys().rotated(1.0)
    ours = [segment(n, n + 9).signed(keys, 2.0) for n in (51, 61, 71)]
    further, foreign = segment(51, 10**6), segment(1, 9, 75.0, 99.0, cluster_id=8)
    found = held(base(50), *recorded_with(*ours, further, foreign, keys=keys))
    assert found.plan_rebuild(75).segments == tuple(ours) and found.windows[-1].last == 80
    assert found.segment_at(76) == ours[-1]
    assert set(pruning.plan(found, lambda _: 0.0)[1]).isdisjoint(ours)


def test_forged_backups_are_not_used_as_base():
    """Retention must also keep the real base backup."""
    ours, changes = base(50), (segment(51, 70), segment(71, 90))
    nearer = (base(80, 75, size=1), base(70, size=1), base(99, 1, cluster_id=8))
    listing = Listing((*reversed(nearer), ours), authentic=frozenset({ours.id}))
    found = RecoveryPoints(listing, changes)
    assert found.plan_rebuild(75) == RebuildPlan(75, ours, changes)
    assert pruning.plan(found, lambda _: 80.0) == (frozenset({ours.id}), ())
    alone = replace(found, segments=())
    assert alone.plan_rebuild(75, CLUSTER).base == nearer[0], (
        "an unsigned base is used, with a warning, if nothing else can restore the revision"
    )


def test_archive_of_previous_application_stays_restorable():
    """The previous application had no signing keys, or different keys."""
    keys = Keys().rotated(1.0)
    old, new = segment(51, 60), segment(901, 920, 1100, 1120, cluster_id=8).signed(keys, 2.0)
    assert recorded_with(old, new, keys=keys) == (old, new)
    assert recorded_with(old, keys=keys) == recorded_with(old, keys=Keys()) == (old,)


def test_segment_name_round_trips():
    keys = Keys().rotated(1.0)
    named = segment(5, 9, 1797622743.034, 1797622744.151).signed(keys, 2.0)
    read = archive.Segment.parse(named.name, 10)
    assert read == named and read.is_authentic(keys)
    assert len(named.name.rpartition("/")[2]) < 143  # the name length limit of rclone's crypt
    forged = named.name.replace("0000000000000009", "0000000000000008")
    assert not archive.Segment.parse(forged).is_authentic(keys)
    assert archive.Segment.parse("7/owner.json") is None


def test_backups_and_segments_form_one_restorable_range():
    found = held(base(100, 60), base(50), segment(51, 70), segment(71, 99), segment(100, 130))
    (window,) = found.windows
    assert (window.first, window.last, window.ended) == (50, 130, 130.0) and found.gaps == ()
    assert "(revision 50)" in found.summary and "(revision 130), no gap" in found.summary


def test_later_backup_fills_gap_in_archive():
    holed = (base(50), segment(51, 60), segment(81, 130))
    assert len(held(base(100, 100), *holed).windows) == 2
    assert len(held(base(100, 61), *holed).windows) == 1
    with pytest.raises(RecoveryPointError, match=r"revision 70 cannot .*130\), 1 gap"):
        held(base(100, 100), *holed).plan_rebuild(70)


def test_cheapest_plan_is_chosen():
    before, after, changes = base(50), base(100, 50), segment(51, 99)
    cut = held(after, before, changes).plan_rebuild(70)
    assert (
        cut.base == after
        and cut.segments == ()
        and "rolled back from revision 100" in cut.description
    )
    large = base(100, 50, size=100_000)
    rolled = held(large, before, changes).plan_rebuild(70)
    assert rolled.base == before and rolled.segments == (changes,)
    assert held(after, before).plan_rebuild(50).base == before  # the backup is used unchanged


def test_segment_chain_prefers_the_overlapping_segment_that_ends_last():
    parts = (segment(51, 60), segment(51, 80), segment(61, 70), segment(75, 90), segment(99, 110))
    found = recovery_points.segment_chain(parts, 50, 200)
    assert [(s.first, s.last) for s in found] == [(51, 80), (75, 90)]
    assert [(s.first, s.last) for s in recovery_points.segment_chain(parts, 50, 60)] == [(51, 80)]
    assert recovery_points.segment_chain(parts, 40, 60) == ()


def test_time_lookup_uses_segment_that_covers_the_time():
    """The replaced unit's last segment started later and ended earlier."""
    longer, late = segment(51, 80, 1000, 1060), segment(61, 70, 1010, 1020)
    found = held(base(50, at=990), longer, late)
    assert found.segment_at(1015) == late and found.segment_at(1050) == longer
    with pytest.raises(RecoveryPointError, match="does not cover"):
        found.segment_at(1070)


def test_time_lookup_ignores_times_from_a_clock_that_was_ahead():
    """The clock was an hour ahead from 1010 to 1030."""
    ahead = (segment(61, 70, 1010, 4620), segment(71, 80, 4620, 4630))
    right = (segment(51, 60, 1000, 1010), segment(81, 90, 1030, 1040), segment(91, 99, 1040, 4625))
    later = segment(100, 110, 4615, 4635)
    found = held(base(50, at=990), *ahead, *right, later)
    assert found.segment_at(1035) == right[1] and found.segment_at(4625) == later


def test_requested_time_selects_the_timeline():
    old, new = segment(51, 60, 1000, 1060), segment(901, 920, 1100, 1120, cluster_id=8)
    found = held(base(900, at=1099, cluster_id=8), base(50, at=990), old, new)
    assert found.segment_at(1030) == old and found.segment_at(1101) == new
    with pytest.raises(RecoveryPointError, match="does not cover"):
        found.segment_at(1080)
    assert "cluster 7 was replaced" in found.gaps[0]
    assert (
        found.plan_rebuild(55).base.cluster_id == 7
        and found.plan_rebuild(910).base.cluster_id == 8
    )


def test_time_lookup_without_archive_suggests_revision_of_a_backup():
    found = held(base(90), base(70), base(50))
    with pytest.raises(RecoveryPointError, match="pass revision 70 "):
        found.segment_at(80)
    with pytest.raises(RecoveryPointError, match=r"^(?!.*pass revision)"):
        found.segment_at(40)


def test_time_without_writes_is_restorable_unless_in_archive_gap():
    """The writes in a gap are unknown, so the wrong data could be restored."""
    quiet = segment(51, 60, 1000, 1010)
    after, behind = segment(61, 70, 1030, 1040), segment(63, 70, 1030, 1040)
    assert held(base(50, at=990), quiet, after).segment_at(1020) == quiet
    idle, changed = base(60, at=1025), base(62, at=1025)
    assert held(idle, base(50, at=990), quiet, behind).segment_at(1020) == quiet
    with pytest.raises(RecoveryPointError, match="does not cover"):
        held(changed, base(50, at=990), quiet, behind).segment_at(1020)


def test_base_backup_comes_from_requested_timeline():
    """The requested time selects the timeline."""
    newer, older = base(100, 50, cluster_id=8), base(90, 50)
    assert held(newer, older).plan_rebuild(70, CLUSTER).base == older
    assert held(newer, older).plan_rebuild(70).base == newer
    with pytest.raises(RecoveryPointError):
        held(newer, older).plan_rebuild(95, CLUSTER)


def test_redeployed_cluster_uses_its_own_timeline():
    """The new deployment uses the same folder, and its revisions start at 1 again."""
    old, new = segment(51, 900, 1000, 1060), segment(5, 90, 1100, 1120, cluster_id=8)
    found = held(base(4, at=1099, cluster_id=8), base(50, at=990), old, new)
    assert found.segment_at(1110) == new and found.segment_at(1030) == old
    assert found.segments_around(70, 3) == found.segments_around(70, 3, 8) == (new,)
    assert found.segments_around(70, 3, CLUSTER) == (old,)


def test_history_includes_changes_from_before_redeployment(monkeypatch, tmp_path):
    old, new = segment(51, 52, 1000, 1060), segment(5, 6, 1100, 1120, cluster_id=8)

    def read(path: pathlib.Path):
        each = {"old": old, "new": new}[path.name]
        changes = [types.SimpleNamespace(revision=each.first, deleted=False, key=b"k")]
        yield types.SimpleNamespace(at=each.began * 1e9, changes=changes)

    def download(wanted: list[archive.Segment], folder: pathlib.Path) -> list[pathlib.Path]:
        paths = [folder / ("old" if each == old else "new") for each in wanted]
        for path in paths:
            path.touch()
        return paths

    monkeypatch.setattr(history.segment, "read", read)
    header = types.SimpleNamespace(revision_readings=())
    monkeypatch.setattr(history.segment, "read_header_at", lambda _: header)
    place = types.SimpleNamespace(download=download)
    found = HistoryReader(held(new, old), place, tmp_path).recent_changes(b"k", 0.0, 9)  # type: ignore
    assert [change.revision for change in found] == [51, 5]


def test_time_before_redeployment_uses_old_data(monkeypatch, tmp_path):
    def client():
        raise errors.UnreachableError("nobody answers")

    own = types.SimpleNamespace(
        recovery_points=lambda _: held(base(100, 50, cluster_id=8), base(90, 50)),
        archive=lambda *_: archive.Archive(memory_store.Store(), "here"),
        workdir=tmp_path,
        cluster=types.SimpleNamespace(client=client),
    )
    then = RecoveryPoint(70, CLUSTER)
    monkeypatch.setattr(HistoryReader, "point_at", lambda *_: then)
    assert targets.choose(own, 0, "10m").plan.base == base(90, 50)


def test_restore_target_with_unsigned_segment_is_not_authentic():
    keys = Keys().rotated(1.0)
    ours, forged = segment(51, 60).signed(keys, 2.0), segment(61, 70)
    found = RecoveryPoints(Listing((base(50),), authentic=frozenset({base(50).id})))
    for way, is_authentic in (((ours,), True), ((ours, forged), False)):
        moment = RestoreTarget(RebuildPlan(70, base(50), way), found, 0)
        assert moment.authentic(keys) is is_authentic
        assert not replace(moment, found=held(base(50))).authentic(keys)


@pytest.mark.parametrize(("revision", "named"), [(70, "10m"), (0, "")])
def test_restore_target_needs_either_time_or_revision(revision, named):
    own = types.SimpleNamespace(workdir=pathlib.Path("/nowhere"))
    with pytest.raises(errors.BackupError, match="either a time or a revision"):
        targets.choose(own, revision, named)  # type: ignore[arg-type]


def test_pruning_keeps_base_backup_of_oldest_recovery_point():
    parts = [segment(n, n + 9) for n in range(51, 151, 10)]
    needed, old = pruning.plan(held(base(140), base(85), base(50), *parts), lambda _: 105)
    assert needed == {base(85).id}
    assert [s.last for s in old] == [60, 70, 80]


@pytest.mark.parametrize(
    ("text", "at"),
    [
        ("10m", 1797621400.0),
        ("2h ago", 1797614800.0),
        ("2026-12-18T19:00:00Z", 1797620400.0),
        ("2026-12-18T20:00:00+01:00", 1797620400.0),
        ("999999999d", 0.0),
        ("0001-01-01T00:00:00+12:00", 0.0),
    ],
)
def test_time_with_zone_or_age_is_parsed(text, at):
    assert history.parse_time(text, 1797622000.0) == at


@pytest.mark.parametrize(
    "text",
    [
        "yesterday",
        "2026-12-18T19:00:00",
        "10",
        "2027-01-01T00:00:00Z",
        "9999-12-31T23:59:59-01:00",  # in the year 10000, by UTC
    ],
)
def test_unusable_time_is_rejected(text):
    with pytest.raises(RecoveryPointError, match=r"Use a time such as|Add UTC|in the future"):
        history.parse_time(text, 1797622000.0)


def test_pruning_keeps_backup_after_gap():
    parts = (segment(51, 80), segment(101, 120), segment(121, 150))
    bases = (base(140), base(130), base(110), base(50))
    assert pruning.plan(held(*bases, *parts), lambda _: 0)[0] == {base(50).id, base(110).id}
    assert pruning.plan(held(*bases, *parts), lambda _: 110)[0] == {base(110).id}


def test_pruning_keeps_base_backup_for_segments_between_gaps():
    """These changes can only be restored by truncating a later backup."""
    parts = (segment(46, 54), segment(64, 70))
    bases = (base(105, 101), base(62, 42), base(42))
    assert held(*bases, *parts).plan_rebuild(50).base == base(62, 42)
    assert pruning.plan(held(*bases, *parts), lambda _: 44)[0] == {base(62, 42).id}


def test_revisions_that_depend_on_a_single_backup_are_listed():
    parts = (segment(51, 80), segment(101, 120))
    found = held(base(110, 90), base(50, 30), *parts)
    assert found.revisions_lost_without(base(50, 30)) == "30 to 80"
    assert found.revisions_lost_without(base(110, 90)) == "90 to 120"
    closed = held(base(110, 70), base(90, 40), base(50, 30), *parts)
    assert closed.revisions_lost_without(base(50, 30)) == "30 to 39"
    assert closed.revisions_lost_without(base(90, 40)) == ""


def test_oldest_segments_expire_when_segment_limit_is_exceeded(monkeypatch):
    monkeypatch.setattr(pruning, "MAX_SEGMENTS", 3)
    parts = [segment(n, n + 9) for n in range(51, 111, 10)]
    _, old = pruning.plan(held(base(80), base(50), *parts), lambda _: 0)
    assert [s.last for s in old] == [60, 70, 80]


def test_archive_is_bounded_with_few_backups(
    monkeypatch,
):
    """Each hour adds a backup and ten segments. The last 20 hours must stay restorable."""
    monkeypatch.setattr(pruning, "_MAX_CHAIN", 100)
    retention, found = schedule.Retention(last=2), held()
    counts: list[int] = []
    for hour in range(1, 121):
        at = hour * 100
        parts = [segment(at - 99 + n, at - 90 + n) for n in range(0, 100, 10)]
        backups = (base(at), *found.listing.manifests)
        found = held(*backups, *found.segments, *parts)
        needed, old = pruning.plan(found, lambda _, at=at: max(at - 2000, 0))
        listing = replace(found.listing, archive_bases=needed)
        listing = listing.without(listing.expired_ids(retention, at))
        found = RecoveryPoints(listing, tuple(s for s in found.segments if s not in old))
        counts.append(len(found.segments))
        assert len(found.plan_rebuild(max(at - 1950, 100)).segments) <= 110
    assert max(counts) <= 200 + 110 and len(found.listing.manifests) < 10


def test_both_ends_of_reported_range_are_restorable():
    """A backup with no newer revision shows that nothing was written until it was taken."""
    found = held(base(70, at=1065.0), base(50, at=1000.5), segment(51, 70, 1000.5, 1060.2))
    shown = re.findall(r"from (\S+) .* to (\S+) ", found.summary)[0]
    assert shown == ("1970-01-01T00:16:41Z", "1970-01-01T00:17:45Z")
    for text in shown:
        assert found.segment_at(history.parse_time(text, 2000.0)) == found.segments[0]


def test_history_of_first_recovery_point_lists_the_changes_after_it():
    """The archive's starting revision is in a backup but in no segment."""
    found = held(base(50), segment(51, 70), segment(71, 90))
    assert [s.first for s in found.segments_around(50, 3)] == [51]
    assert [s.first for s in found.segments_around(70, 3)] == [51, 71]
    with pytest.raises(RecoveryPointError, match="does not have revision 49"):
        found.segments_around(49, 3)


def test_restore_uses_later_backup_if_segment_is_damaged(
    tmp_path,
):
    """The segment would only have provided the auth state."""
    store, changes = memory_store.Store(), segment(51, 99)
    store.put_bytes(f"here/archive/{changes.name}", b"bits that rotted")

    def client():
        raise errors.UnreachableError("nobody answers")

    own = types.SimpleNamespace(
        recovery_points=lambda _: held(base(100, 50, size=100_000), base(50), changes),
        archive=lambda *_: archive.Archive(store, "here"),
        workdir=tmp_path,
        cluster=types.SimpleNamespace(client=client),
    )
    way = targets.choose(own, 70, "").plan
    assert (way.base.revision, way.segments) == (100, ())


def test_gap_never_ends_before_it_begins():
    late = segment(51, 60, ended=200.0)
    (gap,) = held(base(90, at=150.0), base(50), late, segment(91, 95, ended=300.0)).gaps
    assert gap == "gap: revisions 61 to 89, around 1970-01-01T00:02:30Z"
    (gap,) = held(base(90, at=10.0), base(50, at=20.0)).gaps
    assert gap.startswith("gap: revisions 51 to 89,")


@pytest.mark.parametrize(("seconds", "revision"), [(1, 50), (3, 52), (9, 54), (15, 56)])
def test_lagging_archive_dates_changes_as_it_chooses_them(tmp_path, seconds, revision):
    store, keys = memory_store.Store(), Keys().rotated(1.0)
    line = stored_segments.Line(store, keys, 50)
    start = line.until

    def at(offset: float) -> int:
        return int((start + offset) * 1e9)

    segments = (
        line.add(54, arrived=at(8), polls=(RevisionReading(at(2), 52, at(2)),)),
        line.add(58, arrived=at(18), polls=(RevisionReading(at(4), 56, at(4)),)),
    )
    reader = HistoryReader(held(base(50), *segments), archive.Archive(store, "here"), tmp_path)
    point = reader.point_at(start + seconds)
    changes = reader.changes_around(point, 10)
    assert (point.revision, len(changes)) == (revision, 8)
    assert all((each.at <= start + seconds) == (each.revision <= revision) for each in changes)


@hypothesis.given(
    st.lists(st.tuples(st.integers(1, 30), st.integers(0, 6), st.integers(1, 99)), max_size=12),
    st.integers(1, 30),
)
def test_window_of_a_backup_ends_where_the_archive_stops_continuing_it(ranges, revision):
    segments = [segment(first, first + size - 1, 1.0, ended) for first, size, ended in ranges]
    last, ended = revision, 50.0
    for each in sorted(segments, key=lambda each: each.sort_key):
        if each.first <= last + 1 and each.last >= last:
            last, ended = each.last, max(ended, each.ended)
    (window,) = held(base(revision, at=50.0), *segments).windows
    assert (window.last, window.ended) == (last, ended)
