"""Whenever a keeper may not write, all its work stops; and it stores what it finds out."""

from __future__ import annotations

import time
import types

import pytest

from backup import archiver_status, create, keeper_files, verify, worker
from backup.catalog import pins
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.pitr.pruning import Pruning
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from backup.verify import InconclusiveError, Verification, VerificationError
from cluster.model.mode import Mode, Operation
from cluster.model.unit_record import Fault
from etcd.changelog import auth
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from etcd.faults import fault_reports
from keeper import host
from keeper.backups import copy_policy, verifier
from keeper.backups.copy_policy import Rounds
from support import keeper_config, memory_store
from support.any_record import replace
from support.scheduled_unit import INTERVAL, KEYS, build_copy_job
from support.stored_segments import Line
from unit.keeper.backups.archiving_unit import Archiving
from unit.keeper.backups.replicated_remotes import Copied


@pytest.fixture
def unit(tmp_path, monkeypatch):
    made = Archiving(tmp_path, monkeypatch)
    made.reach(100)
    assert made.archivers == 1 and made.revisions() == [100] and made.jobs[-1].elected
    yield made
    made.keeper._verifier.close()


@pytest.mark.parametrize("has_owner_file", [True, False])
def test_denied_keeper_stops_all_work(unit, has_owner_file):
    status = archiver_status.FILE.beside(unit.folder / "status")
    status.write(archiver_status.ArchiverStatus(at=unit.now))
    unit.lose_folder()
    if not has_owner_file:
        unit.store.delete("here/snapshots/owner.json")
    before = dict(unit.store.objects)
    unit.now += INTERVAL
    assert unit.advance(1).folder.write_denial
    unit.uploads = 0
    unit.reach(200)
    assert unit.store.objects == before and not status.exists()
    assert (unit.archivers, unit.uploads, unit.jobs[-1].elected) == (0, 0, False)


@pytest.mark.parametrize("cause", ["diverged", "closed", "off"])
def test_member_that_must_not_be_backed_up_is_not_archived_either(unit, cause):
    if cause == "diverged":
        fault_reports.DATA.write(fault_reports.FaultReport(Fault.DIVERGED))
    unit.closed = cause == "closed"
    unit.reconfigure(interval=0.0 if cause == "off" else INTERVAL)
    unit.reach(200)
    assert unit.archivers == 0 and unit.revisions() == [100]


def test_unit_that_loses_the_election_only_uploads_its_leftovers(unit):
    unit.etcd.held, unit.uploads = False, 0
    unit.reach(200)
    assert unit.uploads and not unit.archivers and not unit.jobs[-1].elected


def test_cluster_that_went_back_between_two_listings_is_not_backed_up(unit):
    memory_store.add(unit.store, 0, 300, KEYS)
    assert unit.reach(200).folder.write_denial
    assert unit.revisions() == [300, 100] and not unit.archivers


def test_changed_users_are_backed_up_without_a_write(unit, monkeypatch):
    monkeypatch.setattr(auth, "differs", lambda *_: True)
    unit.advance(2 * INTERVAL)
    assert unit.revisions() == [100, 100]


def test_new_folder_gets_the_next_backup(unit):
    taken_for = []
    unit.member.back_up = lambda config, *_: taken_for.append(config.storage.folder) or unit.take()
    unit.reconfigure(folder="there")
    unit.advance(1)
    assert taken_for == ["there"] and "there/snapshots/owner.json" in unit.store.objects


def test_base_of_the_archive_outlasts_retention_on_both_remotes(unit):
    (base,) = unit.backups
    line = Line(unit.store, KEYS, 100)
    line.until = unit.now
    line.add(500)
    unit.reconfigure(retention="last=1", archive_retention=86400.0)
    unit.keeper._archive._pruner.forget_listing()
    for revision in (200, 300, 400):
        unit.reach(revision)
    assert unit.revisions() == [400, 100] and base.id in unit.jobs[-1].needed


def test_backup_and_its_base_stay_while_they_are_verified(unit):
    unit.reconfigure(retention="last=1", verify_every=1, archive_interval=0.0)
    unit.endless = True
    unit.take = lambda: memory_store.add(unit.store, 0, unit.etcd.written, KEYS, verified_at=None)
    unit.reach(200)
    del unit.take
    unit.reach(300)
    assert unit.revisions() == [300, 200, 100]


def test_inconclusive_verification_does_not_clear_a_failure(unit):
    unit.reconfigure(verify_every=1, archive_interval=0.0)
    unit.take = lambda: memory_store.add(unit.store, 0, unit.etcd.written, KEYS, verified_at=None)
    unit.refusal = VerificationError("its hash differs")
    assert unit.reach(200).verification.verification_error
    unit.refusal = InconclusiveError("it was killed")
    status = unit.reach(300)
    assert status.verification.inconclusive_error and status.verification.verification_error


def test_backup_that_differs_from_the_members_fails_verification(store, tmp_path, monkeypatch):
    backup = memory_store.add(store, 0, 10, verified_at=None)
    result = Verification(10, 1, 9, 1, matched=False, seconds=1.0, memory=0)
    monkeypatch.setattr(worker, "verify_backup", lambda *_: result)
    with pytest.raises(type(verify.dispute_error(backup))):
        verifier.verify_backup(
            keeper_config.build(folder=tmp_path), memory_store.folder(store), backup
        )


@pytest.mark.parametrize("is_intact", [True, False])
def test_archive_is_replayed_after_each_verification(store, tmp_path, monkeypatch, is_intact):
    """Neither an earlier verification nor an unsigned claim stands in for it."""
    memory_store.add(store, 2, 10, KEYS, archive_verified_at=1.0)
    memory_store.add(store, 1, 30, archive_verified_at=1.0)
    Line(store, KEYS, 10).add(30)
    backup = memory_store.add(store, 0, 30, KEYS, verified_at=None)

    def replay(*_) -> None:
        if not is_intact:
            raise VerificationError("a segment is damaged")

    result = Verification(30, 1, 9, 1, matched=True, seconds=1.0, memory=0)
    monkeypatch.setattr(worker, "verify_backup", lambda *_: result)
    monkeypatch.setattr(worker, "verify_archive", replay)
    keeper_config.write_secrets(tmp_path, keys=KEYS)
    config = keeper_config.build(folder=tmp_path, archive_interval=10.0, keys=KEYS.fingerprint)
    folder, verifying = memory_store.folder(store, KEYS), verifier.Verifier()
    verifying.start(config, folder.read(), backup)
    verifying._task.wait(60)
    assert bool(verifying.take_result().verification_error) != is_intact
    assert bool(folder.read().signed[0].archive_verified_at) == is_intact


def test_data_that_blocks_clients_is_not_served(tmp_path):
    config = keeper_config.build(folder=tmp_path)
    root = DataRoot(tmp_path, owner=None)
    root.create_current(Stamp("new", 2, None), closed=True)
    assert host.EtcdAccess().served_token(config.workspace) is None
    root.unblock_clients()
    assert host.EtcdAccess().served_token(config.workspace) == "new"


def test_restored_cluster_is_backed_up_as_itself(unit):
    status = unit.etcd.status("")
    status.cluster_id = 8
    unit.etcd.status = lambda _: status
    unit.take = lambda: memory_store.add(unit.store, 0, unit.etcd.written, KEYS, cluster_id=8)
    assert unit.reach(5000).backups.newest_revision == 5000
    assert memory_store.folder(unit.store).read().owner.cluster_id == "8"


def test_running_archiver_keeps_its_spool(unit):
    waiting = archiver_status.FILE.beside(unit.folder / "status").path.with_suffix("") / "7/a.seg"
    waiting.parent.mkdir(parents=True)
    waiting.touch()
    unit.advance(1)
    assert waiting.exists()
    unit.etcd.held = False
    unit.advance(1)
    assert not waiting.exists()


def test_unit_that_cannot_see_the_backups_lets_another_be_elected(unit):
    resigned = []
    unit.etcd.resign = lambda: resigned.append(True)
    unit.store.objects.clear()
    assert unit.reach(200).folder.write_denial and resigned


def test_forged_segment_keeps_no_backup_from_expiring(unit):
    line = Line(unit.store, Keys(), 100)
    line.until = unit.now
    line.add(400)
    line.keys, line.last = KEYS, 400
    line.add(410)
    unit.reconfigure(retention="last=1", archive_retention=86400.0)
    unit.keeper._archive._pruner.forget_listing()
    unit.reach(400)
    assert unit.revisions() == [400]


def test_failed_backup_is_replaced_even_if_its_damage_cannot_be_recorded(unit, monkeypatch):
    def refuse(*_, **__):
        raise RemoteError(error_map.Kind.LOCKED, "the store keeps it locked")

    monkeypatch.setattr(Catalog, "update_manifest", refuse)
    unit.reconfigure(verify_every=1, archive_interval=0.0, retention="none")
    unit.take = lambda: memory_store.add(unit.store, 0, unit.etcd.written, KEYS, verified_at=None)
    unit.refusal = VerificationError("its hash differs")
    unit.reach(200)
    unit.reach(200)
    assert unit.revisions().count(200) > 1


def test_proposed_restore_holds_back_pruning(tmp_path):
    config = keeper_config.build(folder=tmp_path)
    keeper_files.update(keeper_files.INPUTS, mode=Mode(operations=(Operation.RESTORE,)))
    assert host.EtcdAccess().is_restoring(config.workspace)


@pytest.mark.parametrize("compare", [True, False])
def test_scheduled_backup_waits_for_its_comparison(store, tmp_path, monkeypatch, compare):
    monkeypatch.setattr(create, "create_backup", lambda *_, **given: given["comparison_wait"])
    client = types.SimpleNamespace(status=lambda _: types.SimpleNamespace(db_size=1000))
    config = keeper_config.build(folder=tmp_path, interval=60.0)
    assert bool(host.EtcdAccess().back_up(config, client, store, None, compare)) == compare


def test_only_the_elected_unit_copies_and_copies_keep_their_pins(tmp_path, monkeypatch):
    copied = Copied(tmp_path, monkeypatch)
    backup = memory_store.add(copied.first, 0, 10)
    memory_store.folder(copied.first).pin(backup.id, pins.new_pin("keep", "etcd/0", 1.0))
    config = keeper_config.build(folder=tmp_path, interval=3600.0, copy="far")
    copied.copying._run_round(build_copy_job(config, copied.first, elected=False))
    assert copied.second.objects == {}
    copied.round()
    assert list(memory_store.folder(copied.second).read().pins) == [backup.id]


def test_lower_revision_is_noticed_before_the_next_listing(unit):
    unit.keeper.step()
    unit.etcd.written = 50
    unit.keeper.step()
    assert unit.keeper.status.folder.write_denial and not unit.archivers


def test_folder_is_listed_again_just_before_a_backup(unit):
    unit.reconfigure(interval=10.0)
    unit.keeper.step()
    unit.lose_folder()
    before = {name for name in unit.store.objects if "heartbeat" not in name}
    unit.etcd.written = 200
    unit.now += 30
    unit.keeper.step()
    assert {name for name in unit.store.objects if "heartbeat" not in name} == before


def test_denied_keeper_records_no_revert(unit):
    unit.lose_folder()
    memory_store.add(unit.store, 1, 300, KEYS)
    before = dict(unit.store.objects)
    unit.now += INTERVAL
    assert unit.reach(200).folder.write_denial and unit.store.objects == before


@pytest.mark.parametrize(
    ("earlier", "wait", "listed_for", "failures", "started"),
    [
        ({}, 60, 60, 0, None),
        ({}, 0, 60, 1, (60, 1)),
        ({}, 0, -1, 0, (0, 0)),
        ({}, 10**6, 10**6, 0, (0, 0)),
        ({"elected": False}, 60, 60, 0, (0, 0)),
        ({"elected": False}, 60, 60, 1, None),
        ({"config": keeper_config.build(copy="earlier")}, 60, 60, 1, (0, 0)),
    ],
    ids=["early", "due", "list-due", "clock", "elected", "backing-off", "new-settings"],
)
def test_round_of_copying_starts_when_due(store, earlier, wait, listed_for, failures, started):
    job = build_copy_job(keeper_config.build(copy="far"), store)
    rounds = Rounds(replace(job, **earlier).trigger, float(wait), float(listed_for), failures)
    wanted = started and Rounds(job.trigger, 0.0, *started)
    assert copy_policy.start_round(rounds, job, 0.0) == wanted


def test_copies_that_the_archive_or_a_verification_needs_do_not_expire(store):
    base, verifying, spare, _ = (memory_store.add(store, 4 - n, 10 + n) for n in range(4))
    config = keeper_config.build(retention="last=1", interval=60.0)
    job = build_copy_job(config, store, needed=frozenset({verifying.id}))
    pruning = Pruning(frozenset({base.id}))
    assert copy_policy.find_expired(job, job.primary, pruning, time.time()) == {spare.id}
