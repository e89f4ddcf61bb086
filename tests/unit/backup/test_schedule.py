"""Properties of the backup schedule and of the retention policy."""

from __future__ import annotations

import datetime

import hypothesis
import hypothesis.strategies as st
import pytest

from backup import schedule
from values.invalid import InvalidValueError

HOUR, DAY = 3600.0, 86400.0
NOW = 1_795_000_000.0

points = st.lists(
    st.builds(
        schedule.RetentionFacts,
        id=st.text("abcdef0123456789", min_size=4, max_size=8),
        at=st.floats(NOW - 900 * DAY, NOW + DAY),
        verified=st.booleans(),
    ),
    max_size=60,
    unique_by=lambda point: point.id,
).map(lambda found: sorted(found, key=lambda point: (point.at, point.id), reverse=True))
counts = st.integers(0, 8)
retentions = st.builds(
    schedule.Retention,
    last=counts,
    hourly=counts,
    daily=counts,
    weekly=counts,
    monthly=counts,
    age=st.sampled_from([0.0, DAY, 30 * DAY]),
)


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("0", 0),
        ("30s", 30),
        ("90s", 90),
        ("15m", 900),
        ("6h", 21600),
        ("1d", 86400),
        ("2w", 1209600),
    ],
)
def test_backup_interval_is_parsed(text, seconds):
    assert schedule.Schedule.parse(text).interval == seconds


@pytest.mark.parametrize(
    "text",
    [
        "last",
        "last=-1",
        "last=1 last=2",
        "secondly=1",
        "age=1m",
        "age=x",
        "last=1d",
        "count=3 last=4",
        "age=12",
    ],
)
def test_malformed_retention_is_rejected(text):
    with pytest.raises(InvalidValueError):
        schedule.Retention.parse(text)


def test_retention_parses_all_rules():
    parsed = schedule.Retention.parse("last=24 hourly=24, daily=7 weekly=4 monthly=12 age=90d")
    assert parsed == schedule.Retention(24, 24, 7, 4, 12, 90 * DAY)
    assert schedule.Retention.parse("age=36h") == schedule.Retention(age=1.5 * DAY)
    assert schedule.Retention.parse("") == schedule.Retention()


@hypothesis.given(points, retentions)
def test_prune_keeps_newest_and_verified(found, rule):
    doomed = rule.select_expired(found, NOW)
    stay = [p for p in found if p.id not in doomed]
    if found:
        assert max(found, key=lambda p: (p.at, p.id)) in stay
    if proven := [p for p in found if p.verified]:
        assert max(proven, key=lambda p: (p.at, p.id)) in stay


@hypothesis.given(points, retentions)
def test_prune_is_idempotent(found, rule):
    doomed = rule.select_expired(found, NOW)
    stay = [p for p in found if p.id not in doomed]
    assert rule.select_expired(stay, NOW) == frozenset()


@hypothesis.given(points, retentions)
def test_prune_keeps_no_more_than_the_rules(found, rule):
    limit = rule.last + rule.hourly + rule.daily + rule.weekly + rule.monthly
    stay = len(found) - len(rule.select_expired(found, NOW))
    if limit:
        assert stay <= limit + 2


@hypothesis.given(points, retentions)
def test_age_limit_expires_all_but_protected_backups(found, rule):
    hypothesis.assume(rule.age)
    doomed = rule.select_expired(found, NOW)
    old = [p for p in found if p.id not in doomed and NOW - p.at > rule.age]
    assert len(old) <= 2


def test_prune_handles_a_year_of_hourly_backups():
    found = [schedule.RetentionFacts(f"{n:05}", NOW - n * HOUR) for n in range(24 * 365)]
    rule = schedule.Retention(last=3, hourly=24, daily=7, weekly=4, monthly=12)
    doomed = rule.select_expired(found, NOW)
    stay = [p for p in found if p.id not in doomed]
    days = {datetime.datetime.fromtimestamp(p.at, datetime.UTC).date() for p in stay}
    assert 24 + 6 + 2 + 9 <= len(stay) <= 24 + 7 + 4 + 12
    assert len(days) >= 7 + 2 + 9


@hypothesis.given(
    st.floats(0, NOW), st.floats(schedule.MIN_INTERVAL, 30 * DAY), st.text(max_size=9)
)
def test_jitter_advances_backup_by_at_most_a_tenth_of_the_interval(last, every, seed):
    at = schedule.next_backup_time(last, every, seed)
    assert at == schedule.next_backup_time(last, every, seed)
    assert last + 0.9 * every - 1e-3 <= at <= last + every


@pytest.mark.parametrize(
    ("mebibytes", "every", "rates"),
    [
        (64, 3600, (16, 4, 32)),
        (64, 0, (16, 4, 32)),
        (64, 60, (16, 9, 32)),
        (64, 30, (17, 17, 32)),
        (1024, 30, (273, 273, 273)),
    ],
)
def test_rate_limit_lets_backup_finish_within_its_interval(mebibytes, every, rates):
    pace = schedule.rate_limits(mebibytes << 20, every)
    assert tuple(round(each / 2**20) for each in (pace.read, pace.transfer, pace.write)) == rates


def test_first_backup_is_due_unless_backups_are_off():
    assert schedule.next_backup_time(None, 30, "x") == 0
    assert schedule.next_backup_time(None, 0, "x") is None
    assert schedule.next_backup_time(NOW, 0, "x") is None


@hypothesis.given(st.integers(1, 10_000), st.floats(schedule.MIN_INTERVAL, 30 * DAY))
def test_retry_delay_is_bounded(failures, every):
    wait = schedule.next_retry_time(NOW, failures, every) - NOW
    assert 0 < wait <= min(max(every, schedule.MIN_INTERVAL), 900) + 1e-3


def test_first_backup_and_every_nth_backup_are_verified():
    """Automatic recovery from total loss uses only a verified backup."""
    assert schedule.is_verification_due(24, 1, any_verified=False)
    assert not schedule.is_verification_due(24, 23, any_verified=True)
    assert schedule.is_verification_due(24, 24, any_verified=True)
    assert not schedule.is_verification_due(0, 99, any_verified=False)


def test_backup_of_unchanged_data_is_skipped_for_up_to_a_day():
    assert schedule.can_skip_backup((1, 5), (1, 5), NOW - HOUR, NOW)
    assert not schedule.can_skip_backup((1, 5), (1, 6), NOW - HOUR, NOW)
    assert not schedule.can_skip_backup((2, 5), (1, 5), NOW - HOUR, NOW)
    assert not schedule.can_skip_backup(None, (1, 5), NOW, NOW)
    assert not schedule.can_skip_backup((1, 5), (1, 5), NOW - DAY, NOW)
    assert not schedule.can_skip_backup((1, 5), (1, 5), NOW + DAY, NOW), (
        "a backup dated in the future does not count as the last backup"
    )


def test_future_times_are_ignored():
    assert schedule.latest_past_time((NOW - HOUR, NOW + HOUR, 0.0), NOW) == NOW - HOUR
    assert schedule.latest_past_time((NOW + 10, NOW), NOW) == NOW + 10, (
        "small differences between clocks are tolerated"
    )
    assert schedule.latest_past_time((NOW + HOUR, 0.0), NOW) is None
    assert schedule.next_backup_time(schedule.latest_past_time((NOW + HOUR,), NOW), 30, "x") == 0


@pytest.mark.parametrize("event", ["taken_at", "first_data_at", "failed_at"])
def test_event_in_the_future_does_not_stop_the_schedule(event):
    progress = schedule.ScheduleProgress(
        **{"taken_at": NOW - HOUR, "failures": 1, event: NOW + DAY}
    )
    assert schedule.Schedule(HOUR).due_at(progress, "x", NOW) <= NOW
