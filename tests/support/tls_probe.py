"""Finds out whether a port of etcd accepts a client certificate."""

from __future__ import annotations

import socket
import ssl

from tls import pem_files


def handshake(url: str, tls: pem_files.TLSFiles | None) -> bytes:
    """Connect without verifying the server; return the first bytes that it sends."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    if tls is not None:
        context.load_cert_chain(tls.cert, tls.key)
    address = url.rpartition("/")[2].split(":")
    with (
        socket.create_connection((address[0], int(address[1])), timeout=5) as raw,
        context.wrap_socket(raw) as secured,
    ):
        secured.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0")
        if sent := secured.recv(9):  # TLS 1.3 rejects a client only at this point
            return sent
    raise ConnectionError("EOF")
