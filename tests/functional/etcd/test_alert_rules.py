"""Evaluates the alert rules with promtool against the metrics that keepers export."""

import dataclasses
import subprocess

import pytest
import yaml
from alert_scenarios import (
    BEFORE,
    LEADS,
    MINUTES,
    NOW,
    PROMTOOL,
    TOPOLOGY,
    Archives,
    Grows,
    Scenario,
    firing,
)

from backup.standby.status import StandbyStatus
from cluster.maintenance.model import MaintenanceReport, MaintenanceState
from cluster.model.unit_record import Fault
from keeper import metrics
from relations import cos
from support import keeper_config
from support.any_record import replace

pytestmark = pytest.mark.needs("promtool from apt")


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
def test_forgotten_pause_fires_after_four_hours(tmp_path, minute, expected):
    assert firing(tmp_path, Scenario(1, paused=True), expected, minute) == ""


@dataclasses.dataclass(frozen=True)
class Standing(Scenario):
    """One unit of a standby, with this status from the start."""

    status: StandbyStatus = dataclasses.field(default_factory=StandbyStatus)

    def pages(self, minute: int) -> dict[int, str]:
        config, status = keeper_config.build(units=1), keeper_config.status()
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
    """One unit whose backups have stopped for this cause, or have vanished."""

    cause: str = ""
    vanished: tuple[str, ...] = ()
    hole_end: int = 0

    def page(self, unit: int) -> str:
        config = keeper_config.build(units=1, interval=3600.0)
        status = keeper_config.status(role="holder", interval=3600.0, mismatch=self.cause)
        status = replace(status, vanished=self.vanished, hole_end=self.hole_end)
        return metrics.render(config, status, metrics.EtcdMetrics(LEADS.format(1), 1), NOW)


@pytest.mark.parametrize(
    ("cause", "alert"), [("missing", "EtcdBackupsMissing"), ("reverted", "EtcdBehindItsBackups")]
)
def test_backup_mismatch_fires_the_alert_for_its_cause(tmp_path, cause, alert):
    expected = {alert, "EtcdBackupTooOld"}
    assert firing(tmp_path, Mismatched(1, cause=cause), expected, BEFORE + 10) == ""


@pytest.mark.parametrize(("minute", "expected"), [(5, set[str]()), (12, {"EtcdBackupNeeded"})])
def test_hole_fires_its_alert_only_if_it_lasts(tmp_path, minute, expected):
    expected = expected | {"EtcdBackupTooOld"}
    assert firing(tmp_path, Mismatched(1, hole_end=5), expected, BEFORE + minute) == ""


def test_vanished_backups_fire_their_alert(tmp_path):
    expected = {"EtcdBackupsVanished", "EtcdBackupTooOld"}
    assert firing(tmp_path, Mismatched(1, vanished=("an ID",)), expected, BEFORE + 10) == ""


@dataclasses.dataclass(frozen=True)
class Maintained(Scenario):
    """One unit whose database file has 1 GiB, with this report of its maintenance."""

    report: MaintenanceReport = dataclasses.field(default_factory=MaintenanceReport)
    in_use: int = 1 << 30

    def page(self, unit: int) -> str:
        text = LEADS.format(1) + (
            f"etcd_mvcc_db_total_size_in_bytes {1 << 30}\n"
            f"etcd_mvcc_db_total_size_in_use_in_bytes {self.in_use}\n"
        )
        config, seen = keeper_config.build(units=1), metrics.EtcdMetrics(text, 1)
        return metrics.render(config, keeper_config.status(), seen, NOW, maintenance=self.report)


@pytest.mark.parametrize(
    ("report", "in_use", "expected"),
    [
        (MaintenanceReport(recoveries=(NOW - 60,)), 1 << 30, {"EtcdDatabaseWasFull"}),
        (MaintenanceReport(recoveries=(NOW - 7200,)), 1 << 30, set[str]()),
        (MaintenanceReport(MaintenanceState.NO_DISK_SPACE), 1 << 28, {"EtcdDatabaseFragmented"}),
        (MaintenanceReport(MaintenanceState.OUTSIDE_WINDOW), 1 << 28, set[str]()),
    ],
    ids=["recovered", "recovered long ago", "cannot defragment", "awaits its window"],
)
def test_maintenance_state_fires_the_expected_alerts(tmp_path, report, in_use, expected):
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


@pytest.mark.parametrize(
    ("grows", "expected"),
    [
        (Grows(), set[str]()),
        (Grows(joins=0), {"EtcdMemberCountMismatch", "EtcdLearnerStays"}),
    ],
    ids=["in turn", "none"],
)
def test_learner_fires_alert_only_when_stuck(tmp_path, grows, expected):
    assert firing(tmp_path, grows, expected, 84) == ""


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
def test_unverified_archive_fires_alert(tmp_path, archives, expected):
    assert firing(tmp_path, archives, expected, 11 * 60 - 1) == ""


def test_deadline_fires_alert_over_30_days_ahead(tmp_path):
    assert firing(tmp_path, Scenario(1, deadline=31), {"EtcdExpiryNeedsAction"}, MINUTES - 1) == ""
