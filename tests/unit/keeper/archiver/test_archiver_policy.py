"""When the archiver finishes a segment, abandons its watch, and where it starts."""

from __future__ import annotations

import pytest

from etcd.changelog.auth import AuthState
from keeper.archiver import policy, start
from keeper.archiver.policy import Abandon, CheckLag, FinishSegment, Progress, Read, WatchView
from keeper.archiver.start import ArchivePosition, Base

NOW = 1000.0


def decide(age: float = 1.0, progress=(), **changes) -> policy.Step:
    """Return the step for a segment of this age, which has the revisions 11 and 12."""
    times = {"opened_at": NOW - age, "checked_at": NOW, "changed_at": NOW}
    state = Progress(
        AuthState(1, False), last=10, **{"caught_up": True, **times, **dict(progress)}
    )
    flags = ("has_standby", "uploading", "leases_behind", "leases_full", "stopping")
    view = {"received": 12, "size": 100, "polled": 12, **dict.fromkeys(flags, False), **changes}
    return policy.next_step(WatchView(uptime=NOW, interval=10.0, progress=state, **view))


@pytest.mark.parametrize(
    ("changes", "due"),
    [
        ({}, 10),
        ({"uploading": True}, 60),
        ({"leases_behind": True}, 30),
        ({"uploading": True, "requested": 12}, 60),
        ({"requested": 10}, 10),
        ({"requested": 13}, 10),
        ({"received": 10, "size": 0}, 60),
        ({"received": 10, "size": 0, "leases_full": True}, 60),
        ({"received": 10, "size": 0, "progress": {"header_due": True}}, 10),
    ],
    ids=str,
)
def test_segment_is_finished_at_its_age(changes, due):
    assert (decide(due - 1, **changes), decide(due, **changes)) == (Read(), FinishSegment())


@pytest.mark.parametrize("changes", [{"size": 16 << 20}, {"leases_full": True}, {"requested": 12}])
def test_full_or_requested_segment_is_finished_at_once(changes):
    assert decide(0, **changes) == FinishSegment()


def test_watch_that_catches_up_neither_stops_nor_finishes_a_small_segment():
    assert decide(100, {"caught_up": False, "head": 50}, stopping=True) == Read()


@pytest.mark.parametrize(
    ("behind", "measured_ago", "step"),
    [
        (policy.QUEUED_REVISIONS, 60, CheckLag(measure=False)),
        (policy.QUEUED_REVISIONS + 1, 1, CheckLag(measure=False)),
        (start.MAX_LAG_REVISIONS, 60, CheckLag(measure=True)),
        (start.MAX_LAG_REVISIONS + 1, 1, Abandon()),
    ],
)
def test_lag_is_measured_only_when_it_matters(behind, measured_ago, step):
    times = {"checked_at": NOW - 1, "measured_at": NOW - measured_ago}
    assert decide(1, times, polled=12 + behind) == step


@pytest.mark.parametrize(
    ("before", "now", "needed"),
    [
        ((3, True), (3, True), False),
        ((3, True), (4, True), True),
        ((0, True), (4, True), False),
        ((3, True), (0, True), False),
        ((0, False), (0, True), True),
    ],
)
def test_only_a_known_change_of_users_needs_a_backup(before, now, needed):
    assert policy.needs_backup(AuthState(*before), AuthState(*now)) is needed


@pytest.mark.parametrize(("last", "first_lost"), [(5, 11), (20, 21)])
def test_gap_begins_after_the_archive_and_the_backup(last, first_lost):
    base = Base(10, 1.0, 1, 8, False)
    chosen = start.choose_start(ArchivePosition(last), base, 30, lambda _: False, NOW)
    assert (chosen.last, chosen.gap_end) == (30, 30) and f" {first_lost} to 30 " in chosen.gap
