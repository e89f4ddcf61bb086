"""The sockets on which a process listens."""

from __future__ import annotations

import os
import socket

import pytest

from machine import procfs


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
def test_listening_sockets_belong_to_one_process(host):
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        server = socket.create_server((host, 0), family=family)
    except OSError:
        pytest.skip(f"this machine cannot listen on {host}")
    with server:
        place = (host, server.getsockname()[1])
        assert place in procfs.listening_sockets(os.getpid())
        assert place not in procfs.listening_sockets(os.getppid())
