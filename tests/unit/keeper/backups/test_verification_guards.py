"""What a verification may build on, when it stops, and what waits for it."""

from __future__ import annotations

import pytest

from backup import worker
from backup.continuity import reverted
from backup.remote.error_map import Kind, RemoteError
from backup.verify import Verification
from keeper.backups import retention, verifier
from support import keeper_config, memory_store
from support.scheduled_unit import KEYS
from support.stored_segments import Line
from unit.keeper.backups.archiving_unit import Archiving


@pytest.fixture
def unit(tmp_path, monkeypatch):
    made = Archiving(tmp_path, monkeypatch)
    yield made
    made.keeper._verifier.close()


@pytest.fixture
def verifying(unit):
    """Return a unit that is in the middle of a verification."""
    unit.reconfigure(verify_every=1, archive_interval=0.0)
    unit.endless = True
    unit.take = lambda: memory_store.add(unit.store, 0, unit.etcd.written, KEYS, verified_at=None)
    unit.advance(2, every=1)
    return unit


def test_copy_of_a_backup_stays_while_it_is_verified(verifying):
    assert verifying.backups[0].id in verifying.jobs[-1].needed


@pytest.mark.parametrize("cause", ["election", "restore"])
def test_verification_is_cancelled(verifying, cause):
    (cancelled,) = verifying.cancellations
    assert not cancelled.is_set()
    verifying.etcd.held = cause != "election"
    verifying.reconfigure(generation=2 if cause == "restore" else 1)
    verifying.keeper.step()
    assert cancelled.is_set()


def test_scheduled_backup_is_compared_with_the_members(unit):
    compared = []
    unit.member.back_up = lambda *given: compared.append(given[-2]) or unit.take()
    unit.advance(1)
    assert compared == [True]


def test_unit_waits_for_the_signing_keys(scheduled):
    scheduled.reconfigure(units=3)
    scheduled.advance(1)
    assert not scheduled.backups


def test_no_backup_is_taken_before_a_briefly_failing_archive_is_compared(unit, monkeypatch):
    def fail(*_):
        raise RemoteError(Kind.TIMEOUT, "the store is slow")

    monkeypatch.setattr(reverted, "read_archive_tips", fail)
    unit.advance(1)
    assert not unit.backups
    unit.advance(180)
    assert unit.backups


def test_damaged_backup_stays_until_it_expires(unit):
    memory_store.add(unit.store, 1, 50, KEYS, damage="bad", verified_at=None)
    unit.advance(1)
    assert unit.revisions() == [100, 50]


def test_unreadable_manifest_blocks_pruning_for_a_day_after_it_is_first_seen():
    unreadable, uptime = retention.UnreadableManifests(), 10.0**7
    blocking = [unreadable.blocking_id(["a"], uptime + age) for age in (0, 86399, 86400)]
    assert blocking == ["a", "a", ""]


@pytest.fixture
def replay(store, tmp_path, monkeypatch):
    """Return a function that verifies a backup, and lists the revisions of its replays' bases."""
    bases = []
    monkeypatch.setattr(worker, "verify_archive", lambda _, plan, *__: bases.append(plan.base))
    keeper_config.write_secrets(tmp_path, keys=KEYS)
    config = keeper_config.build(folder=tmp_path, archive_interval=10.0, keys=KEYS.fingerprint)

    def run(content_hash: int = 9) -> list[int]:
        result = Verification(30, 1, content_hash, 1, matched=True, seconds=1.0, memory=0)
        monkeypatch.setattr(worker, "verify_backup", lambda *_: result)
        backup = memory_store.add(store, 0, 30, KEYS, verified_at=None)
        running = verifier.Verifier(tmp_path / "journal")
        running.start(config, memory_store.folder(store, KEYS).read(), backup)
        running._task.wait(60)
        assert not any(running.take_result())
        return [each.revision for each in bases]

    return run


def test_archive_is_replayed_onto_the_last_compared_backup(store, replay):
    memory_store.add(store, 2, 10, KEYS, compared=True)
    memory_store.add(store, 1, 20, KEYS, compared=False)
    Line(store, KEYS, 10).add(30)
    assert replay() == [10]


def test_archive_is_not_replayed_onto_a_forged_backup(store, replay, monkeypatch):
    memory_store.add(store, 2, 10, KEYS)
    memory_store.add(store, 1, 20)
    line = Line(store, KEYS, 10)
    line.add(20)
    recent = (line.add(30),)
    monkeypatch.setattr(verifier.journal, "read", lambda _: recent)
    assert replay() == [10]


def test_archive_is_not_called_verified_without_a_hash_to_compare(store, replay):
    memory_store.add(store, 2, 10, KEYS)
    Line(store, KEYS, 10).add(30)
    assert replay(content_hash=0) == []
