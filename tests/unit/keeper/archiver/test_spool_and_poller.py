"""The archiver's spool, poller and status."""

from __future__ import annotations

import hashlib
import re
import time
from typing import TYPE_CHECKING

import pytest

from backup import archiver_status
from backup.keeper_status import Status
from backup.pitr import archive
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from etcd.client import responses
from keeper.archiver import poller, spool
from keeper.archiver.poller import Poller
from keeper.archiver.start import Base
from keeper.backups.archiver_supervisor import ArchiverSupervisor
from machine import processes
from support import dead_process, keeper_config, memory_store

if TYPE_CHECKING:
    import pathlib


CONTENT = b"x" * 100


class Store:
    """A remote that stores uploads unless it is down."""

    def __init__(self) -> None:
        self.held: list[archive.Segment] = []
        self.away = False

    def put(self, path: pathlib.Path, name: str) -> None:
        if self.away:
            raise RemoteError(error_map.Kind.UNREACHABLE, "the store is away")
        segment = archive.Segment.parse(name)
        assert segment and path.read_bytes()
        self.held.append(segment)


class Etcd:
    """A fake etcd with leases and a revision that grows with each poll."""

    def __init__(self) -> None:
        self.reads = 0

    def revision(self) -> int:
        """Each poll reads this twice: before and after the auth state."""
        self.reads += 1
        return (self.reads + 1) // 2

    def auth_revision(self) -> int:
        return 1

    def auth_enabled(self) -> bool:
        return False


def segment(first: int, last: int) -> archive.Segment:
    digest = hashlib.sha256(CONTENT).hexdigest()[:32]
    return archive.Segment(7, first, last, float(first), float(last), digest)


def add(spooled: spool.Spool, *added: archive.Segment) -> None:
    for each in added:
        path = spooled.folder / "next"
        path.write_bytes(CONTENT)
        spooled.add(each, path)


@pytest.fixture
def store() -> Store:
    return Store()


def test_spool_uploads_in_order_after_outage(tmp_path, store):
    spooled = spool.Spool(tmp_path, store)
    store.away = True
    add(spooled, segment(11, 20), segment(1, 10))
    with pytest.raises(RemoteError):
        spooled.upload_waiting()
    assert [each.first for each in spooled.waiting()] == [1, 11] and spooled.uploaded_revision == 0
    store.away = False
    again = spool.Spool(tmp_path, store)  # a restarted archiver finds the segments
    again.upload_waiting()
    assert [each.first for each in store.held] == [1, 11] and again.uploaded_revision == 20
    assert again.waiting() == ()


def test_spool_upload_stops_at_damaged_segment(tmp_path, store):
    """Segments after a gap could not be restored, and etcd still has the changes."""
    spooled = spool.Spool(tmp_path, store)
    add(spooled, segment(1, 10), segment(11, 20), segment(21, 30))
    (tmp_path / segment(11, 20).name).write_bytes(CONTENT[:50])
    again = spool.Spool(tmp_path, store)
    assert [each.last for each in again.waiting()] == [10]
    assert len(list(tmp_path.glob("7/*"))) == 1


def test_spool_is_bounded(tmp_path, store, monkeypatch):
    spooled = spool.Spool(tmp_path, store)
    monkeypatch.setattr(spool, "_MIN_FREE", 0)
    monkeypatch.setattr(spool, "_MAX_SIZE", 150)
    add(spooled, segment(1, 10))
    assert not spooled.is_full()
    add(spooled, segment(11, 20))
    assert spooled.is_full()
    spooled.upload_waiting()
    assert not spooled.is_full()
    monkeypatch.setattr(spool, "_MIN_FREE", 1 << 60)
    assert spooled.is_full()


def test_spool_size_ignores_vanished_file(tmp_path, store):
    spooled = spool.Spool(tmp_path, store)
    add(spooled, segment(1, 10))
    (tmp_path / "7" / "gone").symlink_to(
        "nowhere"
    )  # like a file that was uploaded after the listing
    assert spooled.is_full() is False


def test_auth_metrics_are_polled_rarely(
    monkeypatch,
):
    etcd, pages = Etcd(), iter([4, 5])
    monkeypatch.setattr(etcd, "auth_revision", lambda: 0)
    monkeypatch.setattr(etcd, "auth_revision_from_metrics", lambda: next(pages), raising=False)
    polling, seen = Poller(etcd), []  # type: ignore[arg-type]
    for pause in (3600.0, 3600.0, 0.0):
        monkeypatch.setattr(poller, "_SCRAPE_INTERVAL", pause)
        polling.poll()
        seen.append(polling.auth.revision)
    assert seen == [4, 4, 5]


def test_segment_header_stays_small_after_outage():
    polling = Poller(Etcd())  # type: ignore[arg-type]
    for _ in range(10_000):
        polling.poll()
    polling.add_hash(responses.HashKV(99, -1, 1))
    revision_readings, (hashed,) = polling.take_revisions(9_000), polling.take_hashes(9_000)
    assert hashed.revision == 1
    assert 300 < len(revision_readings) <= 1000
    assert revision_readings[0].revision < 100 and 8900 < revision_readings[-1].revision <= 9000
    assert all(reading.revision > 9000 for reading in polling.take_revisions(10_000))


@pytest.mark.parametrize(
    ("status", "words"),
    [
        ({"head": 9, "stored": 9}, "the archive has every change"),
        ({"head": 9, "stored": 4, "waiting_since": 95.0}, "is 5 revisions behind"),
        ({"head": 9, "stored": 4, "error": "the store is away"}, r"behind \(the store is away\)"),
        ({"head": 9, "stored": 9, "error": "no quorum"}, r"not advancing \(no quorum\)"),
        ({"gap": "revisions 3 to 5 were not archived", "gap_at": 40.0}, "not archived, 60 s ago"),
        ({"head": 9, "stored": 9, "gap_end": 5}, "cannot be restored until the next backup"),
    ],
)
def test_status_is_summarised_for_health(status, words):
    reported = archiver_status.ArchiverStatus(at=100.0, interval=1.0, **status)
    assert re.search(words, reported.summary(100.0, keeper_config.status(newest="backup")))
    assert reported.summary(time.time(), Status()) == "" and reported.problem_message(100.0) == ""


def test_late_archive_shows_in_juju_status():
    status = archiver_status.ArchiverStatus(
        at=1000.0, waiting_since=100.0, error="the store is away"
    )
    assert (
        status.problem_message(1000.0)
        == "The archive of changes is 15 min behind: the store is away"
    )


def test_crashing_archiver_is_reported(tmp_path, monkeypatch):
    """It writes no status, which looks the same as running on another unit."""
    monkeypatch.setattr(processes, "start", dead_process.KilledProcess)
    now, status = time.time(), tmp_path / "archive.json"
    base = memory_store.add(memory_store.Store(), 0, 10)
    followed = ArchiverSupervisor(status)
    for later in range(0, 600, 5):
        monkeypatch.setattr(time, "time", lambda later=later: now + later)
        followed.ensure(keeper_config.build(archive_interval=1.0), Base.from_manifest(base))
    reported = archiver_status.FILE.at(status).read()
    assert "behind: the archiver process exited" in reported.problem_message(time.time())


def test_keeper_uploads_spool_of_stopped_archiver(tmp_path, monkeypatch):
    remote, config = memory_store.Store(), keeper_config.build()
    monkeypatch.setattr(type(config.storage), "root", lambda _: remote)
    add(spool.Spool(tmp_path / "archive", Store()), segment(1, 10), segment(11, 20))
    keeper = ArchiverSupervisor(tmp_path / "archive.json")

    keeper.upload_leftovers(config.storage)

    keeper._outbox._task.wait()
    assert [each.last for each in archive.Archive(remote, "here").list_segments()] == [10, 20]
    assert not list(tmp_path.rglob("*.seg"))


def test_segment_has_auth_readings_from_its_start_and_end():
    etcd = Etcd()
    polling = Poller(etcd)  # type: ignore[arg-type]
    for count in (1, 1, 1, 2, 2, 2):
        etcd.auth_revision = lambda count=count: count  # type: ignore[method-assign]
        polling.poll()
    first, second = polling.take_auth(3), polling.take_auth(6)
    assert [(r.revision_before, r.auth_revision) for r in first] == [
        (1, 1),
        (3, 1),
        (4, 2),
        (6, 2),
    ]
    assert second == first[1:]


@pytest.mark.parametrize(("seconds", "stuck"), [(120, False), (600, True)])
def test_watch_has_minutes_to_catch_up(seconds, stuck):
    polled, then = Poller(None), poller.time.time_ns() - seconds * 10**9
    polled._samples.append(poller.RevisionReading(then, 12, then))
    assert polled.is_lagging(received=10, since=0) is stuck
