"""Restart this unit's member, and defragment its database while it is stopped.

Clients leave a member that stops, but keep sending requests to a member that defragments online.

The work is a step in the start of `etcd.service`. So systemd never runs it alongside etcd, ends it
if the charm stops etcd, and starts etcd afterwards even if the step fails or the keeper dies. The
keeper asks for the restart with a file, because systemd may reject its direct requests.
"""

from __future__ import annotations

import pathlib

import errors
from machine import files, sandbox, systemd
from machine.waiting import wait_until

UNIT = "etcd-defrag.service"
PATH_UNIT = "etcd-defrag.path"
REQUEST = files.MEMORY / "defrag-requested"
RUNNING = files.MEMORY / "defrag-running"
"""Exists from just before etcd is stopped until it is ready again, or has failed to start."""
SUCCEEDED = pathlib.Path("/run/etcd/defragmented")
"""Exists if the running etcd was defragmented as it started."""
_START_TIMEOUT = 5.0  # seconds for systemd to act on a request


def render_units() -> dict[str, str]:
    """Return the texts of the systemd units that act on `REQUEST`, by name."""
    head = "# Written by the charm; changes made here are lost.\n[Unit]\nDescription="
    return {
        UNIT: f"{head}Restart etcd to defragment its database\nStartLimitIntervalSec=0\n\n"
        "[Service]\nType=oneshot\n"
        f"ExecStart=/bin/mv -T {REQUEST} {RUNNING}\n"
        f"ExecStart=+/bin/rm -f {SUCCEEDED}\n"
        "ExecStart=+/bin/systemctl try-restart etcd.service\n"
        f"ExecStopPost=/bin/rm -f {RUNNING}\n{sandbox.unit_settings([str(files.MEMORY)])}",
        PATH_UNIT: f"{head}Watch for requests to defragment etcd\n\n"
        f"[Path]\nPathExists={REQUEST}\n\n[Install]\nWantedBy=multi-user.target\n",
    }


def ensure_units() -> None:
    """Install the systemd units, and start watching for requests."""
    systemd.ensure_services(render_units())
    systemd.systemctl("start", PATH_UNIT)


def run(timeout: float) -> None:
    """Restart and defragment the member, and wait up to `timeout` seconds until it is ready.

    Raises:
        errors.ToolError: the member was not defragmented, or is not ready yet.
    """
    try:
        REQUEST.touch()
    except OSError as error:
        raise errors.ToolError(f"{REQUEST} cannot be written: {error.strerror}") from error
    if not wait_until(lambda: not REQUEST.exists(), _START_TIMEOUT, 0.1):
        REQUEST.unlink(missing_ok=True)  # A late restart could cost quorum.
        raise errors.ToolError(f"systemd did not start {UNIT}. Run `systemctl start {PATH_UNIT}`")
    if not wait_until(lambda: not RUNNING.exists(), timeout, 0.2):
        raise errors.ToolError(
            f"etcd is not ready after {timeout:.0f} s. See `journalctl -u etcd`"
        )
    if not SUCCEEDED.exists():
        raise errors.ToolError("the offline defragmentation failed. See `journalctl -u etcd`")
