"""Single decisions of the backup scheduler's policy."""

from __future__ import annotations

import time

import pytest

from backup.catalog.listing import Listing
from backup.continuity.assessment import Stored, assess
from backup.keeper_status import Status
from keeper.backups import policy
from keeper.backups.policy import BackupView, Poll, Timers, Verifying
from support import keeper_config, memory_store
from support.any_record import replace

NOW = time.time()


def decide(age: float, interval: float = 30.0, older=(), **changes) -> policy.Step:
    """Return the elected unit's step after a listing with one unverified backup of this age."""
    config = keeper_config.build(interval=interval)
    listing = Listing((memory_store.manifest(NOW - age, 5), *older))
    stored = assess(Stored("here", listing, has_keys=False), config.claimant, 7)
    poll, done = Poll(7, 9, "3.5.16", elected=True), (policy.ListFolder, policy.Supervise)
    view = BackupView(NOW, config, poll, stored, Status(), done=done)
    return policy.next_step(replace(view, **changes))


@pytest.mark.parametrize(
    ("interval", "delay", "compare"), [(30.0, 0, True), (30.0, 31, False), (3600.0, 3601, True)]
)
def test_frequent_backup_is_compared_only_if_it_can_be_verified(interval, delay, compare):
    verifying = Verifying(not_before=NOW + delay)
    assert decide(interval, interval, verifying=verifying) == policy.BackUp(compare)


@pytest.mark.parametrize(("ago", "step"), [(59, policy.Wait), (61, policy.Verify)])
def test_verification_waits_for_a_compared_backup(ago, step):
    assert isinstance(decide(1, timers=Timers(uncompared_at=NOW - ago)), step)


@pytest.mark.parametrize(
    ("age", "changes", "first"),
    [(60, {}, True), (3601, {}, False), (60, {"verified_at": NOW}, False)],
)
def test_backup_that_awaits_its_comparison_is_verified_before_a_newer_one(age, changes, first):
    older = replace(memory_store.manifest(NOW - age, 4), source_member=1, **changes)
    assert decide(1, older=[older]).backup.revision == (4 if first else 5)


@pytest.mark.parametrize(
    ("stored", "is_due"), [("3.5.0", False), ("3.6.0", False), ("3.7.0", True)]
)
def test_backup_is_due_if_etcd_cannot_read_the_last_one(stored, is_due):
    last = replace(memory_store.manifest(NOW - 1, 5), storage_version=stored)
    config = keeper_config.build(interval=3600.0)
    folder = assess(Stored("here", Listing((last,)), has_keys=False), config.claimant, 7)
    view = BackupView(NOW, config, Poll(7, 9, "3.6.18", elected=True), folder, Status())
    assert (policy.next_backup_at(view, folder) <= NOW) is is_due
