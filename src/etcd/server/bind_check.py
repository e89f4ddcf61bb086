"""Check that ports can be bound. The arguments are `HOST PORT [HOST PORT ...]`.

This runs as a user with no more privileges than etcd, and imports nothing from the charm.
"""

from __future__ import annotations

import errno
import socket
import sys

NO_ADDRESS = "is not an address of this machine"
_MESSAGES = {
    errno.EADDRINUSE: "another program listens on port {port} of {host}",
    errno.EACCES: "etcd may not listen on port {port}, which is a privileged port",
    errno.EADDRNOTAVAIL: f"{{host}} {NO_ADDRESS}",
}


def bind_error(host: str, port: int) -> str:
    """Return why this process cannot listen on the address, or "" if it can."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
            probe.listen()
        except OSError as error:
            why = _MESSAGES.get(error.errno or 0, "cannot listen on port {port} of {host}")
            return why.format(host=host, port=port)
    return ""


def main() -> None:
    """Print the first problem."""
    arguments = sys.argv[1:]
    found = (
        bind_error(host, int(port))
        for host, port in zip(arguments[::2], arguments[1::2], strict=True)
    )
    print(next(filter(None, found), ""))


if __name__ == "__main__":
    main()
