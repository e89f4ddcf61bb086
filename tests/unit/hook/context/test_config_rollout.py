"""Tests for applying options: etcd gets only a configuration that it can start with."""

from __future__ import annotations

import contextlib
import json
import os
import pathlib

import pytest
import yaml

import errors
from cluster.model import unit_record
from cluster.model.unit_record import Unit
from cluster.model.view import Service
from etcd import listening
from etcd.datadir.stamp import Stamp
from etcd.release import install
from etcd.server import config as etcd_config
from etcd.server import config_check, exit_reason, service
from etcd.server.exit_reason import FailureKind
from hook.context import config_rollout, configurator, local_state, repair_log
from hook.context.configurator import EtcdConfigurator
from hook.context.settings import SettingsError
from hook.context.unit import Node
from machine import files, juju_exec
from support import fake_unit, strict_options
from support.unit_records import change_unit

CONFIG = yaml.safe_load((pathlib.Path(__file__).parents[4] / "config.yaml").read_text())
DEFAULTS = {key: o["default"] for key, o in CONFIG["options"].items() if "default" in o}
TAKEN = "another program listens on port 2390 of 198.18.0.1"


class Application:
    """Units that share a configuration and a databag, each with a machine of its own."""

    def __init__(self, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.folder = tmp_path
        self.monkeypatch = monkeypatch
        self.raw = dict(DEFAULTS)
        self.state: dict[str, str] = {}
        self.published: dict[str, Unit] = {}
        self.problems: dict[str, str | errors.EtcdError] = {}
        self.tried: list[str] = []
        self.woken: list[str] = []
        monkeypatch.setattr(config_check, "find_problem", self.why_not)
        monkeypatch.setattr(service, "version", lambda _=None: (3, 5, 16))
        monkeypatch.setattr(install, "await_install", lambda: None)
        monkeypatch.setattr(
            juju_exec, "schedule_hook", lambda _, unit, *__: self.woken.append(unit)
        )

    def why_not(self, config: etcd_config.EtcdConfig, _: pathlib.Path) -> str:
        self.tried.append(config.name)
        found = self.problems.get(config.name.replace("-", "/"), "")
        if isinstance(found, errors.EtcdError):
            raise found
        return found

    def add(self, unit: str) -> None:
        """Add a unit that runs etcd with the current options."""
        self.published[unit] = Unit(unit)
        with self.hook(unit) as made:
            made.root.create_current(Stamp("one", 1, None, made.member))
        with self.hook(unit) as made:
            config_rollout.apply_options(made, options_only=False)
            self.run(made)

    def run(self, made: Node) -> None:
        """Simulate the unit's rolling restart."""
        made.state.update_config(options=configurator.FINGERPRINT_FILE.read())

    @contextlib.contextmanager
    def hook(self, unit: str):
        """Yield a unit for one hook on its own machine, and publish its state afterwards."""
        at = self.folder / unit.replace("/", "-")
        for name in ("CONFIG", "CLOSED_CONFIG"):
            self.monkeypatch.setattr(etcd_config, name, at / "etc" / name.lower())
        self.monkeypatch.setattr(listening, "RUNNING", at / "etc" / "listening")
        self.monkeypatch.setattr(files, "MEMORY", at / "run")
        self.monkeypatch.setattr(local_state.TIMERS_FILE, "path", at / "run" / "since")
        self.monkeypatch.setattr(config_rollout.FAILED, "path", at / "run" / "failed")
        self.monkeypatch.setattr(configurator.VALIDATED_FILE, "path", at / "run" / "tried")
        self.monkeypatch.setattr(configurator.FINGERPRINT_FILE, "path", at / "run" / "configured")
        published = self.published.get(unit)
        others = tuple(each for name, each in self.published.items() if name != unit)
        juju = fake_unit.Peers(unit, published=published, others=others, app_state=self.state)

        settings = config_rollout.read_settings(self.raw, juju, "etcd")  # type: ignore[arg-type]
        made = fake_unit.create(at, juju, options=self.raw, settings=settings, ready=True)
        juju.leader = unit == "etcd/0"
        yield made
        self.published[unit] = made.state.me

    def text(self, unit: str) -> str:
        """Return a unit's configuration file."""
        return (self.folder / unit.replace("/", "-") / "etc" / "config").read_text()

    def all_agree(self) -> None:
        """Run a hook of the leader in a healthy cluster."""
        with self.hook("etcd/0") as made:
            config_rollout.record_outcome(made, healthy=True)


@pytest.fixture
def application(tmp_path, monkeypatch) -> Application:
    """Three units that run with the usual options, and agree on them."""
    made = Application(tmp_path, monkeypatch)
    for number in range(3):
        made.add(f"etcd/{number}")
    made.all_agree()
    assert json.loads(made.state[config_rollout.IN_FORCE])["port"] == 2379
    assert made.tried == [], "default options need no configuration check"
    return made


def test_rejected_options_keep_previous_config(application):
    before = application.text("etcd/1")
    application.raw["peer-port"] = 2390
    application.problems["etcd/1"] = TAKEN
    with application.hook("etcd/1") as made:
        config_rollout.apply_options(made, options_only=False)
        assert made.settings.peer_port == 2380
        assert TAKEN in strict_options.describe_problems(made.settings)
        assert "`juju config etcd peer-port=2380`" in strict_options.describe_problems(
            made.settings
        )
    assert application.text("etcd/1") == before
    assert application.published["etcd/1"].config.rejected_options is not None


def test_options_rejected_on_one_unit_are_reverted_on_all_units(application):
    before = {unit: application.text(unit) for unit in application.published}
    application.raw["peer-port"] = 2390
    with application.hook(
        "etcd/0"
    ) as made:  # this unit applies the change first, and its check passes
        config_rollout.apply_options(made, options_only=False)
    assert application.text("etcd/0") != before["etcd/0"]
    application.problems["etcd/1"] = TAKEN
    with application.hook("etcd/1") as made:
        config_rollout.apply_options(made, options_only=False)
    application.tried.clear()
    for unit in ("etcd/0", "etcd/2"):
        with application.hook(unit) as made:
            config_rollout.apply_options(made, options_only=True)
            assert "etcd/1" in strict_options.describe_problems(made.settings)
    assert {unit: application.text(unit) for unit in application.published} == before
    assert application.tried == []


def test_rejection_remains_after_rejecting_unit_is_removed(application):
    application.raw["peer-port"] = 2390
    application.problems["etcd/1"] = TAKEN
    with application.hook("etcd/1") as made:
        config_rollout.apply_options(made, options_only=False)
    application.all_agree()
    del application.published["etcd/1"]
    with application.hook("etcd/2") as made:
        assert made.settings.peer_port == 2380
    assert json.loads(application.state[config_rollout.IN_FORCE])["peer-port"] == 2380
    application.raw["peer-port"] = 2391
    with application.hook("etcd/2") as made:
        config_rollout.apply_options(made, options_only=False)
        assert (made.settings.peer_port, strict_options.describe_problems(made.settings)) == (
            2391,
            "",
        )
    application.all_agree()
    assert config_rollout.REFUSED not in application.state


def test_rejection_is_withdrawn_whatever_its_wording(application):
    application.raw["max-txn-ops"] = 500
    wanted = strict_options.parse(application.raw).fingerprint
    unit = application.published["etcd/1"]
    rejection = unit_record.Failure(wanted, "too much (etcd/9)")
    application.published["etcd/1"] = change_unit(unit, rejected_options=rejection)
    application.all_agree()
    assert application.state[config_rollout.REFUSED_BY] == f"{wanted} etcd/1"
    application.published["etcd/1"] = unit
    application.all_agree()
    assert application.state.keys() == {config_rollout.IN_FORCE}


def test_number_without_unit_never_becomes_the_agreed_value(application):
    application.raw["archive-retention"] = "7"
    for _ in range(2):
        application.all_agree()
        with application.hook("etcd/1") as made:
            assert made.settings.archive_retention == 7 * 86400
            assert "archive-retention" in strict_options.describe_problems(made.settings)


def test_new_unit_uses_previous_options(application):
    application.raw["max-txn-ops"] = 500
    application.problems["etcd/1"] = "it is too much"
    with application.hook("etcd/1") as made:
        config_rollout.apply_options(made, options_only=False)
    application.add("etcd/3")
    assert "max-txn-ops: 128" in application.text("etcd/3")
    assert application.tried == ["etcd-1"]


def test_option_unknown_to_etcd_is_rejected(application, monkeypatch):
    monkeypatch.setattr(service, "version", lambda _=None: (3, 4, 23))
    application.raw["tls-min-version"] = "TLS1.3"
    with application.hook("etcd/1") as made:
        config_rollout.apply_options(made, options_only=False)
        assert made.settings.tls_min_version == "TLS1.2"
        assert "3.4.25" in strict_options.describe_problems(made.settings)
        assert "`juju config etcd tls-min-version=TLS1.2`" in strict_options.describe_problems(
            made.settings
        )
    assert "tls-min-version" not in application.text("etcd/1")


@pytest.mark.parametrize(("size", "refused"), [(100 << 20, True), (99 << 20, False)])
def test_quota_below_database_size_is_rejected(application, size, refused):
    before = application.text("etcd/1")
    application.raw["quota-backend-bytes"] = 100 << 20
    with application.hook("etcd/1") as made:
        database = made.root.etcd_dir / "member" / "snap" / "db"
        database.parent.mkdir(parents=True)
        database.touch()
        os.truncate(database, size)
        config_rollout.apply_options(made, options_only=False)
        assert made.settings.quota_bytes == (8 << 30 if refused else 100 << 20)
        assert ("defragmented" in strict_options.describe_problems(made.settings)) is refused
    assert (application.text("etcd/1") == before) is refused


def test_rejected_quota_applies_after_database_shrinks(application):
    """The operator need not set the option again after a defragmentation."""
    application.raw["quota-backend-bytes"] = 100 << 20
    with application.hook("etcd/1") as made:
        database = made.root.etcd_dir / "member" / "snap" / "db"
        database.parent.mkdir(parents=True)
        database.touch()
        os.truncate(database, 300 << 20)
        config_rollout.apply_options(made, options_only=False)
    application.all_agree()
    for size, quota in ((200 << 20, 8 << 30), (50 << 20, 100 << 20)):
        os.truncate(database, size)
        with application.hook("etcd/1") as made:
            config_rollout.retry_rejected(made)
        application.all_agree()
        for unit in application.published:
            with application.hook(unit) as made:
                config_rollout.apply_options(made, options_only=True)
                assert made.settings.quota_bytes == quota
                assert bool(strict_options.describe_problems(made.settings)) is (quota == 8 << 30)
            assert f"quota-backend-bytes: {quota}" in application.text(unit)


def test_database_over_quota_does_not_block_option_changes(application):
    application.raw["quota-backend-bytes"] = 100 << 20
    with application.hook("etcd/1") as made:
        config_rollout.apply_options(made, options_only=False)
        database = made.root.etcd_dir / "member" / "snap" / "db"
        database.parent.mkdir(parents=True)
        database.touch()
        os.truncate(database, 300 << 20)
    for changed in ({"max-txn-ops": 500}, {"quota-backend-bytes": 200 << 20}):
        application.raw |= changed
        with application.hook("etcd/1") as made:
            config_rollout.apply_options(made, options_only=False)
            assert strict_options.describe_problems(made.settings) == ""


def test_new_application_never_falls_back_to_a_weaker_tls_version(tmp_path, monkeypatch):
    first = Application(tmp_path, monkeypatch)
    first.raw["tls-min-version"] = "TLS1.3"
    first.problems["etcd/0"] = "it is too much"
    with (
        pytest.raises(SettingsError, match="it is too much"),
        first.hook("etcd/0") as made,
    ):
        config_rollout.apply_options(made, options_only=False)
    assert not etcd_config.CONFIG.exists()


def test_rejection_holds_back_only_the_groups_at_fault(application, monkeypatch):
    def why_not(config: etcd_config.EtcdConfig, _) -> str:
        return TAKEN if "2390" in config.listen_peer_urls[0] else ""

    monkeypatch.setattr(config_check, "find_problem", why_not)
    application.raw |= {"peer-port": 2390, "max-txn-ops": 500}
    for unit in ("etcd/1", "etcd/0", "etcd/2"):
        with application.hook(unit) as made:
            config_rollout.apply_options(made, options_only=False)
            application.run(made)
            assert (made.settings.peer_port, made.settings.max_txn_ops) == (2380, 500)
            assert "max-txn-ops" not in strict_options.describe_problems(made.settings)
        assert "max-txn-ops: 500" in application.text(unit)
    application.all_agree()
    del application.published["etcd/1"]
    with application.hook("etcd/2") as made:
        assert (made.settings.peer_port, made.settings.max_txn_ops) == (2380, 500)
        assert made.settings.list_problems("peer-port")


def test_new_application_starts_without_a_group_that_etcd_rejects(tmp_path, monkeypatch):
    first = Application(tmp_path, monkeypatch)
    first.raw["max-txn-ops"] = 500
    first.problems["etcd/0"] = "it is too much"
    with first.hook("etcd/0") as made:
        config_rollout.apply_options(made, options_only=False)
        assert made.settings.max_txn_ops == 128
        assert made.settings.list_problems("max-txn-ops")


def test_invalid_value_keeps_previous_options(application):
    application.raw |= {"port": 70000, "backup-interval": "2h"}
    with application.hook("etcd/2") as made:
        config_rollout.apply_options(made, options_only=False)
        assert (made.settings.port, made.settings.backup_interval) == (2379, 7200.0)
        assert "port=70000" in strict_options.describe_problems(made.settings)
    application.all_agree()
    assert json.loads(application.state[config_rollout.IN_FORCE])["port"] == 2379


def test_failed_check_is_retried(application):
    before = application.text("etcd/1")
    application.raw["max-txn-ops"] = 500
    application.problems["etcd/1"] = errors.DataError("the disk is full")
    for published in (False, True):
        with application.hook("etcd/1") as made:
            config_rollout.apply_options(made, options_only=published)
            assert strict_options.describe_problems(made.settings) == "the disk is full"
        assert application.text("etcd/1") == before
        assert application.published["etcd/1"].config.rejected_options is None
    assert application.tried == ["etcd-1"] * 2
    assert application.woken == ["etcd/1"] * 2
    del application.problems["etcd/1"]
    with application.hook("etcd/1") as made:
        config_rollout.apply_options(made, options_only=True)
    assert "max-txn-ops: 500" in application.text("etcd/1")


def test_unchecked_port_is_not_published(application):
    """Otherwise the member's peer URL would change while etcd still listens on the old port."""
    application.raw["peer-port"] = 2390
    application.problems["etcd/1"] = errors.DataError("the disk is full")
    with application.hook("etcd/1") as made:
        config_rollout.apply_options(made, options_only=False)
        assert made.peer_url == "https://198.18.0.1:2380"
        assert strict_options.describe_problems(made.settings) == "the disk is full"
    assert application.published["etcd/1"].config.rejected_options is None
    del application.problems["etcd/1"]
    with application.hook("etcd/1") as made:
        config_rollout.apply_options(made, options_only=True)
        assert made.peer_url == "https://198.18.0.1:2390"


@pytest.mark.parametrize(
    ("before", "now", "mode", "same"),
    [
        ("60m", "1h", "periodic", True),
        ("1h30m", "90m", "periodic", True),
        ("0", "0h", "periodic", True),
        ("10080m", "1 week", "periodic", True),
        ("1h", "2h", "periodic", False),
        ("3600", "1h", "revision", False),
        ("1", "1h", "revision", False),
    ],
)
def test_equal_duration_causes_no_restart(application, before, now, mode, same):
    application.raw |= {"auto-compaction-mode": mode, "auto-compaction-retention": before}
    for unit in ("etcd/0", "etcd/1", "etcd/2"):
        with application.hook(unit) as made:
            config_rollout.apply_options(made, options_only=False)
            application.run(made)
    application.all_agree()
    text = application.text("etcd/1")
    assert f'auto-compaction-retention: "{before}"' in text
    application.raw["auto-compaction-retention"] = now
    with application.hook("etcd/1") as made:
        config_rollout.apply_options(made, options_only=False)
        assert bool(strict_options.describe_problems(made.settings)) is (mode == "revision")
    assert (application.text("etcd/1") == text) is (same or mode == "revision")


def test_valid_config_is_checked_once(application):
    application.raw["max-txn-ops"] = 500
    for _ in range(2):
        with application.hook("etcd/1") as made:
            config_rollout.apply_options(made, options_only=False)
            EtcdConfigurator(made).configure(compare=False)
    assert application.tried == ["etcd-1"]


@pytest.mark.parametrize(
    ("kind", "back"),
    [
        (FailureKind.ADDRESS, True),
        (FailureKind.OTHER, True),
        (FailureKind.DISK_FULL, False),
        (FailureKind.CORRUPT, False),
    ],
)
def test_failed_restart_reverts_options(application, monkeypatch, kind, back):
    before = application.text("etcd/1")
    restarted = []
    failure = exit_reason.ExitReason(kind, "something is wrong")
    monkeypatch.setattr(exit_reason, "read_last_failure", lambda: failure)
    monkeypatch.setattr(service, "state", lambda: Service.FAILED)
    monkeypatch.setattr(service, "restart", restarted.append)
    application.raw["max-txn-ops"] = 500
    with application.hook("etcd/1") as made:
        config_rollout.apply_options(made, options_only=False)
        config_rollout.revert_if_failed(made, 5.0)
    assert (application.text("etcd/1") == before) is back
    assert restarted == ([5.0] if back else [])
    assert [each.kind for each in repair_log.read()] == (["options"] if back else [])
    assert (application.published["etcd/1"].config.rejected_options is not None) is back
    with application.hook("etcd/1") as made:
        config_rollout.retry_rejected(made)  # The check passes, but every restart would fail.
    assert (application.published["etcd/1"].config.rejected_options is not None) is back


def test_failure_with_agreed_options_blocks_no_unit(application, monkeypatch):
    """A rejection of the agreed options would block every unit permanently."""
    for value in (500, 128):  # only this unit changes the value, and then changes it back
        application.raw["max-txn-ops"] = value
        with application.hook("etcd/1") as made:
            config_rollout.apply_options(made, options_only=False)
            if value == 500:
                application.run(made)
    monkeypatch.setattr(service, "state", lambda: Service.FAILED)
    failure = exit_reason.ExitReason(FailureKind.ADDRESS, TAKEN)
    monkeypatch.setattr(exit_reason, "read_last_failure", lambda: failure)
    with application.hook("etcd/1") as made:
        config_rollout.revert_if_failed(made, 5.0)
    for unit in application.published:
        with application.hook(unit) as made:
            assert strict_options.describe_problems(made.settings) == ""


def test_etcd_failure_does_not_reject_unchanged_options(application, monkeypatch):
    monkeypatch.setattr(service, "state", lambda: Service.FAILED)
    monkeypatch.setattr(
        exit_reason, "read_last_failure", lambda: exit_reason.ExitReason(FailureKind.OTHER, "x")
    )
    with application.hook("etcd/1") as made:
        config_rollout.revert_if_failed(made, 5.0)
    assert application.published["etcd/1"].config.rejected_options is None


@pytest.mark.parametrize("amiss", ["unhealthy", "behind", "stale"])
def test_options_are_agreed_only_when_all_match(application, amiss):
    application.raw["max-txn-ops"] = 500
    for unit in ("etcd/0", "etcd/1", "etcd/2"):
        if amiss == "behind" and unit == "etcd/2":
            continue
        with application.hook(unit) as made:
            config_rollout.apply_options(made, options_only=False)
            application.run(made)
            made.state.update_etcd(stale=amiss == "stale" and unit == "etcd/1")
    with application.hook("etcd/0") as made:
        config_rollout.record_outcome(made, healthy=amiss != "unhealthy")
    assert json.loads(application.state[config_rollout.IN_FORCE])["max-txn-ops"] == 128


def test_urls_keep_old_port_until_restart(application):
    service_started = 'listen-client-urls: "https://198.18.0.1:2379,https://127.0.0.1:2379"\n'
    application.raw["port"] = 2399
    with application.hook("etcd/1") as made:
        listening.RUNNING.write_text(service_started)
        config_rollout.apply_options(made, options_only=False)
        assert "https://198.18.0.1:2399" in application.text("etcd/1")
        assert made.local_url == "https://127.0.0.1:2379"
        assert made.client_url == "https://198.18.0.1:2379"
        listening.RUNNING.write_text(service_started.replace("2379", "2399"))
        assert made.local_url == "https://127.0.0.1:2399"
        assert made.client_url == "https://198.18.0.1:2399"
        # A hook in which Juju is not asked for addresses.
        made.reuse_addresses = True
        made.state.update_me(
            client_url="https://[fd00::1]:2379", peer_url="https://[fd00::1]:2380"
        )
        assert made.client_url == "https://[fd00::1]:2399"
        assert made.peer_url == "https://[fd00::1]:2380"


@pytest.mark.parametrize(
    "text",
    [
        "",
        'listen-client-urls: "https://127.0.0.1:99999999"\n',
        'listen-client-urls: "http://evil/:1"\n',
        "x" * (2 << 20),
    ],
)
def test_malformed_listener_file_is_ignored(application, text):
    with application.hook("etcd/1"):
        listening.RUNNING.write_text(text)
        assert etcd_config.read_listeners().client_port == 2379, (
            "the port comes from the root-owned configuration file"
        )
        assert listening.read_running().urls == frozenset()
