"""Large watch responses are split between revisions while they arrive."""

from __future__ import annotations

import struct

import pytest

import errors
from etcd.changelog import events
from etcd.changelog.events import ContinuityChecker, OversizedError
from etcd.changelog.watch_stream import ResponseReader
from support.watch_messages import deletion, put, response

EVENTS = [e for r in range(2, 12) for e in (put(r, b"a", b"x" * 150), deletion(r, b"b"))]


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(events, "SPLIT_SIZE", 300)
    monkeypatch.setattr(events, "MAX_REVISION_SIZE", 1000)


def framed(*messages: bytes) -> bytes:
    return b"".join(struct.pack(">BI", 0, len(message)) + message for message in messages)


def received(stream: bytes, step: int) -> list[bytes]:
    responses = ResponseReader()
    pieces = (stream[at : at + step] for at in range(0, len(stream), step))
    return [message for piece in pieces for message in responses.feed(piece)]


@pytest.mark.parametrize("step", [1, 7, 100, 10_000])
def test_large_response_keeps_every_change(step):
    sent = (response(), response(*EVENTS), response(put(12, b"c")))
    parts = received(framed(*sent), step)
    whole, split = ContinuityChecker(7, 1), ContinuityChecker(7, 1)
    assert [c for m in parts for c in split.decode_next(m)] == [
        c for m in sent for c in whole.decode_next(m)
    ]
    assert (parts[0], parts[-1]) == (sent[0], sent[-1])
    assert max(map(len, parts)) < 2 * events.SPLIT_SIZE


def test_parts_are_yielded_before_response_ends():
    assert len(received(framed(response(*EVENTS))[:1000], 100)) == 2


def test_incomplete_revision_is_not_yielded():
    big = response(*(put(2, bytes([key]), b"x" * 150) for key in range(5)))
    assert received(framed(big)[:-1], 100) == []
    assert received(framed(big), 100) == [big]


def test_oversized_revision_is_rejected_before_it_ends():
    stream = framed(response(*(put(2, bytes([key]), b"x" * 150) for key in range(50))))
    with pytest.raises(OversizedError):
        received(stream[:2000], 100)


@pytest.mark.parametrize("message", [b"\xff" * 400, response(*EVENTS)[:-3]])
def test_malformed_response_raises_archive_error(message):
    with pytest.raises(errors.ArchiveError):
        received(framed(message), 100)
