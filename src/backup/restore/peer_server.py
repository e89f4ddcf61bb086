"""The server of a `peer_transfer.Share`, run by systemd.

It costs a fifth of the processor time that `rclone serve` takes.
"""

from __future__ import annotations

import argparse
import contextlib
import http.server
import ipaddress
import os
import pathlib
import re
import socket
import socketserver
import ssl
import sys
from typing import Any

from backup.restore import peer_transfer
from etcd.server import config as etcd_config

_INPUT = 0  # the file that is served
_CHUNK = 1 << 20
_IDLE = 120.0  # seconds without a byte, after which a connection is closed
_STRANGER = 10.0  # the same for one that has yet to show its certificate
_STRANGERS = 32  # of those at most: systemd lets the server have 64 threads


class _Server(socketserver.ThreadingTCPServer):
    """TLS is spoken in the thread of each connection, so that none holds up another.

    Python's own HTTP server asks DNS for its name before it listens: the others would have given
    the restore up by then where DNS is silent.
    """

    allow_reuse_address = True
    daemon_threads = True

    def __init__(self, share: peer_transfer.Share) -> None:
        if ipaddress.ip_address(share.bind).version == 6:
            self.address_family = socket.AF_INET6
        self._tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=str(share.ca))
        self._tls.verify_mode = ssl.CERT_REQUIRED
        self._tls.minimum_version = ssl.TLSVersion.TLSv1_2
        self._tls.set_ciphers(etcd_config.OPENSSL_CIPHERS)
        self._tls.load_cert_chain(share.cert, share.key)
        self._strangers: list[ssl.SSLSocket] = []  # the one that came first is the first
        super().__init__((share.bind, share.port), _Handler)

    def finish_request(self, request: Any, client_address: Any) -> None:
        request.settimeout(_STRANGER)
        try:
            with self._tls.wrap_socket(
                request, server_side=True, do_handshake_on_connect=False
            ) as secured:
                self._shake_hands(secured)
                secured.settimeout(_IDLE)
                _refuse_revoked(secured)
                super().finish_request(secured, client_address)
        except OSError as error:  # of TLS, too: a stranger, or a peer that went away
            print(f"{client_address[0]}: {error}", file=sys.stderr)

    def _shake_hands(self, stranger: ssl.SSLSocket) -> None:
        """Learn who it is; where too many say nothing, the one that came first has to go.

        A peer says who it is at once: it is none of those, however many come each second.
        """
        self._strangers.append(stranger)
        if len(self._strangers) > _STRANGERS:
            with contextlib.suppress(OSError):
                # `SSLSocket.shutdown` would take the TLS away from the thread that waits in it.
                socket.socket.shutdown(self._strangers.pop(0), socket.SHUT_RDWR)
        try:
            stranger.do_handshake()
        finally:
            with contextlib.suppress(ValueError):
                self._strangers.remove(stranger)


def _refuse_revoked(peer: ssl.SSLSocket) -> None:
    """Refuse whom etcd refuses, by the list that it reads: the serial number alone counts.

    Ours have twenty random bytes, which are nowhere else in the list.

    Raises:
        OSError: the certificate is on it.
    """
    serial = int(str((peer.getpeercert() or {})["serialNumber"]), 16)
    with contextlib.suppress(FileNotFoundError):
        if (
            serial.to_bytes(serial.bit_length() // 8 + 1, "big")
            in etcd_config.REVOKED.read_bytes()
        ):
            raise PermissionError(f"the certificate {serial:x} is revoked")


class _Handler(http.server.BaseHTTPRequestHandler):
    """Answers for one path, also from an offset on, as a download that was cut asks for."""

    protocol_version = "HTTP/1.1"

    def do_HEAD(self) -> None:
        self._answer(body=False)

    def do_GET(self) -> None:
        self._answer(body=True)

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
        """Say nothing: the one who fetches says how it went."""

    def _answer(self, *, body: bool) -> None:
        if self.path == "/":
            self._list(body=body)
            return
        if self.path != f"/{peer_transfer.NAME}":
            self.send_error(404)
            return
        size = os.fstat(_INPUT).st_size
        wanted = re.fullmatch(
            r"bytes=(\d{1,18})-(\d{0,18})", self.headers.get("Range", "bytes=0-")
        )
        first = int(wanted[1]) if wanted else 0
        last = min(int(wanted[2]) if wanted and wanted[2] else size, size - 1)
        if first > last:
            self.send_error(416)
            return
        self.send_response(206 if "Range" in self.headers else 200)
        self.send_header("Content-Length", str(last - first + 1))
        self.send_header("Accept-Ranges", "bytes")
        if "Range" in self.headers:
            self.send_header("Content-Range", f"bytes {first}-{last}/{size}")
        self.end_headers()
        if body:
            self._send(first, last - first + 1)

    def _list(self, *, body: bool) -> None:
        """The folder, for rclone, which looks a file up there."""
        page = f'<a href="{peer_transfer.NAME}">{peer_transfer.NAME}</a>'.encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", str(len(page)))
        self.end_headers()
        if body:
            self.wfile.write(page)

    def _send(self, at: int, left: int) -> None:
        """Other threads read the same open file: each says where."""
        buffer = memoryview(bytearray(_CHUNK))
        while left > 0 and (got := os.preadv(_INPUT, [buffer[: min(_CHUNK, left)]], at)):
            self.connection.sendall(buffer[:got])
            at, left = at + got, left - got


def main() -> None:
    """Serve what the command line names."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bind", required=True)
    parser.add_argument("--port", required=True, type=int)
    for name in ("cert", "key", "ca"):
        parser.add_argument(f"--{name}", required=True, type=pathlib.Path)
    share = peer_transfer.Share(pathlib.Path("/dev/stdin"), host="", **vars(parser.parse_args()))
    with _Server(share) as server:
        server.serve_forever()


if __name__ == "__main__":
    main()
