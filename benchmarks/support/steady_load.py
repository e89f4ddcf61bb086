"""Writes at a fixed rate, as many independent clients make them: no write waits for another.

This client shares the cores of the members, and both the gRPC library and etcdctl use more CPU
time for a request than etcd does. So it builds the HTTP/2 frames itself (RFC 9113).
"""

import concurrent.futures
import contextlib
import gc
import itertools
import os
import select
import socket
import ssl
import struct
import time
import urllib.parse
from typing import TYPE_CHECKING

import hpack

from benchmarks.support.writers import Write
from etcd import protowire
from etcd.client import https

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from tls.pem_files import TLSFiles

_LONGEST_WORK = 1800.0  # seconds
_VALUE_SIZE = 1024  # bytes, as in `etcdctl check perf`
_RANDOM_BYTES = 256  # in each value, so that it compresses about as well as a document
_DRAIN_TIMEOUT = 60.0  # seconds to wait for the last responses
_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_FRAME_HEADER = struct.Struct(">IBI")  # length and type, flags, stream
_DATA, _HEADERS, _RESET, _SETTINGS, _PING, _GOAWAY, _WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
_END_STREAM = _ACK = 1  # flags
_END_HEADERS = 4
_INITIAL_WINDOW = 65535  # bytes


class SteadyLoad:
    """One connection to each member. The writes go to the members in turn.

    Without `strict`, a write that etcd rejects or times out counts as one that took a minute.
    """

    def __init__(self, endpoints: Sequence[str], tls: TLSFiles, *, strict: bool = True) -> None:
        self._connections = [_Connection(url, tls, strict) for url in endpoints]
        self._key_numbers = itertools.count()

    def write(
        self, rate: int, seconds: float, until: Callable[[], bool] = lambda: False
    ) -> list[Write]:
        """Put `rate` new keys per second, and wait for the last response.

        Latency counts from when a write was due, so a late client cannot hide a slow member.
        The writes end early if `until` returns True.

        Raises:
            OSError: a write failed.
        """
        writes: list[Write] = []
        count = round(rate * seconds)
        with _without_garbage_collection():
            began = time.monotonic()
            for number, connection in zip(range(count), itertools.cycle(self._connections)):
                if until():
                    count = number
                    break
                due = began + number / rate
                while (early := due - time.monotonic()) > 0:
                    writes += self._receive(early)
                connection.put(b"bench/%d" % next(self._key_numbers), due)
            while len(writes) < count:
                if time.monotonic() > began + seconds + _DRAIN_TIMEOUT:
                    raise TimeoutError(f"{count - len(writes)} writes got no response")
                writes += self._receive(1.0)
        return writes

    def _receive(self, wait: float) -> Iterator[Write]:
        for connection in select.select(self._connections, (), (), wait)[0]:
            yield from connection.receive()

    def close(self) -> None:
        """Close the connections."""
        for connection in self._connections:
            connection.socket.close()


def write_during[T](
    work: Callable[[], T], endpoints: Sequence[str], tls: TLSFiles, rate: int
) -> tuple[T, list[Write]]:
    """Put `rate` keys per second while `work` runs. Return its result, and the writes."""
    with (
        contextlib.closing(SteadyLoad(endpoints, tls, strict=False)) as load,
        concurrent.futures.ThreadPoolExecutor(1) as pool,
    ):
        result = pool.submit(work)
        writes = load.write(rate, _LONGEST_WORK, until=result.done)
    return result.result(), writes


@contextlib.contextmanager
def _without_garbage_collection() -> Iterator[None]:
    """Disable the garbage collector, whose pauses would count as etcd's latency."""
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


class _Connection:
    """An HTTP/2 connection that can only send `Put` requests."""

    def __init__(self, url: str, tls: TLSFiles, strict: bool) -> None:
        self._strict = strict
        parts = urllib.parse.urlsplit(url)
        context = https.context(tls.ca, tls.cert, tls.key)
        context.set_alpn_protocols(["h2"])
        assert parts.port, url
        plain = socket.create_connection((parts.hostname, parts.port))
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = context.wrap_socket(plain, server_hostname=parts.hostname)
        large_window = _frame(_WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4, "big"))
        self.socket.sendall(_PREFACE + _frame(_SETTINGS, 0, 0, b"") + large_window)
        self.socket.setblocking(False)
        headers = {
            ":method": "POST",
            ":scheme": "https",
            ":authority": parts.netloc,
            ":path": "/etcdserverpb.KV/Put",
            "content-type": "application/grpc",
        }.items()
        # Only the first request sends its headers in full. Later requests refer to them by index.
        encoder = hpack.Encoder()
        self._headers = itertools.chain(
            [encoder.encode(headers)], itertools.repeat(encoder.encode(headers))
        )
        self._streams = itertools.count(1, 2)
        # Maps the stream ID of each unanswered write to the time at which it was due to be sent.
        self._due: dict[int, float] = {}
        # The unsent requests, each with the size that counts against the flow-control window.
        self._queued: list[tuple[bytes, int]] = []
        self._window = _INITIAL_WINDOW
        self._outgoing, self._incoming = bytearray(), bytearray()

    def fileno(self) -> int:
        return self.socket.fileno()

    def put(self, key: bytes, due: float) -> None:
        # A PutRequest: field 1 is the key, and field 2 the value.
        request = b"\x0a%c%b\x12%b" % (len(key), key, protowire.encode_varint(_VALUE_SIZE))
        request += os.urandom(_RANDOM_BYTES).ljust(_VALUE_SIZE)
        message = struct.pack(">BI", False, len(request)) + request
        stream = next(self._streams)
        headers = _frame(_HEADERS, _END_HEADERS, stream, next(self._headers))
        self._queued.append((headers + _frame(_DATA, _END_STREAM, stream, message), len(message)))
        self._due[stream] = due
        self._send()

    def _send(self) -> None:
        while self._queued and self._queued[0][1] <= self._window:
            frames, size = self._queued.pop(0)
            self._outgoing += frames
            self._window -= size
        with contextlib.suppress(ssl.SSLWantWriteError):  # `receive` sends the rest
            while self._outgoing:
                del self._outgoing[: self.socket.send(self._outgoing)]

    def receive(self) -> Iterator[Write]:
        """Read one TLS record, and yield the writes that it acknowledges."""
        with contextlib.suppress(ssl.SSLWantReadError):
            if not (record := self.socket.recv(1 << 14)):
                raise ConnectionError("A member closed its connection")
            self._incoming += record
        now = time.monotonic()
        for kind, flags, stream, body in _take_frames(self._incoming):
            if kind == _DATA:
                # Field 1 of a PutResponse is its header, and field 3 of that is the revision.
                revision = protowire.get_int(protowire.get_bytes(body[5:], 1), 3)
                yield Write(revision, now, now - self._due.pop(stream))
            elif kind == _WINDOW_UPDATE and not stream:
                self._window += int.from_bytes(body, "big")
            elif kind in (_SETTINGS, _PING) and not flags & _ACK:
                self._outgoing += _frame(kind, _ACK, 0, body if kind == _PING else b"")
            elif kind == _GOAWAY or (
                stream in self._due and (kind == _RESET or flags & _END_STREAM)
            ):
                if self._strict or kind == _GOAWAY:
                    raise ConnectionError("A member rejected a write")
                del self._due[stream]
                yield Write(0, now, _DRAIN_TIMEOUT)
        self._send()


def _frame(kind: int, flags: int, stream: int, body: bytes) -> bytes:
    return _FRAME_HEADER.pack(len(body) << 8 | kind, flags, stream) + body


def _take_frames(buffer: bytearray) -> Iterator[tuple[int, int, int, bytes]]:
    """Remove the complete frames from `buffer`. Yield the type, flags, stream and body of each."""
    while len(buffer) >= _FRAME_HEADER.size:
        first, flags, stream = _FRAME_HEADER.unpack_from(buffer)
        end = _FRAME_HEADER.size + (first >> 8)
        if len(buffer) < end:
            return
        body = bytes(buffer[_FRAME_HEADER.size : end])
        del buffer[:end]
        yield first & 0xFF, flags, stream, body
