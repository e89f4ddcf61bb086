"""Loopback ports for tests."""

from __future__ import annotations

import functools
import socket


@functools.cache
def closed_port() -> int:
    """Return a loopback port that refuses connections. This process holds it until it exits."""
    held = socket.socket()
    held.bind(("127.0.0.1", 0))
    number = held.getsockname()[1]
    held.detach()
    return number
