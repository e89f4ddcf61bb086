"""The connections to this unit's ports for clients, and those that a restart must end."""

from __future__ import annotations

import time

import msgspec

from cluster.access.cutoff import ClientConnection
from etcd.server import config as etcd_config
from machine import files, procfs, state_file
from machine.state_file import StateFile


class Suspects(msgspec.Struct, frozen=True):
    """The connections that may be a revoked client's; see `cluster.access.cutoff`.

    Attributes:
        cutoff: the ID of the last `Cutoff` that they were chosen for.
        due: the monotonic time from which etcd needs a restart if any of them is open.
    """

    cutoff: str = ""
    connections: tuple[ClientConnection, ...] = ()
    due: float = 0.0

    def list_open(self) -> set[ClientConnection]:
        """Return the suspects that are still open."""
        return list_open().intersection(self.connections) if self.connections else set()


SUSPECTS = StateFile(
    files.MEMORY / "suspect-connections.json",
    state_file.json_text(
        lambda text: msgspec.json.decode(text, type=Suspects),
        lambda value: msgspec.json.encode(value).decode(),
    ),
    default=Suspects(),
    folder_mode=0o755,
)


def list_open() -> set[ClientConnection]:
    """Return the connections that etcd has accepted on its client port and its HTTP port."""
    listeners = etcd_config.read_listeners()
    ports = filter(None, (listeners.client_port, listeners.http_port))
    return {ClientConnection(*each) for port in ports for each in procfs.accepted_sockets(port)}


def has_overdue_suspect() -> bool:
    """Return whether etcd must restart, to end a connection that may be a revoked client's."""
    suspects = SUSPECTS.read()
    return time.monotonic() >= suspects.due and bool(suspects.list_open())
