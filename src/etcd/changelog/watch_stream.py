"""Watch all keys on one member, and yield etcd's responses as raw bytes.

This module speaks gRPC over HTTP/2 itself (see gRPC's PROTOCOL-HTTP2.md), to save CPU time. The
gRPC library wakes threads for every response, which costs three times as much as all the other
processing of that response. Here, responses wait in the socket and are read in batches.
"""

from __future__ import annotations

import contextlib
import socket
import ssl
import struct
import time
import urllib.parse
from collections.abc import Iterator

import h2.config
import h2.connection
import h2.events
import h2.exceptions
import h2.settings

import errors
from etcd import proto
from etcd.changelog import events
from etcd.changelog.events import Splitter
from etcd.client import error_map, grpc_channel, https
from etcd.client.transport import normalize_url
from tls import pem_files

_PROBE_INTERVAL = 1.0  # seconds between two progress requests
_TIMEOUT = 10.0  # seconds without a response after which the watch fails
_CATCH_UP_TIMEOUT = 60.0  # seconds without a response while the member reads earlier revisions
_WINDOW = 16 << 20  # bytes that the member may send ahead; the kernel buffers what it can
_BATCH_SIZE = 256 << 10  # bytes read from the socket in one batch
_MAX_RECORD = 16 << 10  # maximum bytes of a TLS record, and so of one read
_STREAM_ID = 1  # the ID of the first HTTP/2 stream on a connection
_FRAME = struct.Struct(">IBI")  # HTTP/2 frame header: length and type together, flags, stream ID
_MAX_PAYLOAD = 16 << 10  # maximum bytes in a frame
_PREFIX = struct.Struct(">BI")  # gRPC message header: compression flag, length
# The gRPC status codes that `error_map` treats specially.
_STATUS_NAMES = {"1": "CANCELLED", "4": "DEADLINE_EXCEEDED", "14": "UNAVAILABLE"}


class WatchStream:
    """A watch of all keys on one member. Iterate over it once, in one thread.

    The watch fails if the member loses its leader or stops responding. To detect a hung member,
    the watch regularly sends a probe. The probe is normally a progress request, because a hung
    member still answers HTTP/2 pings.

    Recent etcd releases ignore progress requests until the watch's first revision exists
    (`progressIfSync`). Until then, the probe is a request to watch an empty range. etcd rejects
    that request, and the rejection carries the current revision.

    Attributes:
        waited: seconds spent waiting for the last response, 0 if it had already arrived.
        catching_up: the caller sets this while the member still has to send earlier revisions. It
            lengthens the timeout, because the member may send nothing until it has read them all.
    """

    def __init__(self, source: str, tls: pem_files.TLSFiles, start: int) -> None:
        """Create the watch. It connects when iteration begins.

        `source` is the member's client URL, and `start` the first revision to receive.
        """
        self.waited = 0.0
        self.catching_up = False
        self._source = normalize_url(source)
        self._tls = tls
        self._start = start
        self._http = h2.connection.H2Connection(h2.config.H2Configuration())
        self._open = contextlib.ExitStack()
        self._last_request_at = 0.0  # monotonic time of the last request
        self._response_wanted_at = 0.0  # monotonic time at which the caller wants a response
        self._before_start = True  # the member is not known to have reached `start` yet
        # The number of requests to create a watch that were sent, and that etcd has answered.
        self._creates_sent = self._creates_answered = 0

    def __iter__(self) -> Iterator[bytes]:
        """Yield each serialized `WatchResponse`. A large one is split, see `ResponseReader`.

        Raises:
            errors.EtcdError: the watch has ended.
            events.OversizedError: a single revision is too large to hold in memory.
            errors.ArchiveError: the member sent a malformed response.
        """
        responses = ResponseReader()
        try:
            for part in self._receive(self._connect()):
                for response in responses.feed(part):
                    if (filtered := self._filter_probe(response)) is not None:
                        yield filtered
                        self.waited = 0.0
        except TimeoutError as error:
            raise self._error("DEADLINE_EXCEEDED", "") from error
        except h2.exceptions.H2Error as error:  # h2 rejects data that follows a member's GOAWAY.
            raise self._error("UNAVAILABLE", "the connection was closed") from error
        except OSError as error:
            raise self._error("UNAVAILABLE", str(error)) from error

    def request_response_at(self, then: float) -> None:
        """Ask for a response at monotonic time `then`, even if nothing is written."""
        self._response_wanted_at = then

    def close(self) -> None:
        """Close the connection."""
        self._open.close()

    def _filter_probe(self, response: bytes) -> bytes | None:
        """Return a response, translating etcd's rejection of an empty-range probe.

        Before the watch's first revision exists, the rejection becomes a progress report.
        Afterwards it is dropped, and None is returned. Other responses are returned unchanged.

        Raises:
            errors.ArchiveError: the response is malformed.
        """
        if not self._before_start and self._creates_answered == self._creates_sent:
            return response
        try:
            parsed = proto.parse(proto.WatchResponse, response)
        except ValueError as error:
            raise errors.ArchiveError(f"{self._source} sent a malformed watch response") from error
        self._before_start = self._before_start and parsed.header.revision < self._start
        self._creates_answered += parsed.created
        if not parsed.created or self._creates_answered == 1:
            return response
        # etcd has rejected a probe, and the rejection carries the current revision. Once the watch
        # is sending events, the rejection could overtake events of earlier revisions. So from then
        # on, its revision must not be reported as progress.
        progress = proto.WatchResponse(header=parsed.header)
        return progress.SerializeToString() if self._before_start else None

    def _connect(self) -> ssl.SSLSocket:
        """Connect to the member, and queue the request that creates the watch."""
        url = urllib.parse.urlsplit(self._source)
        context = https.context(self._tls.ca, self._tls.cert, self._tls.key)
        context.set_alpn_protocols(["h2"])
        with socket.create_connection((url.hostname, url.port or 2379), _TIMEOUT) as plain:
            sock = context.wrap_socket(plain, server_hostname=url.hostname)
        self._open.enter_context(sock)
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
        self._http.send_headers(_STREAM_ID, [*headers.items(), *grpc_channel.REQUIRE_LEADER])
        # Do not ask etcd to fragment large responses. That is slow, because etcd would compute the
        # size of the whole message again for each event.
        all_keys = proto.WatchCreateRequest(
            key=b"\0", range_end=b"\0", start_revision=self._start, progress_notify=True
        )
        self._send_create(all_keys)
        return sock

    def _send_probe(self) -> None:
        if self._before_start:
            self._send_create(proto.WatchCreateRequest(key=b"a", range_end=b"a"))
        else:
            self._send(proto.WatchRequest(progress_request=proto.WatchProgressRequest()))

    def _send_create(self, request: proto.WatchCreateRequest) -> None:
        self._creates_sent += 1
        self._send(proto.WatchRequest(create_request=request))

    def _send(self, request: proto.WatchRequest) -> None:
        self._last_request_at = time.monotonic()
        data = request.SerializeToString()
        self._http.send_data(_STREAM_ID, _PREFIX.pack(False, len(data)) + data)

    @property
    def _next_probe_at(self) -> float:
        """The monotonic time of the next probe."""
        usual = self._last_request_at + _PROBE_INTERVAL
        return (
            self._response_wanted_at
            if self._last_request_at < self._response_wanted_at < usual
            else usual
        )

    def _receive(self, sock: ssl.SSLSocket) -> Iterator[bytes]:
        """Yield the bytes of the responses as they arrive, and send probes when they are due.

        Only the time spent waiting for the socket counts towards the timeout, so a slow caller
        cannot cause a timeout.

        Raises:
            errors.EtcdError: the member ended the call.
            TimeoutError: the member stopped responding.
            OSError: the connection failed.
        """
        idle = 0.0
        frames = bytearray()
        while idle < (_CATCH_UP_TIMEOUT if self.catching_up else _TIMEOUT):
            if time.monotonic() >= self._next_probe_at:
                self._send_probe()
            if due := self._http.data_to_send():
                sock.settimeout(_TIMEOUT)
                sock.sendall(due)
            received, waited = _read(sock, self._next_probe_at)
            self.waited += waited
            idle += waited
            frames += received
            taken = 0
            for event in self._http.receive_data(b"".join(merge_data_frames(frames))):
                if isinstance(event, h2.events.DataReceived):
                    idle = 0.0
                    taken = taken + event.flow_controlled_length
                    yield event.data
                else:
                    self._raise_if_ended(event)
            self._http.acknowledge_received_data(taken, _STREAM_ID)
        raise TimeoutError

    def _raise_if_ended(self, event: h2.events.Event) -> None:
        """Raise if an HTTP/2 event ends the call. Include etcd's error message if there is any."""
        if isinstance(event, h2.events.ResponseReceived | h2.events.TrailersReceived):
            headers = {name: value.decode(errors="replace") for name, value in event.headers}
            status = headers.get(b"grpc-status", "0")
            if status != "0":
                details = urllib.parse.unquote(headers.get(b"grpc-message", ""))
                raise self._error(_STATUS_NAMES.get(status, "UNKNOWN"), details)
            if headers.get(b":status", "200") != "200":
                raise self._error("UNAVAILABLE", f"HTTP status {headers[b':status']}")
        ends = h2.events.StreamEnded | h2.events.StreamReset | h2.events.ConnectionTerminated
        if isinstance(event, ends):
            raise errors.UnreachableError(f"{self._source} closed the watch stream")

    def _error(self, code: str, details: str) -> errors.EtcdError:
        return error_map.translate(self._source, code, details, _TIMEOUT)


def _read(sock: ssl.SSLSocket, until: float) -> tuple[bytes, float]:
    """Return the available bytes, waiting for some if necessary, and the seconds spent waiting.

    At the monotonic time `until`, stop waiting and return b"".

    Raises:
        OSError: the connection is closed or has failed.
    """
    received = bytearray()
    sock.settimeout(0)
    try:
        while len(received) < _BATCH_SIZE:
            received += _read_record(sock)
    except ssl.SSLWantReadError:
        pass
    except OSError:
        # If data arrived before the error, return that data first. It may explain the failure.
        if not received:
            raise
    if received:
        return bytes(received), 0.0
    began = time.monotonic()
    sock.settimeout(max(until - began, _PROBE_INTERVAL / 100))
    with contextlib.suppress(TimeoutError):
        received += _read_record(sock)
    return bytes(received), time.monotonic() - began


def _read_record(sock: ssl.SSLSocket) -> bytes:
    if not (record := sock.recv(_MAX_RECORD)):
        raise ConnectionError("it closed the connection")
    return record


def merge_data_frames(received: bytearray) -> Iterator[bytes]:
    """Remove the complete HTTP/2 frames from the start of a buffer, and yield them.

    Consecutive DATA frames without flags are merged into one frame, which is equivalent and
    faster: etcd sends each response in its own frame, and h2 takes longer to handle a frame than
    the archiver takes to handle a response.
    """
    at = 0
    data = bytearray()
    while len(received) - at >= _FRAME.size:
        first, flags, stream = _FRAME.unpack_from(received, at)
        size, kind = divmod(first, 256)
        end = at + _FRAME.size + size
        if end > len(received):
            break
        plain = (kind, flags, stream) == (0, 0, _STREAM_ID)
        if data and (not plain or len(data) + size > _MAX_PAYLOAD):
            yield _FRAME.pack(len(data) << 8, 0, _STREAM_ID) + data
            data.clear()
        if plain:
            data += received[end - size : end]
        else:
            yield bytes(received[at:end])
        at = end
    del received[:at]
    if data:
        yield _FRAME.pack(len(data) << 8, 0, _STREAM_ID) + data


class ResponseReader:
    """Extracts watch responses from the bytes of a gRPC stream, in bounded memory.

    When a watcher is behind, etcd sends up to 1000 revisions in one response, whatever their size.
    A response of more than `events.SPLIT_SIZE` bytes is therefore split while it arrives.
    """

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._splitter: Splitter | None = None
        self._missing = 0  # bytes still to arrive of the response that is being split

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Take the next bytes of the stream and yield the responses that they complete.

        Raises:
            errors.ArchiveError: see `events.Splitter.feed`.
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
            if size > events.SPLIT_SIZE:
                del buffer[: _PREFIX.size]
                self._splitter = Splitter()
                self._missing = size
                continue
            end = _PREFIX.size + size
            if len(buffer) < end:
                return
            with memoryview(buffer) as view:
                message = bytes(view[_PREFIX.size : end])
            del buffer[:end]
            yield message
