"""All changes of all keys as a member streams them: its watch responses, byte for byte.

The call is gRPC's (its PROTOCOL-HTTP2.md), made without gRPC's library: that one wakes threads for
each response, which costs three times what all else does that is done with it. Here responses wait
in the socket until their reader comes, and are taken from there many at once.
"""

from __future__ import annotations

import contextlib
import socket
import ssl
import struct
import time
import urllib.parse
from typing import TYPE_CHECKING

import h2.config
import h2.connection
import h2.events
import h2.exceptions
import h2.settings

import errors
from etcd import protowire
from etcd.changelog import events
from etcd.changelog.events import Splitter
from etcd.client import error_map, grpc_channel, http_gateway
from etcd.client.http_gateway import UnusableError
from tls import pem_files

if TYPE_CHECKING:
    from collections.abc import Iterator


_ASK = 1.0  # seconds between two questions how far the stream is
_SILENCE = 10.0  # seconds without a word after which the member is given up
_WINDOW = 16 << 20  # bytes that the member may send ahead: the kernel holds what it can of them
_BURST = 256 << 10  # bytes that are taken from the socket at once
_RECORD = 16 << 10  # bytes of a TLS record at most: one read takes no more
_CALL = 1  # the ID of a connection's first stream
_FRAME = struct.Struct(">IBI")  # of HTTP/2: length and type in one, flags, stream
_PAYLOAD = 16 << 10  # bytes of a frame at most
_PREFIX = struct.Struct(">BI")  # of a message: whether it is compressed, and its length
# WatchRequest: create_request = 1 (key 1, range_end 2, start_revision 3, progress_notify 4),
# progress_request = 3. Fragments stay off: etcd sizes their whole message anew for each event.
_PROGRESS = b"\x1a\x00"
_NO_KEYS = b"\x0a\x06\x0a\x01a\x12\x01a"  # a watch from "a" up to "a", which etcd refuses
_HEADER, _CREATED = 1, 3  # fields of WatchResponse
_REVISION = 3  # field of its header


class Stream:
    """One watch of all keys, on one member, to be read once and by one thread.

    A member that is silent, or sees no leader, ends it: `hasleader` is asked for, and how far the
    stream is, since HTTP/2's own pings are answered by a member that stands still.

    Recent releases leave that unanswered while the first revision is still to come (etcd's
    `progressIfSync`). Until then a watch of no keys is asked for: its refusal tells the revision.

    Attributes:
        waited: seconds, for the last response; 0 where it had come already.
    """

    def __init__(self, source: str, tls: pem_files.TLSFiles, start: int) -> None:
        """Send nothing yet.

        Args:
            source: the member's client URL.
            tls: authorities to believe, client certificate and its key.
            start: the first revision wanted.
        """
        self.waited = 0.0
        self._source, self._tls, self._start = source, tls, start
        self._http = h2.connection.H2Connection(h2.config.H2Configuration())
        self._open = contextlib.ExitStack()
        self._asked = 0.0  # how far the stream is; monotonic
        self._wanted = 0.0
        self._ahead = True  # of the member, as far as is known
        self._watches = self._answers = 0  # that were asked for, and the answers to that

    def __iter__(self) -> Iterator[bytes]:
        """Yield each response, serialized, from the first change on.

        A large response is yielded as several smaller ones, see `Responses`.

        Raises:
            errors.EtcdError: the stream is over, and why.
            changes.OversizedError: a single revision is too large to hold in memory.
            errors.ArchiveError: the member sends what is no response.
        """
        responses = Responses()
        try:
            for part in self._parts(self._connect()):
                for response in responses.feed(part):
                    if (told := self._sifted(response)) is not None:
                        yield told
                        self.waited = 0.0
        except TimeoutError as error:
            raise self._error("DEADLINE_EXCEEDED", "") from error
        except (OSError, UnusableError, h2.exceptions.H2Error) as error:
            raise self._error("UNAVAILABLE", str(error)) from error

    def answer_by(self, then: float) -> None:
        """Have a response come then, monotonic seconds, also where nothing is written."""
        self._wanted = then

    def close(self) -> None:
        """End it."""
        self._open.close()

    def _sifted(self, response: bytes) -> bytes | None:
        """A response of the watch as it is; for a refusal, a progress mark or None.

        Raises:
            errors.ArchiveError: it is no response.
        """
        if not self._ahead and self._answers == self._watches:
            return response
        try:
            header = protowire.chunk(response, _HEADER)
            self._ahead = self._ahead and protowire.number(header, _REVISION) < self._start
            created = protowire.number(response, _CREATED)
        except (ValueError, IndexError) as error:
            raise errors.ArchiveError(f"{self._source} streams garbled changes") from error
        self._answers += bool(created)
        if not created or self._answers == 1:
            return response
        # Once something is written, a refusal may overtake its changes.
        return b"\x0a" + protowire.encoded(len(header)) + header if self._ahead else None

    def _connect(self) -> ssl.SSLSocket:
        """A connection, for which the call is ready to be sent."""
        url = urllib.parse.urlsplit(self._source)
        context = http_gateway.context(self._tls.ca, self._tls.cert, self._tls.key)
        context.set_alpn_protocols(["h2"])
        with socket.create_connection((url.hostname, url.port or 2379), _SILENCE) as plain:
            line = context.wrap_socket(plain, server_hostname=url.hostname)
        self._open.enter_context(line)
        self._http.initiate_connection()
        self._http.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: _WINDOW})
        self._http.increment_flow_control_window(_WINDOW)
        headers = {
            ":method": "POST",
            ":scheme": "https",
            ":authority": url.netloc,
            ":path": "/etcdserverpb.Watch/Watch",
            "content-type": "application/grpc",
            "te": "trailers",  # codespell:ignore
        }
        self._http.send_headers(_CALL, [*headers.items(), *grpc_channel.HAS_LEADER])
        body = b"\x0a\x01\x00\x12\x01\x00\x18" + protowire.encoded(self._start) + b"\x20\x01"
        self._ask(b"\x0a" + protowire.encoded(len(body)) + body)
        return line

    def _ask(self, request: bytes) -> None:
        self._asked = time.monotonic()
        self._watches += request != _PROGRESS
        self._http.send_data(_CALL, _PREFIX.pack(False, len(request)) + request)

    @property
    def _asks(self) -> float:
        """When the member is asked next, monotonic seconds."""
        usual = self._asked + _ASK
        return self._wanted if self._asked < self._wanted < usual else usual

    def _parts(self, line: ssl.SSLSocket) -> Iterator[bytes]:
        """The call's answer as it comes.

        Silence is time that was waited here: a reader that stays away is not the member's fault.

        Raises:
            errors.EtcdError: the member ended the call.
            OSError: the connection failed; TimeoutError where the member is silent.
        """
        silent, frames = 0.0, bytearray()
        while silent < _SILENCE:
            if time.monotonic() >= self._asks:
                self._ask(_NO_KEYS if self._ahead else _PROGRESS)
            if due := self._http.data_to_send():
                line.settimeout(_SILENCE)
                line.sendall(due)
            come, waited = _read(line, self._asks)
            self.waited += waited
            silent += waited
            frames += come
            taken = 0
            for event in self._http.receive_data(b"".join(joined(frames))):
                if isinstance(event, h2.events.DataReceived):
                    silent, taken = 0.0, taken + event.flow_controlled_length
                    yield event.data
                else:
                    self._refuse_end(event)
            self._http.acknowledge_received_data(taken, _CALL)
        raise TimeoutError

    def _refuse_end(self, event: h2.events.Event) -> None:
        """Raise where this ends the call, with etcd's words where it has some."""
        if isinstance(event, h2.events.ResponseReceived | h2.events.TrailersReceived):
            told = {name: value.decode(errors="replace") for name, value in event.headers}
            status = told.get(b"grpc-status", "0")
            if status != "0":
                code = http_gateway.CODES.get(int(status) if status.isdecimal() else 0, "UNKNOWN")
                raise self._error(code, urllib.parse.unquote(told.get(b"grpc-message", "")))
            if told.get(b":status", "200") != "200":
                raise self._error("UNAVAILABLE", f"HTTP status {told[b':status']}")
        ends = h2.events.StreamEnded | h2.events.StreamReset | h2.events.ConnectionTerminated
        if isinstance(event, ends):
            raise errors.UnreachableError(f"{self._source} ended the stream of changes")

    def _error(self, code: str, details: str) -> errors.EtcdError:
        return error_map.translate(self._source, code, details, _SILENCE)


def _read(line: ssl.SSLSocket, until: float) -> tuple[bytes, float]:
    """What has come, else what comes next; and the seconds that were waited for it.

    Args:
        line: the connection.
        until: when b"" is answered, monotonic seconds.

    Raises:
        OSError: the connection is over.
    """
    come = bytearray()
    line.settimeout(0)
    try:
        while len(come) < _BURST:
            come += _record(line)
    except ssl.SSLWantReadError:
        pass
    except OSError:
        if not come:  # else what came before is good, and may tell why
            raise
    if come:
        return bytes(come), 0.0
    began = time.monotonic()
    line.settimeout(max(until - began, _ASK / 100))
    with contextlib.suppress(TimeoutError):
        come += _record(line)
    return bytes(come), time.monotonic() - began


def _record(line: ssl.SSLSocket) -> bytes:
    if not (record := line.recv(_RECORD)):
        raise ConnectionError("it closed the connection")
    return record


def joined(come: bytearray) -> Iterator[bytes]:
    """Take the frames that are whole from the beginning of what has come, as few as they can be.

    Each response has one of its own, and h2 takes longer for a frame than anybody else does for a
    response. DATA without flags says the same in one frame as in several that follow each other.
    """
    at, data = 0, bytearray()
    while len(come) - at >= _FRAME.size:
        first, flags, stream = _FRAME.unpack_from(come, at)
        size, kind = divmod(first, 256)
        end = at + _FRAME.size + size
        if end > len(come):
            break
        plain = (kind, flags, stream) == (0, 0, _CALL)
        if data and (not plain or len(data) + size > _PAYLOAD):
            yield _FRAME.pack(len(data) << 8, 0, _CALL) + data
            data.clear()
        if plain:
            data += come[end - size : end]
        else:
            yield bytes(come[at:end])
        at = end
    del come[:at]
    if data:
        yield _FRAME.pack(len(data) << 8, 0, _CALL) + data


class Responses:
    """Extracts watch responses from the bytes of a gRPC stream, in bounded memory.

    etcd sends a watcher that is behind up to 1000 revisions in one response, whatever their size.
    A response above `changes.PART` bytes is therefore split while it arrives.
    """

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._splitter: Splitter | None = None
        self._missing = 0  # bytes of the response that is being split

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Take the next bytes of the stream and yield the responses that they complete.

        Raises:
            errors.ArchiveError: see `changes.Splitter.feed`.
        """
        buffer = self._buffer
        buffer += data
        while buffer:
            if self._splitter is not None:
                piece = bytes(buffer[: self._missing])
                del buffer[: len(piece)]
                self._missing -= len(piece)
                yield from self._splitter.feed(piece, last=not self._missing)
                if not self._missing:
                    self._splitter = None
                continue
            if len(buffer) < _PREFIX.size:
                return
            size = _PREFIX.unpack_from(buffer)[1]  # compression was not requested
            if size > events.PART:
                del buffer[: _PREFIX.size]
                self._splitter, self._missing = Splitter(), size
                continue
            end = _PREFIX.size + size
            if len(buffer) < end:
                return
            with memoryview(buffer) as view:
                message = bytes(view[_PREFIX.size : end])
            del buffer[:end]
            yield message
