"""Which backups and segments count as lost when they are missing from the next listing."""

from __future__ import annotations

import functools

import pytest

from backup.catalog.owner import Deletions
from backup.catalog.pins import BackupPin
from backup.continuity import vanished
from backup.pitr import pruning
from support import keeper_config, memory_store
from support.any_record import replace
from support.memory_store import DAY
from unit.backup.pitr.sample_archive import CLUSTER, segment
from unit.backup.sample_folders import OTHER, assessed, listed, remember

NOW = 1_800_000_000.0
PIN = BackupPin("why", "etcd/0", NOW)
ACCEPTED = Deletions(accepted_at=NOW)


@functools.cache
def aged(days: float):
    return memory_store.manifest(NOW - days * DAY, 1000 - int(days * 10))


NEW, MIDDLE, OLD = aged(0.1), aged(0.2), aged(0.3)


def configure(retention="last=2", **options):
    return keeper_config.build(interval=3600.0, retention=retention, application="etcd", **options)


def read(*backups, retention="last=2", memory=None, **fields):
    times = {each.id: each.taken_at for each in backups}
    listing = listed(*backups, times=times, listed_at=NOW, **fields)
    stored = {"memory": memory} if memory else {}
    return assessed(listing, claimant=configure(retention).claimant, **stored)


def update(before, now, copies=(), **status):
    previous = keeper_config.healthy_status(NOW, **status)
    return vanished.update(previous.losses, before, now, configure().backups, copies)


def test_loss_is_reported_unless_retention_explains_it():
    assert update(read(NEW, MIDDLE, OLD), read(NEW)).vanished == (MIDDLE.id,)


def test_report_ends_when_the_backup_returns():
    status = update(None, read(NEW, MIDDLE), vanished=(MIDDLE.id,), vanished_at=NOW - 60)
    assert (status.vanished, status.vanished_at) == ((), NOW - 60)


def test_lost_copy_is_dated():
    assert update(None, read(NEW), copies={NEW.id}).vanished_at == NOW


@pytest.mark.parametrize(
    ("before", "now"),
    [
        (read(NEW, MIDDLE), read(NEW, deletions=ACCEPTED)),
        (read(NEW, MIDDLE, owner=OTHER), read(NEW)),
        (read(NEW, MIDDLE), read(NEW, reverted=frozenset({CLUSTER}))),
    ],
    ids=["accepted", "denied", "reverted"],
)
def test_loss_that_is_accepted_or_reported_otherwise_is_left_out(before, now):
    assert not update(before, now).vanished


@pytest.mark.parametrize(
    ("cannot_unmount", "deletions", "lost"),
    [(True, Deletions(), (NEW.id,)), (True, ACCEPTED, ()), (False, Deletions(), ())],
    ids=["emptied", "accepted", "unmounted"],
)
def test_any_unit_notices_an_emptied_folder(cannot_unmount, deletions, lost):
    memory = remember(NEW, cannot_unmount=cannot_unmount)
    assert update(None, read(memory=memory, deletions=deletions)).vanished == lost


@pytest.mark.parametrize("was_known", [True, False])
def test_backup_that_failed_after_the_pruning_still_had_its_place(was_known):
    failed = replace(MIDDLE, damage="bad")
    before = read(NEW, failed if was_known else MIDDLE, OLD)
    assert bool(update(before, read(NEW, failed)).vanished) == was_known


@pytest.mark.parametrize("was_known", [True, False])
def test_backup_that_was_pinned_after_the_pruning_still_had_its_place(was_known):
    pins = {MIDDLE.id: PIN}
    before = read(NEW, MIDDLE, OLD, pins=pins if was_known else {})
    assert bool(update(before, read(NEW, MIDDLE, pins=pins)).vanished) == was_known


@pytest.mark.parametrize("was_known", [True, False])
def test_backup_that_was_deleted_before_any_listing_still_had_its_place(was_known):
    deletions = Deletions(ids=(NEW.id,))
    before = read(MIDDLE, OLD, deletions=deletions if was_known else Deletions())
    assert bool(update(before, read(MIDDLE, deletions=deletions)).vanished) == was_known


def test_deletion_of_a_listed_backup_excuses_no_other():
    now = read(OLD, deletions=Deletions(ids=(NEW.id,)))
    assert update(read(NEW, MIDDLE, OLD), now).vanished == (MIDDLE.id,)


def test_pinned_backup_is_missed_although_it_had_expired():
    now = read(NEW, MIDDLE, pins={OLD.id: PIN})
    assert update(read(NEW, MIDDLE, OLD), now).vanished == (OLD.id,)


def test_last_verified_backup_is_missed_although_a_forgery_claims_a_verification():
    forged, verified = (replace(each, verified_at=NOW) for each in (MIDDLE, OLD))
    before = read(NEW, forged, verified, unsigned=[forged])
    assert update(before, read(NEW, forged, unsigned=[forged])).vanished == (OLD.id,)


@pytest.mark.parametrize(
    ("gone", "left", "reported"),
    [
        ([2], [0], False),
        ([0.5], [0], True),
        ([30, 0.5], [0], True),
        ([29], [0, 30], False),
        ([20], [0, 30], True),
    ],
    ids=["oldest", "too-young", "one-too-young", "out-of-order", "from-the-middle"],
)
def test_expiry_rule_explains_only_the_loss_of_the_oldest_backups(gone, left, reported):
    before, now = (
        read(*map(aged, sorted(days)), retention="none") for days in (gone + left, left)
    )
    assert bool(vanished.find_copies(before, now, configure("none").backups)) == reported


@pytest.mark.parametrize(("hours", "count"), [(23, 1), (25, 0)])
def test_expiry_rule_may_take_day_old_segments_if_retention_keeps_all(hours, count):
    known = {20: NOW - hours * 3600}
    assert (
        vanished.count_segments(known, [], configure(archive_retention=0.0).backups, NOW) == count
    )


@pytest.mark.parametrize(("limit", "count"), [(100, 1), (4, 0)])
def test_segment_that_expired_by_number_is_not_lost(monkeypatch, limit, count):
    monkeypatch.setattr(pruning, "MAX_SEGMENTS", limit)
    left = [segment(n, n + 9) for n in (21, 31, 41)]
    assert vanished.count_segments({20: 20.0}, left, configure().backups, 100.0) == count
