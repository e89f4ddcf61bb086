"""Backups, copying and pruning continue on stores with object locks."""

from __future__ import annotations

import hashlib
import time
from typing import TYPE_CHECKING

import pytest
from msgspec import structs

from backup import keeper_files
from backup.catalog import pins
from backup.pitr import archive
from keeper.backups.replicator import Replicator
from support import keeper_config, memory_store
from support.any_record import replace
from support.scheduled_unit import build_copy_job

if TYPE_CHECKING:
    import pathlib

DAY = memory_store.DAY


def record(store: memory_store.Store, count: int) -> list[archive.Segment]:
    """Archive changes that are eight days old, from revision 11 on."""
    at = time.time() - 8 * DAY
    made = [archive.Segment(7, n, n, at + n, at + n + 1, "0" * 32) for n in range(11, 11 + count)]
    for each in made:
        store.child("here/archive").put_bytes(each.name, b"changes")
    return made


@pytest.fixture
def second(monkeypatch: pytest.MonkeyPatch) -> memory_store.Store:
    made = memory_store.Store()
    monkeypatch.setattr(keeper_files.Storage, "copy_root", lambda _: made)
    return made


@pytest.fixture
def config(tmp_path: pathlib.Path) -> keeper_files.Config:
    return keeper_config.build(
        folder=tmp_path, interval=3600.0, retention="last=1", archive_interval=10.0,
        archive_retention=7 * DAY, copy="far",
    )  # fmt: skip


def test_locked_archive_does_not_block_pruning(scheduled):
    store = scheduled.store
    memory_store.add(store, 9, 10)
    segments = record(store, 50)
    store.locked.append("archive/")
    newest = scheduled.prune(retention="last=1", archive_retention=7 * DAY).backups.newest
    assert memory_store.ids(store) == [newest]
    assert store.refused == [segments[0].name], "the newer segments are locked too"


def copied(
    store: memory_store.Store, config: keeper_files.Config, tmp_path: pathlib.Path
) -> dict[str, object]:
    """Run one round of copying, and return its status fields."""
    return structs.asdict(
        Replicator(tmp_path / "copies")._sync(build_copy_job(config, store)).status
    )


def test_locked_pin_does_not_block_copies(store, second, config, tmp_path):
    pinned = memory_store.add(store, 1, 10)
    second.objects.update(store.objects)
    memory_store.folder(second).pin(pinned.id, pins.BackupPin("before the upgrade", "etcd/0", 1.0))
    second.locked.append("here/")
    new = memory_store.add(store, 0, 100)
    assert copied(store, config, tmp_path)["uncopied"] == 0
    assert memory_store.ids(second) == [new.id, pinned.id]


def test_locked_secondary_segments_cause_no_error(store, second, config, tmp_path):
    memory_store.add(store, 0, 100)
    second.objects.update(store.objects)
    record(second, 50)
    second.locked.append("here/")
    broken = "snapshots/20200101T000000Z-g1-r5-abcdef.db"
    second.objects[f"here/{broken}"] = b"an upload that did not end"
    second.times[f"here/{broken}"] = time.time() - 2 * DAY
    assert copied(store, config, tmp_path)["copy_error"] == ""
    assert broken in second.refused


def archive_change(store: memory_store.Store, revision: int) -> str:
    """Archive an intact change, and return the full name of its object."""
    at, digest = time.time(), hashlib.sha256(b"changes").hexdigest()[:32]
    name = f"here/archive/{archive.Segment(7, revision, revision, at, at + 1, digest).name}"
    store.objects[name] = b"changes"
    return name


def test_locked_damaged_copy_is_reported_until_a_newer_one_exists(store, second, config, tmp_path):
    config = replace(config, retention="last=5")
    old = memory_store.add(store, 1, 10)
    second.objects.update(store.objects)
    name = f"here/snapshots/{old.file}"
    second.objects[name] = b"snap"
    second.frozen.append(name)
    second.locked.append(name)
    change = archive_change(store, 11)
    assert old.id in copied(store, config, tmp_path)["copy_error"]
    assert change in second.objects

    new = memory_store.add(store, 0, 100)
    copied(store, config, tmp_path)
    status = copied(store, config, tmp_path)
    assert (status["copy_error"], status["uncopied"]) == ("", 1)
    assert memory_store.ids(second) == [new.id]

    second.frozen.clear()
    assert copied(store, config, tmp_path)["uncopied"] == 0


def test_locked_incomplete_segment_blocks_no_copy(store, second, config, tmp_path):
    memory_store.add(store, 1, 10)
    second.objects.update(store.objects)
    cut, later = archive_change(store, 11), archive_change(store, 12)
    second.objects[cut] = b"chan"
    second.frozen.append(cut)
    assert copied(store, config, tmp_path)["copy_error"] == ""
    assert later in second.objects

    second.frozen.clear()
    copied(store, config, tmp_path)
    assert second.objects[cut] == b"changes"
