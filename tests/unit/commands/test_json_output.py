"""JSON output is a list of records. The facts about the whole list are results of their own."""

from __future__ import annotations

import json

import pytest

from backup.admin import restore_target
from backup.admin.operations import Operations
from backup.admin.restore_target import RecentChanges
from backup.catalog import manifest
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.pitr import archive
from backup.pitr.history import ArchivedChange
from backup.pitr.recovery_points import RecoveryPoints
from commands import etcd_admin
from commands.backups import history, list_backups
from commands.framework.result import CommandResult
from support import fake_host, memory_store


def backup(revision: int, taken_at: float) -> Manifest:
    name = manifest.new_id(taken_at, 1, revision)
    return Manifest(
        id=name, file=f"{name}.db", cluster_id=7, generation=1, token="t", revision=revision,
        raft_index=9, etcd_version="3.5.16", storage_version="", size=1000, sha256="ab" * 32,
        stored_size=1000, stored_sha256="ab" * 32, compression="", keys=3, members=("etcd-0",),
        taken_by="etcd/0", taken_at=taken_at, duration=1.0,
    )  # fmt: skip


def test_backup_list_has_windows_gaps_and_problems(monkeypatch, tmp_path):
    taken = (backup(50, 2000.0), backup(10, 1000.0))
    listing = Listing(taken, ("a problem",), (), {m.id: m.taken_at for m in taken})
    segment = archive.Segment(
        cluster_id=7, first=11, last=20, began=1000.0, ended=1100.0, digest="ab"
    )
    found = RecoveryPoints(listing, (segment,))
    monkeypatch.setattr(Operations, "recovery_points", lambda *_: found)
    host = fake_host.create(backups=Operations(memory_store.Store(), "here", None, tmp_path, None))
    answer = list_backups.list_backups(host, "")
    records = json.loads(answer.as_results("json")["backups"])
    assert [record["id"] for record in records] == [m.id for m in taken]
    assert records[0].keys() == records[1].keys()
    assert "(revision 10)" in answer.results["recoverable"]
    assert answer.results["recoverable"].endswith("(revision 50), 1 gap")
    assert answer.results["gaps"] and answer.results["problems"] == "a problem"
    assert answer.results["remote"] == "/store, not encrypted"
    assert "recoverable-copy" not in answer.results


@pytest.mark.parametrize(
    ("copied", "places", "ending"),
    [
        (False, ("both", "both"), "there are no recovery points"),
        (True, ("primary", "primary"), "(revision 10), no gap"),
        (True, ("copy", "primary"), "(revision 20), no gap"),
        (True, ("both", "both"), "(revision 30), no gap"),
    ],
)
def test_backup_list_has_the_second_remotes_range(monkeypatch, tmp_path, copied, places, ending):
    base = backup(10, 1000.0)
    listing = Listing((base,), copied=frozenset([base.id] if copied else []))
    segments = tuple(
        archive.Segment(7, first, first + 9, began, began + 50, "ab", place=archive.Place(place))
        for first, began, place in zip((11, 21), (1000.0, 1050.0), places, strict=True)
    )
    found = RecoveryPoints(listing, segments)
    monkeypatch.setattr(Operations, "recovery_points", lambda *_: found)
    host = fake_host.create(backups=Operations(memory_store.Store(), "here", None, tmp_path, None))
    results = list_backups.list_backups(host, "").results
    assert results["recoverable"].endswith("(revision 30), no gap")
    assert results["recoverable-copy"].endswith(ending)


@pytest.mark.parametrize(("count", "truncated"), [(2, True), (3, False), (4, False)])
def test_history_reports_whether_it_was_truncated(monkeypatch, count, truncated):
    changes = tuple(ArchivedChange(revision, 1000.0, False, b"key") for revision in (1, 2, 3))
    monkeypatch.setattr(
        restore_target,
        "history",
        lambda *given: RecentChanges(changes[-given[3] :]),
    )
    answer = history.history(fake_host.create(), "", "1d", count, "")
    assert [record["revision"] for record in answer.data] == ["1", "2", "3"][-count:]
    assert answer.results["truncated"] == str(truncated).lower()


def test_etcd_admin_prints_facts_about_a_list_on_standard_error(monkeypatch, capsys):
    result = CommandResult("table", [{"key": "a"}], {"truncated": "true", "gaps": ""})
    monkeypatch.setattr(etcd_admin, "_run_command", lambda _: result)
    assert etcd_admin.main(["-o", "json", "history", "/"]) == 0
    printed = capsys.readouterr()
    assert (json.loads(printed.out), printed.err) == ([{"key": "a"}], "truncated: true\n")
