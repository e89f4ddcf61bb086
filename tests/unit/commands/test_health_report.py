"""The summary of `health`."""

from __future__ import annotations

import time

import pytest
import yaml

from backup import archiver_status, keeper_files, keeper_status
from backup.admin import current_status
from backup.admin.current_status import CurrentStatus
from backup.archiver_status import ArchiverStatus
from backup.continuity.promise import Promise
from cluster.analysis.memory import Memory
from cluster.model.advisory import Advisory, Topic
from cluster.model.mode import Mode, Stage
from cluster.model.repair import REQUESTED, Repair
from cluster.model.view import Alarm, Member
from commands.members import health as health_command
from etcd.admin import health as admin_health
from etcd.admin.health import EndpointHealth, Health
from etcd.client.comparison import Comparison
from etcd.client.responses import EndpointStatus
from etcd.faults import crashes
from etcd.release import staging
from etcd.server import host
from hook.context import repair_log
from hook.lifecycle.admin_command import AdminConfig
from hook.unit_status import UnitStatus
from support import fake_host, keeper_config, state_files
from support.any_record import replace


@pytest.mark.parametrize(
    ("packaged", "staged", "advice"),
    [
        (True, "3.4.30-a", "`juju run my-db/leader upgrade`. If etcd-source"),
        (False, "3.6.99-c", "`juju run my-db/leader upgrade`"),
        (False, "3.4.30-a", "attach etcd 3.5"),
        (False, "3.4.45-a", "attach etcd 3.5"),
    ],
)
def test_advice_for_etcd_3_4(monkeypatch, packaged, staged, advice):
    monkeypatch.setattr(staging, "follows_package", lambda: packaged)
    monkeypatch.setattr(staging, "staged", lambda: staged)
    monkeypatch.setattr(staging, "bundled", lambda: ("3.5.99-b", "3.6.99-c"))
    monkeypatch.setattr(Health, "version", "3.4.30")
    remedy = health_command.describe_upgrade("3.4.30", "my-db")
    health = Health((), None, None, (), (), (), upgrade_remedy=remedy)
    assert advice in health.version_advice


NOW = 1.8e9
URLS = [f"https://198.18.0.{n}:2379" for n in range(3)]
HEALTHY = Health(
    tuple(Member(n, f"db-{n}", (), (url,), healthy=True) for n, url in enumerate(URLS)),
    cluster_id=7,
    leader=1,
    endpoints=tuple(EndpointHealth(url, True, 0.003) for url in URLS),
    statuses=tuple(
        EndpointStatus(url, n, 7, "3.6.99", 20480, 16384, 1, False, 2, 9, 9, (), 0.002)
        for n, url in enumerate(URLS)
    ),
    alarms=(),
    free=1 << 40,
    cluster_version="3.6.0",
    certificate_days={"peer": 364, "server": 90, "peer-authority": 3649},
)
NO_QUORUM = replace(HEALTHY, problem="no quorum", quorum=False)


@pytest.fixture
def check(monkeypatch, tmp_path):
    """Return a function that runs `health` on a default deployment, given etcd's findings."""
    config = keeper_config.build(folder=tmp_path, remote="", local_snapshot_interval=3600.0)
    keeper_files.update(keeper_files.INPUTS, optional_config=config)
    monkeypatch.setattr(crashes.FILE, "path", tmp_path / "crashes")
    monkeypatch.setattr(host, "measure_memory", lambda: Memory(1 << 30, 20480))
    monkeypatch.setattr(health_command, "describe_overdue_checks", lambda *_: "")
    unit = fake_host.create(config=AdminConfig((), member="db-0"), mode=Mode(Stage.OWN_CLUSTER))

    def run(found, in_action=True):
        unit.in_action = in_action
        monkeypatch.setattr(admin_health, "check_health", lambda *_: found)
        return health_command.health(unit)

    return run


def test_healthy_summary_is_short_and_keeps_its_keys(check):
    found = check(HEALTHY)
    assert len(found.text.splitlines()) == 9
    assert "the server certificate, in 90 days" in found.text
    assert "this unit has 1,024 MiB of memory" in found.text.splitlines()
    assert "Backups are off" not in str(found.results)
    assert {"role", "operations", "backups", "local-snapshots", "repairs"} <= found.data.keys()
    assert found.data["certificate-days.peer"] == "364"


def test_juju_prints_the_answers_first(check):
    UnitStatus("healthy", "active", "Healthy", (Advisory(Topic.EXPIRY, "expired"),)).save()
    results = check(HEALTHY).as_results()
    assert results[min(results)].splitlines() == [
        "cluster is healthy",
        "at risk if every machine is lost: all data, because there is no remote for backups",
        "no restore or repair recorded in the last 7 days",
    ]
    assert {"summary", "healthy", "reason", "advisories", "role", "operations"} < set(results)
    assert len(results) < 15
    assert check(HEALTHY, in_action=False).text.startswith(results["abstract"])


def test_json_has_every_detail(check):
    details = yaml.safe_load(check(HEALTHY).as_results("json")["summary"])
    assert details.items() > HEALTHY.to_results().items()


def test_restore_is_recent_but_no_repair(check):
    now = int(time.time())
    events = (
        Repair(now - 600, REQUESTED, "restored this"),
        Repair(now - 900, REQUESTED, "restored that"),
        Repair(now - 8 * 86400, "data", "replaced data"),
    )
    repair_log.FILE.write(repair_log._Log(events))
    results = check(HEALTHY).results
    assert results["abstract"].splitlines()[2:] == ["10 min ago: restored this"]
    assert "restored" not in results["repairs"] and "replaced data" in results["repairs"]


@pytest.mark.parametrize(
    ("current", "risk"),
    [
        ({"promise": Promise(99, NOW - 6.2)}, "at most the last 7 s of writes"),
        ({"promise": Promise(99, NOW - 130)}, "at most the last 3 min of writes"),
        ({"promise": Promise(90, NOW - 600), "problem": "slow"}, "could not be checked: slow"),
        ({"promise": Promise()}, "no backup has them"),
        ({"problem": "down"}, "unknown, because the remote could not be checked: down"),
    ],
)
def test_risk_comes_from_the_remote_and_not_from_the_archiver(
    check, monkeypatch, tmp_path, current, risk
):
    monkeypatch.setattr(time, "time", lambda: NOW)
    keeper_files.update(
        keeper_files.INPUTS,
        optional_config=keeper_config.build(folder=tmp_path, remote="r", interval=60.0),
    )
    status = keeper_config.healthy_status(NOW)
    archiver = ArchiverStatus(at=NOW, head=100, stored=100, stored_until=NOW)
    state_files.store(monkeypatch, tmp_path, keeper_status.FILE, status)
    state_files.store(monkeypatch, tmp_path, archiver_status.FILE, archiver)
    monkeypatch.setattr(current_status, "read", lambda *_: CurrentStatus(status, **current))
    compared = Comparison(HEALTHY.members, {0: 105, 1: 105, 2: 104})
    text = check(replace(HEALTHY, comparison=compared, quorum=False), in_action=False).text
    assert "15 revisions behind" in text and "ms (db-2)" in text
    (line,) = (each for each in text.splitlines() if "every machine" in each)
    assert risk in line
    assert ("has every change" in text) == ("problem" not in current)


def test_archive_is_not_behind_if_the_remote_has_the_changes(check, monkeypatch, tmp_path):
    monkeypatch.setattr(time, "time", lambda: NOW)
    config = keeper_config.build(folder=tmp_path, remote="r", interval=60.0)
    keeper_files.update(keeper_files.INPUTS, optional_config=config)
    status = keeper_config.healthy_status(NOW)
    before_reboot = ArchiverStatus(at=NOW, head=115, stored=100, stored_until=NOW)
    state_files.store(monkeypatch, tmp_path, archiver_status.FILE, before_reboot)
    for revision, words in ((130, "has every change"), (110, "is 5 revisions behind")):
        found = CurrentStatus(status, Promise(revision, NOW))
        monkeypatch.setattr(current_status, "read", lambda *_, found=found: found)
        assert f"the archive {words}" in check(replace(HEALTHY, quorum=False)).results["backups"]


def test_remote_that_cannot_be_used_yet_is_not_called_absent(check):
    keeper_files.update(keeper_files.INPUTS, awaits_remote=True)
    text = str(check(HEALTHY).results).lower()
    assert "cannot be used yet" in text
    assert "no remote" not in text and "set up a remote" not in text


def test_single_member_is_singular(check):
    assert "1 voter, " in check(replace(HEALTHY, members=HEALTHY.members[:1])).text


def test_every_advisory_is_listed_in_order_with_its_remedy(check):
    saved = (Advisory(Topic.TWO_MEMBERS, "two", "Add one"), Advisory(Topic.EXPIRY, "expired"))
    UnitStatus("healthy", "active", "Healthy", saved).save()
    crashes.FILE.write((crashes.Crash(time.time(), "why", True),))
    found = check(HEALTHY)
    first, second, third = found.data["advisories"].splitlines()
    assert (first, third) == ("expired", "two. Add one")
    assert "crashed once" in second and "more memory" in second
    assert found.text.splitlines()[:2] == ["cluster is healthy", "attention: expired"]
    assert found.ok


@pytest.mark.parametrize(
    ("found", "saved", "second_line"),
    [
        (NO_QUORUM, UnitStatus("healthy", "active", "Healthy"), "`juju run db/leader recover`"),
        (NO_QUORUM, UnitStatus("degraded"), "`juju run db/leader recover`"),
        (NO_QUORUM, UnitStatus("down", "blocked", "Run `this`"), "status of db/0: Run `this`"),
        (HEALTHY, UnitStatus("backups", "blocked", "Backups fail"), "Backups fail"),
        (HEALTHY, UnitStatus("quorum-lost", "blocked", "Run `recover`"), "at risk"),
        (replace(HEALTHY, alarms=(Alarm(1, "NOSPACE"),)), UnitStatus(), "usage"),
        (replace(HEALTHY, leader=None), UnitStatus(), "`juju status db`"),
    ],
)
def test_next_step_follows_the_verdict(check, found, saved, second_line):
    saved.save()
    assert second_line in check(found).results["abstract"].splitlines()[1]


def test_restore_in_progress_gets_no_advice_to_recover(check):
    UnitStatus("restoring", "maintenance", "Starting the restored cluster").save()
    text = check(NO_QUORUM).results["abstract"]
    assert "Starting the restored cluster" in text and "recover" not in text


def test_standby_lists_its_advisories_too():
    UnitStatus("standby", "active", "Standby", (Advisory(Topic.NO_EFFECT, "a slip"),)).save()
    found = health_command.health(fake_host.create(mode=Mode(Stage.STANDBY)))
    assert found.text.endswith("attention: a slip")
