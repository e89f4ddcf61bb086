"""A value with several meanings is refused, and nothing expires until it is corrected."""

from __future__ import annotations

import pytest

from hook.context import resolution
from hook.context.settings import Settings
from support import strict_options
from support.strict_options import DEFAULTS, describe_problems

PREVIOUS = DEFAULTS | {
    "backup-interval": "2h",
    "local-snapshot-interval": "3h",
    "backup-retention": "last=99",
    "archive-interval": "5s",
    "archive-retention": "30d",
    "authority-overlap": "2d",
    "auto-compaction-retention": "5h",
}
SCHEDULES = [
    ("24", ["24h", "24min", "24s"]),
    ("1440", ["1440min", "1440s"]),
    ("5", ["5h", "5min"]),
    ("1M", ["1min", "1mo"]),
    ("* */6 * * *", ["0 */6 * * *", "0-59 */6 * * *"]),
    ("* * * * 0", ["0 0 * * 0", "0-59 * * * 0"]),
]
SLIPS = [
    *(("backup-interval", *each) for each in SCHEDULES),
    *(("local-snapshot-interval", *each) for each in SCHEDULES),
    ("archive-interval", "10", ["10min", "10s"]),
    ("archive-retention", "6m", ["6min", "6mo"]),
    ("archive-retention", "7", ["7d", "7h"]),
    ("archive-retention", "2160", ["2160h", "2160s"]),
    ("authority-overlap", "90", ["90d", "90h", "90min", "90s"]),
    ("backup-retention", "age=12", ["12d", "12mo"]),
    ("backup-retention", "age=6m", ["6min", "6mo"]),
    ("backup-retention", "monthly=12 age=30", ["30d", "30mo"]),
    ("backup-retention", "monthly=12 age=30d", ["monthly=2"]),
    ("backup-retention", "last=100 daily=7 age=2d", ["daily=3"]),
]


def resolve(change: dict, agreed: dict) -> Settings:
    return resolution.resolve({**(agreed or DEFAULTS), **change}, agreed, (), "etcd")


@pytest.mark.parametrize(
    ("name", "typed", "spellings"), [*SLIPS, ("auto-compaction-retention", "1000", ["1000h"])]
)
@pytest.mark.parametrize("agreed", [PREVIOUS, {}], ids=["running", "new"])
def test_slip_keeps_previous_value_and_offers_each_reading(name, typed, spellings, agreed):
    found = resolve({name: typed, "backup-bandwidth": 7}, agreed)
    assert found == strict_options.parse({**agreed, "backup-bandwidth": 7})
    (problem,) = found.problems
    assert all(each in problem.cause for each in (name, *spellings))
    if typed.isdigit():
        assert problem.cause.count(" for ") == len(spellings) + name.startswith("auto-comp")


@pytest.mark.parametrize(
    ("name", "typed", "clean"),
    [
        *((name, "3600", "1h") for name in ("backup-interval", "archive-retention")),
        *((name, "86400", "1d") for name in ("backup-interval", "local-snapshot-interval")),
        *((name, "2592000", "30d") for name in ("archive-retention", "authority-overlap")),
        ("backup-interval", "1800", "30min"),
        ("archive-interval", "300", "5min"),
        ("watch-progress-notify-interval", "600", "10min"),
    ],
)
def test_number_with_one_plausible_unit_is_accepted(name, typed, clean):
    assert strict_options.parse({name: typed}) == strict_options.parse({name: clean})


def test_retention_with_one_meaning_is_accepted():
    found = strict_options.parse({"backup-retention": "Count = 30, age=90"})
    assert found.backup_retention == "last= 30, age=90d"
    hours = strict_options.parse({"auto-compaction-retention": "24"})
    assert hours.maintenance.keep_seconds == 24 * 3600


@pytest.mark.parametrize(
    ("name", "spelling"),
    [(name, each) for name, _, all_ in SLIPS if name != "backup-retention" for each in all_],
)
def test_suggested_spelling_is_accepted(name, spelling):
    assert resolve({name: spelling}, PREVIOUS).problems == ()


@pytest.mark.parametrize(
    "change",
    [
        *({"backup-interval": each} for each in ("0", "1m", "* * * * *", "*/5 9 * * *")),
        *({"backup-retention": each} for each in ("monthly=2 age=30d", "daily=7 age=7d")),
        {"backup-retention": "monthly=12 age=1y"},
        {"backup-retention": "last=30 age=7d"},
        {"archive-retention": "0", "archive-interval": "1m", "auto-compaction-retention": "0"},
        {"auto-compaction-mode": " Revision", "auto-compaction-retention": "1000"},
    ],
    ids=str,
)
def test_deliberate_value_is_accepted(change):
    assert resolve(change, PREVIOUS).problems == ()


def test_age_is_compared_with_a_cron_schedule():
    change = {"backup-interval": "30 2 * * *", "backup-retention": "last=30 age=7d"}
    assert "last=8" in describe_problems(resolve(change, PREVIOUS))


def test_number_of_revisions_never_becomes_hours():
    agreed = DEFAULTS | {"auto-compaction-mode": "revision", "auto-compaction-retention": "1000"}
    found = resolve({"auto-compaction-mode": "periodic"}, agreed)
    assert found.problems and found.maintenance.keep_revisions == 1000


def test_bare_hours_in_force_and_their_correction_restart_nothing():
    agreed = DEFAULTS | {"auto-compaction-retention": "1000"}
    refused, corrected = (
        resolve({"auto-compaction-retention": text}, agreed) for text in ("1000", "1000h")
    )
    assert refused.problems and not corrected.problems
    assert refused.fingerprint == corrected.fingerprint == Settings.load(agreed).fingerprint
