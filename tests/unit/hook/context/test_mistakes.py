"""A refused value holds back its own group, and nothing else.

The cases come from the declarations, so a new option is covered without a change here.
"""

from __future__ import annotations

import json
import pathlib
import types

import pytest

from backup import keeper_files, keeper_status
from backup.remote import rclone, selection
from backup.remote import settings as remote_settings
from hook import unit_status
from hook.backups import related_remote
from hook.backups.manager import Backups
from hook.context import config_rollout, resolution, settings
from hook.context.settings import Settings
from hook.migration import options as old_options
from keeper import left_folder
from machine import systemd
from support import fake_unit, strict_options
from support.strict_options import DEFAULTS

SECRET = "-----BEGIN PRIVATE KEY-----\nhunter2"
TYPED = ("?? typo", "7", "2160", "1M", "* 1 * * *", "age=12", SECRET, "x" * 20_000, -1, 1 << 62)
RUNNING = {
    "port": 12379, "heartbeat-interval": 200, "election-timeout": 3000, "log-level": "warn",
    "auto-compaction-retention": "24", "extra-settings": "max-wals=10", "cluster-name": "prod",
    "backup-remote": "store:bucket", "backup-copy-remote": "store:copies",
    "backup-interval": "2h", "backup-retention": "last=99", "archive-retention": "30d",
    "certificate-extra-sans": "a.example", "auto-defrag-window": "Sat", "upgrade-policy": "minor",
}  # fmt: skip
"""The options of an application before the mistake."""
CHANGED = RUNNING | {
    "port": 22379, "election-timeout": 4000, "log-level": "debug", "max-txn-ops": 500,
    "auto-compaction-retention": "48", "extra-settings": "max-wals=11", "paused": True,
    "backup-remote": "store:new", "backup-interval": "3h", "backup-retention": "last=50",
    "certificate-extra-sans": "b.example", "client-address": "b.example", "archive": False,
}  # fmt: skip
"""The valid options that are set together with the mistake."""
RCLONE = "[store]\ntype = s3\nprovider = AWS\naccess_key_id = A\nsecret_access_key = hunter2\n"
SECRETS = {
    "rclone-config": {"rclone-conf": RCLONE},
    "backup-passphrase": {"passphrase": "correct horse hunter2 staple"},
}
PRUNED_BY = ("backup-retention", "archive-retention", "backup-interval")


def resolve(given: dict, earlier: dict) -> Settings:
    return resolution.resolve(DEFAULTS | given, earlier, (), "etcd")


def list_mistakes() -> list[tuple[str, object]]:
    """Return each option of config.yaml with each text or number that it refuses."""
    kinds = {"string": str, "int": int}
    return [
        (name, value)
        for name, declared in strict_options.CONFIG.items()
        for value in TYPED
        if type(value) is kinds.get(declared["type"]) and resolve({name: value}, {}).problems
    ]


MISTAKES = list_mistakes()


def refresh(record: dict, monkeypatch, tmp_path: pathlib.Path, *, before_2_0: bool) -> dict:
    """Return the earlier values just after a refresh, from the old release's record."""
    monkeypatch.setattr(config_rollout.CONVERTED, "path", tmp_path / "converted")
    (old_file := tmp_path / "mode.json").touch()
    monkeypatch.setattr(keeper_files, "list_old_paths", lambda: [old_file] * before_2_0)
    peers = fake_unit.Peers(app_state={"options": json.dumps(DEFAULTS | record)})
    old_options.convert_options(peers, DEFAULTS | record)
    return resolution.parse_record(config_rollout.CONVERTED.read())


@pytest.fixture(params=["new", "running", "from 1.3", "from 2.0"])
def earlier(request, monkeypatch, tmp_path) -> dict:
    if request.param.startswith("from"):
        return refresh(RUNNING, monkeypatch, tmp_path, before_2_0=request.param == "from 1.3")
    record = resolution.select_for_record(resolve(RUNNING, {}), {}, etcd_runs_them=True)
    return json.loads(json.dumps(record)) if request.param == "running" else {}


def test_every_option_that_takes_a_text_or_a_number_has_a_mistake():
    free = {n for n, each in strict_options.CONFIG.items() if each["type"] in ("string", "int")}
    assert {name for name, _ in MISTAKES} == free


def test_mistake_holds_back_only_its_own_group(earlier):
    wanted, before = resolve(CHANGED, earlier), resolve(RUNNING, earlier)
    assert not wanted.problems and not before.problems
    for name, value in MISTAKES:
        found = resolve(CHANGED | {name: value}, earlier)
        (held,) = {each.names for each in found.problems}
        for other in settings.BY_NAME.keys() - held:
            assert found.raw.get(other) == wanted.raw.get(other), (name, other)
        for own in held if earlier else ():
            assert found.raw.get(own) == before.raw.get(own), (name, own)
        text = strict_options.describe_problems(found)
        assert name in text and "Meanwhile" in text and text.isprintable() and len(text) < 500
        assert "hunter2" not in text + json.dumps(dict(found.raw))
        assert found.prunes == (name not in PRUNED_BY)
        assert found.prunes_local_snapshots == (name != "local-snapshot-interval")


def test_all_mistakes_show_at_once(earlier):
    mistakes = {name: value for name, value in MISTAKES if name in settings.BY_NAME}
    causes = [each.cause for each in resolve(mistakes, earlier).problems]
    assert all(any(f"Invalid {name}=" in cause for cause in causes) for name in mistakes)


def test_mistake_means_the_same_after_the_leader_has_recorded_the_options(earlier):
    for name, value in MISTAKES:
        first = resolve(CHANGED | {name: value}, earlier)
        record = resolution.select_for_record(first, earlier, etcd_runs_them=True)
        again = resolve(CHANGED | {name: value}, record)
        assert (again, again.problems) == (first, first.problems), name


@pytest.mark.parametrize(
    ("mistake", "is_harmless"),
    [
        ({"tls-min-version": "1,3"}, lambda s: s.tls_min_version == "TLS1.3"),
        ({"upgrade-policy": "non"}, lambda s: s.upgrades == "none"),
        ({"backup-interval": "of"}, lambda s: s.backup_interval == 0),
        ({"backup-interval": "24"}, lambda s: s.backup_interval == 3600),
        ({"auto-defrag-window": "night"}, lambda s: not s.maintenance.auto_defrag),
        ({"take-over": "http://a"}, lambda s: s.policy.take_over and not s.take_over),
        ({"take-over": "a", "standby-of": "secret:a"}, lambda s: not (s.standby or s.take_over)),
    ],
)
def test_new_application_takes_no_harmful_default(mistake, is_harmless):
    assert is_harmless(resolve(mistake, {}))


def test_standby_stays_one_if_take_over_is_set():
    standby = {"standby-of": "secret:a"}
    assert resolve(standby | {"take-over": "a"}, resolve(standby, {}).raw).standby


@pytest.mark.parametrize(
    ("name", "text", "meaning"),
    [
        ("backup-interval", "86400", "24h"),
        ("backup-interval", "30", "30s"),
        ("backup-interval", "1M", "1min"),
        ("backup-interval", "* 1 * * *", "0-59 1 * * *"),
        ("local-snapshot-interval", "600", "10min"),
        ("archive-interval", "10", "10s"),
        ("archive-retention", "2160", "36min"),
        ("archive-retention", "6m", "6min"),
        ("authority-overlap", "90", "90s"),
        ("backup-retention", "count=30", "last=30"),
        ("backup-retention", "age=12", "age=12d"),
    ],
)
def test_refresh_from_1_3_changes_no_value_in_force(name, text, meaning, monkeypatch, tmp_path):
    earlier = refresh({name: text}, monkeypatch, tmp_path, before_2_0=True)
    assert resolve({name: text}, earlier) == strict_options.parse({name: meaning})


@pytest.mark.parametrize("name", ["backup-interval", "archive-retention", "authority-overlap"])
def test_refresh_from_2_0_keeps_the_default_that_replaced_a_slip(name, monkeypatch, tmp_path):
    earlier = refresh({name: "30"}, monkeypatch, tmp_path, before_2_0=False)
    assert resolve({name: "30"}, earlier) == Settings()


def test_stored_record_keeps_its_meaning():
    """This is a record of release 2.1. Every later release must read it in the same way."""
    record = resolution.parse_record(
        '{"archive-retention": "2160s", "auto-compaction-retention": "1000", "port": 12379, '
        '"backup-interval": "30s", "backup-retention": "monthly=12 age=30d", '
        '"extra-settings": "cors=\'a b\' max-learners=0"}'
    )
    found = Settings.load(DEFAULTS | record)
    assert (found.archive_retention, found.backup_interval, found.port) == (2160, 30, 12379)
    assert found.maintenance.keep_seconds == 1000 * 3600
    assert found.extra == (("cors", "a b"), ("max-learners", "0"))


@pytest.mark.parametrize("text", ["[]", "{", '{"port": null}', '{"port": "a", "log-level": 7}'])
def test_damaged_record_stops_nothing(text):
    found = resolve({"port": 0, "backup-interval": "?"}, resolution.parse_record(text))
    assert found.port == 2379 and len(found.problems) == 2


# The remote, with its secrets


@pytest.fixture
def configure(tmp_path, monkeypatch):
    """Return a function that runs a hook's part on backups. The store accepts any settings."""
    monkeypatch.setattr(related_remote.FILE, "path", tmp_path / "related")
    monkeypatch.setattr(keeper_status.FILE, "path", tmp_path / "status.json")
    monkeypatch.setattr(left_folder, "record_move", lambda *_: None)
    monkeypatch.setattr(systemd, "ensure_services", lambda _: False)
    monkeypatch.setattr(systemd, "service_active", lambda _: True)
    monkeypatch.setattr(rclone.Remote, "list", lambda *_, **__: ())
    monkeypatch.setattr(rclone.Remote, "check", lambda _: None)

    def run(given: dict, secrets: dict, earlier: dict) -> tuple[Backups, str]:
        def get_secret(id: str) -> object:  # noqa: A002
            return types.SimpleNamespace(get_content=lambda refresh: secrets[id])

        config = DEFAULTS | given | {name: name for name in secrets}
        model = types.SimpleNamespace(name="m", uuid="12345678", get_secret=get_secret)
        app = types.SimpleNamespace(name="etcd")
        charm = types.SimpleNamespace(model=model, config=config, app=app)
        node = fake_unit.create(tmp_path, options=config, settings=resolve(given, earlier))
        node.unit_endpoints = lambda: ("https://198.18.0.1:2379",)
        backups = Backups.from_charm(charm, node, selection.OFF)
        problems = unit_status.list_problems(node, backups.configure_keeper())
        return backups, "\n".join(each.message for each in problems)

    return run


def change_secret(option: str, field: str, text: str) -> dict:
    return SECRETS | {option: SECRETS[option] | {field: text}}


REMOTE_MISTAKES = [
    *(({name: value}, SECRETS) for name, value in MISTAKES if name in settings.REMOTE.names),
    ({"backup-remote": "missing:new"}, SECRETS),
    *(({}, SECRETS | {option: {}}) for option in SECRETS),
    *(({}, SECRETS | {option: {"typo": "hunter2"}}) for option in SECRETS),
    *(
        ({}, change_secret("rclone-config", field, "hunter2 ?"))
        for field in ("rclone-conf", "environment", "ca-cert")
    ),
    ({}, change_secret("rclone-config", "rclone-conf", f"{RCLONE}endpoint_url = http://a\n")),
    ({}, change_secret("backup-passphrase", "passphrase", "hunter2")),
]


def test_refused_remote_leaves_the_keeper_and_the_commands_as_they_were(configure):
    _, problems = configure(RUNNING, SECRETS, {})
    earlier, before = resolve(RUNNING, {}).raw, keeper_files.SECRETS.read()
    assert before.remote.is_encrypted and before.copy.is_encrypted and not problems
    for mistake, secrets in REMOTE_MISTAKES:
        given = RUNNING | {"backup-remote": "store:new", "cluster-name": "new"} | mistake
        backups, problems = configure(given, secrets, earlier)
        assert "still go to the previous remote" in problems and "hunter2" not in problems
        assert keeper_files.SECRETS.read() == before, mistake
        config = keeper_files.read_config()
        assert (
            config.storage.folder,
            config.storage.unavailable_reason,
            config.backups.retention,
        ) == (*("prod", "", "last=99"),)
        assert (backups.remote().settings, backups.folder) == (before.remote, "prod")
        assert backups.secondary_remote().settings == before.copy


def test_refused_first_remote_stores_nothing_and_is_named(configure):
    for mistake, secrets in REMOTE_MISTAKES:
        backups, problems = configure(RUNNING | mistake, secrets, {})
        stored = keeper_files.SECRETS.read()
        assert (stored.remote, stored.chosen) == (None, None), mistake
        assert stored.copy is None or stored.copy.is_encrypted
        assert backups.refusal and backups.refusal in problems and "hunter2" not in problems


def test_mistake_in_another_option_leaves_the_remote_usable(configure):
    for name, value in dict(MISTAKES).items():
        if name not in (*settings.REMOTE.names, "backup-copy-remote"):
            backups, _ = configure(RUNNING | {name: value}, SECRETS, {})
            stored = keeper_files.SECRETS.read()
            assert backups.remote().settings == stored.remote and stored.copy.is_encrypted


def test_capital_in_a_harmless_name_of_rclone_conf_is_corrected():
    typed = f"{RCLONE}endpoint = https://a.example\nStorage-Class = COLD\n"
    clean = typed.replace("Storage-Class", "storage_class")
    found = remote_settings.from_config("store:a", typed.replace("provider", "Provider"))
    assert found.sections == remote_settings.from_config("store:a", clean).sections
