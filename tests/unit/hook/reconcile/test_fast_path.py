"""Tests for ending `update-status` early when nothing has changed."""

from __future__ import annotations

import json
import math
import pathlib
import time
import types

import charm_context
import pytest
from ops import testing

import errors
from backup import archiver_status, keeper_files, keeper_status
from cluster.maintenance.model import MaintenanceReport
from cluster.model.advisory import Advisory, Topic
from cluster.model.mode import Mode
from cluster.model.view import Alarm, Etcd, Member, Service
from etcd.datadir.root import DataRoot
from etcd.release import install, staging
from hook.context.unit import Observation
from hook.reconcile import fast_path, observe
from hook.unit_status import UnitStatus
from keeper import reporting
from keeper.maintenance import store as maintenance_store
from machine import apt, juju_exec
from relations.peer import network
from support import keeper_config, state_files
from support.any_record import replace
from tls import certificate, pem_files

MEMBERS = tuple(
    Member(number, f"etcd-{number}", (f"https://198.18.0.{number}:2380",), healthy=True)
    for number in range(3)
)
ETCD = Etcd(Service.RUNNING, MEMBERS, cluster_id=7, leader=1, local_id=0)
MESSAGE = "Healthy with 3 known peers"


class Unit:
    """An idle unit. Observing it returns or raises the value of `etcd`."""

    def __init__(self, folder: pathlib.Path) -> None:
        self.etcd: Etcd | Exception = ETCD
        self.certificates: list[certificate.Facts] = []
        root = DataRoot(folder / "root", owner=None)
        root.ensure()
        self.node = types.SimpleNamespace(
            unit="etcd/0",
            root=root,
            local_url="https://127.0.0.1:2379",
            move_to=None,
            unmounted_storage=None,
            seen=Observation(ETCD, root.inspect_disk()),
            unit_endpoints=lambda: ("https://127.0.0.1:2379", "https://198.18.0.1:2379"),
            certificate_facts=lambda: [("server", each) for each in self.certificates],
            current_admin_tls=lambda: pem_files.TLSFiles(
                *(folder / name for name in ("ca", "cert", "key"))
            ),
        )

    def look(self, place: observe.Connection) -> Etcd:
        assert tuple(place.endpoints()) == self.node.unit_endpoints()
        if isinstance(self.etcd, Exception):
            raise self.etcd
        return self.etcd


@pytest.fixture
def unit(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Unit:
    made = Unit(tmp_path)
    monkeypatch.setattr(fast_path.FILE, "path", tmp_path / "run" / "idle.json")
    monkeypatch.setattr(observe, "observe_etcd", made.look)
    monkeypatch.setattr(staging, "PACKAGED", tmp_path)
    keeper_files.update(
        keeper_files.INPUTS,
        mode=Mode(),
    )
    keeper_files.update(keeper_files.SECRETS)
    fast_path.record_idle_state(made.node, MESSAGE)
    return made


def test_unit_keeps_its_status_if_nothing_changed(unit):
    assert fast_path.status_if_unchanged() == MESSAGE


def test_writes_do_not_count_as_change(unit):
    moved = tuple(replace(member, raft_index=1000) for member in MEMBERS)
    unit.etcd = replace(ETCD, members=moved)
    assert fast_path.status_if_unchanged() == MESSAGE


@pytest.mark.parametrize(
    "change",
    [
        {"members": MEMBERS[:2]},
        {"members": (*MEMBERS[:2], replace(MEMBERS[2], healthy=False))},
        {"members": (*MEMBERS[:2], replace(MEMBERS[2], corrupt=True))},
        {"members": None},
        {"leader": 2},
        {"leader": None},
        {"cluster_id": 8},
        {"stale": True},
        {"alarms": (Alarm(1, "NOSPACE"),)},
        {"service": Service.FAILED},
    ],
    ids=str,
)
def test_cluster_change_needs_reconcile(unit, change):
    unit.etcd = replace(ETCD, **change)
    assert fast_path.status_if_unchanged() == ""


def test_unreachable_etcd_needs_reconcile(unit):
    unit.etcd = errors.UnreachableError("nobody answers")
    assert fast_path.status_if_unchanged() == ""


def test_new_data_needs_reconcile(unit):
    kept = unit.node.root.prepared_dir / "token"
    kept.mkdir()
    (kept / "stamp.json").touch()
    assert fast_path.status_if_unchanged() == ""


def test_late_mount_of_storage_needs_reconcile(unit, monkeypatch, tmp_path):
    unit.node.unmounted_storage = tmp_path / "storage"
    fast_path.record_idle_state(unit.node, MESSAGE)
    assert fast_path.status_if_unchanged() == MESSAGE
    monkeypatch.setattr(fast_path.files, "is_mount", unit.node.unmounted_storage.__eq__)
    assert fast_path.status_if_unchanged() == ""


def test_new_source_address_needs_reconcile(unit, monkeypatch):
    """The members stay healthy, but the other one rejects this member's certificate."""
    monkeypatch.setattr(network, "source_address", lambda _: "198.51.100.7")
    assert fast_path.status_if_unchanged() == ""


def test_new_package_needs_reconcile(unit, monkeypatch):
    monkeypatch.setattr(apt, "dpkg_in_progress", lambda: False)
    (staging.PACKAGED / "etcd").touch()
    assert fast_path.status_if_unchanged() == ""


def test_lagging_archive_needs_reconcile(unit, monkeypatch, tmp_path):
    """Otherwise the status would stay active for up to an hour."""
    now = time.time()
    behind = archiver_status.ArchiverStatus(at=now, interval=10.0, waiting_since=now - 900)
    state_files.store(monkeypatch, tmp_path, archiver_status.FILE, behind)
    assert fast_path.status_if_unchanged() == ""


@pytest.mark.parametrize("seconds", [fast_path.MAX_AGE + 1, -1])
def test_expired_idle_record_needs_reconcile(unit, monkeypatch, seconds):
    then = time.time() + seconds
    monkeypatch.setattr(time, "time", lambda: then)
    assert fast_path.status_if_unchanged() == ""


@pytest.mark.parametrize(
    ("began", "ends", "later", "said"),
    [
        (-1000, 2000, 900, MESSAGE),
        (-1000, 2000, 1100, ""),
        (-8000, 2000, 900, MESSAGE),  # already due, so renewal was requested
        (-8000, 2000, 1100, ""),  # still not renewed, so the fallback is due
    ],
)
def test_due_certificate_needs_reconcile(unit, monkeypatch, began, ends, later, said):
    now = time.time()
    unit.certificates = [
        certificate.Facts("", "", (), now + began, now + ends, "", "", "", (), "", 0, math.inf)
    ]
    fast_path.record_idle_state(unit.node, MESSAGE)
    monkeypatch.setattr(time, "time", lambda: now + later)
    assert fast_path.status_if_unchanged() == said


@pytest.mark.parametrize("text", ["", "{", "[]", "{}", '{"place": {"root": 1}}', "7"])
def test_malformed_idle_record_needs_reconcile(unit, text):
    fast_path.FILE.path.write_text(text)
    assert fast_path.status_if_unchanged() == ""


def test_failing_backups_need_reconcile(unit, monkeypatch, tmp_path):
    status = keeper_config.status(role="worker", interval=30, error="no room", failures=3)
    state_files.store(monkeypatch, tmp_path, keeper_status.FILE, status)
    assert fast_path.status_if_unchanged() == ""


def test_keeper_request_needs_one_reconcile(unit, monkeypatch, tmp_path):
    state_files.redirect(monkeypatch, tmp_path, reporting.REQUESTED, juju_exec.WAKE)
    trigger = reporting.HookTrigger()
    trigger.request()
    trigger.deliver()
    assert fast_path.status_if_unchanged() == ""
    fast_path.invalidate()
    fast_path.record_idle_state(unit.node, MESSAGE)
    assert fast_path.status_if_unchanged() == MESSAGE


def test_idle_status_shows_current_and_saved_advisories(unit, monkeypatch, tmp_path):
    def run_hook():
        context = charm_context.context()
        return context.run(context.on.update_status(), testing.State()).unit_status.message

    saved = (Advisory(Topic.NO_EFFECT, "a slip"),)
    UnitStatus("healthy", "active", MESSAGE, saved).save()
    status = keeper_config.status(local_error="no room", local_stuck=True)
    state_files.store(monkeypatch, tmp_path, keeper_status.FILE, status)
    assert run_hook().endswith("no room; for 1 more, run `juju run etcd/0 health`")
    keeper_status.FILE.remove()
    assert run_hook() == f"{MESSAGE}; a slip"


def test_pending_data_move_is_not_idle(unit):
    fast_path.invalidate()
    unit.node.move_to = pathlib.Path("/data")
    fast_path.record_idle_state(unit.node, MESSAGE)
    assert not fast_path.FILE.exists()


def test_idle_update_status_ends_early(unit, monkeypatch):
    monkeypatch.setattr(install, "install_problem", lambda: "is not asked for")
    context = charm_context.context()
    after = context.run(context.on.update_status(), testing.State())
    assert after.unit_status == testing.ActiveStatus(MESSAGE)
    assert json.loads(fast_path.FILE.path.read_text())["message"] == MESSAGE


def test_failing_keeper_task_needs_reconcile(unit, monkeypatch, tmp_path):
    monkeypatch.setattr(reporting.TASKS_FILE, "path", tmp_path / "tasks.json")
    reporting.TASKS_FILE.path.write_text(json.dumps({"failing": {"fencing": "it is broken"}}))
    assert fast_path.status_if_unchanged() == ""


def test_other_event_invalidates_idle_record(unit, monkeypatch):
    monkeypatch.setattr(install, "install_problem", lambda: "")
    context = charm_context.context()
    context.run(context.on.config_changed(), testing.State())
    assert not fast_path.FILE.exists()


@pytest.mark.parametrize("unarchived", [False, True])
def test_nospace_repair_needs_reconcile(unit, monkeypatch, tmp_path, unarchived):
    """The alarm can come and go between two hooks, and the repair must still be recorded."""
    at = time.time() + 1
    report = (
        MaintenanceReport(unarchived_at=at) if unarchived else MaintenanceReport(recoveries=(at,))
    )
    state_files.store(monkeypatch, tmp_path, maintenance_store.REPORT, report)
    assert fast_path.status_if_unchanged() == ""


@pytest.mark.parametrize(("deleted", "status"), [(6, ""), (7, MESSAGE)])
def test_deleted_relation_needs_full_reconcile(unit, monkeypatch, deleted, status):
    monkeypatch.setattr(fast_path.liveness, "is_gone", lambda *asked: asked == (deleted, "etcd/0"))
    fast_path.record_idle_state(unit.node, MESSAGE, (5, 6))
    assert fast_path.status_if_unchanged() == status


def test_removed_tool_needs_reconcile(unit, monkeypatch):
    monkeypatch.setattr(install, "lacks_tools", lambda: True)
    assert fast_path.status_if_unchanged() == ""
