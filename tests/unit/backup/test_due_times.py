"""When a backup is due after a failure, a request or a wrong clock, and slips in the retention."""

from __future__ import annotations

import math

import pytest

from backup import schedule
from backup.schedule import Retention, Schedule, ScheduleProgress
from values.invalid import AmbiguousValueError, InvalidValueError

NOW = 1_800_000_000.0  # a full hour
HOURLY = Schedule(3600.0, "0 * * * *")


@pytest.mark.parametrize(
    ("progress", "wait"),
    [
        ({}, 3600),
        ({"requested": True}, 0),
        ({"first_data_at": NOW}, 300),
        ({"first_data_at": NOW + 10**5}, 0),
        ({"failed_at": NOW, "failures": 1}, 15),
        ({"failed_at": NOW, "failures": 1, "requested": True}, 15),
        ({"failed_at": NOW + 10**5, "failures": 1}, 3600),
    ],
    ids=["usual", "requested", "first-keys", "keys-ahead", "failed", "backs-off", "failure-ahead"],
)
def test_next_backup_is_due(progress, wait):
    assert HOURLY.due_at(ScheduleProgress(taken_at=NOW, **progress), "seed", NOW) == NOW + wait


def test_skipped_backup_does_not_delay_a_folders_first_one():
    assert HOURLY.due_at(ScheduleProgress(unchanged_at=NOW), "seed", NOW) <= NOW


def test_nothing_is_due_while_backups_are_off():
    assert Schedule(0.0).due_at(ScheduleProgress(requested=True), "seed", NOW) == math.inf


def test_clusters_that_share_a_remote_do_not_back_up_together():
    assert len({schedule.next_backup_time(NOW, 3600.0, seed) for seed in "abc"}) == 3


def test_shortest_gap_of_a_cron_expression_is_not_its_longest():
    assert Schedule.parse("0 1,2 * * *").shortest_gap == 3600.0


def test_retention_can_be_off():
    assert Retention.parse("off") == Retention()


def test_rule_without_a_value_is_shown_its_form():
    with pytest.raises(InvalidValueError, match="NAME=VALUE"):
        Retention.parse("daily")


def test_age_must_leave_room_for_the_other_rules():
    Retention.parse("daily=8 age=7d").check_age(3600.0)
    with pytest.raises(AmbiguousValueError, match="daily=8 "):
        Retention.parse("daily=9 age=7d").check_age(3600.0)
