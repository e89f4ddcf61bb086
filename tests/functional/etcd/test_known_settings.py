"""`extra-settings` with a real etcd: which names it knows, and that it applies them."""

import json

import pytest

import errors
from etcd.server import config_check, known_settings, service
from values import extra_settings


def resolve(text: str):
    return known_settings.resolve(service.binary("etcd"), extra_settings.parse(text))


def test_etcd_runs_with_the_settings(cluster):
    entries = resolve("--max-wals=7 --metrics=extensive --grpc-keepalive-interval=1m30s")
    assert dict(entries)["grpc-keepalive-interval"] == 90 * 10**9
    cluster.bootstrap(1, extra_entries=entries)
    node = cluster.nodes[0]
    cluster.client().put("a", "1")
    assert "grpc_server_handling_seconds" in cluster.client().metrics(node.client_url)
    lines = [
        line for line in node.log.read_text().splitlines() if "starting an etcd server" in line
    ]
    assert json.loads(lines[0]).get("max-wals", 7) == 7  # etcd 3.4 does not log it.


@pytest.mark.parametrize("prefix", ["", "experimental-"])
def test_setting_gets_the_spelling_of_the_release(etcd, prefix):
    expected = "" if service.version() >= (3, 6, 0) else "experimental-"
    entries = resolve(f"--{prefix}compaction-batch-limit=9")
    assert entries == ((f"{expected}compaction-batch-limit", 9),)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("--max-wals=1 --max-walls=2", "has no setting max-walls"),
        ("--max-wals=many --enable-pprof=x --other", "other.*enable-pprof.*whole number"),
        ("--max-wals=many", "whole number"),
        ("--enable-pprof=maybe", "true or false"),
        ("--grpc-keepalive-interval=30", "with a unit"),
    ],
)
def test_unusable_setting_is_reported(etcd, text, message):
    with pytest.raises(errors.SettingError, match=message):
        resolve(text)


def test_feature_gates_are_added_and_tested(cluster, tmp_path):
    if service.version() < (3, 6, 0):
        with pytest.raises(errors.SettingError):
            resolve("--feature-gates=Any=true")
        return
    for gate, starts in (("TxnModeWriteWithSharedBuffer", True), ("NoSuchGate", False)):
        node = cluster.node(extra_entries=resolve(f"--feature-gates={gate}=false"))
        problem = config_check.find_problem(node.config, tmp_path / "trial")
        assert problem == "" if starts else gate in problem


def test_missing_key_file_is_named(cluster, tmp_path):
    key = tmp_path / "jwt.key"
    entries = resolve(f"--auth-token=jwt,priv-key={key},sign-method=HS256")
    problem = config_check.find_problem(cluster.node(extra_entries=entries).config, tmp_path / "t")
    assert "auth-token in extra-settings" in problem and str(key) in problem
