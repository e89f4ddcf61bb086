"""Writes at a steady rate, as many clients make them: none waits for the answer to another.

Clients have processors of their own, and these share the members'. So the calls are put together
from ready frames (RFC 9113): gRPC's library, and etcdctl, take more for one than a member does.
"""

from __future__ import annotations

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

from benchmarks import bench, watching
from etcd import protowire
from etcd.client import https

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator

    from benchmarks.bench import Cluster
    from tls import pem_files

_VALUE = 1024  # bytes, as in `etcdctl check perf`
_RANDOM = 256  # of them, so that they pack as documents do: that check's are all zero
_PATIENCE = 60.0  # seconds for the last answers
_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_FRAME = struct.Struct(">IBI")  # length and type, flags, stream
_DATA, _HEADERS, _RESET, _SETTINGS, _PING, _GOAWAY, _WINDOW = 0, 1, 3, 4, 6, 7, 8
_END = _ACK = 1  # flags
_END_OF_HEADERS = 4
_FIRST_WINDOW = 65535  # bytes


class Clients:
    """A connection to each member, which take the writes in turn."""

    def __init__(self, cluster: Cluster, folder: pathlib.Path) -> None:
        tls = bench.tls(next(cluster.credentials(folder).rglob("ca.crt")).parent)
        self._lines = [_Line(url, tls) for url in cluster.endpoints()]
        self._numbers = itertools.count()

    def write(self, rate: int, seconds: float) -> list[watching.Write]:
        """Put so many new keys a second, and wait for the last answer.

        A write takes from when it was due: a client that is late hides no slow member.

        Raises:
            OSError: one failed.
        """
        written: list[watching.Write] = []
        count = round(rate * seconds)
        with _undisturbed():
            began = time.monotonic()
            for number, line in zip(range(count), itertools.cycle(self._lines)):
                due = began + number / rate
                while (early := due - time.monotonic()) > 0:
                    written += self._answers(early)
                line.put(b"bench/%d" % next(self._numbers), due)
            while len(written) < count:
                if time.monotonic() > began + seconds + _PATIENCE:
                    raise TimeoutError(f"{count - len(written)} writes were not answered")
                written += self._answers(1.0)
        return written

    def _answers(self, wait: float) -> Iterator[watching.Write]:
        for line in select.select(self._lines, (), (), wait)[0]:
            yield from line.answers()

    def close(self) -> None:
        """End the connections."""
        for line in self._lines:
            line.socket.close()


@contextlib.contextmanager
def _undisturbed() -> Iterator[None]:
    """The pauses in which this process looks for garbage would count as the members'."""
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


class _Line:
    """A connection that carries puts, and nothing else."""

    def __init__(self, url: str, tls: pem_files.TLSFiles) -> None:
        parts = urllib.parse.urlsplit(url)
        context = https.context(tls.ca, tls.cert, tls.key)
        context.set_alpn_protocols(["h2"])
        assert parts.port, url
        plain = socket.create_connection((parts.hostname, parts.port))
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = context.wrap_socket(plain, server_hostname=parts.hostname)
        for_all_answers = _frame(_WINDOW, 0, 0, (1 << 30).to_bytes(4, "big"))
        self.socket.sendall(_PREFACE + _frame(_SETTINGS, 0, 0, b"") + for_all_answers)
        self.socket.setblocking(False)
        headers = {
            ":method": "POST",
            ":scheme": "https",
            ":authority": parts.netloc,
            ":path": "/etcdserverpb.KV/Put",
            "content-type": "application/grpc",
        }.items()
        encoder = hpack.Encoder()  # from the second time on, it names what it told the first
        self._headers = itertools.chain(
            [encoder.encode(headers)], itertools.repeat(encoder.encode(headers))
        )
        self._streams = itertools.count(1, 2)
        self._due: dict[int, float] = {}  # of each stream that is not answered
        self._held: list[tuple[bytes, int]] = []  # calls, and what they take of the window
        self._window = _FIRST_WINDOW
        self._going, self._come = bytearray(), bytearray()

    def fileno(self) -> int:
        return self.socket.fileno()

    def put(self, key: bytes, due: float) -> None:
        request = b"\x0a%c%b\x12%b" % (
            len(key),
            key,
            protowire.encode_varint(_VALUE),
        )  # a PutRequest
        request += os.urandom(_RANDOM).ljust(_VALUE)
        message = struct.pack(">BI", False, len(request)) + request
        stream = next(self._streams)
        call = _frame(_HEADERS, _END_OF_HEADERS, stream, next(self._headers))
        self._held.append((call + _frame(_DATA, _END, stream, message), len(message)))
        self._due[stream] = due
        self._send()

    def _send(self) -> None:
        while self._held and self._held[0][1] <= self._window:
            call, size = self._held.pop(0)
            self._going += call
            self._window -= size
        with contextlib.suppress(ssl.SSLWantWriteError):  # the next answer brings us here again
            while self._going:
                del self._going[: self.socket.send(self._going)]

    def answers(self) -> Iterator[watching.Write]:
        """The writes that the next record acknowledges."""
        with contextlib.suppress(ssl.SSLWantReadError):
            if not (record := self.socket.recv(1 << 14)):
                raise ConnectionError("a member closed its connection")
            self._come += record
        now = time.monotonic()
        for kind, flags, stream, body in _frames(self._come):
            if kind == _DATA:
                revision = protowire.get_int(protowire.get_bytes(body[5:], 1), 3)  # of its header
                yield watching.Write(revision, now, now - self._due.pop(stream))
            elif kind == _WINDOW and not stream:
                self._window += int.from_bytes(body, "big")
            elif kind in (_SETTINGS, _PING) and not flags & _ACK:
                self._going += _frame(kind, _ACK, 0, body if kind == _PING else b"")
            elif kind == _GOAWAY or (stream in self._due and (kind == _RESET or flags & _END)):
                raise ConnectionError("a member refused a write")
        self._send()


def _frame(kind: int, flags: int, stream: int, body: bytes) -> bytes:
    return _FRAME.pack(len(body) << 8 | kind, flags, stream) + body


def _frames(come: bytearray) -> Iterator[tuple[int, int, int, bytes]]:
    """Take those that are whole: type, flags, stream and payload of each."""
    while len(come) >= _FRAME.size:
        first, flags, stream = _FRAME.unpack_from(come)
        end = _FRAME.size + (first >> 8)
        if len(come) < end:
            return
        body = bytes(come[_FRAME.size : end])
        del come[:end]
        yield first & 0xFF, flags, stream, body
