"""Looks for a firewall that would keep the units from fetching a file from each other.

Only the unit that serves the file takes part, so it tests the opposite direction. It connects to
the transfer port of every machine, where nothing listens. A machine answers that with a TCP reset.
A firewall answers with an ICMP error, or not at all.
"""

from __future__ import annotations

import contextlib
import socket
import urllib.parse
from collections.abc import Mapping

_TIMEOUT = 3.5  # seconds; enough for the kernel to repeat a lost request twice
# IP_RECVERR and IPV6_RECVERR (ip(7), ipv6(7)), which Python names only from 3.14.
_RECEIVE_ERRORS = {
    socket.AF_INET: (socket.IPPROTO_IP, 11),
    socket.AF_INET6: (socket.IPPROTO_IPV6, 25),
}


def find_blocked(peer_urls: Mapping[str, str], port: int) -> list[str]:
    """Return the units whose machine can be reached on etcd's peer port, but not on `port`."""
    urls = {unit: urllib.parse.urlsplit(url) for unit, url in peer_urls.items()}
    return [
        unit
        for unit, url in urls.items()
        if url.hostname
        and not _reaches(url.hostname, port)
        and _reaches(url.hostname, url.port or 0)
    ]


def is_machine_up(peer_url: str) -> bool:
    """Return whether a unit's machine can be reached, even if its etcd is stopped."""
    url = urllib.parse.urlsplit(peer_url)
    return _reaches(url.hostname or "", url.port or 0)


def _reaches(host: str, port: int) -> bool:
    """Return whether a connection request gets to a machine, even if nothing listens there."""
    with contextlib.suppress(OSError):
        family, kind, _, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        with socket.socket(family, kind) as probe:
            probe.setsockopt(*_RECEIVE_ERRORS[family], 1)
            probe.settimeout(_TIMEOUT)
            try:
                probe.connect(address)
            except ConnectionRefusedError:
                return not _got_icmp_error(probe)
            return True
    return False


def _got_icmp_error(probe: socket.socket) -> bool:
    probe.setblocking(False)
    try:
        probe.recv(1, socket.MSG_ERRQUEUE)
    except OSError:
        return False
    return True
