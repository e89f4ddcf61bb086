"""A value with several meanings is refused, and nothing expires until it is corrected."""

from __future__ import annotations

import pathlib

import pytest
import yaml

from hook.context import settings
from hook.context.settings import Settings, SettingsError

CONFIG = yaml.safe_load((pathlib.Path(__file__).parents[4] / "config.yaml").read_text())
DEFAULTS = {key: o["default"] for key, o in CONFIG["options"].items() if "default" in o}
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
    ("1440", ["1440h", "1440min", "1440s"]),
    ("5", ["5h", "5min"]),
    ("86400", ["86400s"]),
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
    ("archive-retention", "604800", ["604800s"]),
    ("authority-overlap", "90", ["90d", "90s"]),
    ("backup-retention", "age=12", ["12d", "12mo"]),
    ("backup-retention", "age=6m", ["6min", "6mo"]),
    ("backup-retention", "monthly=12 age=30", ["30d"]),
    ("backup-retention", "monthly=12 age=30d", ["monthly=2"]),
    ("backup-retention", "last=100 daily=7 age=2d", ["daily=3"]),
]


def resolve(change: dict, agreed: dict) -> Settings:
    return settings.resolve({**(agreed or DEFAULTS), **change}, agreed, {}, "etcd")


@pytest.mark.parametrize(
    ("name", "typed", "spellings"), [*SLIPS, ("auto-compaction-retention", "1000", ["1000h"])]
)
@pytest.mark.parametrize("agreed", [PREVIOUS, {}], ids=["running", "new"])
def test_slip_keeps_previous_value_and_prunes_nothing(name, typed, spellings, agreed):
    found = resolve({name: typed, "backup-bandwidth": 7}, agreed)
    assert found == Settings.parse({**agreed, "backup-bandwidth": 7})
    assert not found.prunes
    assert all(each in found.problem for each in (name, *spellings))


@pytest.mark.parametrize(("name", "typed", "_"), SLIPS)
@pytest.mark.parametrize("other", [{}, {"port": 0}], ids=str)
def test_slip_in_force_at_a_refresh_is_refused(name, typed, _, other):
    found = resolve(other, DEFAULTS | {name: typed})
    assert found.problem and not found.prunes
    assert found.backup_interval == 3600 and found.local_snapshot_interval == 6 * 3600


@pytest.mark.parametrize(
    ("name", "spelling"),
    [(name, each) for name, _, all_ in SLIPS if name != "backup-retention" for each in all_],
)
def test_suggested_spelling_is_accepted(name, spelling):
    assert resolve({name: spelling}, PREVIOUS).prunes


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
    assert resolve(change, PREVIOUS).problem == ""


def test_age_is_compared_with_a_cron_schedule():
    change = {"backup-interval": "30 2 * * *", "backup-retention": "last=30 age=7d"}
    assert "last=8" in resolve(change, PREVIOUS).problem


def test_number_of_revisions_never_becomes_hours():
    agreed = DEFAULTS | {"auto-compaction-mode": "revision", "auto-compaction-retention": "1000"}
    found = resolve({"auto-compaction-mode": "periodic"}, agreed)
    assert found.problem and found.maintenance.keep_revisions == 1000


def test_bare_hours_in_force_and_their_correction_restart_nothing():
    agreed = DEFAULTS | {"auto-compaction-retention": "1"}
    refused, corrected = (resolve({"auto-compaction-retention": t}, agreed) for t in ("1", "1h"))
    assert refused.problem and not corrected.problem
    assert refused.fingerprint == corrected.fingerprint == Settings.parse(agreed).fingerprint


@pytest.mark.parametrize("change", [{"port": 0}, {"backup-retention": "count=3"}], ids=str)
def test_invalid_option_prunes_nothing(change):
    assert not resolve(change, PREVIOUS).prunes


def test_unknown_retention_rule_in_force_leaves_the_charm_working():
    found = resolve({}, DEFAULTS | {"backup-retention": "count=3"})
    assert "last" in found.problem and not found.prunes


def test_misspelt_off_does_not_turn_a_new_drill_into_a_recovery():
    with pytest.raises(SettingsError):
        resolve({"backup-interval": "of"}, {})
