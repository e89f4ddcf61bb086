"""Writing and reading archive segments, and detecting missing revisions."""

from __future__ import annotations

import gzip
import hashlib
import io
import random

import pytest

import errors
from etcd.changelog import segment
from etcd.client import responses
from support.watch_messages import deletion, put, response

HEADER = segment.Header(
    cluster_id=7,
    member_id=1,
    etcd_version="3.5.16",
    generation=2,
    token="t",
    leases={"694d8f2c": 60},
    revision_readings=(segment.RevisionReading(100, 3, 200),),
    hashes=(responses.HashKV(0xABCD, -1, 3),),
)


def written(path, *messages: bytes, after: int = 1):
    writer = segment.SegmentWriter(path, 7, after)
    for at, message in enumerate(messages, 1):
        writer.add(at, message)
    return writer.finish(HEADER)


def test_segment_round_trip(tmp_path):
    one = response(put(2, b"a", lease=9), deletion(2, b"b"), put(3, b"a"))
    header, sha256 = written(tmp_path / "s", response(), one, response(put(4, b"\xff" * 300, b"")))
    assert (header.first, header.last, header.began, header.ended) == (2, 4, 2, 3)
    with (tmp_path / "s").open("rb") as file:
        assert segment.read_header(file) == header
    records = list(segment.read(tmp_path / "s"))
    assert sha256 == hashlib.sha256((tmp_path / "s").read_bytes()).hexdigest()
    assert [record.at for record in records] == [2, 3]
    changes = [(c.revision, c.deleted, c.key, c.lease) for r in records for c in r.changes]
    assert changes == [
        (2, False, b"a", 9), (2, True, b"b", 0), (3, False, b"a", 0), (4, False, b"\xff" * 300, 0)
    ]  # fmt: skip
    assert records[0].changes[1].row == b"\x0a\x01b"
    assert [each.name for each in tmp_path.iterdir()] == ["s"]


def test_empty_segment_records_its_position(tmp_path):
    header, _ = written(tmp_path / "s", after=8)
    assert (header.first, header.last) == (9, 8)
    assert list(segment.read(tmp_path / "s")) == []


def test_revision_may_put_and_delete_one_key(tmp_path):
    writer = segment.SegmentWriter(tmp_path / "s", 7, 1)
    changes = writer.add(1, response(deletion(2, b"a"), put(2, b"a"), deletion(2, b"a")))
    assert [change.deleted for change in changes] == [True, False, True]
    writer.discard()


@pytest.mark.parametrize(
    ("message", "kind", "words"),
    [
        (response(put(3, b"a")), errors.GapError, "revision 2 is missing"),
        (response(put(2, b"a"), put(4, b"a")), errors.GapError, "revision 3 is missing"),
        (response(put(1, b"a")), errors.GapError, "revision 2 is missing"),
        (response(put(2, b"a"), put(2, b"a")), errors.ArchiveError, "duplicate change"),
        (response(*[deletion(2, b"a")] * 2), errors.ArchiveError, "duplicate change"),
        (response(put(2, b"a"), fragment=True), errors.GapError, "in fragments"),
        (response(put(2, b"a"), cluster_id=8), errors.ArchiveError, "cluster 8, not to cluster 7"),
        (response(put(2, b"a"))[:-3], errors.ArchiveError, "malformed"),
    ],
)  # fmt: skip
def test_writer_rejects_invalid_responses(tmp_path, message, kind, words):
    writer = segment.SegmentWriter(tmp_path / "s", 7, 1)
    with pytest.raises(kind, match=words):
        writer.add(1, message)
    assert writer.last == 1
    writer.discard()
    assert not list(tmp_path.iterdir())


def test_writer_rejects_message_that_reader_would_reject(tmp_path, monkeypatch):
    monkeypatch.setattr(segment, "MAX_MESSAGE_SIZE", 400)
    writer = segment.SegmentWriter(tmp_path / "t", 7, 1)
    with pytest.raises(errors.ArchiveError, match="after revision 1 is too large"):
        writer.add(1, response(put(2, b"a", b"x" * 300), put(2, b"b", b"x" * 300)))
    writer.discard()


def test_overlapping_segments_yield_changes_once(tmp_path):
    for name, after, last in (("a", 1, 5), ("b", 3, 8), ("c", 9, 12)):
        written(tmp_path / name, *(response(put(r, b"k")) for r in range(after + 1, last + 1)),
                after=after)  # fmt: skip
    paths = [tmp_path / name for name in "abc"]
    found = segment.iter_changes(paths, 7, 2, 7)
    assert [change.revision for change in found] == [3, 4, 5, 6, 7]
    with pytest.raises(errors.GapError, match="no archive segment has revision 9"):
        list(segment.iter_changes(paths, 7, 2, 11))
    with pytest.raises(errors.ArchiveError, match="not to cluster 9"):
        list(segment.iter_changes(paths, 9, 2, 7))


def test_damaged_segment_is_rejected(tmp_path):
    path = tmp_path / "s"
    written(path, response(put(2, b"a", random.Random(1).randbytes(3000))))
    whole = path.read_bytes()
    for damaged in (whole[:-9], whole[:40], b"", whole + whole, whole[:-20] + b"?" + whole[-19:]):
        path.write_bytes(damaged)
        with pytest.raises(errors.ArchiveError):
            list(segment.read(path))


def test_wrong_header_is_rejected(tmp_path):
    path = tmp_path / "s"
    written(path, response(put(2, b"a")))
    unpacked = gzip.decompress(path.read_bytes())
    for was, now in ((b'"last": 2', b'"last": 3'), (b'"format": 1', b'"format": 2'),
                     (b'"first": 2', b'"first": 9'), (b'"size": ', b'"size": 9')):  # fmt: skip
        assert was in unpacked
        path.write_bytes(gzip.compress(unpacked.replace(was, now)))
        with pytest.raises(errors.ArchiveError):
            list(segment.read(path))
    with pytest.raises(errors.ArchiveError):
        segment.read_header(io.BytesIO(b"nothing"))
