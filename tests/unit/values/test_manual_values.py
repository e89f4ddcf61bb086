"""The values that the manual of release 1.3.0 shows keep their meaning."""

from __future__ import annotations

import pathlib

import pytest
import yaml

from hook.context import settings
from support import strict_options
from values import times

CONFIG = yaml.safe_load((pathlib.Path(__file__).parents[3] / "config.yaml").read_text())
DEFAULTS = {key: o["default"] for key, o in CONFIG["options"].items() if "default" in o}
DAY = 86400
DURATIONS = {
    "30s": 30, "15min": 900, "1h30m": 5400, "1.5h": 5400, "1 hour": 3600, "7d": 7 * DAY,
    "2w": 14 * DAY, "daily": DAY, "@hourly": 3600, "1mo": 30 * DAY, "365d": 365 * DAY, "0": 0,
}  # fmt: skip
OFF = ("off", "none", "never", "disabled", "no", "false")
INTERVALS = ("backup-interval", "local-snapshot-interval", "archive-interval")
OTHERS = {
    "backup-interval": ["30 2 * * *", "10m"],
    "backup-retention": ["daily=7 weekly=4 monthly=12", "last=24, yearly=3", "age=90d", "none"],
    "auto-compaction-retention": ["30m", "1h", "7d", "0", "off"],
    "authority-overlap": ["86400"],
    "auto-defrag-window": [
        *("01:00-05:00", "Sat,Sun", "Mon-Fri 10pm to 4am", "Mon-Fri 10pm-4am"),
        "02:00 to 04:00 Europe/Berlin",
    ],
    "extra-settings": ["--max-wals=10 --enable-pprof", "max-wals: 10"],
    "client-address": ["etcd.example.com,10.0.0.5:443", "[2001:db8::1]:2379", "https://a.example"],
    "certificate-extra-sans": ["*.example.com {unit},{hostname}", "[DNS:name, IP:10.0.0.1]"],
    "take-over": ["https://10.0.0.1:2379, 10.0.0.2"],
    "backup-remote": ["vault:etcd/production"],
    "shared-prefixes": ["/"],
    "channel": ["3.4/stable"],
}


def resolve(change: dict) -> settings.Settings:
    return strict_options.parse(DEFAULTS | change)


@pytest.mark.parametrize("name", [*INTERVALS, "archive-retention", "authority-overlap"])
def test_durations_keep_their_meaning(name):
    shown = DURATIONS | dict.fromkeys(OFF if name in INTERVALS else (), 0)
    field = name.replace("-", "_")
    assert {text: getattr(resolve({name: text}), field) for text in shown} == shown


@pytest.mark.parametrize(("name", "text"), [(n, t) for n, texts in OTHERS.items() for t in texts])
def test_other_values_are_accepted(name, text):
    resolve({name: text})


@pytest.mark.parametrize(
    "text", ["2026-12-18T19:00:00Z", "2026-12-18 19:00:00 UTC", "1797620400", "2 hours ago"]
)
def test_times_keep_their_meaning(text):
    assert times.parse(text, 1797620400 + 7200) == 1797620400


def test_fingerprint_is_that_of_the_release():
    """Another fingerprint would restart every member at a refresh."""
    change = {
        "port": 12379, "election-timeout": 3000, "auto-compaction-retention": "2 days",
        "log-level": "Warning", "tls-min-version": "1.3", "lease-checkpoints": True,
        "extra-settings": "--max-wals=10",
    }  # fmt: skip
    assert resolve(change).fingerprint == "231c80bddedf3db0"
