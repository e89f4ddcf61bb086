"""An archive that has outgrown its limit, because the store refuses deletes."""

from __future__ import annotations

import pytest

from backup.pitr import archive, pruning
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote import rclone
from backup.remote import settings as remote_settings
from backup.remote.error_map import RemoteError
from support import memory_store

SEGMENTS = [archive.Segment(7, n, n, n, n + 1, "0" * 32) for n in range(2, 102)]


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> memory_store.Store:
    monkeypatch.setattr(pruning, "MAX_SEGMENTS", 15)
    monkeypatch.setattr(archive, "NEWEST_LISTED", 20)
    monkeypatch.setattr(archive, "OLDEST_LISTED", 5)
    made = memory_store.Store()
    for segment in SEGMENTS:
        made.put_bytes(f"here/archive/{segment.name}", b"changes")
    memory_store.add(made, days=1, revision=85)
    return made


def prune(store: memory_store.Store) -> RecoveryPoints:
    recorded = archive.Archive(store, "here")
    found = RecoveryPoints(memory_store.folder(store).read(), recorded.list_segments())
    recorded.delete(pruning.plan(found, lambda _: 0.0)[1])
    return found


def remaining(store: memory_store.Store) -> list[int]:
    return [s.first for s in SEGMENTS if f"here/archive/{s.name}" in store.objects]


def test_newest_revision_stays_restorable(store):
    store.locked.append(".seg")
    assert prune(store).plan_rebuild(101).segments == tuple(SEGMENTS[-16:])
    assert len(remaining(store)) == len(SEGMENTS)


def test_oldest_segments_are_pruned_as_their_locks_expire(store):
    store.locked += [segment.file for segment in SEGMENTS[30:]]
    for _ in range(6):
        prune(store)
    assert remaining(store) == list(range(32, 102))


def test_archive_shrinks_once_deletes_work(store):
    for _ in range(10):
        prune(store)
    assert remaining(store) == list(range(86, 102))


def test_partial_listing_is_an_error(tmp_path):
    program = tmp_path / "rclone"
    program.write_text("""#!/bin/sh\nprintf '[\\n{"Path":"a","Size":1},\\n'; exit 3\n""")
    program.chmod(0o755)
    remote = rclone.Remote(remote_settings.from_config(str(tmp_path), ""), program)
    with pytest.raises(RemoteError):
        remote.list()
    with pytest.raises(RemoteError):
        remote.scan("", lambda _: None)
