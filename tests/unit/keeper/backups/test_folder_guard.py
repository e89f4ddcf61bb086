"""The scheduler when its folder has lost the backups, or the cluster is behind them."""

from __future__ import annotations

import contextlib
import math
import os
import types

import pytest

from backup import archiver_status, keeper_files, worker
from backup.archiver_status import ArchiverStatus
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.continuity import reverted
from backup.continuity.missing import FolderMemory
from backup.pitr.archive import Segment
from backup.pitr.recovery_points import RebuildPlan
from backup.remote import error_map
from backup.remote.settings import RemoteSettings
from backup.standby.survey import PrimarySurvey
from keeper.backups.replicator import Replicator
from support import memory_store
from support.any_record import replace
from support.scheduled_unit import INTERVAL, KEYS, Owner, build_copy_job


@pytest.fixture
def unit(tmp_path, monkeypatch) -> Owner:
    made = Owner(tmp_path, monkeypatch)
    made.configure()
    for revision in (100, 200):
        made.reach(revision)
    assert made.revisions() == [200, 100]
    return made


def assert_claims_no_protection(unit: Owner, cause: str) -> None:
    status = unit.keeper.status
    assert status.folder.mismatch == cause and "`juju " in status.problem_message(unit.now)
    assert (
        archiver_status.seconds_at_risk(status, ArchiverStatus(at=unit.now), unit.now) == math.inf
    )
    assert not status.backups.covered_at(unit.now) and not status.verification.verified_at


@pytest.mark.parametrize("restart", [True, False])
def test_empty_folder_gets_no_backup_until_the_old_ones_return(unit, restart):
    share = dict(unit.store.objects)
    unit.store.objects.clear()
    if restart:
        unit.start()
    assert unit.reach(300).scheduler.role == "candidate" and unit.revisions() == []
    assert_claims_no_protection(unit, "missing")
    unit.store.objects.update(share)
    assert not unit.reach(300).folder.mismatch and unit.revisions() == [300, 200]


def test_backup_that_lands_under_the_mount_point_hides_nothing(unit):
    unit.store.objects.clear()
    unit.take()
    assert unit.reach(300).folder.mismatch == "missing"


def test_stale_folder_is_not_pruned(unit):
    stale = dict(unit.store.objects)
    for revision in (300, 400):
        unit.reach(revision)
    unit.store.objects.clear()
    unit.store.objects.update(stale)
    assert unit.reach(500).folder.mismatch == "missing" and unit.revisions() == [200, 100]


def test_pruning_by_another_unit_is_no_loss(unit):
    old, unit.etcd.written, unit.etcd.held = unit.backups, 300, False
    unit.take()
    for each in old:
        memory_store.folder(unit.store).delete(each)
    assert not unit.reach(300).folder.mismatch


def test_folder_keeps_its_identity_with_new_credentials(tmp_path):
    def name(endpoint: str, key: str) -> str:
        config = f"[s]\ntype = s3\nendpoint = {endpoint}\nsecret_access_key = {key}\n"
        return FolderMemory(tmp_path, RemoteSettings(config=config, path="s:bucket"), "here").name

    assert name("one", "old") == name("one", "new") != name("two", "old")


def test_reverted_cluster_stays_blocked_after_passing_its_backups(unit):
    unit.reach(50)
    assert_claims_no_protection(unit, "reverted")
    unit.start()
    assert unit.reach(900).folder.mismatch == "reverted" and unit.revisions() == [200, 100]
    listing = memory_store.folder(unit.store).read()
    assert listing.heartbeat.at >= unit.now - 2 * INTERVAL and not listing.problems


def test_revert_is_remembered_while_the_remote_rejects_the_record(unit, monkeypatch):
    def reject(*_):
        raise error_map.RemoteError(error_map.Kind.SERVER, "try later")

    with monkeypatch.context() as patch:
        patch.setattr(Catalog, "mark_reverted", reject)
        unit.reach(50)
    unit.reconfigure(remote="new credentials")
    assert unit.reach(900).folder.mismatch == "reverted"
    assert memory_store.folder(unit.store).read().reverted == {7}


def test_new_folder_ends_the_reverted_state(unit):
    unit.reach(50)
    unit.configure(folder="new")
    assert not unit.advance(1).folder.mismatch


@pytest.mark.parametrize(("keys", "cause"), [(KEYS, "reverted"), (Keys(), "")])
def test_resumed_machine_is_compared_with_the_signed_archive(unit, monkeypatch, keys, cause):
    monkeypatch.setattr(unit.member, "start_archiver", lambda *_: None)
    unit.configure(archive_interval=10.0)
    unit.reach(200)
    later = Segment(7, 201, 260, unit.now, unit.now, "0" * 32).signed(keys, unit.now)
    unit.store.put_bytes(f"here/archive/{later.name}", b"")
    unit.jumped += 600
    assert unit.reach(230).folder.mismatch == cause


def test_archive_that_cannot_be_listed_does_not_stop_the_backups(unit, monkeypatch):
    def time_out(*_):
        raise error_map.RemoteError(error_map.Kind.TIMEOUT, "the listing took too long")

    monkeypatch.setattr(unit.member, "start_archiver", lambda *_: None)
    monkeypatch.setattr(memory_store.Store, "scan", time_out)
    unit.configure(archive_interval=10.0)
    unit.start()
    status = unit.reach(300)
    assert status.backups.newest_revision == 300 and status.pruning.overdue, (
        "nothing is known to be unneeded"
    )


def test_unsigned_backup_does_not_stop_the_backups(unit):
    memory_store.add(unit.store, 0, 900)
    assert not unit.reach(300).folder.mismatch


def test_revert_to_before_a_restore_is_found(unit):
    memory_store.add(unit.store, 0, 10**9, KEYS, cluster_id=8, generation=2)
    assert unit.reach(300).folder.mismatch == "reverted"


@pytest.mark.parametrize(("other", "behind"), [(200, False), (150, True)])
def test_one_member_that_lost_writes_is_no_revert(monkeypatch, other, behind):
    class Member(contextlib.nullcontext):
        def revision(self) -> int:
            return other

    monkeypatch.setattr(reverted, "Client", lambda *_: Member())
    own, cluster = (
        types.SimpleNamespace(revision=lambda: 150),
        worker.Cluster(("a", "b"), "a", None),
    )
    assert reverted.is_reverted(own, cluster, [reverted.Tip(200)]) is behind


def test_standby_reports_both_causes(unit):
    point, catalog = (
        RebuildPlan(unit.backups[0].revision, unit.backups[0]),
        memory_store.folder(unit.store, KEYS),
    )
    assert not PrimarySurvey(catalog.read()).shortfall(point)
    unit.reach(50)
    assert "went back in time" in PrimarySurvey(catalog.read()).shortfall(point)
    unit.store.objects.clear()
    assert "missing" in PrimarySurvey(catalog.read()).shortfall(point)


def test_secondary_remote_records_a_revert_and_notices_an_unmount(unit, monkeypatch, tmp_path):
    copy, replicator = memory_store.Store(), Replicator(tmp_path / "other" / "copies")
    copy.objects.update(unit.store.objects)
    monkeypatch.setattr(keeper_files.Storage, "copy_root", lambda _: copy)
    unit.reach(50)
    job = build_copy_job(unit.config, unit.store, elected=False)
    replicator._sync(job)
    assert memory_store.folder(copy).read().reverted == {7}
    copy.objects.clear()
    with pytest.raises(error_map.RemoteError, match="start-over"):
        replicator._sync(replace(job, elected=True))
    assert not copy.objects


def test_foreign_data_root_triggers_one_hook(unit, monkeypatch):
    other_user = os.geteuid() + 1
    monkeypatch.setattr(os, "geteuid", lambda: other_user)
    unit.reach(200)
    assert len(unit.hooks) == 1
