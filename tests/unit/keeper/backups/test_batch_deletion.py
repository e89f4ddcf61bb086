"""Batch deletion never removes a pinned or locked backup, or half of a backup."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import pytest

from backup.catalog import pins
from backup.catalog.signing import Keys
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from keeper.backups import retention
from support import memory_store

if TYPE_CHECKING:
    from collections.abc import Sequence

KEYS = Keys().rotated(time.time())
PIN = pins.BackupPin("before the upgrade", "etcd/0", 1.0)


def stored(store: memory_store.Store, count: int, keys: Keys | None = KEYS) -> list[str]:
    """Store this many backups, and return their IDs, oldest first."""
    return [memory_store.add(store, count - n, 10 + n, keys).id for n in range(count)]


def remove(store: memory_store.Store, doomed: list[str]) -> set[str]:
    catalog = memory_store.folder(store, KEYS)
    removed, delete_error = retention.delete_backups(catalog, catalog.read(), doomed)
    assert not delete_error
    return removed


def whole(store: memory_store.Store) -> list[str]:
    """Return the IDs of the stored backups, oldest first. Nothing else may be stored."""
    listing = memory_store.folder(store).read()
    assert listing.problems == ()
    return [manifest.id for manifest in listing.manifests[::-1]]


@pytest.mark.parametrize("count", [0, 1, 2, 3, 4, 52, 53, 54, 120])
def test_batch_deletes_only_expired_backups(store, count):
    there = stored(store, count + 2)
    assert remove(store, there[1:-1]) == set(there[1:-1])
    assert whole(store) == [there[0], there[-1]]


def test_pinned_backup_is_untouched(store):
    there = stored(store, 10)
    memory_store.folder(store).pin(there[5], PIN)
    store.locked.append(there[5])  # the lock makes the store record any attempt to delete it
    assert remove(store, there) == set(there) - {there[5]}
    assert whole(store) == [there[5]]
    assert store.refused == []


@pytest.mark.parametrize("keys", [KEYS, None], ids=["ours", "anybody's"])
@pytest.mark.parametrize("breaks", [False, True], ids=["to its end", "broken off"])
def test_pin_during_batch_keeps_backup(store, monkeypatch, keys, breaks):
    there = stored(store, 10, keys)
    delete_all = memory_store.Store.delete_all

    def pinned_first(folder: memory_store.Store, names: Sequence[str]) -> None:
        memory_store.folder(store).pin(there[5], PIN)
        delete_all(folder, names)
        if breaks and f"{there[5]}.json" in names:
            raise RemoteError(error_map.Kind.LOST, "store broke off")

    monkeypatch.setattr(memory_store.Store, "delete_all", pinned_first)
    if breaks:
        with pytest.raises(RemoteError, match="broke off"):
            remove(store, there)
    else:
        assert remove(store, there) == set(there) - {there[5]}
    assert whole(store) == [there[5]]
    assert bool(memory_store.folder(store, KEYS).read().authentic) is (keys is KEYS)


def test_locked_manifest_keeps_its_snapshot(store):
    there = stored(store, 10)
    store.locked.append(f"{there[5]}.json")
    assert remove(store, there) == set(there) - {there[5]}
    assert whole(store) == [there[5]]


def test_locked_objects_limit_delete_attempts(store, monkeypatch):
    there = stored(store, 60)
    store.locked.extend(there[1:])
    monkeypatch.delattr(memory_store.Store, "delete_all")
    assert remove(store, there) == {there[0]}
    assert len(store.refused) == 3
