"""The option `extra-settings`: its spellings, and the settings that it refuses."""

from __future__ import annotations

import pytest

from hook.context import resolution
from hook.context.settings import Settings, SettingsError
from support import strict_options
from values import etcd_options, extra_settings, options
from values.invalid import InvalidValueError

EXPECTED = (("compaction-batch-limit", "500"), ("enable-pprof", "true"), ("max-wals", "10"))


def parse(text: str) -> Settings:
    return strict_options.parse({"extra-settings": text})


@pytest.mark.parametrize(
    "text",
    [
        "--max-wals=10 --enable-pprof --compaction-batch-limit=500",
        "--max-wals 10 \\\n  --enable-pprof \\\n  --experimental-compaction-batch-limit 500",
        "-max-wals=10 -enable-pprof=True -compaction-batch-limit='500' --max-wals=10",
        "max-wals=10, enable-pprof=true, compaction-batch-limit=500",
        'ETCD_MAX_WALS="10"\r\nETCD_ENABLE_PPROF=true\r\nETCD_EXPERIMENTAL_COMPACTION_BATCH_LIMIT=500',
        "# tuning\nmax-wals: 10  # more\nenable_pprof: true\ncompaction-batch-limit: '500'\n",
        "\ufeff---\r\nmax-wals: 10\r\nenable-pprof: TRUE\r\ncompaction-batch-limit: 500\r\n",
        '{"max-wals": 10, "enable-pprof": true, "experimental-compaction-batch-limit": 500}',
        "```yaml\nmax-wals:\xa010\nenable-pprof: true\ncompaction-batch-limit: 500\n```",
        "    - --max-wals=10\n    - --enable-pprof\n    - '--compaction-batch-limit=500'",
        "- command:\n  - etcd\n  - --max-wals\n  - '10'\n  - --enable-pprof # it's on\n"
        "  - --compaction-batch-limit=500",
        "    max-wals: '10'\n    enable-pprof: 'true'\n    compaction-batch-limit: '500'",
        "extraArgs:\n  max-wals: 10\n  enable-pprof: true\n  compaction-batch-limit: 500",
        "extraArgs:\n- name: max-wals\n  value: '10'\n- name: enable-pprof\n  value: 'true'\n"
        "- name: compaction-batch-limit\n  value: '500'",
        "export ETCD_MAX_WALS=10 # was 5\nETCD_ENABLE_PPROF = true\ncompaction-batch-limit= 500",
        '[Service]\n; tuning\nEnvironment="ETCD_MAX_WALS=10" ETCD_ENABLE_PPROF=true\nExecStart=\n'
        "ExecStart=/usr/bin/etcd \\ \n  --compaction-batch-limit 500 \\",
    ],
)
def test_every_spelling_gives_the_same_settings(text):
    assert parse(text).extra == EXPECTED
    assert parse(text).fingerprint == parse(extra_settings.to_text(EXPECTED)).fingerprint


@pytest.mark.parametrize(
    "text",
    [
        "cors: [https://a, https://b]",
        "--cors 'https://a, https://b'",
        "--cors= a=1",
        "a: b,,",
        "a='#b c'",
    ],
)
def test_canonical_text_reads_back(text):
    found = extra_settings.parse(text)
    assert extra_settings.parse(extra_settings.to_text(found)) == found


@pytest.mark.parametrize("text", ["", " \n", "{}", "# nothing yet"])
def test_empty_value_restarts_nothing(text):
    assert parse(text).fingerprint == strict_options.parse({}).fingerprint
    assert parse(text).has_default_etcd_options


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("--snapshot-count=5", "the option snapshot-count"),
        ("experimental-watch-progress-notify-interval: 1s", "the option watch-progress"),
        ("--experimental-enable-lease-checkpoint", "the option lease-checkpoints"),
        ("--max-wals=3 --unsafe-no-fsync", "Remove unsafe-no-fsync"),
        ("ETCD_FORCE_NEW_CLUSTER=true", "Remove force-new-cluster"),
        ("--wal-dir /tmp", "Remove wal-dir"),
        ("--listen-client-http-urls=http://0.0.0.0:1", "Remove listen-client-http-urls"),
        ("ClientAutoTLS: true", "Remove clientautotls"),
        ("client-transport-security: {client-cert-auth: false}", "Remove client-transport"),
        ("--experimental-peer-skip-client-san-verification", "Remove peer-skip-client-san"),
        ("--feature-gates=A=true,InitialCorruptCheck=false", "Remove InitialCorruptCheck"),
        ("--log-outputs=/dev/null", "Remove log-outputs"),
        ("max-wals: 1\nmax_wals: 2", "max-wals is given twice"),
        ("max-wals 10", "'max-wals' has no value"),
        ("max-wals: [", "not valid YAML"),
        ("--cors='a", "quotation mark"),
        ('cors: "a\\nunsafe-no-fsync: true"', "one line"),
        ("max wals!=1", "has no value"),
        ("\u2013max-wals=1", "plain hyphens"),
        ("[Service]\nType=notify\nUser=etcd\nEnvironment=ETCD_MAX_WALS=1", "Remove Type, User:"),
        ("apiVersion: v1\nkind: Pod", "under command"),
        ("--raft-read-timeout=9s", "only as a flag"),
        ("--name=a --cert-file=b --key-file=c --metrics=all", "name.*cert-file, key-file.*basic"),
    ],
)
def test_bad_setting_is_refused_by_name(text, named):
    with pytest.raises(SettingsError, match=named):
        parse(text)


@pytest.mark.parametrize(
    "text",
    [
        "metrics=extensive,max-wals=10",
        "cors=https://a,--enable-pprof",
        "metrics=Extensive",
        "cors='\u201chttps://a\u201d'",
        "host-whitelist='${HOST}'",
        "max-learners=0",
        "compaction-batch-limit=-1",
        "bcrypt-cost=3",
        "auth-token=jwt,sign-method=HS256,priv-key=/k,ttl=10",
        "auth-token=simple,max-wals=10",
    ],
)
def test_bad_value_is_refused_but_stays_in_force_if_it_was(text):
    name = text.partition("=")[0]
    raw = {"extra-settings": text}
    for earlier, names in (({}, []), (raw, [name])):
        found = resolution.resolve(raw, earlier, (), "etcd")
        assert [each for each, _ in found.extra] == names
        assert name in strict_options.describe_problems(found)


def test_values_with_several_parts_are_accepted():
    text = "auth-token=jwt,priv-key=/k,sign-method=HS256 feature-gates=A=true,B=false cors=a,b"
    assert len(strict_options.parse({"extra-settings": text}).extra) == 3


def test_shell_and_yaml_syntax_is_never_taken_as_a_value():
    found = extra_settings.split_entries('ETCD_CORS="" export ETCD_MAX_WALS=3')
    assert found.pairs == [("ETCD_CORS", ""), ("ETCD_MAX_WALS", "3")]
    assert extra_settings.split_entries("- name: max-wals # why\n  value: 3").pairs == [
        ("max-wals", "3")
    ]


def test_setting_that_has_an_option_is_refused(monkeypatch):
    monkeypatch.setitem(etcd_options.OPTIONS, "new", options.Option("new", 5, int))
    with pytest.raises(InvalidValueError, match="set the option new"):
        etcd_options._normalize_extra("new=10", {"new": 5})
