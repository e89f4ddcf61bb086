"""Evaluates the alert rules with promtool against the metrics that keepers export."""

from __future__ import annotations

import dataclasses
import pathlib
import subprocess
import sys

import pytest
import yaml

from backup import archiver_status, keeper_files
from backup.standby.status import Status as StandbyStatus
from cluster.maintenance.model import Report, State
from cluster.model.view import Fault
from etcd.faults import check_reports, crashes
from keeper import metrics
from keeper.monitor import Reachability
from relations import cos
from support import keeper_config
from support.any_record import replace
from tls.deadline import Deadline

PROMTOOL = pathlib.Path(__file__).resolve().parents[3] / "build" / "prometheus" / "promtool"
TOPOLOGY = {"juju_model": "m", "juju_model_uuid": "12345678-9", "juju_application": "etcd"}
NOW = 1_795_000_000.0
BEFORE, MINUTES = 10, 60  # healthy minutes at the start, and total minutes
VERSION = '# TYPE etcd_server_version gauge\netcd_server_version{{server_version="{}"}} 1\n'
LEADS = "# TYPE etcd_server_has_leader gauge\netcd_server_has_leader {}\n"

pytestmark = pytest.mark.needs("promtool from apt")


@dataclasses.dataclass(frozen=True)
class Scenario:
    """A scenario that starts after ten healthy minutes.

    Attributes:
        units: the number of units.
        dead: units whose machines die, so they are no longer scraped.
        stopped: units on which only etcd stops.
        cut_off: units that are partitioned from all others.
        certificate: a certificate's age and remaining lifetime, in days.
        called: the name of that certificate.
        joining: an extra unit is receiving the data, and its member does not respond yet.
        version: the etcd version.
        free: the free bytes on the data disk.
        fault: the fault that each unit's watchdog reports.
        task_problem: why a background task of each keeper keeps failing.
        paused: the charm is paused.
        deadline: the days until an expiry that needs the operator.
        overdue: the seconds by which the check of each member's data is overdue.
        crashed: the seconds since each crash of etcd.
    """

    units: int = 3
    dead: tuple[int, ...] = ()
    stopped: tuple[int, ...] = ()
    cut_off: tuple[int, ...] = ()
    certificate: tuple[float, float] = (0, 365)
    called: str = "peer"
    joining: bool = False
    version: str = "3.6.18"
    free: int = 1 << 34
    fault: Fault = Fault.NONE
    task_problem: str = ""
    paused: bool = False
    deadline: float = 40
    overdue: float = -600
    crashed: tuple[float, ...] = ()

    def pages(self, minute: int) -> dict[int, str]:
        """Return each unit's metrics page in this minute."""
        if minute < BEFORE:
            return {unit: Scenario(self.units).page(unit) for unit in range(self.units)}
        there = range(self.units + self.joining)
        return {unit: self.page(unit) for unit in there if unit not in self.dead}

    def page(self, unit: int) -> str:
        lived, left = (
            NOW + sign * days * 86400 for sign, days in zip((-1, 1), self.certificate, strict=True)
        )
        config = keeper_config.build(
            f"etcd/{unit}",
            units=self.units + self.joining,
            certificates={self.called: left},
            certificates_from={self.called: lived},
        )
        if unit in self.stopped or unit == self.units:
            reason = "unreachable" if unit in self.stopped else "joining"
            return metrics.render(
                config, keeper_files.Status(), None, NOW, reason=reason, free=self.free
            )
        side = [unit] if unit in self.cut_off else self._others
        answers = {f"etcd-{n}": n in side for n in range(self.units)}
        silent = tuple(name for name, answered in answers.items() if not answered)
        sight = Reachability(answers, silent, self.units, len(side))
        text = LEADS.format(int(sight.quorum_margin >= 0)) + VERSION.format(self.version)
        seen = metrics.EtcdMetrics(
            text, self.units + self.joining, int(self.joining), {"NOSPACE": 0}
        )
        return metrics.render(
            config,
            keeper_files.Status(),
            seen,
            NOW,
            sight=sight,
            free=self.free,
            faults=[self.fault],
            tasks={"fencing": self.task_problem},
            paused=self.paused,
            deadlines=[Deadline(NOW + self.deadline * 86400, "a CA", 'Run `juju "x"`')],
            check=check_reports.Report(NOW - self.overdue, "/var/tmp is full"),
            crashed=[crashes.Crash(NOW - ago, f"cause {ago}") for ago in self.crashed],
        )

    @property
    def _others(self) -> list[int]:
        gone = {*self.dead, *self.stopped, *self.cut_off}
        return [unit for unit in range(self.units) if unit not in gone]


def series(scenario: Scenario | Grows | Archives) -> list[dict[str, str]]:
    """Return a scenario as promtool input series. A missing page leaves a gap."""
    found: dict[str, list[str]] = {}
    for minute in range(MINUTES):
        for unit, page in scenario.pages(minute).items():
            labels = ",".join(
                f'{key}="{value}"'
                for key, value in {**TOPOLOGY, "juju_unit": f"etcd/{unit}"}.items()
            )
            for line in ["up 1", *page.splitlines()]:
                if line.startswith("#"):
                    continue
                name, _, value = line.rpartition(" ")
                name, _, own = name.partition("{")
                key = f"{name}{{{labels}{',' + own if own else '}'}"
                values = found.setdefault(key, [])
                values += ["_"] * (minute - len(values)) + [value]
    return [{"series": key, "values": " ".join(values)} for key, values in found.items()]


def firing(folder: pathlib.Path, scenario, expected: set[str], *minutes: int) -> str:
    """Return promtool's errors unless exactly the expected alerts fire, otherwise ""."""
    (folder / "rules.yaml").write_text(yaml.safe_dump(cos.alert_rules(dict(TOPOLOGY), "etcd")))
    test = {
        "rule_files": ["rules.yaml"],
        "evaluation_interval": "1m",
        "tests": [
            {
                "interval": "1m",
                "input_series": series(scenario),
                "promql_expr_test": [
                    {
                        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
                        "eval_time": f"{minute}m",
                        "exp_samples": [
                            {"labels": f'{{alertname="{name}"}}', "value": 1}
                            for name in sorted(expected)
                        ],
                    }
                    for minute in minutes
                ],
            }
        ],
    }
    (folder / "test.yaml").write_text(yaml.safe_dump(test))
    done = subprocess.run(
        [PROMTOOL, "test", "rules", "test.yaml"],
        cwd=folder, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    return "" if done.returncode == 0 else done.stdout + done.stderr


def test_rules_pass_promtool_check(tmp_path):
    path = tmp_path / "rules.yaml"
    path.write_text(yaml.safe_dump(cos.alert_rules(dict(TOPOLOGY), "etcd")))
    done = subprocess.run(
        [PROMTOOL, "check", "rules", path], capture_output=True, text=True, check=False, timeout=60
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize(
    ("scenario", "expected"),
    [
        (Scenario(), set()),
        (Scenario(1), set()),
        (Scenario(2), set()),
        (Scenario(joining=True), set()),
        (Scenario(1, version="3.5.16"), {"EtcdOutdated"}),
        (Scenario(1, free=1 << 29), {"EtcdDiskNearlyFull"}),
        (Scenario(1, fault=Fault.HUNG), {"EtcdMemberStalled"}),
        (Scenario(1, fault=Fault.DIVERGED), {"EtcdMemberDiverged"}),
        (Scenario(1, task_problem="bug"), {"EtcdKeeperTaskFailing"}),
        (Scenario(1, crashed=(60, 80_000)), {"EtcdCrashed"}),
        (Scenario(1, crashed=(90_000,)), set()),
        (Scenario(dead=(1,)), {"EtcdMemberSilent", "EtcdMembersMissing", "EtcdQuorumAtRisk"}),
        (Scenario(5, dead=(1,)), {"EtcdMemberSilent", "EtcdMembersMissing"}),
        (Scenario(2, dead=(1,)),
         {"EtcdMemberSilent", "EtcdMembersMissing", "EtcdQuorumLost", "EtcdNoLeader"}),
        (Scenario(cut_off=(0,)),
         {"EtcdMemberSilent", "EtcdMembersMissing", "EtcdQuorumAtRisk", "EtcdNoLeader"}),
        (Scenario(dead=(0, 1, 2)), {"EtcdNothingScraped"}),
        (Scenario(1, dead=(0,)), {"EtcdNothingScraped"}),
        (Scenario(stopped=(2,)),
         {"EtcdMemberDown", "EtcdMemberSilent", "EtcdMembersMissing", "EtcdQuorumAtRisk"}),
    ],
    ids=lambda each: str(each) if isinstance(each, Scenario) else "-".join(sorted(each)),
)  # fmt: skip
def test_scenario_fires_only_the_expected_alerts(tmp_path, scenario, expected):
    assert firing(tmp_path, scenario, expected, MINUTES - 1) == ""


@pytest.mark.parametrize(
    ("minute", "expected"), [(10, set[str]()), (20, {"EtcdDataCheckOverdue"})]
)
def test_overdue_data_check_fires_after_a_wait(tmp_path, minute, expected):
    assert firing(tmp_path, Scenario(1, overdue=1), expected, BEFORE + minute) == ""


@pytest.mark.parametrize(("minute", "expected"), [(240, set[str]()), (255, {"EtcdPaused"})])
def test_forgotten_pause_fires_after_four_hours(tmp_path, monkeypatch, minute, expected):
    monkeypatch.setattr(sys.modules[__name__], "MINUTES", 256)
    assert firing(tmp_path, Scenario(1, paused=True), expected, minute) == ""


@dataclasses.dataclass(frozen=True)
class Standing(Scenario):
    """One unit of a standby, with this status from the start."""

    status: StandbyStatus = dataclasses.field(default_factory=StandbyStatus)

    def pages(self, minute: int) -> dict[int, str]:
        config, status = keeper_config.build(units=1), keeper_files.Status()
        return {
            0: metrics.render(config, status, None, NOW, reason="standby", standby=self.status)
        }


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, set[str]()),
        ({"restorable_at": NOW - 400}, {"EtcdStandbyLate", "EtcdStandbyNeedsAttention"}),
        ({"backup": ""}, {"EtcdStandbyLate"}),
        ({"proof_error": "wrong hash"}, {"EtcdStandbyNeedsAttention"}),
        ({"export_outdated": True}, {"EtcdStandbyNeedsAttention"}),
    ],
    ids=["current", "late", "empty", "unproven", "outdated"],
)
def test_standby_fires_only_its_own_alerts(tmp_path, changes, expected):
    status = replace(StandbyStatus(10.0, "b", 5, NOW - 70, NOW - 900), **changes)
    assert firing(tmp_path, Standing(status=status), expected, MINUTES - 1) == ""


@dataclasses.dataclass(frozen=True)
class Mismatched(Scenario):
    """One unit whose backups have stopped for this cause."""

    cause: str = ""

    def page(self, unit: int) -> str:
        config = keeper_config.build(units=1, interval=3600.0)
        status = keeper_files.Status(role="holder", interval=3600.0, mismatch=self.cause)
        return metrics.render(config, status, metrics.EtcdMetrics(LEADS.format(1), 1), NOW)


@pytest.mark.parametrize(
    ("cause", "alert"), [("missing", "EtcdBackupsMissing"), ("reverted", "EtcdBehindItsBackups")]
)
def test_backup_mismatch_fires_the_alert_for_its_cause(tmp_path, cause, alert):
    expected = {alert, "EtcdBackupTooOld"}
    assert firing(tmp_path, Mismatched(1, cause=cause), expected, BEFORE + 10) == ""


@dataclasses.dataclass(frozen=True)
class Maintained(Scenario):
    """One unit whose database file has 1 GiB, with this report of its maintenance."""

    report: Report = dataclasses.field(default_factory=Report)
    in_use: int = 1 << 30

    def page(self, unit: int) -> str:
        text = LEADS.format(1) + (
            f"etcd_mvcc_db_total_size_in_bytes {1 << 30}\n"
            f"etcd_mvcc_db_total_size_in_use_in_bytes {self.in_use}\n"
        )
        config, seen = keeper_config.build(units=1), metrics.EtcdMetrics(text, 1)
        return metrics.render(config, keeper_files.Status(), seen, NOW, maintenance=self.report)


@pytest.mark.parametrize(
    ("report", "in_use", "expected"),
    [
        (Report(recoveries=(NOW - 60,)), 1 << 30, {"EtcdDatabaseWasFull"}),
        (Report(recoveries=(NOW - 7200,)), 1 << 30, set[str]()),
        (Report(State.NO_DISK_SPACE), 1 << 28, {"EtcdDatabaseFragmented"}),
        (Report(State.OUTSIDE_WINDOW), 1 << 28, set[str]()),
    ],
    ids=["recovered", "recovered long ago", "cannot defragment", "awaits its window"],
)
def test_maintenance_state_fires_the_expected_alerts(
    tmp_path, monkeypatch, report, in_use, expected
):
    monkeypatch.setattr(sys.modules[__name__], "MINUTES", 75)
    assert firing(tmp_path, Maintained(1, report=report, in_use=in_use), expected, 74) == ""


def test_each_unreachable_member_has_an_alert(tmp_path):
    """`firing` expects one instance of each alert, so it must report a mismatch here."""
    expected = {
        "EtcdMemberSilent", "EtcdMembersMissing", "EtcdQuorumLost", "EtcdNoLeader",
    }  # fmt: skip
    errors = firing(tmp_path, Scenario(dead=(0, 1)), expected, MINUTES - 1)
    assert 'alertname="EtcdMemberSilent"} 2' in " ".join(errors.split())


@pytest.mark.parametrize(
    ("certificate", "fires"),
    [
        ((0.5, 0.5), False),  # valid for a day, and due in four hours
        ((0.7, 0.3), False),  # due now
        ((0.9, 0.1), True),
        ((1, -0.1), True),
        ((8, 2.5), False),
        ((9, 1), True),
        ((350, 15), False),
        ((352, 13), True),
        ((3300, 350), False),  # EasyRSA's ten-year certificate
        ((3640, 10), True),
    ],
)
@pytest.mark.slow
def test_overdue_certificate_renewal_fires_alert(tmp_path, certificate, fires):
    expected = {"EtcdCertificateEnds"} if fires else set[str]()
    scenario = Scenario(1, certificate=certificate)
    assert firing(tmp_path, scenario, expected, MINUTES - 1) == ""


@pytest.mark.parametrize(
    ("certificate", "expected"),
    [
        ((3200, 450), set[str]()),
        ((3300, 350), {"EtcdAuthorityEnds"}),
        ((3640, 10), {"EtcdAuthorityEnds", "EtcdAuthorityEndsSoon"}),
        ((10, 80), set[str]()),  # a ninety-day intermediate CA
        ((80, 10), {"EtcdAuthorityEnds", "EtcdAuthorityEndsSoon"}),
    ],
)
def test_expiring_ca_fires_alerts_in_stages(tmp_path, certificate, expected):
    scenario = Scenario(1, certificate=certificate, called="server-authority")
    assert firing(tmp_path, scenario, expected, MINUTES - 1) == ""


def test_dead_machine_fires_alert_after_three_minutes(tmp_path):
    for minute, expected in ((BEFORE + 2, set()), (BEFORE + 4, {"EtcdMemberSilent"})):
        errors = firing(tmp_path, Scenario(5, dead=(1,)), expected, minute)
        assert errors == "", errors


@dataclasses.dataclass(frozen=True)
class Grows:
    """After ten minutes, four units are added to three and join one at a time.

    Attributes:
        every: the minutes that each join takes.
        joins: how many joins succeed. The next unit stays a learner.
    """

    every: int = 20
    joins: int = 4

    def pages(self, minute: int) -> dict[int, str]:
        """Return the metrics pages of the first three units in this minute."""
        added = minute >= BEFORE
        joined = min((minute - BEFORE) // self.every, self.joins) if added else 0
        learners = int(added and joined < 4)
        config = keeper_config.build(units=3 + 4 * added)
        text = LEADS.format(1) + VERSION.format("3.6.18")
        seen = metrics.EtcdMetrics(text, 3 + joined + learners, learners, {"NOSPACE": 0})
        return dict.fromkeys(range(3), metrics.render(config, keeper_files.Status(), seen, NOW))


@pytest.mark.parametrize(
    ("grows", "expected"),
    [
        (Grows(), set[str]()),
        (Grows(joins=0), {"EtcdMemberCountMismatch", "EtcdLearnerStays"}),
    ],
    ids=["in turn", "none"],
)
def test_learner_fires_alert_only_when_stuck(tmp_path, monkeypatch, grows, expected):
    monkeypatch.setattr(sys.modules[__name__], "MINUTES", 85)
    assert firing(tmp_path, grows, expected, 84) == ""


@dataclasses.dataclass(frozen=True)
class Archives:
    """One unit that archives changes from the start.

    Attributes:
        hours: the backup interval. Every backup is verified.
        idle: nothing is written after the first backup.
        leads: verification of the archive succeeds.
        every: seconds between uploads. Each reaches the secondary remote ten minutes later.
        takes: seconds that a backup takes. Backups do not overlap.
    """

    hours: int = 1
    idle: bool = False
    leads: bool = True
    every: float = 10.0
    takes: float = 0.0

    def pages(self, minute: int) -> dict[int, str]:
        """Return the metrics page in this minute."""
        now, between = NOW + 60 * minute, self.hours * 3600.0
        begun = now - (now - NOW) % max(between, self.takes)
        newest = NOW if self.idle else max(begun - self.takes, NOW)
        config = keeper_config.build(
            remote="remote", copy="copy", interval=between, archive_interval=self.every, units=1
        )
        status = keeper_config.healthy_status(
            now,
            interval=between,
            newest_at=newest,
            newest_seconds=self.takes,
            verified_at=newest,
            archive_since=now if newest == NOW else NOW,
            archive_verified_at=newest if self.leads and newest > NOW else 0.0,
            unchanged_at=now if self.idle else 0.0,
            copied_at=newest,
            changes_copied_at=now - 600 - (now - 600 - NOW) % self.every,
        )
        seen = metrics.EtcdMetrics(
            LEADS.format(1) + VERSION.format("3.6.18"), 1, 0, {"NOSPACE": 0}
        )
        archived = archiver_status.Status(at=now)
        return {0: metrics.render(config, status, seen, now, archived=archived)}


@pytest.mark.parametrize(
    ("archives", "expected"),
    [
        (Archives(), set[str]()),
        (Archives(hours=12), set[str]()),  # there is no second backup to verify the archive with
        (Archives(idle=True), set[str]()),
        (Archives(every=4 * 3600.0), set[str]()),
        (Archives(takes=10800.0), set[str]()),  # the remote is slow, but nothing fails
        (Archives(leads=False), {"EtcdArchiveNotProven"}),
    ],
    ids=str,
)
@pytest.mark.slow
def test_unverified_archive_fires_alert(tmp_path, monkeypatch, archives, expected):
    monkeypatch.setattr(sys.modules[__name__], "MINUTES", 11 * 60)
    assert firing(tmp_path, archives, expected, 11 * 60 - 1) == ""


def test_deadline_fires_alert_over_30_days_ahead(tmp_path):
    assert firing(tmp_path, Scenario(1, deadline=31), {"EtcdExpiryNeedsAction"}, MINUTES - 1) == ""
