"""The repair log, the keeper's reports and the metrics certificates must survive a refresh."""

from __future__ import annotations

import types

from msgspec import structs
from ops import testing

from hook.context import repair_log
from keeper import disk_watch, reporting
from keeper.maintenance import store as maintenance_store
from relations.peer import goal_state
from relations.peer.relation import Peers
from tls import scrapers
from unit.formats.stored_samples import (
    SAMPLES,
    assert_kept,
    load,
    rewrite,
    run_hook,
    samples,
)


@samples("repairs.json")
def test_stored_repair_log_is_read_back(path, monkeypatch):
    monkeypatch.setattr(repair_log.FILE, "path", path)
    assert_kept(load(path)["repairs"], [structs.asdict(each) for each in repair_log.read()])


@samples("repairs.json")
def test_published_repair_log_is_read_back(path, tmp_path, monkeypatch):
    """A unit without a log file gets the same records from the databag."""

    def merge(charm):
        return repair_log.update(types.SimpleNamespace(peers=Peers(charm), unit="etcd/0"))

    monkeypatch.setattr(goal_state, "goal_state", lambda: {"etcd/0": "active"})
    monkeypatch.setattr(maintenance_store.REPORT, "path", tmp_path / "missing")
    unit = load(path.with_name("databag-cluster-unit.json"))
    state = testing.State(relations=[testing.PeerRelation("cluster", local_unit_data=unit)])
    merged, _ = run_hook(state, merge)
    assert_kept(load(path)["repairs"], [structs.asdict(each) for each in merged])


@samples("keeper-tasks.json")
def test_stored_failing_tasks_are_read_back(path, monkeypatch):
    assert_kept(path.read_text(), rewrite(reporting.TASKS_FILE, path))
    monkeypatch.setattr(reporting.TASKS_FILE, "path", path)
    assert load(path)["failing"]["backups"] in reporting.task_problem()


@samples("slow-disk")
def test_stored_slow_disk_report_is_read_back(path, tmp_path):
    assert "37%" in disk_watch.status_note("etcd/0", tmp_path, path)


def test_stored_metrics_certificates_are_read_back():
    """The keeper's `scrapers.pem` is a copy of this bundle."""
    bundle = load(SAMPLES / "d2d8de25/databag-cluster-app.json")["metrics-certificates"]
    found = scrapers.read(bundle, (), 1_790_000_000.0)
    assert [each.name for each in found] == ["prom-a", "prom-b"]
    assert b"".join(found.values()).decode() == bundle
