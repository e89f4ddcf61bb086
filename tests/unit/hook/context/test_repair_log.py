"""The log of automatic repairs reaches every unit, stays bounded, and survives faults."""

from __future__ import annotations

import json
import time

import pytest

from backup import archiver_status
from cluster.maintenance.model import MaintenanceReport
from cluster.model import repair
from cluster.model.repair import Repair
from cluster.model.unit_record import Unit
from commands.diagnostics import report_sections
from commands.members import health
from hook.context import repair_log
from keeper.maintenance import store
from support import fake_host, fake_unit
from unit.commands.fake_etcd import Etcd, Situation

REPLACED = Repair(1_700_000_000, "data", "replaced the data of etcd/1", "it differs")
STORED = (
    '{"repairs": [{"at": 1700000000, "cause": "it differs", "kind": "data", '
    '"summary": "replaced the data of etcd/1"}]}'
)


@pytest.fixture
def node(tmp_path, monkeypatch: pytest.MonkeyPatch) -> fake_unit.Unit:
    monkeypatch.setattr(store.REPORT, "path", tmp_path / "maintenance.json")
    peers = fake_unit.Peers(published=Unit("etcd/0"), others=(Unit("etcd/1"),))
    return fake_unit.create(tmp_path, peers)


def test_nothing_is_published_without_repairs(node):
    assert repair_log.update(node) == ()
    assert node.peers.unit_extras == {}


def test_repair_record_remains_after_its_unit_is_removed(node):
    node.peers.unit_extras["etcd/1"] = {"repairs": STORED}
    repair_log.update(node)
    node.peers.others = ()
    assert repair_log.update(node) == (REPLACED,)
    assert node.peers.extras("etcd/0") == {"repairs": STORED}


def test_record_survives_discarded_databag(node):
    repair_log.update(node, REPLACED)
    node.peers.unit_extras.clear()
    repair_log.update(node)
    assert node.peers.extras("etcd/0") == {"repairs": STORED}


def test_record_survives_unwritable_disk(node, tmp_path, monkeypatch):
    (tmp_path / "file").touch()
    monkeypatch.setattr(repair_log.FILE, "path", tmp_path / "file" / "repairs.json")
    repair_log.update(node, REPLACED)
    assert repair_log.update(node) == (REPLACED,)


def test_frequent_repairs_do_not_push_rare_ones_out_of_the_log(node):
    restarts = [Repair(REPLACED.at + n, "restart", "restarted", "x" * 9999) for n in range(1, 50)]
    repair_log.update(node, REPLACED, *restarts)
    *newest, oldest = repair_log.update(node)
    assert oldest == REPLACED
    assert [r.at for r in newest] == [r.at for r in restarts[::-1][: repair.KEPT_PER_KIND]]
    assert len(repair_log.FILE.path.read_text()) < 3000


@pytest.mark.parametrize(
    "text", ["[", json.dumps({"repairs": [{"at": 1 << 60, "kind": "data", "summary": ""}]})]
)
def test_malformed_peer_log_is_ignored(node, text: str):
    node.peers.unit_extras["etcd/1"] = {"repairs": text}
    assert repair_log.update(node, REPLACED) == (REPLACED,)


def test_nospace_repair_is_recorded_once(node):
    store.REPORT.write(MaintenanceReport(recoveries=(1234.5,)))
    repair_log.update(node)
    assert [(r.at, r.kind) for r in repair_log.update(node)] == [(1234, "nospace")]


@pytest.mark.parametrize(
    ("runs_archiver", "gap_at", "kinds"),
    [(True, 0, []), (True, 1000, []), (True, 1300, ["history"]), (False, 0, ["history"])],
)
def test_discarded_history_is_recorded_unless_the_archiver_has_it(
    node, tmp_path, monkeypatch, runs_archiver, gap_at, kinds
):
    monkeypatch.setattr(archiver_status.FILE, "path", tmp_path / "archive.json")
    status = archiver_status.ArchiverStatus(at=time.time() * runs_archiver, gap_at=gap_at)
    archiver_status.FILE.write(status)
    store.REPORT.write(MaintenanceReport(unarchived_at=1234.5))
    assert [each.kind for each in repair_log.update(node)] == kinds


def test_report_lists_repairs(node):
    repair_log.update(node, REPLACED)
    text = report_sections.for_unit("etcd/0", 60)["status/repairs.txt"]()
    assert text == "2023-11-14 22:13 UTC replaced the data of etcd/1: it differs"


def test_health_lists_repairs(node):
    repair_log.update(node, REPLACED, Repair(REPLACED.at + 60, "restart", "restarted etcd"))
    found = health.health(fake_host.create(Etcd(Situation())))
    assert found.ok
    repairs = found.results["repairs"].splitlines()
    assert len(repairs) == 2
    assert "2023-11-14 22:13 UTC replaced the data of etcd/1: it differs" in repairs
