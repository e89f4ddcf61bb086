"""Hide this unit's member from clients, while it stays in raft.

Clients leave a member that restarts, and do not return while they cannot verify its certificate.
So a hidden member starts with its peer certificate on its client port. etcd reads that certificate
through `LINK` at each handshake, so clients are let in again without a second restart. Unlike a
`hold`, this lets the keeper connect. It is not access control.

The start script does the work. It hides the member if `WANTED` is recent, and leaves a process
behind that switches the link when that file is gone or old. So the member returns even if the
keeper dies. The keeper asks for the restart with a file, because systemd may reject its requests.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import pathlib
from typing import TYPE_CHECKING

import background
import errors
from etcd.server import config as etcd_config
from machine import files, sandbox, systemd
from machine.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Generator

    from tls.pem_files import TLSFiles

UNIT = "etcd-defrag.service"
PATH_UNIT = "etcd-defrag.path"
WANTED = files.MEMORY / "hide"
TTL = 30
"""Seconds after its last change for which `WANTED` counts."""
CONFIG = pathlib.Path("/run/etcd/hidden.conf.yaml")
"""The configuration of an etcd that started hidden. It disappears when that process exits."""
LINK = pathlib.Path("/run/etcd/presented")
_RESTART = files.MEMORY / "defrag-requested"
_RESTARTING = files.MEMORY / "defrag-running"
_REACTION_TIMEOUT = 10.0  # seconds for systemd or the start script to notice a file


def render_units() -> dict[str, str]:
    """Return the texts of the systemd units that restart etcd for the keeper, by name."""
    head = "# Written by the charm; changes made here are lost.\n[Unit]\nDescription="
    return {
        UNIT: f"{head}Restart etcd to defragment its database\nStartLimitIntervalSec=0\n\n"
        "[Service]\nType=oneshot\n"
        f"ExecStart=/bin/mv -T {_RESTART} {_RESTARTING}\n"
        "ExecStart=+/bin/systemctl try-restart etcd.service\n"
        f"ExecStopPost=/bin/rm -f {_RESTARTING}\n{sandbox.unit_settings([str(files.MEMORY)])}",
        PATH_UNIT: f"{head}Watch for requests to defragment etcd\n\n"
        f"[Path]\nPathExists={_RESTART}\n\n[Install]\nWantedBy=multi-user.target\n",
    }


def ensure_units() -> None:
    """Install the systemd units, and start watching for requests."""
    systemd.ensure_services(render_units())
    systemd.systemctl("start", PATH_UNIT)


def was_used() -> bool:
    """Return whether the running etcd started hidden, even if clients have returned since."""
    return os.path.lexists(LINK)


def is_active() -> bool:
    """Return whether the running etcd is hidden."""
    with contextlib.suppress(OSError):
        return LINK.readlink().name == "peer"
    return False


def trust_hidden(tls: TLSFiles) -> TLSFiles:
    """Return a client's TLS files with the CA that verifies a hidden member."""
    return dataclasses.replace(tls, ca=etcd_config.tls_files(etcd_config.CLOSED_TLS).ca)


@contextlib.contextmanager
def hidden(timeout: float) -> Generator[None]:
    """Restart the member within `timeout` seconds, and keep it hidden while the block runs.

    Raises:
        errors.ToolError: the member did not restart.
    """
    _touch(WANTED)
    try:
        with background.repeating("hide-member", WANTED.touch, TTL / 10):
            _restart(timeout)
            yield
    finally:
        WANTED.unlink(missing_ok=True)
        wait_until(lambda: not is_active(), _REACTION_TIMEOUT)


def _restart(timeout: float) -> None:
    _touch(_RESTART)
    if not wait_until(lambda: not _RESTART.exists(), _REACTION_TIMEOUT, 0.1):
        _RESTART.unlink(missing_ok=True)  # A late restart could cost quorum.
        command = f"sudo systemctl start {PATH_UNIT}"
        raise errors.ToolError(f"systemd did not start {UNIT}. Run `{command}`")
    if not wait_until(lambda: not _RESTARTING.exists(), timeout):
        raise errors.ToolError(
            f"etcd is not ready after {timeout:.0f} s. See `journalctl -u etcd`"
        )


def _touch(path: pathlib.Path) -> None:
    try:
        path.touch()
    except OSError as error:
        raise errors.ToolError(f"{path} cannot be written: {error.strerror}") from error
