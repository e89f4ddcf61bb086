"""Options that have no effect."""

from __future__ import annotations

import pathlib

import pytest
import yaml

from cluster.model.advisory import Topic
from hook.context import option_advice, settings
from support import strict_options

DECLARED = yaml.safe_load((pathlib.Path(__file__).parents[4] / "config.yaml").read_text())[
    "options"
]
DEFAULTS = {name: each["default"] for name, each in DECLARED.items() if "default" in each}
REMOTE = {"backup-remote": "vault:etcd"}

WORK_ALONE = {
    "port": 3379,
    "peer-port": 3380,
    "metrics-port": 3381,
    "http-port": 3382,
    "heartbeat-interval": 150,
    "election-timeout": 2000,
    "quota-backend-bytes": 1 << 30,
    "auto-compaction-retention": "1h",
    "auto-defrag": False,
    "auto-defrag-free-percent": 20,
    "auto-defrag-free-bytes": 1 << 30,
    "auto-defrag-window": "Sat,Sun",
    "auto-defrag-single-member": True,  # It applies as soon as the cluster shrinks.
    "max-request-bytes": 1 << 20,
    "max-txn-ops": 256,
    "snapshot-count": 5000,
    "watch-progress-notify-interval": "10s",
    "lease-checkpoints": True,
    "log-level": "warn",
    "tls-min-version": "TLS1.3",
    "extra-settings": "max-wals: 10",
    "backup-remote": "vault:etcd",
    "backup-copy-remote": "vault:copy",  # This blocks the unit without a primary remote.
    "local-snapshot-interval": "1h",
    "certificate-extra-sans": "etcd.example.com",
    "client-address": "etcd.example.com",
    "authority-overlap": "2d",
    "authentication": True,
    "etcd-source": "package",
    "upgrade-policy": "minor",
    "archive": False,
    "paused": True,
    "recover-nospace": False,
    "recover-quorum-loss": True,
    "management_port": 3380,
    "heartbeat_interval": 150,
    "election_timeout": 2000,
    "snapshot_count": "5000",
}
REJECTED_ALONE = {"s3-kms-key-id": "key"}
IDLE_ALONE = {
    # The option's value, and the options and the facts that give it an effect.
    "rclone-config": ("secret:a", REMOTE, {}),
    "backup-passphrase": ("secret:a", {}, {"related": ["s3-credentials"]}),
    "backup-interval": ("2h", REMOTE, {}),
    "backup-retention": ("last=3", REMOTE, {}),
    "backup-bandwidth": (1000, {}, {"related": ["s3-credentials"]}),
    "backup-compact": (True, REMOTE, {}),
    "cluster-name": ("prod", REMOTE, {}),
    "recover-total-loss": (True, REMOTE, {}),
    "archive-interval": ("1s", REMOTE, {}),
    "archive-retention": ("1d", REMOTE, {}),
    "s3-encryption": ("AES256", {}, {"related": ["s3-credentials"]}),
    "auto-compaction-mode": ("revision", {"auto-compaction-retention": "1000"}, {}),
    "certificate-key-type": ("ec", {}, {"related": ["certificates"]}),
    "trust-client-authority": (True, {}, {"related": ["certificates"]}),
    "shared-prefixes": ("/shared/", {}, {"related": ["etcd-client"]}),
    "take-over": ("10.0.0.1", {}, {"began_empty": False}),
    "take-over-credentials": ("secret:a", {}, {"began_empty": False}),
    "standby-of": ("secret:a", {}, {"began_empty": False}),
    "drill": (True, {"standby-of": "secret:a"}, {"began_empty": False}),
    "channel": ("3.4/stable", {"channel": "auto"}, {}),
}


def advise(options, **facts):
    raw = DEFAULTS | options
    deployment = option_advice.Deployment("db", **{"began_empty": True, **facts})
    return list(option_advice.list_advisories(strict_options.parse(raw), raw, deployment))


def test_every_option_is_classified():
    assert sorted([*WORK_ALONE, *REJECTED_ALONE, *IDLE_ALONE]) == sorted(DECLARED)


@pytest.mark.parametrize("planned", [1, 3])
def test_defaults_get_no_advice(planned):
    assert advise({}, planned=planned) == []


@pytest.mark.parametrize("name", WORK_ALONE)
def test_option_with_an_effect_gets_no_advice(name):
    assert WORK_ALONE[name] != DEFAULTS.get(name)
    assert advise({name: WORK_ALONE[name]}) == []


@pytest.mark.parametrize("name", REJECTED_ALONE)
def test_incomplete_option_is_rejected(name):
    with pytest.raises(settings.SettingsError, match=name):
        advise({name: REJECTED_ALONE[name]})


@pytest.mark.parametrize("name", IDLE_ALONE)
def test_option_without_effect_is_named_until_it_has_one(name):
    value, options, facts = IDLE_ALONE[name]
    (found,) = advise({name: value})
    assert found.topic is Topic.NO_EFFECT
    assert found.message.startswith(f"{name} has no effect")
    assert advise({name: value, **options}, **facts) == []


@pytest.mark.parametrize(
    ("options", "facts", "named"),
    [
        (
            {"cluster-name": "a", "rclone-config": "secret:a"},
            {},
            "rclone-config and cluster-name have",
        ),
        ({"rclone-config": "secret:a"}, {"related": ["s3-credentials"]}, "rclone-config has"),
        ({**REMOTE, "archive": False, "archive-interval": "1s"}, {}, "archive-interval has"),
        ({**REMOTE, "local-snapshot-interval": "1h"}, {}, "local-snapshot-interval has"),
        ({**REMOTE, "s3-encryption": "AES256"}, {}, "s3-encryption has"),
        ({"auto-defrag": False, "auto-defrag-window": "Sat"}, {}, "auto-defrag-window has"),
        ({"auto-defrag-window": "Sat"}, {"planned": 1}, "auto-defrag-window has"),
    ],
)
def test_option_that_another_setting_disables_is_named(options, facts, named):
    (found,) = advise(options, **facts)
    assert found.message.startswith(f"{named} no effect")


@pytest.mark.parametrize(
    "options",
    [
        {"backup-interval": "off"},
        {"backup-interval": "60min"},
        {"archive-interval": "off"},
        REMOTE,
        {**REMOTE, "backup-interval": "off", "cluster-name": "production"},
        {"trust-client-authority": False},
        {**REMOTE, "local-snapshot-interval": "off"},
    ],
    ids=str,
)
def test_option_that_asks_for_nothing_gets_no_advice(options):
    assert advise(options) == []


def test_http_port_is_named_while_etcd_cannot_split_its_ports():
    (found,) = advise({"http-port": 2382}, can_split_ports=False)
    assert found.message.startswith("http-port has no effect")
