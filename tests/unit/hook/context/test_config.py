"""Parsing of the charm's options, and their descriptions in config.yaml."""

from __future__ import annotations

import pathlib
import re

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from backup import keeper_files, schedule
from etcd.server import config as etcd_config
from hook.context import settings as charm_settings
from hook.context.settings import Settings, SettingsError
from support import keeper_config, strict_options
from values import classic_options, etcd_options, options

OPTIONS = yaml.safe_load((pathlib.Path(__file__).parents[4] / "config.yaml").read_text())[
    "options"
]
DEFAULTS = {key: o["default"] for key, o in OPTIONS.items() if "default" in o}
RANGES = {each.name: each.limits for each in charm_settings.OPTIONS.values() if each.limits}


def test_every_option_is_declared_with_its_default():
    declared = {each.name: each.default for each in charm_settings.OPTIONS.values()}
    read_elsewhere = {"client-address", *charm_settings.SECRET_OPTIONS}
    read_elsewhere |= {classic_options.CHANNEL, *classic_options.ALIASES.values()}
    assert OPTIONS.keys() ^ declared.keys() == read_elsewhere
    assert all(declared.get(name, default) == default for name, default in DEFAULTS.items())


@pytest.mark.parametrize(
    "name", [each.name for each in charm_settings.OPTIONS.values() if each.normalize]
)
def test_choice_value_is_accepted_in_any_case(name):
    shouted = strict_options.parse({**DEFAULTS, name: DEFAULTS[name].upper()})
    assert (shouted.raw[name].lower(), shouted.fingerprint) == (
        DEFAULTS[name].lower(),
        strict_options.parse({}).fingerprint,
    )


def test_defaults_match_config_yaml():
    assert strict_options.parse(DEFAULTS) == Settings()


@pytest.mark.parametrize(("election", "waits"), [(1000, 60), (50_000, 150)])
def test_quorum_wait_grows_with_election_timeout(election, waits):
    """A member that has just started calls an election within two election timeouts."""
    settings = strict_options.parse({**DEFAULTS, "election-timeout": election})
    assert settings.policy.quorum_wait == waits


@pytest.mark.parametrize(
    "change",
    [
        {"port": 0},
        {"peer-port": 70000},
        {"metrics-port": -1},
        {"max-request-bytes": 20 << 20},
        {"max-txn-ops": 0},
        {"snapshot-count": True},
        {"watch-progress-notify-interval": "0s"},
        {"auto-defrag-window": f"01:00-02:00 {'a/' * 300}b"},
        {"watch-progress-notify-interval": "5"},
        {"watch-progress-notify-interval": "1.5s"},
        {"log-level": "error"},
        {"tls-min-version": "1.1"},
        {"auto-compaction-retention": "9999999999h"},
        {"auto-compaction-retention": "2562048"},
        {"auto-compaction-retention": "soon"},
        {"auto-compaction-retention": "1M"},
        {"auto-compaction-mode": "revision", "auto-compaction-retention": str(2**63)},
        {"auto-compaction-mode": "revision", "auto-compaction-retention": "1h"},
        {"authority-overlap": "soon"},
        {"authority-overlap": "29s"},
        {"archive-retention": "1M"},
        {"archive-retention": "off"},
        {"archive-retention": "366d"},
        {"backup-interval": "61 * * * *"},
        {"backup-retention": "last=x"},
        {"cluster-name": "a b"},
        {"port": 2380},
        {"election-timeout": 499},
        {"heartbeat-interval": 201},
        {"quota-backend-bytes": -1},
        {"auto-compaction-mode": "daily"},
        {"s3-kms-key-id": "key"},
    ],
    ids=str,
)
def test_invalid_value_names_its_option(change):
    with pytest.raises(SettingsError, match=list(change)[-1]) as caught:
        strict_options.parse({**DEFAULTS, **change})
    assert str(caught.value).isprintable()


@pytest.mark.parametrize(
    ("key", "typed", "clean"),
    [
        ("log-level", " INFO ", "info"),
        ("log-level", "warning", "warn"),
        ("tls-min-version", "TLSv1.3", "TLS1.3"),
        ("tls-min-version", "1.3", "TLS1.3"),
        ("tls-min-version", "tls 1.2", "TLS1.2"),
        ("upgrade-policy", "None", "none"),
        ("s3-encryption", "aes256", "AES256"),
        ("certificate-key-type", "EC", "ec"),
        ("auto-compaction-mode", "Revision", "revision"),
        ("auto-compaction-retention", "7d", "168h"),
        ("auto-compaction-retention", "1w", "168h"),
        ("auto-compaction-retention", "1.5 hours", "1h30m"),
        ("auto-compaction-retention", " 12\n", "12"),
        ("auto-compaction-retention", "off", "0"),
        ("watch-progress-notify-interval", "10 min", "10m"),
        ("backup-interval", "@hourly", "1h"),
        ("backup-interval", "off", "0"),
        ("archive-interval", "off", "0"),
        ("archive-retention", "7D", "7d"),
        ("authority-overlap", "1 week", "7d"),
        ("certificate-extra-sans", "[DNS:Etcd.lan., IP:10.0.0.1]", "etcd.lan 10.0.0.1"),
        ("cluster-name", " Prod\n", "Prod"),
    ],
)
def test_alternative_spelling_gives_same_settings_as_canonical_form(key, typed, clean):
    one, other = (strict_options.parse({**DEFAULTS, key: text}) for text in (typed, clean))
    assert one == other
    assert one.fingerprint == other.fingerprint, "a different fingerprint would restart etcd"


def test_cron_schedule_sets_the_longest_gap_as_interval():
    parsed = strict_options.parse({**DEFAULTS, "backup-interval": "0 6,12 * * *"})
    assert (parsed.backup_cron, parsed.backup_interval) == ("0 6,12 * * *", 18 * 3600)


@given(st.integers(1, 100_000), st.integers(1, 100_000))
def test_accepted_timings_are_valid_for_etcd(heartbeat, election):
    raw = {**DEFAULTS, "heartbeat-interval": heartbeat, "election-timeout": election}
    try:
        taken = strict_options.parse(raw)
    except SettingsError:
        return
    assert 5 * taken.heartbeat_ms <= taken.election_ms <= 50_000


@pytest.mark.parametrize("retention", ["0", "1", "1h", "30m", "10s", "1h30m"])
def test_etcd_duration_is_kept_as_typed(retention):
    parsed = strict_options.parse({**DEFAULTS, "auto-compaction-retention": retention})
    assert parsed.auto_compaction_retention == retention


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("", ()),
        (" , ", ()),
        ("etcd.example.com", ("etcd.example.com",)),
        (
            "{unit}.lb, {hostname}.lan 10.1.2.3\nfd00::1",
            ("etcd-1.lb", "m2.lan", "10.1.2.3", "fd00::1"),
        ),
        ("*.etcd.lan *.etcd.lan", ("*.etcd.lan",)),
    ],
)
def test_extra_sans_expand_per_unit(text, names):
    parsed = strict_options.parse({**DEFAULTS, "certificate-extra-sans": text})
    assert parsed.sans("etcd/1", "m2") == names
    assert parsed.fingerprint == strict_options.parse(DEFAULTS).fingerprint, (
        "etcd must not restart"
    )


@pytest.mark.parametrize(
    "text",
    [
        *("a_b..c", "https://etcd", "etcd:2379", "10.1.2", "300.1.2.3", "{machine}", "-etcd"),
        *("fe80::1%eth0", "et cd!", "a" * 64, ".".join(["a" * 60] * 5), "et*cd", "\u00e9tcd"),
        " ".join(f"n{number}" for number in range(33)),
    ],
)
def test_invalid_extra_sans_name_the_option(text):
    with pytest.raises(SettingsError) as caught:
        strict_options.parse({**DEFAULTS, "certificate-extra-sans": text})
    assert "certificate-extra-sans" in str(caught.value)
    assert str(caught.value).isprintable()


LIMITS = {
    **RANGES,
    "watch-progress-notify-interval": etcd_options.WATCH_PROGRESS_LIMITS,
    "backup-interval": (schedule.MIN_INTERVAL,),
}


@pytest.mark.parametrize("name", LIMITS)
def test_description_states_the_limits(name):
    words = {"watch-progress-notify-interval": ("1s", "1h")}
    described = re.sub(r"\s+", " ", OPTIONS[name]["description"])
    for bound in words.get(name, map(str, map(int, LIMITS[name]))):
        assert re.search(rf"(?<![0-9]){bound}(?![0-9])", described), (bound, described)


@pytest.mark.parametrize(
    "name", sorted(OPTIONS.keys() - {classic_options.CHANNEL, *classic_options.ALIASES.values()})
)
def test_description_states_the_unit(name):
    option = OPTIONS[name]
    chosen = ("log-level", "tls-min-version")
    if option["type"] != "int" and name not in (*LIMITS, *chosen):
        return
    units = r"milliseconds|seconds|bytes|KiB per second|number|TCP port|duration|one of"
    described = re.sub(r"\s+", " ", option["description"])
    assert re.search(units, described), described


@pytest.mark.parametrize("name", RANGES)
def test_integer_outside_its_limits_is_rejected(name):
    low, high = RANGES[name]
    zero_is_off = name in ("metrics-port", "http-port", "backup-bandwidth")
    for value in (-1 if zero_is_off else low - 1, high + 1):
        with pytest.raises(SettingsError, match=f"{name}={value}"):
            strict_options.parse({**DEFAULTS, name: value})
    for value in (low, high):
        other = {"election-timeout": 50_000} if name == "heartbeat-interval" else {}
        other = {"heartbeat-interval": 10} if name == "election-timeout" else other
        strict_options.parse({**DEFAULTS, **other, name: value})


@pytest.mark.parametrize(
    "word", re.findall(r"\b([a-z]+)=", OPTIONS["backup-retention"]["description"])
)
def test_retention_rules_match_description(word):
    fields = set(schedule.Retention.__struct_fields__)
    described = re.findall(r"\b([a-z]+)=", OPTIONS["backup-retention"]["description"])
    assert set(described) == fields and word in fields
    for unit in ("h", "d", "w") if word == "age" else ("",):
        schedule.Retention.parse(f"{word}=3{unit}")


def test_multiline_retention_reaches_keeper():
    """A bundle with `backup-retention: |` produces a value with newlines."""
    found = strict_options.parse({**DEFAULTS, "backup-retention": "last=24\nage=90d\n"})
    config = keeper_config.build(retention=found.backup_retention)
    assert keeper_files.Config.from_json(config.to_json()).backups.retention == "last=24 age=90d"


def test_lease_checkpoints_change_fingerprint_only_when_on():
    """Units of a revision without the option compare the fingerprint during a refresh."""
    off, on = (
        strict_options.parse({**DEFAULTS, "lease-checkpoints": each}) for each in (False, True)
    )
    assert (off.lease_checkpoints, on.lease_checkpoints) == (False, True)
    assert on.fingerprint != off.fingerprint == "1917172c64ffbb87"


def test_http_port_changes_fingerprint_only_when_set():
    off, on = (strict_options.parse({**DEFAULTS, "http-port": each}) for each in (0, 2382))
    assert on.fingerprint != off.fingerprint == "1917172c64ffbb87"


@pytest.mark.parametrize("taken", [2379, 2380, 2381])
def test_http_port_must_differ_from_the_other_ports(taken):
    with pytest.raises(SettingsError, match="http-port"):
        strict_options.parse({**DEFAULTS, "http-port": taken})


def test_two_ports_can_be_off():
    assert strict_options.parse({**DEFAULTS, "metrics-port": 0}).ports == (2379, 2380, 0, 0)


def test_new_etcd_option_takes_effect_only_when_changed(monkeypatch):
    """At its default, a new option must not restart etcd during a refresh."""

    def render(**values) -> dict:
        config = etcd_config.EtcdConfig(
            "a", pathlib.Path("/"), (3, 5, 16), (), (), (), (), **values
        )
        return yaml.safe_load(etcd_config.render(config))

    before = render(), strict_options.parse(DEFAULTS).fingerprint
    # The new option reuses an existing field.
    monkeypatch.setitem(etcd_options.OPTIONS, "gateway", options.Option("new", True, bool))
    assert (render(), Settings.load({**DEFAULTS, "new": True}).fingerprint) == before
    assert render(gateway=False)["new"] is False
    assert Settings.load({**DEFAULTS, "new": False}).fingerprint != before[1]
