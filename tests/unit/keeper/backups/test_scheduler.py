"""The backup scheduler over simulated hours, with a fake clock, etcd and remote."""

from __future__ import annotations

import errno
import pathlib
import tempfile
from typing import TYPE_CHECKING

import pytest

import errors
from backup import archiver_status, create, keeper_status
from backup.catalog.signing import Keys
from backup.keeper_status import LocalStatus, Status
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from backup.verify import InconclusiveError, VerificationError
from keeper.backups.scheduler import BackupScheduler
from machine import processes
from machine.state_file import StateFile
from support import dead_process, keeper_config, memory_store
from support.any_record import replace
from support.scheduled_unit import HOUR, Unit

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture
def unit(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Unit]:
    """Return a unit that has taken and verified its first backup."""
    made = Unit(tmp_path, monkeypatch)
    assert made.advance(180).verification.verified_id and len(made.backups) == 1
    yield made
    made.keeper._verifier.close()


def test_transient_error_causes_no_early_backup(
    unit,
):
    for _ in range(5):
        unit.etcd.written += 1
        unit.etcd.silent = True
        assert unit.advance(1).scheduler.failures == 1
        unit.etcd.silent = False
        assert unit.advance(600).scheduler.failures == 0
    assert len(unit.backups) == 1
    unit.advance(6 * HOUR)
    assert len(unit.backups) == 2


@pytest.mark.parametrize("other", ["3.4.45", "3.6.16"])
def test_backup_of_other_minor_version_is_not_verified(unit, other: str):
    """During an upgrade the elected unit changes version, and 3.5 rejects snapshots of 3.6."""
    unit.etcd.written, unit.etcd.version = 101, other
    theirs = unit.take()
    unit.etcd.version = "3.5.35"
    assert not unit.advance(HOUR).verification.verification_error
    assert unit.verifications == [100]
    assert unit.advance(6 * HOUR).verification.verified_id not in ("", theirs.id)
    assert unit.verifications == [100, 101], "a new backup is taken although nothing was written"


def test_failed_backup_retries_with_backoff(unit, monkeypatch):
    tries: list[float] = []

    def fail(*_: object) -> None:
        tries.append(unit.now)
        raise errors.UnreachableError("no snapshot")

    monkeypatch.setattr(unit.member, "back_up", fail)
    unit.etcd.written += 1
    assert unit.advance(7 * HOUR).scheduler.failures == len(tries)
    assert 5 < len(tries) < 20 and tries[1] - tries[0] < 120 < tries[-1] - tries[-2]


def test_manual_backup_is_verified(
    unit,
):
    unit.etcd.written += 1
    made = unit.take()
    assert unit.advance(HOUR).verification.verified_id == made.id
    assert unit.verifications == [100, 101]


def test_lost_election_clears_verify_error(
    unit,
):
    unit.etcd.written += 1
    unit.take()
    unit.refusal = VerificationError("the data differs")
    assert "failed verification: the data differs" in unit.advance(HOUR).problem_message(unit.now)
    unit.etcd.held = False
    assert unit.advance(60).problem_message(unit.now) == ""


def test_damaged_newest_backup_is_replaced(unit):
    unit.etcd.written += 1
    damaged = unit.take()
    unit.refusal = VerificationError("the data differs")
    assert unit.advance(HOUR).verification.verification_error
    unit.refusal = None
    status = unit.advance(HOUR + 300)
    assert (
        status.verification.verified_id == status.backups.newest != damaged.id
        and status.problem_message(unit.now) == ""
    )


def test_damage_is_stored_for_the_next_elected_unit(unit):
    unit.etcd.written += 1
    unit.take()
    unit.refusal = VerificationError("the data differs")
    assert unit.advance(1200).backups.newest_revision == 100
    (unit.folder / "status").unlink()
    unit.start()
    assert unit.advance(120).verification.verification_error == "the data differs"
    assert unit.verifications == [100, *[101] * (len(unit.backups) - 1)], "each is verified once"
    assert unit.backups[0].doubt


def test_inconclusive_verification_backs_off(unit):
    unit.etcd.written += 1
    unit.take()
    unit.refusal = InconclusiveError("it took more than 1024 MiB of memory")
    assert unit.advance(5 * HOUR).verification.inconclusive_error
    assert 5 < len(unit.verifications) < 12
    unit.refusal = None
    assert unit.advance(6 * HOUR).verification.inconclusive_error == ""


def write(unit: Unit, times: int) -> Status:
    """Write and wait for the next backup this many times. Return the final status."""
    for _ in range(times):
        unit.etcd.written += 1
        unit.advance(6.5 * HOUR, every=600)
    return unit.keeper.status


def test_slow_verification_delays_no_backup(unit):
    unit.reconfigure(retention="last=1")
    unit.endless = True
    assert write(unit, 4).problem_message(unit.now) == ""
    assert [m.revision for m in unit.backups] == [104, 101, 100], "verified backups are kept"
    assert unit.verifications == [100, 101], "only one verification runs at a time"


def test_lost_election_cancels_verification(unit, caplog):
    unit.endless = True
    write(unit, 2)
    unit.etcd.held = False
    unit.advance(60)
    assert [each.is_set() for each in unit.cancellations] == [True]
    assert "Cannot verify" not in caplog.text, "nothing failed"
    unit.endless, unit.etcd.held = False, True
    assert unit.advance(180).verification.verified_id == unit.backups[0].id, (
        "a cancellation causes no backoff"
    )


def test_verification_is_cancelled_if_backup_needs_its_disk_space(unit, monkeypatch):
    """etcd writes to the same disk."""
    monkeypatch.setattr("machine.files.free_bytes", lambda _: 1 << 20)
    unit.endless = True
    write(unit, 1)
    unit.advance(1200)
    assert not unit.cancellations[0].is_set()
    assert "not enough disk space" in write(unit, 1).verification.inconclusive_error
    assert unit.cancellations[0].is_set() and len(unit.backups) == 3


@pytest.mark.parametrize("archived", [0.0, 1.0])
def test_backups_continue_when_status_disk_is_full(unit, monkeypatch, archived):
    """On that disk the archiver keeps exiting, and no manifest can be cached."""

    def refuse(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    def refuse_copies(*_: object) -> None:
        raise RemoteError(error_map.Kind.FULL, "no room on this unit")

    unit.reconfigure(archive_interval=archived)
    monkeypatch.setattr(processes, "start", dead_process.KilledProcess)
    with monkeypatch.context() as full:
        unit.advance(60)
        full.setattr(StateFile, "write", refuse)
        full.setattr(memory_store.Store, "get_listed", refuse_copies)
        unit.etcd.written += 1
        unit.advance(7 * HOUR)
        assert sum(name.endswith(".db") for name in unit.store.objects) == 2
    unit.advance(60)
    assert (
        keeper_status.FILE.at(unit.folder / "status").read().backups.newest == unit.backups[0].id
    )


def test_backups_start_when_cache_disk_is_full(unit, monkeypatch):
    get_listed = memory_store.Store.get_listed

    def refuse(store: memory_store.Store, listed, local: pathlib.Path, *rest) -> None:
        if unit.config.workspace.own_workdir not in local.parents:
            raise RemoteError(error_map.Kind.FULL, "no room on this unit")
        get_listed(store, listed, local, *rest)

    def none() -> str:
        raise FileNotFoundError(errno.ENOENT, "No usable temporary directory found")

    with monkeypatch.context() as full:
        full.setattr(memory_store.Store, "get_listed", refuse)
        full.setattr(tempfile, "gettempdir", none)
        unit.start()
        unit.etcd.written += 1
        assert unit.advance(7 * HOUR).scheduler.error == ""
    assert len(unit.backups) == 2


def test_config_change_keeps_files_of_copy_in_progress(unit):
    config = unit.config
    half = config.workspace.own_workdir / "copy" / "backup.db.part"
    half.parent.mkdir(parents=True)
    half.touch()
    unit.reconfigure(is_leader=True)
    unit.advance(60)
    assert half.exists()


def test_files_of_killed_action_are_removed(unit):
    """The files are as large as the database and on etcd's disk. No later action may clean up."""
    work = pathlib.Path(unit.config.workspace.workdir)
    with create.work_directory(work) as living:
        (living / "snapshot.db").touch()
        killed = work / "etcd-backup-killed"
        (killed / "proof" / "etcd" / "data").mkdir(parents=True)
        (killed / "snapshot.db").touch()
        unit.advance(HOUR)
        assert (living / "snapshot.db").exists()
    assert not killed.exists()


def test_large_pruning_backlog_delays_no_backup(tmp_path, monkeypatch):
    unit, delete = Unit(tmp_path, monkeypatch), memory_store.Store.delete
    for days in range(1, 200):
        memory_store.add(unit.store, days, 1000 - days)

    def slowly(there: memory_store.Store, name: str) -> bool:
        unit.now += 5
        return delete(there, name)

    monkeypatch.setattr(memory_store.Store, "delete", slowly)
    unit.reconfigure(interval=HOUR, retention="last=1")
    unit.etcd.written, began = 1000, unit.now
    assert 50 < unit.advance(1).folder.count < 150 and unit.now - began < HOUR / 3
    assert unit.advance(2 * HOUR).folder.count == 1, (
        "the rest is deleted when the next backup is due"
    )


def test_status_is_written_before_first_listing(tmp_path, monkeypatch):
    """Listing a distant remote takes minutes, and the charm reads the status meanwhile."""
    unit, reported = Unit(tmp_path, monkeypatch), list[str]()
    get_listed = memory_store.Store.get_listed

    def read(*given: object) -> None:
        reported.append(keeper_status.FILE.at(tmp_path / "status").read().scheduler.role)
        get_listed(*given)  # type: ignore[arg-type]

    unit.take()
    monkeypatch.setattr(memory_store.Store, "get_listed", read)
    unit.advance(60)
    assert reported
    assert "off" not in reported


def test_lease_is_renewed_during_slow_remote(unit, monkeypatch):
    """Otherwise another unit would take over, start the same work, and lose the lease too."""
    held: list[bool] = []
    read = memory_store.Store.list

    def listed(*given: str) -> object:
        held.append(unit.etcd.renewing)
        return read(*given)  # type: ignore[arg-type]

    monkeypatch.setattr(memory_store.Store, "list", listed)
    monkeypatch.setattr(processes, "start", dead_process.KilledProcess)
    unit.reconfigure(archive_interval=1.0)
    unit.advance(2 * HOUR)
    assert held and all(held)


def test_idle_cluster_is_still_pruned(unit, monkeypatch):
    """The policy may just have changed, or an earlier pruning may have run out of time."""
    for days in range(1, 6):
        memory_store.add(unit.store, days, 100 - days)
    unit.reconfigure(retention="last=1")
    unit.advance(7 * HOUR)
    assert len(unit.backups) == 1


def test_archive_lag_triggers_hook_at_start_and_end(unit):
    """Otherwise `juju status` would change only at the next `update-status`."""
    for behind in (False, True, True, False, False):
        since = unit.now - 900 if behind else 0.0
        status = archiver_status.ArchiverStatus(at=unit.now, interval=10.0, waiting_since=since)
        (unit.folder / archiver_status.FILE.path.name).write_text(status.to_json())
        unit.advance(1)
    assert len(unit.hooks) == 2


def test_status_shows_new_backup_at_once(unit):
    unit.etcd.written += 1
    while len(unit.backups) < 2:
        unit.advance(1, every=600)
    assert (
        keeper_status.FILE.at(unit.folder / "status").read().backups.newest == unit.backups[0].id
    )


@pytest.mark.parametrize("cause", ["no quorum", "member down", "clients blocked"])
def test_cluster_outage_is_not_reported_as_backup_failure(unit, cause):
    """The hook that ends the outage reads the status before the keeper has polled again."""
    unit.etcd.written += 1
    unit.etcd.leader = int(cause != "no quorum")
    unit.etcd.silent = unit.down = cause == "member down"
    unit.closed = cause == "clients blocked"
    status = unit.advance(13 * HOUR, every=HOUR)
    unit.advance(1, every=5)
    written = keeper_status.FILE.at(unit.folder / "status").read()
    assert status.scheduler.error and written.scheduler.failures == 0
    assert written.problem_message(unit.now, "The archive of changes is 13 h behind") == ""
    assert written.problem_message(unit.now + 600), "the keeper must catch up soon"
    unit.etcd.leader, unit.etcd.silent, unit.down, unit.closed = 1, False, False, False
    assert unit.advance(1).scheduler.error == "" and len(unit.backups) == 2


def test_backup_that_always_times_out_is_reported(unit, monkeypatch):
    def time_out(*_: object) -> None:
        raise errors.NoQuorumError("the request timed out")

    monkeypatch.setattr(unit.member, "back_up", time_out)
    unit.etcd.written += 1
    assert unit.advance(7 * HOUR).problem_message(unit.now).startswith("Backups are failing")


def test_running_member_that_never_responds_is_reported(unit):
    unit.etcd.silent = True
    assert unit.advance(600).problem_message(unit.now).startswith("Backups are failing")


@pytest.mark.parametrize("event", ["restart", "new configuration"])
def test_error_clears_although_no_backup_is_due(unit, event):
    unit.etcd.silent = True
    assert unit.advance(600).scheduler.failures >= 3
    unit.etcd.silent = False
    if event == "restart":
        unit.start()
    else:
        unit.reconfigure(is_leader=True)
    status = unit.advance(1)
    assert (status.scheduler.error, status.scheduler.failures, len(unit.backups)) == ("", 0, 1)


def test_new_generation_clears_errors(unit):
    unit.etcd.written += 1
    unit.take()
    unit.refusal = VerificationError("the data differs")
    assert unit.advance(HOUR).verification.verification_error
    unit.etcd.silent = True
    assert unit.advance(600).scheduler.failures >= 3
    unit.reconfigure(generation=unit.config.lineage.generation + 1)
    assert unit.advance(1).problem_message(unit.now) == ""


def test_unexpected_verification_error_is_retried(unit):
    unit.etcd.written += 1
    made = unit.take()
    unit.refusal = KeyError("bug")
    status = unit.advance(HOUR)
    assert (
        "KeyError" in status.verification.inconclusive_error
        and not status.verification.verification_error
    )
    unit.refusal = None
    assert unit.advance(2 * HOUR).verification.verified_id == made.id


@pytest.mark.parametrize("cron", ["", "0 0 29 2 *"])
def test_first_data_is_backed_up_within_ten_minutes(tmp_path, monkeypatch, cron):
    unit = Unit(tmp_path, monkeypatch)
    unit.etcd.created = {}
    unit.advance(60)
    unit.reconfigure(cron=cron)
    for key, count in ((b"/etcd-charm/keeper", 1), (b"/first", 2), (b"/second", 2)):
        unit.etcd.written += 1
        unit.etcd.created = {key: unit.etcd.written}
        assert unit.advance(540).folder.count == count


def test_first_data_is_found_behind_many_of_the_charms_keys(tmp_path, monkeypatch):
    unit = Unit(tmp_path, monkeypatch)
    unit.etcd.created = {f"/etcd-charm/reverts/a/{n}".encode(): 2 for n in range(30)}
    assert unit.advance(60).folder.count == 1
    unit.etcd.written += 1
    unit.etcd.created[b"/first"] = unit.etcd.written
    assert unit.advance(540).folder.count == 2


@pytest.mark.parametrize("keys_arrive", [True, False])
def test_first_backup_waits_for_the_signing_keys(tmp_path, monkeypatch, keys_arrive):
    unit = Unit(tmp_path, monkeypatch)
    unit.reconfigure(units=3)
    assert not unit.advance(300).problem_message(unit.now) and not unit.backups
    if keys_arrive:
        keeper_config.write_secrets(tmp_path, keys=Keys().rotated(1.0))
        unit.reconfigure(keys="new")
    assert not unit.advance(1 if keys_arrive else 420).scheduler.error and unit.backups


def test_other_units_soon_see_the_first_backup_and_its_verification(tmp_path, monkeypatch):
    unit = Unit(tmp_path, monkeypatch)
    unit.etcd.held = False
    unit.advance(5, every=5)
    first = unit.take()
    assert unit.advance(20, every=5).backups.newest == first.id
    memory_store.folder(unit.store).write_manifest(replace(first, verified_at=unit.now))
    assert unit.advance(65, every=5).verification.verified_id == first.id


@pytest.mark.parametrize("compared", [True, False, None])
def test_health_says_if_a_backup_was_only_restored(unit, compared):
    unit.etcd.written += 1
    memory_store.add(unit.store, 0, unit.etcd.written, compared=compared)
    assert ("not compared" in unit.advance(700).summary(unit.now)) is (compared is False)


def test_lasting_failure_of_local_snapshots_triggers_a_hook_and_a_note(tmp_path, monkeypatch):
    monkeypatch.setattr(keeper_status.FILE, "path", tmp_path / "status")
    keeper_config.write(tmp_path / "config", keeper_config.build(folder=tmp_path, remote=""))
    notes, stuck = [], False
    keeper = BackupScheduler(
        lambda: notes.append(keeper_status.FILE.read().snapshots.local_stuck),
        tmp_path / "config",
        keeper_status.FILE.path,
        local_status=lambda: LocalStatus("no space", stuck),
    )
    for each in (False, True, True, False):
        stuck = each
        keeper.step()
    assert notes == [True, False]


@pytest.mark.parametrize("minutes", [5, 10])
def test_slow_backups_of_another_unit_are_not_reported_as_late(unit, minutes):
    """A backup is dated at its start, but appears on the remote only at its end."""
    config = keeper_config.build(folder=unit.folder, interval=60.0 * minutes)
    keeper_config.write(unit.folder / "config", config)
    unit.etcd.held = False
    for minute in range(1, 5 * minutes):
        unit.etcd.written += 1
        assert unit.advance(60).problem_message(unit.now) == ""
        if minute % minutes == 1:  # just after a regular listing
            memory_store.add(unit.store, 180 / 86400, unit.etcd.written)
    assert unit.advance(180 * minutes).problem_message(unit.now), "the backups have stopped"
