"""Pruning the archive by local and remote clocks."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from backup.catalog import listing
from backup.continuity.assessment import Stored, assess
from backup.pitr import archive
from keeper.backups.retention import ArchivePruner
from support import keeper_config, memory_store

if TYPE_CHECKING:
    import pathlib

DAY = memory_store.DAY


def prune_week(store: memory_store.Store, folder: pathlib.Path) -> list[int]:
    """Prune to one week of changes, and return the remaining revisions."""
    config = keeper_config.build(folder=folder, archive_retention=7 * DAY)
    stored = Stored("here", memory_store.folder(store).read(), has_keys=False)
    ArchivePruner(folder / "uploads").prune(
        config.storage, assess(stored, config.claimant, 7), store
    )
    return [segment.first for segment in archive.Archive(store, "here").list_segments()]  # type: ignore[arg-type]


def test_pruning_uses_store_clock_if_earlier(tmp_path, monkeypatch):
    store, now = memory_store.Store(), time.time()
    memory_store.add(store, 3, 10)
    began = [now - 3 * DAY, now - 2 * DAY, now - DAY]
    days = [archive.Segment(7, n, n, at, at + DAY, "0" * 32) for n, at in enumerate(began, 11)]
    for each in days:
        store.child("here/archive").put_bytes(each.name, b"changes")
    store.times = dict.fromkeys(store.objects, now)
    monkeypatch.setattr(time, "time", lambda: now + 30 * DAY)
    assert prune_week(store, tmp_path) == [11, 12, 13]
    memory_store.add(store, 0, 20)  # the archive was turned off, and backups continued
    assert prune_week(store, tmp_path) == []


def test_unreadable_manifest_blocks_pruning(tmp_path, monkeypatch):
    """The segments connect that backup to the oldest point that must be kept."""
    store, now = memory_store.Store(), time.time()
    base = memory_store.add(store, 9, 10)
    memory_store.add(store, 1, 40)
    for n, days in enumerate((9, 8, 7, 6), 11):
        at = now - days * DAY
        each = archive.Segment(7, n, n, at, at + DAY / 2, "0" * 32)
        store.child("here/archive").put_bytes(each.name, b"changes")
    assert prune_week(store, tmp_path) == [11, 12, 13, 14]
    texts = listing.read_cached
    monkeypatch.setattr(listing, "read_cached", lambda p: None if base.id in p.name else texts(p))
    assert prune_week(store, tmp_path) == [11, 12, 13, 14]  # no error, so backups are still pruned
    monkeypatch.undo()
    assert prune_week(store, tmp_path) == [11, 12, 13, 14]


def test_old_partial_uploads_are_deleted(tmp_path, monkeypatch):
    """rclone uploads under a temporary name, which segment listings do not show."""
    store, now = memory_store.Store(), time.time()
    memory_store.add(store, 1, 10)
    place, names = store.child("here/archive"), list[str]()
    for first, ago in ((11, 2.0), (12, 1.0), (13, 0.0)):
        segment = archive.Segment(7, first, first, now - DAY, now, "0" * 32)
        names.append(f"{segment.name}.1a2b3c4d.partial")
        place.put_bytes(names[-1], b"chan")
        store.times[f"here/archive/{names[-1]}"] = now - ago * DAY
    monkeypatch.setattr(time, "time", lambda: now + 30 * DAY)  # this unit's clock is ahead
    prune_week(store, tmp_path)
    assert [entry.name for entry in place.list()] == names[1:]


def test_crafted_temporary_file_name_deletes_no_segment(
    tmp_path,
):
    """Otherwise someone who may upload but not delete could make the keeper delete segments."""
    store, now = memory_store.Store(), time.time()
    memory_store.add(store, 1, 10)
    segment, place = archive.Segment(7, 11, 11, now, now, "0" * 32), store.child("here/archive")
    place.put_bytes(segment.name, b"changes")
    forged = f"7/x\n{segment.name}\n.partial"
    place.put_bytes(forged, b"")
    store.times[f"here/archive/{forged}"] = now - 2 * DAY
    prune_week(store, tmp_path)
    assert segment.name in {entry.name for entry in place.list()}
