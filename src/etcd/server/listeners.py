"""Find the addresses that the running etcd listens on.

They can differ from the configured addresses until etcd restarts. The systemd unit records the
URLs at each start. An etcd that was started by the first release of the charm has no such record,
so its sockets are read from the kernel instead.
"""

from __future__ import annotations

from etcd.server import config as etcd_config
from etcd.server import service
from machine import procfs

_LOOPBACK = "127.0.0.1"


def urls() -> frozenset[str]:
    """Return the client and peer URLs of the running etcd; empty if it is not running."""
    return etcd_config.listening_urls() or frozenset(
        etcd_config.url(host, port) for host, port in _unrecorded_sockets()
    )


def client_port() -> int | None:
    """Return the client port of the running etcd, or else the configured one, or else None."""
    # If etcd listens on loopback, that is its client port. The charm never configures a peer URL
    # on loopback.
    ports = [port for host, port in _unrecorded_sockets() if host == _LOOPBACK]
    return ports[0] if len(ports) == 1 else etcd_config.client_port()


def _unrecorded_sockets() -> set[tuple[str, int]]:
    """Return the listening sockets of an etcd that was started without a record of its URLs."""
    if etcd_config.LISTENING.exists():
        return set()
    return {socket for pid in service.pids() for socket in procfs.listening_sockets(pid)}
