"""Whose the stored backups are, and which of them continue each other."""

from __future__ import annotations

import time

import pytest

from backup import schedule, secondary
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.continuity import left_out
from backup.continuity.assessment import Stored, assess
from backup.pitr import archive
from backup.pitr.archive import Segment
from backup.pitr.choice import Newest, choose
from backup.verify import InconclusiveError, Verification
from etcd.client.responses import LastWrite
from support import memory_store
from support.any_record import replace

OLD_KEYS, NEW_KEYS = Keys().rotated(1.0), Keys().rotated(2.0)
OLD = Claimant("etcd", "prod", "01234567", "old", generation=2)
NEW = replace(OLD, token="new", generation=1)
KEEP_ONE = schedule.Retention(last=1)


@pytest.fixture
def store() -> memory_store.Store:
    """A folder with two generations of an application that has been removed."""
    made = memory_store.Store()
    memory_store.add(made, 3, 10, OLD_KEYS, cluster_id=6, token="first")
    memory_store.add(made, 2, 1000, OLD_KEYS, token="old")
    memory_store.folder(made).write_owner(OLD.to_owner(7))
    return made


def read(store, claimant=NEW, keys=NEW_KEYS, cluster_id=8):
    return assess(Stored("here", memory_store.folder(store, keys).read()), claimant, cluster_id)


def expired_revisions(found) -> list[int]:
    ids = found.listing.expired_ids(KEEP_ONE, time.time())
    return sorted(each.revision for each in found.listing.manifests if each.id in ids)


def test_namesake_is_offered_a_restore_or_a_new_folder(store):
    found = read(store)
    assert "dry-run=true" in found.denial and "cluster-name=here-8`" in found.denial
    assert not found.is_owner and not expired_revisions(found)
    assert choose(found.points, Newest()).base.revision == 1000


def test_owner_keeps_its_folder_through_a_recovery(store):
    found = read(store, replace(OLD, token="third"), OLD_KEYS)
    assert not found.denial and expired_revisions(found) == [10]


@pytest.mark.parametrize("source", ["6", "7"])
def test_restored_namesake_inherits_every_generation_at_once(store, source):
    found = read(store, replace(NEW, continues=source))
    assert not found.denial and found.owner_record.clusters == ("6", "7")


def test_heir_that_is_recovered_before_its_first_backup_keeps_the_folder(store):
    heir = replace(NEW, continues="7", owner_wrote_at=1)
    memory_store.folder(store).write_owner(heir.to_owner(8, [6, 7]))
    found = read(store, replace(heir, token="recovered"), cluster_id=9)
    assert not found.denial and not found.listing.foreign


@pytest.mark.parametrize(("source", "inherits"), [("8", True), ("7", False)])
def test_only_a_backup_that_the_owner_took_passes_its_folder_on(store, source, inherits):
    """The owner may have taken the folder over, and have other data than its predecessor."""
    memory_store.add(store, 0.5, 2000, NEW_KEYS, cluster_id=8, token="new")
    memory_store.folder(store).write_owner(NEW.to_owner(8, [6, 7]))
    third = replace(NEW, model_uuid="elsewhere", token="third", continues=source)
    found = read(store, third, Keys().rotated(3.0), cluster_id=9)
    assert found.is_owner == inherits
    assert inherits or "take-over=true" in found.denial


def test_namesake_that_release_1_2_let_in_spares_the_earlier_backups(store):
    for days, revision in ((1, 2), (0, 3)):
        memory_store.add(store, days, revision, NEW_KEYS, cluster_id=8, token="new")
    memory_store.folder(store).write_owner(NEW.to_owner(8))
    found = read(store)
    assert not found.denial and expired_revisions(found) == [2]
    (warning,) = left_out.list_warnings(found, choose(found.points, Newest()), ())
    assert "-r1000-" in warning


def test_damaged_backup_does_not_take_the_place_of_a_sound_one(store):
    memory_store.add(store, 1, 1001, OLD_KEYS, verified_at=None)
    memory_store.add(store, 0.5, 1002, OLD_KEYS, verified_at=None, damage="its hash differs")
    memory_store.add(store, 0, 1003, OLD_KEYS, verified_at=None, damage="its hash differs")
    assert expired_revisions(read(store, OLD, OLD_KEYS, 7)) == [10, 1002]


def test_backup_of_a_tie_is_verified_only_by_a_later_majority():
    tied = memory_store.manifest(1.0, 5, differing_members=("a", "b"))
    restored = Verification(5, 1, 9, 1, matched=None, seconds=1.0, memory=0)
    with pytest.raises(InconclusiveError):
        restored.record(tied, 2.0)
    assert tied.doubt and not replace(restored, matched=True).record(tied, 2.0).doubt


@pytest.mark.parametrize(("refilled_at", "forked"), [(5, True), (30, True), (50, False)])
def test_copy_does_not_continue_a_refilled_remote_that_repeats_its_revisions(refilled_at, forked):
    first, second = memory_store.Store(), memory_store.Store()
    memory_store.add(second, 1, 10, OLD_KEYS)
    second.times.update(dict.fromkeys(second.objects, time.time() - 10))
    memory_store.add(first, 0, refilled_at, OLD_KEYS)
    copied = Segment(7, 11, 50, 1.0, time.time() - 10, "0" * 32)
    segments = archive.merge_segments(
        [Segment(7, refilled_at + 1, 70, 3.0, 4.0, "1" * 32)], [copied]
    )
    listings = (memory_store.folder(each, OLD_KEYS).read() for each in (first, second))
    found = assess(Stored("here", secondary.merge_listings(*listings), segments), OLD, 7)
    assert bool(found.forked) is forked is (copied not in found.points.segments)
    assert choose(found.points, Newest()).base.revision == refilled_at


@pytest.mark.parametrize(
    ("key", "compacted", "forked"), [("62", 1, True), ("61", 1, False), ("62", 10, False)]
)
def test_backups_of_one_revision_with_different_last_writes_are_a_fork(key, compacted, forked):
    first, second = memory_store.Store(), memory_store.Store()
    memory_store.add(second, 1, 10, OLD_KEYS, compacted=1, last_write=LastWrite("61", ""))
    memory_store.add(first, 0, 10, OLD_KEYS, compacted=compacted, last_write=LastWrite(key, ""))
    listings = (memory_store.folder(each, OLD_KEYS).read() for each in (first, second))
    assert (
        bool(assess(Stored("here", secondary.merge_listings(*listings)), OLD, 7).forked) is forked
    )


def test_remotes_that_kept_different_backups_of_one_history_are_no_fork():
    """Only verified backups are copied, and each remote has its own retention."""
    first, second = memory_store.Store(), memory_store.Store()
    for days, store in enumerate((first, second, first, second)):
        made = memory_store.add(store, days, 100 - days, OLD_KEYS)
        store.times[f"here/snapshots/{made.file}"] = made.taken_at + 600
    listings = (memory_store.folder(each, OLD_KEYS).read() for each in (first, second))
    assert not assess(Stored("here", secondary.merge_listings(*listings)), OLD, 7).forked
