"""How the archiver resumes after outages, crashes and clock errors."""

from __future__ import annotations

import hashlib
import sys
import time
from typing import TYPE_CHECKING, Any

import pytest

import errors
from backup import worker
from backup.catalog.signing import Keys
from backup.pitr import archive
from backup.remote import error_map, lsjson
from backup.remote.error_map import RemoteError
from etcd.changelog import auth, last_write, segment, watch_stream
from etcd.changelog.events import OversizedError
from etcd.changelog.segment import RevisionReading
from etcd.client import responses
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from keeper.archiver import policy, poller
from keeper.archiver import process as archiver_process
from keeper.archiver.process import Archiver
from keeper.archiver.start import Base
from support import keeper_config, memory_store, stored_segments
from support.any_record import replace
from support.watch_messages import put, response

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator


class Etcd:
    """Revisions 2 to 15, which were written while no archiver was running."""

    newest = 15
    cluster_id = 7
    transport = None

    def client(self) -> Etcd:
        return self

    @property
    def endpoints(self) -> tuple[str, ...]:
        return ("here",)

    def status(self, endpoint: str = "here", _: float = 0) -> responses.EndpointStatus:
        rest = ("3.5.16", 1, 1, 1, False, 1, 1, 1, (), 0.0)
        return responses.EndpointStatus(endpoint, 1, self.cluster_id, *rest)

    def revision(self) -> int:
        return self.newest

    def has_revision(self, revision: int) -> bool:
        return revision > 0

    def auth_revision(self) -> int:
        return 3

    def auth_enabled(self) -> bool:
        return False


def watch(_endpoint: str, _tls: object, start: int) -> Stream:
    return Stream([response(), *(response(put(r, b"k")) for r in range(start, 16))])


class Stream:
    """A watch stream that ends after its last message, as when a member dies."""

    waited = 0.0

    def __init__(self, messages: list[bytes]) -> None:
        self._messages = messages
        self.wanted: set[float] = set()

    def request_response_at(self, then: float) -> None:
        self.wanted.add(then)

    def __iter__(self) -> Iterator[bytes]:
        yield from self._messages
        raise errors.UnreachableError("the member is gone")

    def close(self) -> None:
        """Do nothing."""


@pytest.fixture
def archiving(store: Any, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return an archiver at revision 10, whose cluster wrote more a minute ago."""
    monkeypatch.setattr(worker, "cluster_from_config", lambda _: Etcd())
    monkeypatch.setattr(watch_stream, "WatchStream", watch)
    config = keeper_config.build(archive_interval=1.0)
    made = Archiver(config, tmp_path / "spool", Base(10, 1.0, 3, 8, False), lambda _: None)
    minute = time.time_ns() - 60 * 10**9
    monkeypatch.setattr(poller, "_MAX_LAG", 30.0)
    made._poller._samples.append(RevisionReading(minute, 12, minute))
    return made


def test_changes_count_as_stored_from_when_they_were_polled(archiving):
    """A watch that lags delivers revision 15 long after the cluster has moved on."""
    polled = time.time_ns() - 20 * 10**9
    archiving._poller._samples = [
        RevisionReading(polled, 15, polled),
        RevisionReading(polled + 10**9, 99, polled + 10**9),
    ]
    with pytest.raises(errors.UnreachableError):
        archiving._watch(archiving._choose_start(), "here")
    archiving._publish_status()
    assert archiving.reporter.status.stored_until == 0
    (finished,) = archiving._spool.waiting()
    assert finished.ended == pytest.approx(polled / 1e9 + 1, abs=0.01)
    archiving._spool.upload_waiting()
    archiving._publish_status()
    assert archiving.reporter.status.stored_until == polled / 1e9


def test_segment_takes_generation_from_the_data_on_disk(archiving, tmp_path):
    DataRoot(tmp_path, owner=None).create_current(Stamp("new", 2, None))
    archiving._config = keeper_config.build(folder=tmp_path, archive_interval=1.0)
    with pytest.raises(errors.UnreachableError):
        archiving._watch(archiving._choose_start(), "here")
    (path,) = archiving._spool.folder.rglob("*.seg")
    with path.open("rb") as file:
        header = segment.read_header(file)
    assert (header.generation, header.token) == (2, "new")


def test_hash_waits_for_a_segment_that_a_replay_reads(archiving):
    hashed, start = responses.HashKV(99, -1, 10), archiving._choose_start()
    archiving._poller.add_hash(hashed)
    archiving._finish_segment(archiving._open_segment())
    with pytest.raises(errors.UnreachableError):
        archiving._watch(start, "here")
    headers = map(segment.read_header_at, archiving._spool.folder.rglob("*.seg"))
    assert {header.last: header.hashes for header in headers} == {10: (), 15: (hashed,)}


def test_replaced_cluster_is_not_archived(archiving, monkeypatch):
    monkeypatch.setattr(Etcd, "cluster_id", 8)
    with pytest.raises(errors.UnreachableError):
        archiving._choose_start()


def test_outage_skips_no_revision(archiving):
    with pytest.raises(errors.UnreachableError):
        archiving._watch(archiving._choose_start(), "here")
    assert [(s.first, s.last) for s in archiving._spool.waiting()] == [(11, 15)]
    assert archiving.reporter.status.gap == ""


@pytest.mark.parametrize("written", [True, False])
def test_segment_deadline_is_set_only_after_a_change(archiving, monkeypatch, written):
    stream = Stream([response(), *[response(put(11, b"k"))] * written])
    monkeypatch.setattr(watch_stream, "WatchStream", lambda *_: stream)
    with pytest.raises(errors.UnreachableError):
        archiving._watch(archiving._choose_start(), "here")
    assert stream.wanted == ({archiving._progress.opened_at + 1.0} if written else set())


def test_stalled_watch_requests_backup(archiving, monkeypatch):
    monkeypatch.setattr(watch_stream, "WatchStream", lambda *_: Stream([response()]))
    with pytest.raises(errors.UnreachableError):
        archiving._watch(archiving._choose_start(), "here")
    later = time.time_ns() + 40 * 10**9
    monkeypatch.setattr(time, "time_ns", lambda: later)
    archiving._advance(checked_at=0.0)
    with pytest.raises(errors.GapError, match="revisions behind"):
        archiving._watch(archiving._choose_start(), "here")
    assert archiving._choose_start() == 15 == archiving.reporter.status.gap_end


def test_clock_moving_backwards_requests_one_backup(archiving, monkeypatch):
    now = time.time()
    monkeypatch.setattr(time, "time", lambda: now + 86400)
    archiving._poller.auth = auth.AuthState(4, False)
    archiving._check_auth()
    monkeypatch.setattr(time, "time", lambda: now)
    archiving._publish_status()
    assert archiving.reporter.status.wanted == now
    monkeypatch.setattr(time, "time", lambda: now + 1)
    archiving._publish_status()
    assert archiving.reporter.status.wanted == now


def test_changed_users_request_backup(
    archiving,
):
    """The change may have happened while no archiver was running."""
    for state, wanted in ((None, False), (auth.AuthState(4, False), True)):
        archiving._poller.auth = state
        archiving._poller._samples.clear()
        archiving._check_lag(10, measure=False)
        assert bool(archiving.reporter.status.wanted) is wanted


def test_truncated_segment_is_archived_again(archiving, store):
    """On a file-based remote, a unit that dies during an upload leaves a truncated file."""
    for first, stored in ((1, b"changes"), (6, b"chan")):
        digest = hashlib.sha256(b"changes").hexdigest()[:32]
        segment = archive.Segment(7, first, first + 4, 1.0, 2.0, digest)
        store.child("here/archive").put_bytes(segment.name, stored)
    assert archiving._choose_start() == 5
    assert [segment.last for segment in archive.Archive(store, "here").list_segments()] == [5]


@pytest.mark.parametrize(("resumed", "gap_end"), [(11, 0), (14, 13)])
def test_gap_of_a_predecessor_requests_backup(archiving, store, resumed, gap_end):
    digest = hashlib.sha256(b"changes").hexdigest()[:32]
    stored = archive.Segment(7, resumed, 14, 1.0, 2.0, digest)
    store.child("here/archive").put_bytes(stored.name, b"changes")
    assert archiving._choose_start() == 14
    assert archiving.reporter.status.gap_end == gap_end


def test_archiver_does_not_resume_from_unsigned_segment(archiving, store):
    """Otherwise anyone with write access could cause a gap that no restore can cross."""
    archiving._predecessor._keys = Keys().rotated(time.time())
    digest = hashlib.sha256(b"changes").hexdigest()[:32]
    ours = archive.Segment(7, 1, 5, 1.0, 2.0, digest).signed(
        archiving._predecessor._keys, time.time()
    )
    theirs = archive.Segment(7, 6, 14, 2.0, 3.0, digest)
    for stored in (ours, theirs):
        store.child("here/archive").put_bytes(stored.name, b"changes")
    assert archiving._choose_start() == 5


def test_oversized_segment_is_ignored(store):
    """It would fill the disk that etcd writes to."""
    name = archive.Segment(7, 1, 5, 1.0, 2.0, "0" * 32).name
    large = lsjson.RemoteObject(name, 1 << 40, 1.0)
    store.child = lambda _: store
    store.list = lambda _: (large,)
    assert archive.Archive(store, "here").list_segments() == ()


@pytest.mark.parametrize("intact", [True, False])
def test_truncated_encrypted_segment_is_deleted(archiving, store, monkeypatch, intact):
    """rclone reports such a file as a dropped connection on every attempt."""

    def refuse(*_: object, **__: object) -> str:
        raise RemoteError(error_map.Kind.LOST, "unexpected EOF")

    for first in (1, 6):
        segment = archive.Segment(7, first, first + 4, 1.0, 2.0, "0" * 32)
        store.child("here/archive").put_bytes(segment.name, b"chan")
    monkeypatch.setattr(type(store), "get", refuse)
    if intact:
        assert archiving._choose_start() == 5
    else:
        monkeypatch.setattr(type(store), "check", refuse)
        with pytest.raises(RemoteError):
            archiving._choose_start()
    left = [segment.last for segment in archive.Archive(store, "here").list_segments()]
    assert left == ([5] if intact else [5, 10])


def test_bad_downloads_delete_one_segment_at_most(archiving, store, monkeypatch):
    """The cause may be the network or this unit's disk, rather than the segment."""
    for first in (1, 4, 7):
        segment = archive.Segment(7, first, first + 2, 1.0, 2.0, "0" * 32)
        store.child("here/archive").put_bytes(segment.name, b"changes")
    monkeypatch.setattr(archive.Archive, "is_intact", lambda *_: False)
    archiving._predecessor.find_end(7, archiving._base)
    assert [segment.last for segment in archive.Archive(store, "here").list_segments()] == [3, 6]


def test_stale_download_deletes_no_segment(archiving, store, monkeypatch):
    """A killed archiver left part of an older segment, which the download would resume."""

    def get(self: Any, name: str, local: pathlib.Path, **_: object) -> None:
        part = local.with_name(f"{local.name}.part")
        with part.open("ab") as file:
            file.write(self.objects[self._place + name][file.tell() :])
        part.replace(local)

    monkeypatch.setattr(type(store), "get", get)
    digest = hashlib.sha256(b"changes").hexdigest()[:32]
    segment = archive.Segment(7, 6, 10, 1.0, 2.0, digest)
    store.child("here/archive").put_bytes(segment.name, b"changes")
    (left := archiving._spool.folder / "last").mkdir()
    (left / f"{segment.file}.part").write_bytes(b"other")
    archiving._predecessor.find_end(7, archiving._base)
    assert archive.Archive(store, "here").list_segments() == (segment,)


def test_uploading_segment_is_not_deleted(archiving, store, monkeypatch):
    """The segment was spooled before a restart. After its upload, no other copy exists."""
    digest = hashlib.sha256(b"changes").hexdigest()[:32]
    segment = archive.Segment(7, 6, 9, 1.0, 2.0, digest)
    (file := archiving._spool.folder / "next").write_bytes(b"changes")
    archiving._spool.add(segment, file)
    store.child("here/archive").put_bytes(segment.name, b"chan")
    is_whole = archive.Archive.is_intact

    def looked(*given: Any) -> bool:
        found = is_whole(*given)
        archiving._spool.upload_waiting()  # the upload finishes after the check
        return found

    monkeypatch.setattr(archive.Archive, "is_intact", looked)
    archiving._predecessor.find_end(7, archiving._base)
    archiving._spool.upload_waiting()
    assert [each.last for each in archive.Archive(store, "here").list_segments()] == [9]


def test_future_end_time_is_corrected(archiving):
    """The clock was ahead and was set back. No segment would cover the time in between."""
    archiving._base = archiving._base._replace(taken_at=time.time() + 3600)
    with pytest.raises(errors.UnreachableError):
        archiving._watch(archiving._choose_start(), "here")
    (segment,) = archiving._spool.waiting()
    assert segment.began <= segment.ended <= time.time() + 1


@pytest.mark.parametrize(("last", "gap"), [(7, ""), (5, "revisions 6 to 7 were not archived")])
def test_resuming_from_backup_reports_gap(archiving, store, monkeypatch, last, gap):
    """The backup's history starts at revision 8, and etcd has only later revisions."""
    digest = hashlib.sha256(b"changes").hexdigest()[:32]
    store.child("here/archive").put_bytes(
        archive.Segment(7, 1, last, 1.0, 2.0, digest).name, b"changes"
    )
    monkeypatch.setattr(Etcd, "has_revision", lambda _, revision: revision >= 10)
    assert archiving._choose_start() == 10 and archiving.reporter.status.gap == gap


def test_archiver_skips_oversized_revision_and_asks_for_backup(archiving, monkeypatch):
    """Without the skip, it would request the same revision again and again."""

    def oversized(_: Stream) -> Iterator[bytes]:
        raise OversizedError("too large")

    monkeypatch.setattr(Stream, "__iter__", oversized)
    monkeypatch.setattr(archiver_process.threading.Thread, "start", lambda _: None)
    archiving.drain()  # makes `run` return after one attempt
    archiving.run()
    assert archiving._choose_start() == Etcd.newest
    assert archiving.reporter.status.gap and archiving.reporter.status.gap_end


def test_archiver_finishes_full_segments_while_catching_up(archiving, monkeypatch):
    monkeypatch.setattr(policy, "_SEGMENT_SIZE", 1)
    with pytest.raises(errors.UnreachableError):
        archiving._watch(archiving._choose_start(), "here")
    assert [s.last for s in archiving._spool.waiting()] == [11, 12, 13, 14, 15]


def test_archiver_drops_catch_up_segment_after_compaction(archiving, monkeypatch):
    monkeypatch.setattr(policy, "_SEGMENT_SIZE", 1)
    after = archiving._choose_start()
    monkeypatch.setattr(Etcd, "has_revision", lambda *_: False)
    with pytest.raises(errors.GapError):
        archiving._watch(after, "here")
    assert archiving._spool.waiting() == ()


def test_archiver_records_auth_enabled_flag_without_any_write(archiving, monkeypatch):
    monkeypatch.setattr(Etcd, "newest", 10)
    monkeypatch.setattr(Etcd, "auth_enabled", lambda _: True)
    monkeypatch.setattr(watch_stream, "WatchStream", lambda *_: Stream([response()]))
    archiving._config = keeper_config.build(archive_interval=1e-9)
    archiving._poller._samples.clear()
    archiving._poller.read_auth(Etcd(), 10)
    with pytest.raises(errors.UnreachableError):
        archiving._watch(archiving._choose_start(), "here")
    (written,) = archiving._spool.waiting()
    with (archiving._spool.folder / written.name).open("rb") as file:
        assert segment.read_header(file).auth[-1].enabled
    assert archiving.reporter.status.wanted


def test_time_spent_on_huge_revision_does_not_count_as_lag(archiving, monkeypatch):
    """Revision 11 takes 40 s to arrive, and revision 12 has been waiting behind it."""
    monkeypatch.setattr(archiver_process, "_HUGE_REVISION", 3)
    later = time.time_ns() + 40 * 10**9

    def slowly(_: Stream) -> Iterator[bytes]:
        monkeypatch.setattr(time, "time_ns", lambda: later)
        yield response(*(put(11, key) for key in (b"a", b"b", b"c")))
        yield from (response(put(revision, b"k")) for revision in range(12, 16))

    monkeypatch.setattr(Stream, "__iter__", slowly)
    archiving._watch(archiving._choose_start(), "here")
    assert archiving.reporter.status.gap == "" and not archiving._progress.abandoned


def test_large_backlog_is_left_to_a_backup(archiving, monkeypatch):
    monkeypatch.setattr(Etcd, "newest", 20)
    monkeypatch.setattr(archiver_process.blocking, "SMALL_DATABASE", 0)
    monkeypatch.setattr(archiver_process, "_is_backlog_too_large", lambda *_: True)
    assert archiving._choose_start() == 20
    assert archiving.reporter.status.gap and archiving.reporter.status.gap_end


@pytest.mark.parametrize(
    ("idle_for", "export", "interval"), [(600, "", 60), (4000, "", 300), (4000, "export", 60)]
)
def test_quiet_cluster_without_standby_uploads_less_often(archiving, idle_for, export, interval):
    archiving._config = replace(archiving._config, export_fingerprint=export)
    archiving._choose_start()
    writer, now = archiving._open_segment(), time.monotonic()
    archiving._advance(caught_up=True, checked_at=now + 60, changed_at=now - idle_for)
    for age, step in ((interval - 10, policy.Read()), (interval, policy.FinishSegment())):
        archiving._advance(opened_at=now - age)
        assert policy.next_step(archiving._observe(writer)) == step
    writer.discard()


def test_change_ends_the_quiet_period(archiving):
    began = time.monotonic()
    with pytest.raises(errors.UnreachableError):
        archiving._watch(archiving._choose_start(), "here")
    assert archiving._progress.changed_at > began


def archive_all(archiving) -> list[segment.Header]:
    """Follow the stream until it fails, and return the headers of the spool's segments."""
    with pytest.raises(errors.UnreachableError):
        archiving._watch(archiving._choose_start(), "here")
    spool = archiving._spool
    return [segment.read_header_at(spool.folder / each.name) for each in spool.waiting()]


def test_segments_are_signed_and_name_their_predecessor(archiving, monkeypatch):
    monkeypatch.setattr(policy, "_SEGMENT_SIZE", 1)
    archiving._keys = Keys().rotated(1.0)
    headers, names = archive_all(archiving), archiving._spool.waiting()
    assert all(each.is_authentic(archiving._keys) for each in names)
    assert [each.previous[:32] for each in headers] == ["", *(s.digest for s in names[:-1])]


def test_segment_after_a_gap_names_no_predecessor(archiving, monkeypatch):
    archive_all(archiving)
    monkeypatch.setattr(Etcd, "newest", 10**6)
    archiving._choose_start()
    archiving._finish_segment(archiving._open_segment())
    last = archiving._spool.waiting()[-1]
    assert segment.read_header_at(archiving._spool.folder / last.name).previous == ""


def test_segment_has_the_ttls_times_and_auth_state_of_its_writes(archiving, monkeypatch):
    messages = [response(put(revision, b"k", lease=0x4D)) for revision in range(11, 16)]
    monkeypatch.setattr(watch_stream, "WatchStream", lambda *_: Stream(messages))
    monkeypatch.setattr(Etcd, "auth_enabled", lambda _: True)
    leases = archiving._leases
    leases._fetch = lambda wanted: [60] * len(wanted)
    leases.wait = leases.fetch_batch
    (header,) = archive_all(archiving)
    assert header.leases == {"4d": 60} and header.auth[-1].enabled
    assert [each.revision for each in header.revision_readings] == [12]


def test_compaction_while_catching_up_discards_the_changes(archiving, monkeypatch):
    """A watch that is behind can miss the deletions of a revision that is compacted meanwhile."""
    after = archiving._choose_start()
    monkeypatch.setattr(Etcd, "has_revision", lambda *_: False)
    with pytest.raises(errors.GapError):
        archiving._watch(after, "here")
    assert archiving._spool.waiting() == ()


def test_stopping_archiver_waits_for_the_last_write(archiving, monkeypatch):
    monkeypatch.setattr(Etcd, "newest", 11)
    after = archiving._choose_start()
    monkeypatch.setattr(Etcd, "newest", 15)
    archiving._stopping.set()
    archiving._watch(after, "here")
    assert archiving._spool.waiting()[-1].last == 15


def test_drain_waits_for_the_open_segment_and_for_the_upload(archiving, monkeypatch):
    drained = []
    monkeypatch.setattr(archiver_process, "wait_until", lambda done, *_: drained.append(done()))
    archiving._unwritten = True
    archiving.drain()
    archiving._watch(archiving._choose_start(), "here")
    archiving.drain()
    archiving._spool._remote = memory_store.Store()
    archiving._spool.upload_waiting()
    archiving.drain()
    assert drained == [False, False, True]


def test_full_spool_stops_the_watch_until_it_has_room(archiving, monkeypatch):
    spool = archiving._spool
    monkeypatch.setattr(policy, "_SEGMENT_SIZE", 1)
    monkeypatch.setattr(spool, "is_full", lambda: not spool.idle)
    archiving._watch(archiving._choose_start(), "here")
    assert [each.last for each in spool.waiting()] == [11]
    spool._remote = memory_store.Store()
    monkeypatch.setattr(time, "sleep", lambda _: spool.upload_waiting())
    assert archiving._choose_start() == 11 and spool.idle


def test_failed_upload_does_not_count_as_stored(archiving):
    archive_all(archiving)
    spool = archiving._spool
    spool._remote = memory_store.Store()
    spool._remote.frozen.append(spool.waiting()[0].name)
    with pytest.raises(RemoteError):
        spool.upload_waiting()
    archiving._publish_status()
    assert archiving.reporter.status.stored < 11 and not spool.idle


@pytest.mark.parametrize(("cluster_id", "start"), [(7, 14), (8, 10)])
def test_archiver_continues_only_its_own_clusters_spool(archiving, tmp_path, cluster_id, start):
    (file := tmp_path / "segment").write_bytes(b"changes")
    archiving._spool.add(archive.Segment(cluster_id, 11, 14, 1.0, 2.0, "0" * 32), file)
    assert archiving._choose_start() == start


@pytest.mark.parametrize(("is_other", "start"), [(False, 13), (True, 10)])
def test_archive_of_another_history_is_not_continued(
    archiving, store, monkeypatch, is_other, start
):
    stored_segments.Line(store, Keys(), 10).add(13)
    monkeypatch.setattr(last_write, "is_contradicted", lambda *_: is_other)
    assert archiving._choose_start() == start


def test_failing_upload_is_reported(archiving, monkeypatch):
    archive_all(archiving)
    spool = archiving._spool
    spool._remote = memory_store.Store()
    spool._remote.frozen.append(spool.waiting()[0].name)
    monkeypatch.setattr(time, "sleep", sys.exit)
    with pytest.raises(SystemExit):
        spool.run()
    archiving._publish_status()
    assert archiving.reporter.status.error
