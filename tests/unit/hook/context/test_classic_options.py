"""The classic charm's option names set the same settings as this charm's names."""

from __future__ import annotations

import pathlib

import pytest
import yaml

from hook.context import settings
from hook.context.resolution import EtcdRejection, resolve
from hook.context.settings import Settings
from support import strict_options
from values import classic_options

OPTIONS = yaml.safe_load((pathlib.Path(__file__).parents[4] / "config.yaml").read_text())
DEFAULTS = {key: each["default"] for key, each in OPTIONS["options"].items() if "default" in each}
CLASSIC_DEFAULTS = {
    "channel": "auto",
    "management_port": 2380,
    "heartbeat_interval": 100,
    "election_timeout": 1000,
    "snapshot_count": "auto",
}
OWN_DEFAULTS = {key: value for key, value in DEFAULTS.items() if key not in CLASSIC_DEFAULTS}
each_alias = pytest.mark.parametrize(
    ("alias", "value", "name"),
    [
        ("management_port", 2390, "peer-port"),
        ("heartbeat_interval", 150, "heartbeat-interval"),
        ("election_timeout", 2000, "election-timeout"),
        ("snapshot_count", "5000", "snapshot-count"),
    ],
)


def parse(changes: dict) -> Settings:
    return strict_options.parse(DEFAULTS | changes)


def assert_same(one: Settings, other: Settings) -> None:
    assert (one, one.fingerprint, one.raw) == (other, other.fingerprint, other.raw)


def test_defaults_are_those_of_the_classic_charm():
    assert CLASSIC_DEFAULTS.items() <= DEFAULTS.items()


@each_alias
def test_value_means_the_same_under_either_name_or_both(alias, value, name):
    own = {name: int(value)}
    before_refresh = strict_options.parse(OWN_DEFAULTS | own)
    for given in (own, {alias: value}, {alias: value, **own}):
        assert_same(parse(given), before_refresh)


@pytest.mark.parametrize("channel", ["3.1/stable", "3.7/stable", "latest/edge", "", "?"])
def test_channel_changes_no_setting(channel):
    found, usual = parse({"channel": channel}), strict_options.parse(OWN_DEFAULTS)
    assert (found, found.fingerprint) == (usual, usual.fingerprint)


@pytest.mark.parametrize("text", [" Auto ", ""])
def test_automatic_snapshot_count_is_unset(text):
    assert parse({"snapshot_count": text, "snapshot-count": 7}).snapshot_count == 7


@each_alias
def test_conflict_names_both_options_and_keeps_the_previous_value(alias, value, name):
    agreed, other = parse({alias: value}), int(value) + 1
    found = resolve(DEFAULTS | {alias: value, name: other}, agreed.raw, (), "etcd")
    assert f"{alias}={value} conflicts with {name}={other}" in strict_options.describe_problems(
        found
    )
    assert_same(found, agreed)


@pytest.mark.parametrize(
    ("alias", "value"),
    [
        *(("snapshot_count", text) for text in ("many", "0", "-5", "1.5", "1000001")),
        *(("management_port", port) for port in (0, 65536, 2379)),
        ("heartbeat_interval", 500),
        ("election_timeout", 400),
    ],
)
def test_unusable_value_is_reported_under_its_classic_name(alias, value):
    found = resolve(DEFAULTS | {alias: value}, OWN_DEFAULTS, (), "etcd")
    assert alias in strict_options.describe_problems(found)
    assert_same(found, parse({}))


@each_alias
@pytest.mark.parametrize("both", [False, True])
def test_suggested_command_undoes_a_value_that_etcd_rejects(alias, value, name, both):
    given = {alias: value, name: int(value)} if both else {alias: value}
    found = resolve(
        DEFAULTS | given, OWN_DEFAULTS, [EtcdRejection(parse(given).fingerprint, "no")], "etcd"
    )
    assert_same(found, parse({}))
    for word in (
        strict_options.describe_problems(found)
        .split("`")[1]
        .removeprefix("juju config etcd")
        .split()
    ):
        key, text = word.split("=")
        given[key] = type(DEFAULTS[key])(text)
    assert_same(parse(given), parse({}))


@each_alias
def test_typo_in_another_option_keeps_the_requested_fingerprint(alias, value, name):
    found = resolve(DEFAULTS | {alias: value, "backup-interval": "typo"}, OWN_DEFAULTS, (), "etcd")
    assert found.requested_fingerprint == parse({name: int(value)}).fingerprint


def test_advice_uses_the_names_that_are_set():
    given, advice = (
        DEFAULTS | {"election_timeout": 2000},
        "heartbeat-interval=3 election-timeout=9",
    )
    renamed = classic_options.rename_in_advice(advice, given, settings.OPTIONS.values())
    assert renamed == "heartbeat-interval=3 election_timeout=9"
