"""Tests for the choice of the unit status and its reason key."""

from __future__ import annotations

import fnmatch

import pytest
import status_reasons

import errors
from backup import keeper_files
from cluster import plan
from cluster.plan import Plan
from hook import unit_status
from hook.backups.manager import BackupProblem
from hook.certificates.manager import CertificateStatus
from hook.lifecycle.machine_owner import ForeignEtcdError
from hook.unit_status import UnitStatus

WELL = Plan((), plan.State.HEALTHY, "Healthy")
LOST = Plan((), plan.State.QUORUM_LOST, "no quorum")
TRUST = CertificateStatus(True)
LATE = CertificateStatus(True, "waiting for another certificate")
NONE = CertificateStatus(False, "no certificate yet")
WRONG = CertificateStatus(True, "the certificate is another's", blocked=True)
FAILS = BackupProblem("Backups fail")
AWAITED = BackupProblem("waiting for the bucket", waiting=True)
OPTIONS = BackupProblem("etcd cannot start with it", reason="configuration")


@pytest.mark.parametrize(
    ("plan", "trust", "problem", "reason", "status", "sentence"),
    [
        (WELL, TRUST, None, "healthy", "active", "Healthy"),
        (WELL, LATE, None, "healthy", "active", "Healthy"),
        (LOST, NONE, FAILS, "certificates", "waiting", "no certificate yet"),
        (WELL, WRONG, FAILS, "certificates", "blocked", "the certificate is another's"),
        (LOST, TRUST, FAILS, "quorum-lost", "blocked", "no quorum"),
        (WELL, LATE, FAILS, "backups", "blocked", "Backups fail"),
        (WELL, TRUST, AWAITED, "backups", "waiting", "waiting for the bucket"),
        (WELL, TRUST, OPTIONS, "configuration", "blocked", "etcd cannot start with it"),
    ],
)
def test_most_serious_problem_wins(plan, trust, problem, reason, status, sentence):
    assert unit_status.choose_status(
        plan, trust, [problem] if problem else [], "etcd/0"
    ) == UnitStatus(reason, status, sentence)
    assert reason in status_reasons.REASONS


def test_status_has_the_first_problem_and_counts_the_others():
    found = unit_status.choose_status(WELL, TRUST, [AWAITED, OPTIONS, FAILS], "etcd/0")
    assert found.status == "blocked"
    assert found.message == "waiting for the bucket; for 2 more, run `juju run etcd/0 health`"


def test_problem_that_delays_the_bootstrap_is_shown_before_the_cluster_serves():
    role = BackupProblem("Invalid take-over", reason="configuration", delays_start=True)
    assert unit_status.choose_status(LOST, TRUST, [role], "etcd/0").message == role.message


def test_reason_key_is_saved_unless_machine_has_foreign_etcd():
    unit_status.choose_status(LOST, TRUST, [], "etcd/0").save()
    assert keeper_files.REASON.read() == "quorum-lost"
    unit_status.from_error(ForeignEtcdError("another's")).save()
    UnitStatus("", "maintenance", "removed").save()
    assert keeper_files.REASON.read() == "quorum-lost"
    unit_status.from_error(errors.ToolError("no room")).save()
    assert keeper_files.REASON.read() == "machine-tool"


@pytest.mark.parametrize(
    "error",
    [
        errors.UnreadableError("/var/lib/etcd-charm/etcd-0.json cannot be read now: I/O error"),
        errors.DataError("This unit's storage is not mounted at /mnt. Nothing was changed"),
    ],
)
def test_disk_errors_match_documented_status(error):
    """A reader of the status reference picks the most specific pattern that matches."""
    found = unit_status.from_error(error)
    rows = [
        (key, each) for key, reason in status_reasons.REASONS.items() for each in reason.messages
    ]
    fit = [row for row in rows if fnmatch.fnmatch(found.message, row[1].replace("…", "*"))]
    closest = max(fit, key=lambda row: len(row[1]))
    assert closest[0] == found.reason and closest[1] != "…"
