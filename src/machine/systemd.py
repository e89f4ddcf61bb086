"""Install, restart and query systemd units."""

from __future__ import annotations

import contextlib
import pathlib
from typing import TYPE_CHECKING

import errors
from machine import files, processes

if TYPE_CHECKING:
    from collections.abc import Mapping

SYSTEM_UNITS = pathlib.Path("/etc/systemd/system")
_PENDING_MODE, _LOADED_MODE = 0o444, 0o644
"""A unit file's mode records whether systemd has loaded it yet."""
SLICE = pathlib.Path("/sys/fs/cgroup/system.slice")


def ensure_services(units: Mapping[str, str]) -> bool:
    """Write, enable and load systemd units, and return whether any changed.

    Args:
        units: the text of each unit file by its name, such as `etcd-keeper.service`.
    """
    enabled = [name for name, text in units.items() if "[Install]" in text]
    return ensure_files({SYSTEM_UNITS / name: text for name, text in units.items()}, *enabled)


def ensure_files(texts: Mapping[pathlib.Path, str], *enabled: str) -> bool:
    """Write unit files, reload systemd, and return whether any file changed.

    systemd is reloaded only once, because a reload reads every unit on the machine. The files get
    their final mode last, so that the next call repeats the work after a failure or a crash.
    Otherwise systemd would use the old files until the next boot.

    Args:
        texts: the content of each file.
        enabled: the names of the units to start at boot.
    """
    changed = [
        path for path, text in texts.items() if not files.has_content(path, text, _LOADED_MODE)
    ]
    if not changed:
        return False
    for path in changed:
        files.write(path, texts[path], _PENDING_MODE)
    if enabled:
        systemctl("enable", *enabled, "--no-reload")
    systemctl("daemon-reload")
    for path in changed:
        path.chmod(_LOADED_MODE)
    return True


def restart_service(name: str) -> None:
    """Clear a unit's failure count and restart it, without waiting for it to start."""
    processes.run_tool(["systemctl", "reset-failed", name])
    systemctl("restart", "--no-block", name)


def service_has_cgroup(name: str) -> bool:
    """Return whether a unit has a control group. This costs a twentieth of asking systemd."""
    return (SLICE / name).is_dir()


def service_active(name: str) -> bool:
    """Return whether a unit has a control group or systemd reports it as active."""
    if service_has_cgroup(name):
        return True
    return processes.run_tool(["systemctl", "is-active", "--quiet", name]).returncode == 0


def service_pids(name: str) -> list[int]:
    """Return the process IDs of a service; empty if it is not running or systemd does not say."""
    with contextlib.suppress(OSError):
        return [int(pid) for pid in (SLICE / name / "cgroup.procs").read_text().split()]
    # The service is stopped, or this machine mounts its control groups elsewhere.
    with contextlib.suppress(errors.ToolError, ValueError):
        pid = int(
            processes.check_output(["systemctl", "show", name, "--property=MainPID", "--value"])
        )
        return [pid] if pid else []
    return []


def systemctl(*arguments: str, timeout: float = 30.0) -> None:
    """Run `systemctl` with these arguments.

    Raises:
        errors.ToolError: it failed.
    """
    processes.check_output(["systemctl", *arguments], timeout)
