"""A folder's documents change on a store that forbids overwriting."""

from __future__ import annotations

import time

import pytest

from backup.catalog.owner import FolderOwner, Heartbeat
from backup.catalog.signing import Keys
from backup.remote.error_map import Kind, RemoteError
from backup.verify import Verification
from support import memory_store
from support.any_record import replace

KEYS = Keys().rotated(1.0)


class WriteOnceStore(memory_store.Store):
    """Refuses to overwrite the objects that it refuses to delete."""

    def put_bytes(self, name: str, data: bytes) -> None:
        if self.locked and self._place + name in self.objects:
            raise RemoteError(Kind.LOCKED, "the retention policy forbids that")
        super().put_bytes(name, data)
        self.times[self._place + name] = time.time()


@pytest.fixture
def store() -> WriteOnceStore:
    made = WriteOnceStore()
    made.locked.append("")
    return made


def build_owner(token: str) -> FolderOwner:
    return FolderOwner("etcd", "prod", "0123", "7", token)


def test_ordinary_store_gets_only_plain_objects(store):
    store.locked.clear()
    catalog = memory_store.folder(store, KEYS)
    backup = memory_store.add(store, 0, 5, KEYS, verified_at=None)
    for token in "ab":
        catalog.write_owner(build_owner(token))
        assert catalog.write_heartbeat(Heartbeat(time.time(), 120.0)) == 120.0
    catalog.update_manifest(replace(backup, verified_at=1.0))
    names = {name.rpartition("/")[2] for name in store.objects}
    assert names == {"owner.json", "heartbeat.json", backup.file, f"{backup.id}.json"}


def test_last_owner_counts_even_after_the_lock_ends(store):
    catalog = memory_store.folder(store, KEYS)
    for number in range(12):
        catalog.write_owner(build_owner(str(number)))
        assert catalog.read().owner.token == str(number)
    store.locked.clear()
    catalog.write_owner(build_owner("last"))
    listing = catalog.read()
    assert listing.owner.token == "last" and not listing.problems


def test_heartbeats_become_hourly_objects_that_are_deleted_later(store):
    catalog = memory_store.folder(store, KEYS)
    periods = [catalog.write_heartbeat(Heartbeat(1e9 + n, 120.0)) for n in range(3)]
    assert periods == [120.0, 3600.0, 3600.0]
    assert catalog.read().heartbeat == Heartbeat(1e9 + 2, 3600.0)
    store.locked.clear()
    catalog.write_heartbeat(Heartbeat(1e9 + 3, 120.0), catalog.read().old_heartbeats)
    assert len(store.objects) == 2 and "here/snapshots/heartbeat.json" in store.objects


def test_edition_changes_only_the_verification_and_must_be_signed(store):
    catalog = memory_store.folder(store, KEYS)
    backup = memory_store.add(store, 0, 5, KEYS, verified_at=None)
    catalog.update_manifest(replace(backup, verified_at=1.0, sha256="0" * 64))
    memory_store.folder(store).update_manifest(replace(backup, damage="forged"))
    found = catalog.read().protected_backup
    assert (found.verified_at, found.sha256, found.damage) == (1.0, backup.sha256, "")


@pytest.mark.parametrize("matched", [True, False, None])
def test_edition_holds_the_whole_result_of_a_late_comparison(store, matched):
    catalog = memory_store.folder(store, KEYS)
    backup = memory_store.add(store, 0, 5, KEYS, verified_at=None, source_member=2)
    recorded = Verification(5, 3, 77, 4, matched, 1.0, 0).record(backup, time.time())
    catalog.update_manifest(recorded)
    (found,) = catalog.read().manifests
    assert replace(found, taken_at=backup.taken_at) == recorded
    assert bool(found.doubt) is (matched is False)


def test_editions_of_a_deleted_backup_are_leftovers(store):
    catalog = memory_store.folder(store, KEYS)
    backup = memory_store.add(store, 0, 5, KEYS, verified_at=None)
    catalog.update_manifest(replace(backup, verified_at=1.0))
    store.locked.clear()
    catalog.delete(backup)
    catalog.delete_leftovers(catalog.read().leftovers)
    assert not store.objects
