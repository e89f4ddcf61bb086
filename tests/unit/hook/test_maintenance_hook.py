"""The hook's maintenance instructions for the keeper, and how it shows the keeper's report."""

from __future__ import annotations

import fnmatch
import pathlib
import re
import types

import pytest
import status_reasons
import yaml

from backup import keeper_files
from cluster.analysis import conflicts
from cluster.maintenance import messages
from cluster.maintenance.model import (
    Contents,
    Hold,
    MaintenanceReport,
    MaintenanceState,
    Options,
    Prefix,
)
from cluster.model.generation import Generation, Source
from cluster.model.mode import Stage, derive
from cluster.model.role_record import RoleRecord
from cluster.model.rotation_record import Rotation
from cluster.model.unit_record import RestartLock, Unit
from cluster.model.upgrade_record import Upgrade, UpgradePhase
from cluster.model.view import Alarm, Disk, Etcd, Member
from hook import advisories, maintenance
from hook.context.settings import Problem, Settings, SettingsError
from hook.context.unit import Observation
from hook.unit_status import UnitStatus
from keeper.maintenance import store
from machine import files
from support import fake_unit, strict_options
from support.any_record import replace
from support.unit_records import make_unit

DEGRADED = UnitStatus("degraded", "waiting", "NOSPACE")
HEALTHY = UnitStatus("healthy", "active", "Healthy")
KEYS = Contents((Prefix("/large/", 900 << 20), Prefix("/small/", 1 << 20)))
STOPPED = [
    MaintenanceReport(MaintenanceState.FULL, True, contents=KEYS),
    MaintenanceReport(MaintenanceState.FULL, True, contents=Contents(KEYS.prefixes, history=True)),
    *(
        report
        for state in MaintenanceState
        if messages.needs_operator(report := MaintenanceReport(state, True))
    ),
]
CONFIRMED = Generation(1, "t", Source.NEW, (), confirmed=True)
MEMBER = make_unit("etcd/0", token="t", released_lock=1)


QUOTA_REJECTED = (Problem(("quota-backend-bytes",), "rejected"),)


@pytest.fixture
def amend(tmp_path, monkeypatch):
    monkeypatch.setattr(store.REPORT, "path", tmp_path / "report")

    def run(
        report: MaintenanceReport,
        status: UnitStatus,
        alarms=("NOSPACE",),
        units=(),
        members=(),
        **options,
    ) -> UnitStatus:
        store.REPORT.write(report)
        seen = Etcd(members=members, alarms=tuple(Alarm(1, kind) for kind in alarms)), Disk()
        node = types.SimpleNamespace(
            unit="db/1", settings=Settings(**options), seen=seen and Observation(*seen)
        )
        node.peers = types.SimpleNamespace(units=lambda: units)
        return maintenance.amend_status(node, status)

    return run


@pytest.mark.parametrize("report", STOPPED, ids=lambda report: report.state.value)
def test_stopped_nospace_recovery_blocks_the_unit(amend, report):
    status = amend(report, DEGRADED, quota_bytes=1 << 30)
    assert (status.reason, status.status) == ("database-full", "blocked")
    raises_quota = f"`juju config db quota-backend-bytes={2 << 30}`" in status.message
    assert raises_quota == (
        report.state not in (MaintenanceState.NO_DISK_SPACE, MaintenanceState.STALLED)
    )
    listed = status_reasons.REASONS[status.reason].messages
    assert any(fnmatch.fnmatch(status.message, each.replace("…", "*")) for each in listed)


def test_status_names_only_large_prefixes(amend):
    assert re.findall(r"/\w+/", amend(STOPPED[0], DEGRADED).message) == ["/large/"]


def test_advice_never_exceeds_the_maximum_quota(amend):
    assert "quota" not in amend(STOPPED[0], DEGRADED, quota_bytes=64 << 30).message


def test_status_for_full_disk_gives_no_other_advice(amend):
    report, restarting = (
        MaintenanceReport(MaintenanceState.NO_DISK_SPACE, True),
        [make_unit("db/0", stale=True)],
    )
    status = amend(report, DEGRADED, units=restarting, problems=QUOTA_REJECTED)
    assert "free up 64 MiB" in status.message
    assert "quota" not in status.message and "rejected" not in status.message


def test_no_quota_advice_while_options_are_rejected(amend):
    message = amend(STOPPED[0], DEGRADED, problems=QUOTA_REJECTED).message
    assert message.endswith("; rejected")
    assert "quota" not in message


def test_no_quota_advice_while_a_member_is_dead(amend):
    """The members cannot restart with a higher quota while one of them is down."""
    dead, waiting = Member(1, "db-2", (), ()), [make_unit("db/0", stale=True)]
    message = amend(STOPPED[0], DEGRADED, units=waiting, members=(dead,)).message
    assert "db-2" in message
    assert "quota" not in message


def test_status_suggests_defrag_on_unit_of_stuck_member(amend):
    """Only that unit checks the member's free disk space."""
    status = amend(MaintenanceReport(MaintenanceState.STALLED, True, awaited="db-2"), DEGRADED)
    assert "`juju run db/2 defrag --wait=1h`" in status.message


def test_stale_report_is_ignored(amend):
    assert amend(STOPPED[0], DEGRADED, alarms=()) == DEGRADED
    assert amend(MaintenanceReport(MaintenanceState.COMPACTING, True), DEGRADED) == DEGRADED


def test_unit_is_not_blocked_during_rolling_restart(amend):
    """Otherwise the status would ask for twice the quota that is being applied."""
    assert amend(STOPPED[0], DEGRADED, units=[make_unit("db/0", stale=True)]) == DEGRADED


def test_skipped_defrag_leaves_the_unit_active(amend):
    assert (
        amend(
            MaintenanceReport(MaintenanceState.NO_DISK_SPACE, in_use=36 << 20), HEALTHY, alarms=()
        )
        == HEALTHY
    )
    assert "100 MiB" in HEALTHY.render("db/1", advisories.check_machine("db/1"))
    assert amend(MaintenanceReport(MaintenanceState.OUTSIDE_WINDOW), HEALTHY, alarms=()) == HEALTHY


@pytest.mark.parametrize(
    ("changes", "hold"),
    [
        ({}, Hold.NONE),
        ({"proposal": CONFIRMED}, Hold.RESTORE),
        ({"generation": replace(CONFIRMED, confirmed=False)}, Hold.RESTORE),
        ({"lock": RestartLock("etcd/0", 2)}, Hold.RESTART),
        ({"lock": RestartLock("etcd/9", 2)}, Hold.NONE),
        (
            {"upgrade": Upgrade(1, "a", "b", UpgradePhase.ROLLING, paused=True, generation=1)},
            Hold.UPGRADE,
        ),
        ({"upgrade": Upgrade(1, "a", "b", UpgradePhase.FINISHED)}, Hold.NONE),
        ({"rotations": [Rotation("peer", "a", "b")]}, Hold.ROTATION),
        ({"units": [MEMBER, Unit("etcd/1")]}, Hold.MEMBERSHIP),
        ({"units": [replace(MEMBER, alive=False)]}, Hold.MEMBERSHIP),
    ],
)
def test_cluster_operations_pause_maintenance(changes, hold):
    records = {"generation": CONFIRMED, "proposal": None, "upgrade": None, "units": [MEMBER]}
    records |= {"lock": RestartLock("etcd/0", 1), **changes}
    mode = derive(RoleRecord(), **records, reported=(), wanted=Stage.NO_CLUSTER, paused=False)
    assert conflicts.current_hold(mode) is hold


def test_stored_files_stay_readable(tmp_path):
    path = tmp_path / "file"
    path.write_text(
        '{"state": "full", "full": true, "recoveries": [1.5], '
        '"contents": {"prefixes": [{"name": "/a/", "size": 2}], "history": false}}'
    )
    contents = Contents((Prefix("/a/", 2),))
    assert store.REPORT.at(path).read() == MaintenanceReport(
        MaintenanceState.FULL, True, contents=contents, recoveries=(1.5,)
    )
    path.write_text('{"cluster_id": 7, "clock": 9.0, "samples": [{"at": 1.0, "revision": 4}]}')
    assert store.TIMELINE.at(path).read().revision_before(8) == 4


@pytest.mark.parametrize("text", ["", "{}", '{"mode": {}, "maintenance": {"keep_seconds": "x"}}'])
def test_invalid_instructions_stop_maintenance(tmp_path, text):
    """Defaults would discard the history that the operator has chosen to keep."""
    (tmp_path / "file").write_text(text)
    options = keeper_files.INPUTS.at(tmp_path / "file").read().maintenance
    assert not (options.auto_defrag or options.recover_nospace)


def parse_options(changes: dict[str, object]) -> Options:
    declared = yaml.safe_load((pathlib.Path(__file__).parents[3] / "config.yaml").read_text())
    defaults = {key: o["default"] for key, o in declared["options"].items() if "default" in o}
    return strict_options.parse(defaults | changes).maintenance


@pytest.mark.parametrize(
    ("mode", "retention", "options"),
    [
        ("periodic", "2", Options(keep_seconds=7200.0)),
        ("periodic", "7d", Options(keep_seconds=7 * 86400.0)),
        ("Revision", " 1000 ", Options(keep_revisions=1000)),
        ("revision", "off", Options()),
    ],
)
def test_retention_reaches_the_keeper(mode, retention, options):
    changes = {"auto-compaction-mode": mode, "auto-compaction-retention": retention}
    assert parse_options(changes) == options


def test_invalid_window_option_is_rejected():
    with pytest.raises(SettingsError, match="auto-defrag-window"):
        parse_options({"auto-defrag-window": "at night"})


@pytest.mark.parametrize(
    ("copies", "free", "noted"), [(2, 9, True), (1, 9, False), (2, 1e9, False)]
)
def test_retained_data_is_noted_when_it_crowds_the_disk(
    tmp_path, monkeypatch, copies, free, noted
):
    node = fake_unit.create(tmp_path)
    for number in range(copies):
        (folder := node.root.kept_dir / str(number)).mkdir(parents=True)
        (folder / "db").write_bytes(b"x" * 10_000)
    monkeypatch.setattr(files, "free_bytes", lambda _: free)
    found = advisories.check_healthy_unit(node)
    assert [each.message.endswith("/kept/0`") for each in found] == [True] * noted
