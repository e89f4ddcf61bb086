"""Units of systemd: written, restarted, asked for."""

from __future__ import annotations

import contextlib
import pathlib
from typing import TYPE_CHECKING

import errors
from machine import files, processes

if TYPE_CHECKING:
    from collections.abc import Mapping

SYSTEM_UNITS = pathlib.Path("/etc/systemd/system")
_UNREAD, _READ = 0o444, 0o644
"""Modes of a unit file: systemd has yet to read it, and has read it."""
SLICE = pathlib.Path("/sys/fs/cgroup/system.slice")


def ensure_services(units: Mapping[str, str]) -> bool:
    """Write systemd units, enable them, let systemd read them; True when any changed.

    Args:
        units: name with its suffix, `etcd-keeper.service`, to the unit file.
    """
    enabled = [name for name, text in units.items() if "[Install]" in text]
    return ensure_files({SYSTEM_UNITS / name: text for name, text in units.items()}, *enabled)


def ensure_files(texts: Mapping[pathlib.Path, str], *enabled: str) -> bool:
    """Write unit files and let systemd read them, once: it reads all that the machine has.

    They get their mode last: where systemd did not answer, or we died in between, all of it is
    done again. Else systemd would go by the old files until the next boot.

    Args:
        texts: what is in each file.
        enabled: names of those units that a boot starts.

    Returns:
        Whether any changed.
    """
    changed = [path for path, text in texts.items() if not files.has_content(path, text, _READ)]
    if not changed:
        return False
    for path in changed:
        files.write(path, texts[path], _UNREAD)
    if enabled:
        systemctl("enable", *enabled, "--no-reload")
    systemctl("daemon-reload")
    for path in changed:
        path.chmod(_READ)
    return True


def restart_service(name: str) -> None:
    """Restart a unit, whatever earlier failures systemd counted; does not wait until it is up."""
    processes.run_tool(["systemctl", "reset-failed", name])
    systemctl("restart", "--no-block", name)


def service_has_cgroup(name: str) -> bool:
    """A unit has processes in its control group: a twentieth of the cost of asking systemd."""
    return (SLICE / name).is_dir()


def service_active(name: str) -> bool:
    """A unit is up: it has processes in its control group, or systemd says so."""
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
    """Ask systemd for something, such as `restart UNIT`.

    Raises:
        errors.ToolError: it refuses.
    """
    processes.check_output(["systemctl", *arguments], timeout)
