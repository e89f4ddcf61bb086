"""Copying to the secondary remote while one of the remotes has a problem."""

from __future__ import annotations

import hashlib
import time
import types
from typing import TYPE_CHECKING

import pytest

from backup.pitr import archive
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from support import memory_store
from unit.keeper.backups.replicated_remotes import DAY, Copied

if TYPE_CHECKING:
    import pathlib


def record(
    store: memory_store.Store, revision: int, days: float, cluster: int = 7
) -> archive.Segment:
    """Archive one change that is so many days old."""
    at, digest = time.time() - days * DAY, hashlib.sha256(b"changes").hexdigest()[:32]
    made = archive.Segment(cluster, revision, revision, at, at + 1, digest)
    store.child("here/archive").put_bytes(made.name, b"changes")
    return made


@pytest.fixture
def copied(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Copied:
    return Copied(tmp_path, monkeypatch)


def test_one_slow_round_does_not_delay_the_next_for_a_standby(copied):
    memory_store.add(copied.first, 0, 10)

    def pause_after(seconds: float) -> float:
        readings = iter([0.0])
        copied.copying._clock = types.SimpleNamespace(
            time=lambda: now + next(readings, seconds), monotonic=time.monotonic
        )
        assert not copied.round(archive_interval=10.0, export_fingerprint="export")["copy_error"]
        return copied.copying._rounds.next_at - now - seconds

    now = round(time.time())
    assert [pause_after(seconds) for seconds in (1, 300, 1, 40, 40)] == [10, 10, 10, 10, 40]


def test_damaged_backup_blocks_no_other_copy(copied):
    _, damaged, _ = (memory_store.add(copied.first, 3 - n, 10 * n) for n in (1, 2, 3))
    copied.first.child("here/snapshots").put_bytes(damaged.file, b"SNAPSHOT")
    change = record(copied.first, 31, 0)
    reported = [copied.round(archive_interval=10.0) for _ in range(4)][-1]
    assert copied.revisions == [30, 10] and f"here/archive/{change.name}" in copied.second.objects
    assert reported["uncopied"] == 1 and f"{damaged.id} is damaged" in reported["copy_error"]


@pytest.mark.parametrize("encrypted", [False, True])
def test_truncated_segment_blocks_no_copy(copied, monkeypatch, encrypted):
    """All of the cluster's machines died during the last upload."""
    get = memory_store.Store.get

    def read(store: memory_store.Store, name: str, local: pathlib.Path, **_: object) -> None:
        if encrypted and "archive/6/" in store._place + name:
            raise RemoteError(error_map.Kind.LOST, "unexpected EOF")
        get(store, name, local)

    monkeypatch.setattr(memory_store.Store, "get", read)
    memory_store.add(copied.first, 0, 20)
    part = record(copied.first, 11, 1, cluster=6)
    copied.first.child("here/archive").put_bytes(part.name, b"chan")
    change = record(copied.first, 21, 0)
    copied.round(archive_interval=10.0)
    assert [s.name for s in archive.Archive(copied.second, "here").list_segments()] == [
        change.name
    ]


@pytest.mark.parametrize("interval", [10.0, 0.0])
def test_newest_copy_and_its_base_backup_are_kept_on_secondary(copied, interval):
    base = memory_store.add(copied.first, 3, 10)
    memory_store.add(copied.first, 0, 20)
    record(copied.first, 11, 2)
    fields = {"retention": "last=1", "archive_interval": interval}
    copied.round(frozenset({base.id}), **fields)
    for _ in range(3):
        copied.round(frozenset({base.id}), **fields)
        assert copied.revisions == [20, 10]


def test_copied_segments_expire_after_archive_is_disabled(copied):
    memory_store.add(copied.first, 0, 20)
    old = f"here/archive/{record(copied.second, 11, 8).name}"
    (fetched := copied.folder / "fetched").mkdir()  # a restore may need this segment
    copied.round()
    assert old in copied.second.objects
    fetched.rmdir()
    copied.round()
    assert old not in copied.second.objects


def test_unreadable_manifest_blocks_segment_pruning_for_a_day(copied, monkeypatch):
    """Segments wait for the manifest, as on the primary remote, but must not pile up forever."""
    memory_store.add(copied.first, 0, 20)
    malformed = memory_store.add(copied.second, 9, 10)
    copied.second.child("here/snapshots").put_bytes(f"{malformed.id}.json", b"{")
    old = f"here/archive/{record(copied.second, 11, 8).name}"
    for _ in range(2):
        copied.round()
        assert old in copied.second.objects
    later = time.monotonic() + DAY
    monkeypatch.setattr(time, "monotonic", lambda: later)
    copied.round()
    assert old not in copied.second.objects
