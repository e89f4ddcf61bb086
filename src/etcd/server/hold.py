"""Block all clients of a restored member, and let them in later without a restart.

A member that is blocked in this way is "on hold". It runs with its normal configuration, except
that the CRL of its client port is a path that does not exist yet. etcd reads that file for every
new connection, and rejects the connection if it cannot. Creating the path as a link to the real
CRL lets clients in at once. This needs no firewall and no kernel privileges, so it also works in
unprivileged containers.

The hold blocks the charm's own requests too, so it is kept short
(`cluster.rules.restore.end_hold`).

If the data has the `closed` marker, the start script chooses at every start how to block clients.
If the file `REQUEST` exists, etcd starts on hold. Otherwise it starts with a configuration that
trusts only the units' certificates. `REQUEST` is kept in memory, so after a reboot the second
method is used.
"""

from __future__ import annotations

import contextlib
import os
import pathlib

from etcd.server import config as etcd_config
from machine import files, state_file
from machine.state_file import StateFile

REQUEST = StateFile(
    files.MEMORY / "hold",
    state_file.FLAG,
    default="",
    folder_mode=0o755,
)
CONFIG = pathlib.Path("/run/etcd/held.conf.yaml")
"""The configuration of an etcd that started on hold. It disappears when that process exits."""
CRL_LINK = pathlib.Path("/run/etcd/clients.crl")


def request() -> None:
    """Ask for etcd to start on restored data with all clients blocked until `release` is called.

    This does nothing if the unit has no CRL, because `release` lets clients in by creating a link
    to the CRL.
    """
    if etcd_config.CRL.exists():
        REQUEST.write("")


def cancel_request() -> None:
    """Undo `request`. A running etcd is not affected."""
    REQUEST.remove()


def was_used() -> bool:
    """Return whether the running etcd started with clients blocked by `request`.

    This stays true after `release` has let the clients in.
    """
    return os.path.lexists(CONFIG)


def is_active() -> bool:
    """Return whether the running etcd blocks all clients until `release` is called."""
    return was_used() and not os.path.lexists(CRL_LINK)


def release() -> None:
    """Let clients reach an etcd that was started with all clients blocked, without a restart."""
    # Ignore the errors that mean that etcd has exited, or that clients were already let in.
    with contextlib.suppress(FileNotFoundError, FileExistsError):
        CRL_LINK.symlink_to(etcd_config.CRL)
