"""Pruning the archive while an operator deletes backups."""

from __future__ import annotations

import io
import time
import types
from typing import TYPE_CHECKING

import pytest

from backup import archiver_status
from backup.continuity.assessment import Stored, assess
from backup.pitr import archive
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote.error_map import RemoteError
from keeper import metrics
from keeper.backups.retention import ArchivePruner
from machine import processes
from support import keeper_config, memory_store

if TYPE_CHECKING:
    pass

DAY = memory_store.DAY


def record(store: memory_store.Store, first: int, last: int, days: float) -> None:
    """Archive changes that are so many days old."""
    at = time.time() - days * DAY
    made = archive.Segment(7, first, last, at, at + 1, "0" * 32)
    store.child("here/archive").put_bytes(made.name, b"changes")


def assess_folder(store: memory_store.Store):
    stored = Stored("here", memory_store.folder(store).read(), has_keys=False)
    return assess(stored, keeper_config.build(archive_retention=DAY).claimant, 7)


def test_pruning_keeps_older_segments_after_base_backup_is_deleted(store, tmp_path):
    """Deleting that backup is allowed, because the archive continues from the previous backup."""
    _, deleted, _ = (memory_store.add(store, *each) for each in ((5, 10), (3, 20), (0, 40)))
    record(store, 11, 20, 4)
    record(store, 21, 40, 0.5)
    config, outdated = keeper_config.build(archive_retention=DAY), assess_folder(store)
    memory_store.folder(store).delete(deleted)
    with pytest.raises(RemoteError, match="no longer exists"):
        ArchivePruner(tmp_path / "uploads").prune(config.storage, outdated, store)
    recorded = archive.Archive(store, "here").list_segments()
    found = RecoveryPoints(memory_store.folder(store).read(), recorded)
    assert len(found.plan_rebuild(30).segments) == 2


@pytest.mark.parametrize(("second", "days"), [(21, 4), (26, 2)], ids=["whole", "gap"])
def test_pruning_reports_restorable_window(scheduled, monkeypatch, second, days):
    for each in ((4, 10), (2, 25)):
        memory_store.add(scheduled.store, *each)
    record(scheduled.store, 11, 20, 4)
    record(scheduled.store, second, 101, 2)
    started = types.SimpleNamespace(stdin=io.BytesIO(), poll=lambda: None)
    monkeypatch.setattr(processes, "start", lambda *_, **__: started)
    status, now = scheduled.prune(archive_interval=1.0), scheduled.now
    assert round((now - status.archive.window_since) / DAY) == days
    archived = archiver_status.ArchiverStatus(at=now)
    assert "without a gap" in archived.summary(now, status)
    page = metrics.render(scheduled.config, status, None, now, archived=archived)
    assert "\netcd_archive_window_seconds " in page
