"""The probe for lost packets, against a real peer port behind a relay on loopback."""

import contextlib
import select
import signal
import socket
import socketserver
import threading

import pytest

from etcd.admin import peer_port


@contextlib.contextmanager
def lossy_relay(peer_url: str):
    """Yield a URL for the member at which long responses never arrive in full."""

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            address, left = ("127.0.0.1", int(peer_url.rpartition(":")[2])), 30_000
            with socket.create_connection(address, 30) as member, contextlib.suppress(OSError):
                while left > 0:
                    source = select.select([member, self.request], [], [], 30)[0][0]
                    if not (block := source.recv(4096)):
                        return
                    left -= len(block) if source is member else 0
                    (self.request if source is member else member).sendall(block)
                self.request.recv(1)

    with socketserver.TCPServer(("127.0.0.1", 0), Relay) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"https://127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


@pytest.mark.slow
def test_only_a_lossy_path_is_reported(cluster):
    (node,) = cluster.bootstrap(1).nodes
    assert not peer_port.loses_large_packets(node.peer_url, node.tls)
    with lossy_relay(node.peer_url) as url:
        assert peer_port.loses_large_packets(url, node.tls)
    node.process.send_signal(signal.SIGSTOP)
    try:
        assert not peer_port.loses_large_packets(node.peer_url, node.tls)
    finally:
        node.process.send_signal(signal.SIGCONT)
    node.stop()
    assert not peer_port.loses_large_packets(node.peer_url, node.tls)
