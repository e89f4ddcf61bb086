"""The keeper notices when the store has lost or damaged segments that a restore would need."""

from __future__ import annotations

import time

import pytest

from backup import archiver_status
from backup.catalog.signing import Keys
from backup.continuity.assessment import Stored, assess
from etcd.admin import check_request
from keeper.backups.archive_watch import ArchiveWatch
from keeper.backups.retention import ArchivePruner
from support import keeper_config, memory_store, stored_segments
from support.scheduled_unit import KEYS
from support.stored_segments import Line
from unit.keeper.backups.archiving_unit import Archiving


class Watched:
    """A backup of revision 10, the segments up to revision 40, and their watch."""

    def __init__(self, store, folder) -> None:
        keeper_config.write_secrets(folder, keys=KEYS)
        self.config = keeper_config.build(folder=folder, keys=KEYS.fingerprint)
        self.store, self.line = store, Line(store, KEYS, 10)
        self.watch = ArchiveWatch(folder / "journal")
        memory_store.add(store, 1, 10, KEYS)
        self.segments = [self.line.add(last) for last in (20, 30, 40)]
        store.times |= {f"here/archive/{each.name}": each.ended for each in self.segments}

    def find_hole_end(self, uploaded: int = 40, *, thorough: bool = False) -> int:
        listing = memory_store.folder(self.store, KEYS).read()
        found = assess(Stored("here", listing), self.config.claimant, 7)
        self.watch.check(self.config, found, self.store, uploaded, time.time(), thorough=thorough)
        return self.watch.result.hole_end


@pytest.fixture
def watched(store, tmp_path) -> Watched:
    return Watched(store, tmp_path)


def test_forged_segment_does_not_stand_in_for_a_lost_upload(watched):
    assert watched.find_hole_end() == 0
    watched.line.keys = Keys()
    watched.line.add(50)
    assert watched.find_hole_end(uploaded=50) == 50


def test_overwritten_segment_is_a_hole(watched):
    stored_segments.cut(watched.store, watched.segments[1])
    watched.store.times[f"here/archive/{watched.segments[1].name}"] = time.time()
    assert watched.find_hole_end() == 30


def test_silent_damage_is_found_by_a_thorough_check(watched):
    stored_segments.cut(watched.store, watched.segments[1])
    assert (watched.find_hole_end(), watched.find_hole_end(thorough=True)) == (0, 30)


def test_probe_fails_once_the_newest_segment_is_damaged(watched):
    watched.find_hole_end()
    assert watched.watch.probe(watched.config, watched.store)
    stored_segments.cut(watched.store, watched.segments[-1])
    assert not watched.watch.probe(watched.config, watched.store)


def test_restorable_window_leaves_out_the_segments_that_were_just_pruned(watched, tmp_path):
    memory_store.add(watched.store, 0, 30, KEYS, compacted=1)
    claimant = keeper_config.build(archive_retention=5.0).claimant
    watched.store.times = dict.fromkeys(watched.store.objects, watched.segments[-1].ended)
    found = assess(Stored("here", memory_store.folder(watched.store, KEYS).read()), claimant, 7)
    pruner = ArchivePruner(tmp_path / "journal")
    summary = pruner.prune(watched.config.storage, found, watched.store)
    assert summary.restorable_since >= watched.segments[-1].began


@pytest.fixture
def unit(tmp_path, monkeypatch) -> Archiving:
    """Return an archiving unit at revision 200, whose next scheduled backup is hours away."""
    made = Archiving(tmp_path, monkeypatch)
    made.reconfigure(interval=86400.0)
    made.advance(1)
    made.etcd.written = 200
    return made


def test_upload_that_the_store_dropped_starts_a_backup(unit):
    status = archiver_status.ArchiverStatus(at=unit.now, cluster_id=7, stored=200)
    archiver_status.FILE.beside(unit.folder / "status").write(status)
    unit.advance(420)
    assert unit.revisions() == [200, 100]


def test_damage_that_health_reports_starts_a_backup(unit, monkeypatch):
    stored_segments.cut(unit.store, Line(unit.store, KEYS, 100).add(200))
    monkeypatch.setattr(check_request, "take", lambda _: True)
    unit.advance(120)
    assert unit.revisions() == [200, 100]


def test_unit_that_is_elected_again_finds_out_which_backups_the_archive_needs(unit):
    unit.etcd.held = False
    unit.advance(1)
    line = Line(unit.store, KEYS, 100)
    line.until = unit.now
    line.add(200)
    unit.etcd.held = True
    unit.advance(2, every=1)
    assert unit.backups[0].id in unit.jobs[-1].needed
