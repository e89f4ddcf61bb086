"""The backup scheduler on real clusters, one step at a time."""

import signal
import subprocess
import threading
import time
from unittest.mock import ANY

import pytest
from keeper_unit import Unit, write

from backup import keeper_status, schedule, worker
from backup.catalog import owner
from backup.catalog.listing import Listing
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from backup.verify import InconclusiveError, VerificationError
from keeper.backups import election, policy
from machine import processes
from support import keeper_config, waiting
from support.any_record import replace
from support.ports import closed_port

pytestmark = pytest.mark.slow


@pytest.fixture
def remote(local, tmp_path):
    keeper_config.write_secrets(tmp_path, remote=local.settings)
    return local


@pytest.fixture
def unit(etcd, remote, tmp_path, monkeypatch):
    monkeypatch.setattr(policy, "_MIN_LISTING_INTERVAL", 0.0)
    monkeypatch.setattr(policy, "_MAX_LISTING_INTERVAL", 1.0)
    made = Unit(etcd, tmp_path)
    yield made
    made.keeper.close()


def test_backups_are_taken_and_verified(unit, etcd, remote, monkeypatch):
    status = unit.until(lambda s: s.backups.newest)
    assert (
        status.scheduler.role == "holder"
        and status.scheduler.error == ""
        and status.folder.count == 1
    )
    monkeypatch.setattr(schedule, "_RETRY", (0.1, 0.1))
    unit.write(replace(unit.config, interval=3600.0))
    verified = unit.until(lambda s: s.verification.verified_id)
    assert (
        verified.verification.verified_id == status.backups.newest
        and verified.verification.verification_error == ""
    )
    (manifest,) = Catalog(remote, "here").read().manifests
    assert manifest.verified_at and manifest.hash and manifest.keys
    assert manifest.taken_by == "etcd/0"
    assert "newest verified" in verified.summary(time.time())
    assert not list((unit.folder / "work").rglob("keeper/*"))


def test_election_key_written_by_another_client_is_taken_over(unit, etcd):
    with etcd.client() as client:
        client.put(election.KEY, "ghost")
    status = unit.until(lambda s: s.backups.newest)
    assert status.scheduler.role == "holder"
    assert "client wrote 'ghost' to the key" in status.summary(time.time())


def test_backup_is_skipped_when_data_is_unchanged(unit, etcd):
    first = unit.until(lambda s: s.backups.newest)
    skipped = unit.until(lambda s: s.backups.unchanged_at)
    assert skipped.backups.newest == first.backups.newest
    assert skipped.problem_message(time.time()) == ""
    write(etcd, "new")
    assert unit.until(lambda s: s.backups.newest != first.backups.newest).folder.count == 2


def test_other_units_know_of_skipped_backup(unit, etcd, tmp_path):
    first = unit.until(lambda s: s.backups.newest)
    other = Unit(etcd, tmp_path, 1)
    try:
        with unit.keeper._election.keep_alive():
            skipped = other.until(lambda s: s.backups.unchanged_at)
        assert (
            skipped.scheduler.role == "candidate"
            and skipped.backups.newest == first.backups.newest
        )
        assert skipped.problem_message(time.time()) == ""
        write(etcd, "new")
        begun = time.time()
        time.sleep(1.2)
        assert other.step().backups.unchanged_at < begun
    finally:
        other.keeper.close()


def test_backup_age_falls_back_to_previous_backup_after_delete(unit, etcd, remote):
    first = unit.until(lambda s: s.backups.newest)
    write(etcd, "new")
    second = unit.until(lambda s: s.backups.newest != first.backups.newest)
    unit.until(lambda s: s.backups.unchanged_at)
    unit.write(replace(unit.config, interval=60.0))
    catalog = Catalog(remote, "here")
    catalog.delete(catalog.manifest(second.backups.newest))
    left = unit.until(lambda s: s.backups.newest == first.backups.newest)
    assert left.backups.covered_at(time.time()) == first.backups.newest_at


def test_reconnect_creates_no_revision(unit, etcd, monkeypatch):
    monkeypatch.setattr(election, "_RECONNECT", 0.0)
    before = unit.until(lambda s: s.backups.newest)
    assert before.scheduler.role == "holder"
    for _ in range(5):
        assert unit.step().scheduler.role == "holder"
    unit.write(replace(unit.config, retention="last=9"))
    after = unit.step()
    assert (
        after.scheduler.role == "holder" and after.scheduler.revision == before.scheduler.revision
    )


def test_retention_deletes_old_backups(unit, etcd, remote):
    unit.write(replace(unit.config, retention="last=2", interval=0.2, verify_every=0))
    seen: set[str] = set()
    for number in range(4):
        write(etcd, str(number))
        seen.add(
            unit.until(lambda s: s.backups.newest and s.backups.newest not in seen).backups.newest
        )
    listing = Catalog(remote, "here").read()
    assert len(listing.manifests) == 2 and listing.problems == ()
    assert listing.manifests[0].id == max(seen)


def test_backup_to_broken_remote_is_retried_and_triggers_hook(unit, etcd, tmp_path, monkeypatch):
    monkeypatch.setattr(schedule, "_RETRY", (0.2, 0.2))
    first = unit.until(lambda s: s.backups.newest)
    assert first.problem_message(time.time()) == "" and unit.triggered == 0
    (tmp_path / "disk").rename(tmp_path / "away")
    (tmp_path / "disk").write_text("in the way")
    write(etcd, "while broken")
    failed = unit.until(lambda s: s.scheduler.failures >= 3 and s.losses.vanished)
    assert failed.scheduler.error and "Backups are failing" in failed.problem_message(time.time())
    hooks = unit.triggered
    assert hooks in (1, 2), "the failure and the loss may be noticed together"
    unit.until(lambda s: s.scheduler.failures > failed.scheduler.failures)
    assert unit.triggered == hooks
    (tmp_path / "disk").unlink()
    (tmp_path / "away").rename(tmp_path / "disk")
    healthy = unit.until(
        lambda s: (
            not (s.scheduler.failures or s.losses.vanished)
            and s.backups.newest != first.backups.newest
        )
    )
    assert (
        healthy.scheduler.error == ""
        and healthy.verification.verification_error == ""
        and unit.triggered > hooks
    )


def test_failed_verification_is_reported(unit, monkeypatch):
    def fail(*_: object, **__: object) -> None:
        raise VerificationError("the data differs")

    monkeypatch.setattr(worker, "verify_backup", fail)
    unit.until(lambda s: s.backups.newest)
    unit.write(replace(unit.config, interval=3600.0))
    status = unit.until(lambda s: s.verification.verification_error)
    assert (
        "failed verification" in status.problem_message(time.time())
        and status.verification.verified_id == ""
    )


def test_stuck_verification_does_not_delay_backups(unit, etcd, monkeypatch):
    start, children = processes.start, list[subprocess.Popen[bytes]]()

    def start_stuck(command, **options) -> subprocess.Popen[bytes]:
        if threading.current_thread().name == "verification" and "backup.worker" in command:
            children.append(start(["sleep", "infinity"], **options))
            return children[-1]
        return start(command, **options)

    monkeypatch.setattr(processes, "start", start_stuck)
    first = unit.until(lambda s: s.backups.newest and children).backups.newest
    for count in (2, 3):
        write(etcd, str(count))
        status = unit.until(lambda s, count=count: s.folder.count == count)
    assert (
        status.backups.newest != first
        and (
            status.verification.verified_id,
            status.scheduler.error,
            status.verification.inconclusive_error,
        )
        == ("",) * 3
    )
    unit.keeper.close()
    assert [child.returncode for child in children] == [-signal.SIGKILL]
    assert not list((unit.folder / "work").rglob("keeper/*"))


def test_full_disk_during_verification_does_not_mark_backup_as_bad(unit, monkeypatch):
    def fail(*_: object, **__: object) -> None:
        raise InconclusiveError("the disk is full")

    monkeypatch.setattr(worker, "verify_backup", fail)
    unit.until(lambda s: s.backups.newest)
    unit.write(replace(unit.config, interval=3600.0))
    status = unit.until(lambda s: s.verification.inconclusive_error)
    assert (
        status.verification.verification_error == "" and status.problem_message(time.time()) == ""
    )
    assert "verification could not finish: the disk is full" in status.summary(time.time())


def test_backup_dated_in_the_future_is_reported(unit, etcd, remote):
    unit.write(replace(unit.config, verify_every=0))  # That rewrites the manifest.
    first = unit.until(lambda s: s.backups.newest)
    backups = Catalog(remote, "here")
    (manifest,) = backups.read().manifests
    late = time.time() + 30 * 86400
    ahead = replace(manifest, taken_at=late, taken_by="etcd/7")
    backups.write_manifest(ahead)
    unit.list_again()
    write(etcd, "after the wrong clock")
    status = unit.until(lambda s: s.backups.newest != first.backups.newest)
    assert (
        abs(status.backups.newest_at - time.time()) < 60
        and status.problem_message(time.time()) == ""
    )
    assert any("the clock of etcd/7 was wrong" in problem for problem in status.folder.problems)
    skipped = unit.until(lambda s: s.backups.unchanged_at)
    assert skipped.backups.newest == status.backups.newest


def test_age_of_backup_dated_in_the_future_is_its_real_age(unit, remote):
    unit.write(replace(unit.config, verify_every=0))
    unit.until(lambda s: s.backups.newest)
    backups = Catalog(remote, "here")
    (manifest,) = backups.read().manifests
    backups.write_manifest(replace(manifest, taken_at=time.time() + 30 * 86400))
    unit.list_again()
    begun = time.time()
    status = unit.until(lambda s: s.backups.unchanged_at > begun + 2)
    assert status.folder.count == 1 and abs(status.backups.newest_at - begun) < 60


def test_setting_the_clock_back_resets_timers(unit, etcd, monkeypatch):
    real, ahead = time.time, 5 * 86400.0
    monkeypatch.setattr(time, "time", lambda: real() + ahead)
    first = unit.until(lambda s: s.backups.newest)
    unit.until(lambda s: s.backups.unchanged_at)
    ahead = 0.0
    write(etcd, "after the clock was set")
    second = unit.until(lambda s: s.backups.newest != first.backups.newest)
    assert abs(second.backups.newest_at - real()) < 60


def test_keeper_does_not_write_to_folder_of_another_cluster(unit, etcd, remote):
    theirs = owner.FolderOwner("etcd", "stage", "7654", "abc", "theirs")
    backups = Catalog(remote, "here")
    backups.write_owner(theirs)
    mine = {"application": "etcd", "model": "prod", "model_uuid": "0123"}
    config = replace(unit.config, **mine)
    unit.write(config)
    status = unit.until(lambda s: s.folder.write_denial)
    write(etcd, "never stored there")
    for _ in range(3):
        assert unit.step().backups.newest == ""
    assert "belongs to application etcd of model stage" in status.problem_message(time.time())
    assert "create-backup take-over=true" in status.problem_message(time.time())
    assert backups.read() == Listing((), owner=theirs, has_owner_file=True, store_time=ANY)
    backups.write_owner(config.claimant.to_owner(0))  # `take-over` makes the same change
    unit.list_again()
    taken = unit.until(lambda s: s.backups.newest)
    assert taken.folder.write_denial == ""
    with etcd.client() as online:
        cluster_id = online.members().cluster_id
    assert backups.read().owner == config.claimant.to_owner(cluster_id)


def test_verification_keeps_signatures_and_signs_no_unsigned_manifest(unit, remote, monkeypatch):
    monkeypatch.setattr(schedule, "_RETRY", (0.1, 0.1))
    keys = Keys().rotated(time.time())
    keeper_config.write_secrets(unit.folder.parent, keys=keys)
    unit.write(replace(unit.config, keys=keys.fingerprint, interval=3600.0))
    status = unit.until(lambda s: s.verification.verified_id)
    assert status.folder.unsigned == 0
    before = Catalog(remote, "here").read().manifests[0]
    # Unsigned, as an earlier charm revision wrote it.
    Catalog(remote, "here").write_manifest(before)
    unit.list_again()
    assert unit.until(lambda s: s.folder.unsigned).verification.verified_id == ""
    unit.change(interval=1.0)
    unit.until(lambda s: s.backups.newest != before.id)
    unit.change(interval=3600.0)
    status = unit.until(lambda s: s.verification.verified_id)
    assert status.folder.unsigned == 1 and status.verification.verified_id != before.id, (
        "verification must not sign an unsigned manifest"
    )
    listing = Catalog(remote, "here", keys=keys).read()
    assert listing.protected_backup is not None and listing.authentic == {
        status.verification.verified_id
    }
    other = Catalog(remote, "here", keys=Keys().rotated(time.time())).read()
    assert not other.signed and other.manifests == listing.manifests


@pytest.mark.parametrize(
    ("kind", "message"),
    [
        (error_map.Kind.LOCKED, ""),
        (error_map.Kind.READ_ONLY, "Expired backups cannot be deleted: no"),
    ],
)
def test_refused_deletes_are_reported(unit, etcd, monkeypatch, kind, message):
    def refuse(*_: object) -> None:
        raise RemoteError(kind, "no")

    monkeypatch.setattr(Catalog, "delete", refuse)
    monkeypatch.setattr(keeper_status, "_OVERDUE", -1.0)
    unit.write(replace(unit.config, retention="last=1", interval=0.2, verify_every=0))
    for number in range(3):
        write(etcd, str(number))
        count = number + 1
        status = unit.until(lambda s, count=count: s.folder.count == count)
    status = unit.until(lambda s: s.pruning.overdue)
    assert status.scheduler.error == "" and status.scheduler.failures == 0
    assert status.problem_message(time.time()) == message
    assert "older than backup-retention" in status.summary(time.time())


@pytest.mark.parametrize(("store", "expired"), [("s3", 1), ("s3", 2), ("local", 1)])
def test_backups_continue_after_old_objects_expire(unit, etcd, tmp_path, request, store, expired):
    remote = request.getfixturevalue(store)
    keeper_config.write_secrets(tmp_path, remote=remote.settings)
    unit.write(replace(unit.config, application="etcd", verify_every=0))
    unit.until(lambda s: s.backups.newest)
    write(etcd)
    before = unit.until(lambda s: s.folder.count == 2 and s.backups.unchanged_at)
    catalog = Catalog(remote, "here")
    for manifest in catalog.read().manifests[-expired:]:
        catalog.delete(manifest)
    assert remote.delete(f"here/snapshots/{owner.FILE}")
    write(etcd)
    status = unit.until(lambda s: s.backups.newest != before.backups.newest)
    assert (
        status.backups.newest and not status.problem_message(time.time()) and catalog.read_owner()
    )


def test_backups_are_off_without_remote_or_interval(unit):
    unit.until(lambda s: s.backups.newest)
    unit.write(replace(unit.config, interval=0.0))
    assert unit.step().scheduler.role == "off"
    assert unit.step().problem_message(time.time() + 1e6) == ""
    (unit.folder / "keeper.json").unlink()
    assert unit.step().scheduler.role == "off"


@pytest.mark.parametrize("text", ["", "{", "[]", "{}", '{"endpoints": 5}'])
def test_malformed_config_is_reported(unit, text):
    (unit.folder / "keeper.json").write_text(text)
    status = unit.step()
    assert status.scheduler.role == "blind" and status.scheduler.error


def test_backups_pause_while_client_access_is_blocked(unit):
    unit.closed = True
    status = unit.step()
    assert (status.scheduler.role, status.scheduler.failures, unit.triggered) == ("blind", 0, 0)
    assert "backups are paused" in status.scheduler.error and not status.problem_message(
        time.time()
    )
    unit.closed = False
    status = unit.step()
    assert (status.scheduler.role, status.scheduler.error) == ("holder", "")


def test_unreachable_etcd_is_reported(unit):
    config = replace(
        unit.config,
        local=f"https://127.0.0.1:{closed_port()}",
        endpoints=(f"https://127.0.0.1:{closed_port()}",),
    )
    unit.write(config)
    status = unit.step()
    assert status.scheduler.role == "blind" and status.scheduler.error


def test_follower_is_elected_for_backups_and_can_be_replaced(three, remote, tmp_path, monkeypatch):
    monkeypatch.setattr(policy, "_MIN_LISTING_INTERVAL", 0.0)
    monkeypatch.setattr(policy, "_MAX_LISTING_INTERVAL", 1.0)
    units = [Unit(each, tmp_path, number, verify_every=0) for number, each in enumerate(three)]
    try:
        with three[0].client() as client:
            status = client.status(three[0].endpoint)
            leader = client.members().by_id(status.leader).name
        first = [unit.step() for unit in units]
        holders = [s.unit for s in first if s.scheduler.role == "holder"]
        assert len(holders) == 1
        assert holders[0].replace("/", "-") != leader
        blind = next(u for u in units if u.keeper.status.scheduler.role == "candidate")
        blind.keeper._publisher.update("scheduler", error="x", failures=1)
        deadline = time.monotonic() + waiting.TIMEOUT
        while True:
            again = [unit.step() for unit in units]
            if len({s.scheduler.elected_member for s in again}) == 1 and not any(
                s.scheduler.error or s.scheduler.failures for s in again
            ):
                break
            assert time.monotonic() < deadline, again
        holders = [s.unit for s in again if s.scheduler.role == "holder"]
        dead = next(unit for unit in units if unit.config.identity.unit == holders[0])
        living = [unit for unit in units if unit is not dead]
        write(three[0], "after the holder died")
        with three[0].client() as client:
            client.revoke(client.get(election.KEY).lease)  # as etcd does when the lease expires
        deadline = time.monotonic() + waiting.TIMEOUT
        while True:
            statuses = [unit.step() for unit in living]
            taken = [
                s for s in statuses if s.scheduler.role == "holder" and s.backups.newest_revision
            ]
            if (
                taken
                and taken[0].backups.newest_revision >= taken[0].scheduler.revision - 3
                and taken[0].folder.count > 1
            ):
                break
            assert time.monotonic() < deadline, statuses
            time.sleep(0.2)
        assert taken[0].unit != holders[0]
        assert taken[0].unit.replace("/", "-") != leader
    finally:
        for unit in units:
            unit.keeper.close()
