"""The index and the journal save listings, and hide no segment when they are wrong."""

from __future__ import annotations

import hashlib
import time

import pytest

from backup import keeper_files
from backup.catalog.signing import Keys
from backup.pitr import index, journal
from backup.pitr.archive import Archive, Segment
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from backup.standby import mirror, tracker
from backup.standby.credentials import Primary
from keeper.archiver.recorder import RecordingUploader
from keeper.backups.replicator import Replicator
from support import keeper_config, memory_store
from support.scheduled_unit import build_copy_job

KEYS = Keys().rotated(1.0)


class Store(memory_store.Store):
    """A store that records each listing of its archive."""

    def __init__(self) -> None:
        super().__init__()
        self.listings: list[str] = []

    def scan(self, prefix, on_entry) -> None:
        self.listings.append(prefix)
        super().scan(prefix, on_entry)


class Site:
    """An archiver's uploads, and a standby that follows them."""

    def __init__(self, folder, monkeypatch) -> None:
        self.store, self.journal, self.file = (
            Store(),
            journal.FILE.inside(folder).path,
            folder / "segment",
        )
        self.archive, self.tracker = Archive(self.store, "here"), tracker.SegmentTracker()
        self.written: list[Segment] = []
        self.now = 1000.0
        self.written_at = time.time() // 3600 * 3600
        monkeypatch.setattr(time, "monotonic", lambda: self.now)
        self.file.write_bytes(b"changes")
        self.restart(KEYS)

    def restart(self, keys: Keys | None) -> None:
        journal.discard(self.journal)
        self.uploader = RecordingUploader(self.archive.remote, self.journal, keys)

    def write(self, count: int = 1) -> None:
        for _ in range(count):
            revision, at = len(self.written) + 2, self.written_at
            digest = hashlib.sha256(b"changes").hexdigest()[:32]
            self.written.append(Segment(7, revision, revision, at, at, digest).signed(KEYS, at))
            self.uploader.put(self.file, self.written[-1].name)

    @property
    def index(self) -> str:
        return f"here/archive/{index.file_name(self.written[-1])}"

    def poll(self, store: Store | None = None) -> list[Segment]:
        archive = Archive(store or self.store, "here")
        return list(self.tracker.poll(archive, Primary("here", KEYS, 10.0), 7, None))


@pytest.fixture
def site(tmp_path, monkeypatch) -> Site:
    made = Site(tmp_path, monkeypatch)
    made.write(3)
    made.poll()
    made.store.listings.clear()
    return made


def test_current_index_saves_every_listing(site):
    for count in (1, 0, index.LENGTH - 1, 0, 2):
        site.write(count)
        site.now += 30
        assert site.poll() == site.written
    assert not site.store.listings


def test_index_moves_to_another_file_each_hour_without_a_listing(site):
    for _ in range(8 * 24 * 2):
        site.written_at += 1800
        site.write()
        assert site.poll() == site.written
    assert not site.store.listings
    assert sum("index" in name for name in site.store.objects) == 7 * 24


def test_standby_that_missed_too_much_lists(site):
    site.write(index.LENGTH + 1)
    assert site.poll() == site.written


@pytest.mark.parametrize("fault", ["missing", "cut", "forged"])
def test_unusable_index_is_ignored(site, fault):
    site.write(2)
    good = site.store.objects.pop(site.index)
    if fault != "missing":
        forged = index.render(site.written[:3], Keys().rotated(1.0))
        site.store.objects[site.index] = good[:-9] if fault == "cut" else forged
    assert site.poll() == site.written


def test_stale_index_delays_the_standby_only_once(site):
    site.restart(None)  # like an archiver of an earlier charm revision
    site.now += tracker.QUIET_PERIOD + 21
    for _ in range(3):
        site.write()
        assert site.poll() == site.written


def test_doubt_finds_a_segment_that_the_index_omits(site):
    site.write(2)
    site.store.objects[site.index] = index.render(site.written[::2], KEYS)
    assert site.poll() != site.written
    site.now += 60
    site.tracker.doubt()
    assert site.poll() == site.written


def test_failing_index_stops_no_upload(site, monkeypatch):
    def put(local, name):
        if name.startswith("index"):
            raise RemoteError(error_map.Kind.LOCKED, "locked")
        site.archive.remote.put_bytes(name, local.read_bytes())

    monkeypatch.setattr(site.archive.remote, "put", put)
    site.write(2)
    assert list(site.archive.list_segments()) == list(journal.read(site.journal)) == site.written


def test_mirror_drops_empty_segments_of_an_idle_primary():
    base = memory_store.manifest(100_000.0, 5)
    assert not mirror.is_needed(Segment(7, 6, 5, 0.0, 90_000.0, ""), base)
    assert mirror.is_needed(Segment(7, 6, 5, 0.0, 100_000.0, ""), base)
    assert mirror.is_needed(Segment(7, 6, 6, 0.0, 0.0, ""), base)


def test_journal_is_bounded_and_reports_missed_uploads(site, monkeypatch):
    monkeypatch.setattr(journal, "_MAX_BYTES", 2000)
    reader = journal.Reader(site.journal)
    assert reader.take_new() is None
    for _ in range(20):
        site.write(2)
        assert list(reader.take_new()) == site.written[-2:]
    site.write(20)
    assert reader.take_new() is None and site.journal.stat().st_size <= 2000
    site.restart(KEYS)
    site.write()
    assert reader.take_new() is None


def test_cached_listing_shows_foreign_changes_after_its_lifetime(site, monkeypatch):
    monkeypatch.setattr(journal, "_ONE_REQUEST", 0)
    cached = journal.CachedListing()
    cached.segments(site.archive)
    site.write()
    cached.add(site.written[-1:])
    cached.delete(site.archive, site.written[:1])
    site.archive.delete(site.written[1:2])
    assert list(cached.segments(site.archive)) == site.written[1:]
    site.now += journal.listing_lifetime(3) + 1
    assert list(cached.segments(site.archive)) == site.written[2:]


def test_standby_follows_the_copy_without_listings(site, tmp_path, monkeypatch):
    second = Store()
    monkeypatch.setattr(journal, "listing_lifetime", lambda _: 86400.0)
    monkeypatch.setattr(keeper_files.Storage, "root", lambda _: site.store)
    monkeypatch.setattr(keeper_files.Storage, "copy_root", lambda _: second)
    monkeypatch.setattr(keeper_files.Storage, "signing_keys", lambda _: KEYS)
    memory_store.add(site.store, 1, 1, KEYS)
    config = keeper_config.build(
        folder=tmp_path, interval=60.0, copy="far", export_fingerprint="x"
    )
    job = build_copy_job(config, site.store)
    replicator = Replicator(tmp_path / "copies")
    for _ in range(25):
        site.write()
        site.now += 60
        replicator._run_round(job)
        assert site.poll(second) == site.written
    assert len(site.store.listings) == len(second.listings) == 1

    site.write()
    site.restart(KEYS)
    site.write()
    replicator._run_round(job)
    assert list(Archive(second, "here").list_segments()) == site.written
