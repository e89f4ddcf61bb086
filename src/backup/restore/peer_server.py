"""Serve the file on standard input to other units over mutual TLS.

systemd runs this for a `peer_transfer.Share`. It uses a fifth of the CPU time of `rclone serve`.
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

_INPUT = 0  # the descriptor of the file to serve
_CHUNK = 1 << 20
_IDLE_TIMEOUT = 120.0  # seconds without data after which a connection is closed
_HANDSHAKE_TIMEOUT = 10.0  # seconds without data after which a TLS handshake is aborted
_MAX_HANDSHAKES = 32  # concurrent handshakes; systemd limits the server to 64 threads


class _Server(socketserver.ThreadingTCPServer):
    """A server that does each TLS handshake in its own thread, so that none blocks another.

    This does not extend `http.server.HTTPServer`, because that class looks up its own host name
    before it listens. If DNS were down, the delay would make the other units abort the restore.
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
        self._handshaking: list[ssl.SSLSocket] = []  # oldest first
        super().__init__((share.bind, share.port), _Handler)

    def finish_request(self, request: Any, client_address: Any) -> None:
        request.settimeout(_HANDSHAKE_TIMEOUT)
        try:
            with self._tls.wrap_socket(
                request, server_side=True, do_handshake_on_connect=False
            ) as secured:
                self._handshake(secured)
                secured.settimeout(_IDLE_TIMEOUT)
                _check_not_revoked(secured)
                super().finish_request(secured, client_address)
        except OSError as error:  # includes TLS errors: an untrusted client, or a lost peer
            print(f"{client_address[0]}: {error}", file=sys.stderr)

    def _handshake(self, connection: ssl.SSLSocket) -> None:
        """Do the TLS handshake. If too many handshakes are pending, drop the oldest.

        A real peer completes its handshake quickly, so idle connections cannot lock it out.
        """
        self._handshaking.append(connection)
        if len(self._handshaking) > _MAX_HANDSHAKES:
            with contextlib.suppress(OSError):
                # Shut down the underlying socket directly. `SSLSocket.shutdown` would also remove
                # the TLS state, which another thread is still using for the handshake.
                socket.socket.shutdown(self._handshaking.pop(0), socket.SHUT_RDWR)
        try:
            connection.do_handshake()
        finally:
            with contextlib.suppress(ValueError):
                self._handshaking.remove(connection)


def _check_not_revoked(peer: ssl.SSLSocket) -> None:
    """Reject a certificate that is on etcd's CRL. Like etcd, compare only the serial number.

    Our serial numbers are 20 random bytes, so searching the file for them is enough.

    Raises:
        PermissionError: the certificate is revoked.
    """
    serial = int(str((peer.getpeercert() or {})["serialNumber"]), 16)
    with contextlib.suppress(FileNotFoundError):
        if serial.to_bytes(serial.bit_length() // 8 + 1, "big") in etcd_config.CRL.read_bytes():
            raise PermissionError(f"the certificate {serial:x} is revoked")


class _Handler(http.server.BaseHTTPRequestHandler):
    """Serves one file. Range requests let an interrupted download resume."""

    protocol_version = "HTTP/1.1"

    def do_HEAD(self) -> None:
        self._respond(body=False)

    def do_GET(self) -> None:
        self._respond(body=True)

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
        """Log nothing. The downloading unit reports the result."""

    def _respond(self, *, body: bool) -> None:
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
        """Send a directory index, in which rclone looks up the file."""
        page = f'<a href="{peer_transfer.NAME}">{peer_transfer.NAME}</a>'.encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", str(len(page)))
        self.end_headers()
        if body:
            self.wfile.write(page)

    def _send(self, offset: int, left: int) -> None:
        """Send a range of the file. Use `preadv`, because all threads share one descriptor."""
        buffer = memoryview(bytearray(_CHUNK))
        while left > 0 and (got := os.preadv(_INPUT, [buffer[: min(_CHUNK, left)]], offset)):
            self.connection.sendall(buffer[:got])
            offset = offset + got
            left = left - got


def main() -> None:
    """Run the server until it is stopped."""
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
