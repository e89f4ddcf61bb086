"""The choice of everything that can be recovered."""

from __future__ import annotations

import hashlib
import time
import types

import pytest

import errors
from backup.admin import latest
from backup.admin.operations import Operations
from backup.catalog.signing import Keys
from backup.pitr import auth_history, rebuild
from backup.pitr.archive import Segment, chain_digest
from errors import BackupError
from support import memory_store

KEYS = Keys().rotated(1.0)


@pytest.fixture
def store() -> memory_store.Store:
    made = memory_store.Store()
    memory_store.add(made, 1, 10, KEYS)
    return made


@pytest.fixture
def backups(store, tmp_path, monkeypatch) -> Operations:
    def connect():
        raise errors.UnreachableError("every machine is lost")

    monkeypatch.setattr(auth_history, "read_headers", lambda *_: [])
    return Operations(
        store, "here", None, tmp_path, types.SimpleNamespace(client=connect), keys=KEYS
    )


def archive(store, first: int, last: int, content: bytes = b"intact") -> None:
    now, digest = time.time(), hashlib.sha256(b"intact").hexdigest()[:32]
    segment = Segment(7, first, last, now, now, digest).signed(KEYS, now)
    store.put_bytes(f"here/archive/{segment.name}", content)


@pytest.mark.parametrize(
    ("segments", "revision", "warns"),
    [
        ([], 10, False),
        ([(11, 20), (21, 30), (31, 30)], 30, False),
        ([(11, 20), (25, 30)], 20, True),
        ([(11, 20), (21, 30, b"cut")], 20, True),
    ],
    ids=["no archive", "whole", "gap", "interrupted upload"],
)
def test_latest_follows_the_archive_as_far_as_possible(store, backups, segments, revision, warns):
    for each in segments:
        archive(store, *each)
    target = latest.choose(backups)
    assert (target.plan.revision, bool(target.warnings)) == (revision, warns)
    assert " 0 later" not in latest.describe(target)


@pytest.mark.parametrize(("first", "users", "base"), [(11, 0, 10), (21, 0, 20), (11, 5, 20)])
def test_unverified_backup_is_used_only_if_it_adds_data(store, backups, first, users, base):
    memory_store.add(store, 0, 20, KEYS, verified_at=None, auth_revision=users)
    archive(store, first, 30)
    plan = latest.choose(backups).plan
    assert (plan.base.revision, plan.revision) == (base, 30)


def test_newer_unsigned_backup_is_named_but_not_used(store, backups):
    unsigned = memory_store.add(store, 0, 99)
    target = latest.choose(backups)
    assert target.plan.revision == 10 and unsigned.id in target.warnings[0]


def test_reverted_cluster_is_restored_from_one_history(store, backups):
    archive(store, 11, 20)
    archive(store, 21, 30)
    store.times.update(dict.fromkeys(store.objects, time.time() - 600))
    archive(store, 11, 24)
    memory_store.folder(store).mark_reverted(7)
    chain, every = latest.choose(backups).plan.segments, backups.archive().list_segments(7)
    assert [each.last for each in chain] == [20, 30]
    assert rebuild._planned_segments(every, KEYS, 10, 30, chain_digest(chain)) == chain


def test_empty_folder_is_rejected(store, backups):
    store.objects.clear()
    with pytest.raises(BackupError):
        latest.choose(backups)


@pytest.mark.parametrize("explicit", [True, False])
def test_plain_backup_leaves_out_the_archive(store, backups, explicit):
    archive(store, 11, 30)
    left_out = latest.find_left_out(backups, *backups.find("latest"), explicit=explicit)
    assert (left_out.revisions, bool(left_out.warnings)) == (20, not explicit)


UNSOUND = {
    "failed verification": {"damage": "its hash differs"},
    "outvoted": {"confirmed_members": ("a", "b"), "differing_members": ("c",)},
    "tie": {"differing_members": ("a", "b")},
}


@pytest.mark.parametrize("fields", UNSOUND.values(), ids=UNSOUND)
def test_unsound_backup_is_restored_only_by_its_id(store, backups, fields):
    unsound = memory_store.add(store, 0, 20, KEYS, verified_at=None, **fields)
    target, (found, plain) = latest.choose(backups), backups.find("latest")
    assert target.plan.revision == plain.revision == 10 and unsound.id in target.warnings[0]
    assert unsound.id in latest.find_left_out(backups, found, plain, explicit=False).warnings[0]
    assert latest.find_left_out(backups, *backups.find(unsound.id), explicit=True).warnings
    with pytest.raises(LookupError):
        found.points.plan_rebuild(20)
    memory_store.folder(store).delete(plain)
    for choose in (latest.choose, lambda each: each.find("latest")):
        with pytest.raises(BackupError, match=unsound.id):
            choose(backups)


def test_backup_of_the_majority_is_sound_although_another_member_differs(store, backups):
    fields = UNSOUND["outvoted"] | {"source_confirmed": True}
    memory_store.add(store, 0, 20, KEYS, verified_at=None, **fields)
    target = latest.choose(backups)
    assert (target.plan.revision, target.warnings) == (20, ())
