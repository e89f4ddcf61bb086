"""The watch stream's HTTP/2 handling, including cases that are hard to cause in real etcd."""

from __future__ import annotations

import contextlib
import pathlib
import ssl
import struct
from typing import TYPE_CHECKING

import h2.config
import h2.connection
import h2.events
import pytest
from hypothesis import given
from hypothesis import strategies as st

import errors
from etcd import protowire
from etcd.changelog import watch_stream
from etcd.changelog.watch_stream import WatchStream
from tls import pem_files

if TYPE_CHECKING:
    from collections.abc import Callable


class Member:
    """A fake TLS context and socket, whose server responds once and then closes."""

    def __init__(self, respond: Callable[[h2.connection.H2Connection], object], most: int) -> None:
        self._http = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
        self._http.initiate_connection()
        self._respond, self._most = respond, most
        self._sent, self._waits, self._wait = bytearray(), True, 0.0

    def __enter__(self) -> Member:
        return self

    def __exit__(self, *_: object) -> None:
        """Do nothing: there is no connection to close."""

    def set_alpn_protocols(self, _: object) -> None:
        """Do nothing: there is no handshake."""

    def wrap_socket(self, *_: object, **__: object) -> Member:
        return self

    def settimeout(self, seconds: float) -> None:
        self._wait = seconds

    def sendall(self, data: bytes) -> None:
        if self._waits:
            events = self._http.receive_data(data)
            assert any(isinstance(event, h2.events.RequestReceived) for event in events)
            self._respond(self._http)
            self._sent, self._waits = bytearray(self._http.data_to_send()), False

    def recv(self, size: int) -> bytes:
        """Return the next few bytes, but only to a blocking read."""
        if not self._wait:
            raise ssl.SSLWantReadError
        taken = bytes(self._sent[: min(size, self._most)])
        del self._sent[: len(taken)]
        return taken


def read(respond: Callable[[h2.connection.H2Connection], object], most: int = 1 << 14):
    """Watch a fake member. Return its responses and the error that ended the watch."""
    member, received = Member(respond, most), []
    files = pem_files.TLSFiles(*[pathlib.Path("unused")] * 3)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(watch_stream.https, "context", lambda *_: member)
        patch.setattr(watch_stream.socket, "create_connection", lambda *_: member)
        with (
            contextlib.closing(WatchStream("https://member:2379", files, 2)) as stream,
            pytest.raises(errors.EtcdError) as ended,
        ):
            received.extend(stream)
    return received, str(ended.value)


def message(response: bytes) -> bytes:
    return struct.pack(">BI", False, len(response)) + response


def progress_report(revision: int) -> bytes:
    """Return a progress report: a response with only a header."""
    header = protowire.encode_ints(7, 8, revision)
    return b"\x0a" + protowire.encode_varint(len(header)) + header


def created(revision: int) -> bytes:
    return progress_report(revision) + b"\x18\x01"


def refused(revision: int) -> bytes:
    return created(revision) + b"\x20\x01"


@given(
    sizes=st.lists(st.integers(0, 9000), max_size=12),
    cuts=st.lists(st.tuples(st.integers(0, 16000), st.sampled_from(["", "", "pad", "ping"]))),
    most=st.sampled_from([7, 1000, 1 << 14]),
)
@pytest.mark.slow
def test_responses_are_read_correctly_for_any_frame_boundaries(sizes, cuts, most):
    sent = [created(2), *(bytes([number]) * size for number, size in enumerate(sizes))]

    def respond(http: h2.connection.H2Connection) -> None:
        http.send_headers(1, [(":status", "200")])
        rest = b"".join(map(message, sent))
        for size, how in [*cuts, *[(16000, "")] * 8]:
            http.send_data(1, rest[:size], pad_length=5 if how == "pad" else None)
            rest = rest[size:]
            if how == "ping":
                http.ping(b"12345678")

    received, why = read(respond, most)
    assert received == sent and "closed the connection" in why


def test_small_frames_are_merged():
    frame = struct.pack(">IBI", 1000 << 8, 0, 1) + b"x" * 1000
    received = bytearray(frame * 40 + frame[:500])
    assert [len(each) - 9 for each in watch_stream.merge_data_frames(received)] == [
        16000,
        16000,
        8000,
    ]
    assert received == frame[:500]


@pytest.mark.parametrize(
    "end",
    [
        lambda http: http.close_connection(),
        lambda http: http.reset_stream(1),
        lambda http: http.end_stream(1),
        lambda http: http.send_headers(1, [("grpc-status", "0")], end_stream=True),
    ],
    ids=["goaway", "reset", "end", "trailers"],
)
def test_end_of_call_keeps_earlier_responses(end):
    def respond(http: h2.connection.H2Connection) -> None:
        http.send_headers(1, [(":status", "200")])
        http.send_data(1, message(created(1)))
        end(http)

    assert read(respond) == ([created(1)], "https://member:2379 closed the watch stream")


def sending(*responses: bytes) -> Callable[[h2.connection.H2Connection], None]:
    def respond(http: h2.connection.H2Connection) -> None:
        http.send_headers(1, [(":status", "200")])
        http.send_data(1, b"".join(map(message, responses)))

    return respond


def test_rejected_probe_watch_yields_a_progress_report():
    assert read(sending(created(1), refused(1)))[0] == [created(1), progress_report(1)]


def test_probe_response_after_a_write_yields_no_progress_report():
    assert read(sending(created(1), refused(2)))[0] == [created(1)]


def test_watch_rejection_is_passed_to_the_caller():
    assert read(sending(refused(1)))[0] == [refused(1)]


def test_malformed_response_raises():
    assert read(sending(b"\x0a\x7f")) == (
        [],
        "https://member:2379 sent a malformed watch response",
    )


def test_http_error_page_is_not_a_response():
    def respond(http: h2.connection.H2Connection) -> None:
        http.send_headers(1, [(":status", "404")])
        http.send_data(1, message(b"a page"), end_stream=True)

    received, why = read(respond)
    assert not received and "HTTP status 404" in why
