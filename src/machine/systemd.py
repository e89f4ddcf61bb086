"""Install, restart and query systemd units."""

from __future__ import annotations

import contextlib
import pathlib
import subprocess
import time
from collections.abc import Mapping

import errors
from machine import files, processes

SYSTEM_UNITS = pathlib.Path("/etc/systemd/system")
_PENDING_MODE, _LOADED_MODE = 0o444, 0o644
"""A unit file's permissions record whether systemd has loaded the file yet."""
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

    systemd is reloaded only once, because a reload reads every unit on the machine.

    A file gets its final permissions only after the reload. If this call fails or is killed before
    then, the next call sees the wrong permissions and repeats the work. Otherwise systemd would
    keep using the old files until the next boot.

    The units named in `enabled` start at boot.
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


def _find_cgroup(name: str) -> pathlib.Path:
    """Return a service's control group, which is in the root slice or else in `SLICE`."""
    top = SLICE.parent / name
    return top if top.is_dir() else SLICE / name


def run_later(prefix: str, seconds: float, command: list[str], description: str) -> None:
    """Run a command after `seconds`, with a transient timer whose name begins with `prefix`.

    Raises:
        errors.ToolError: systemd rejected the timer.
    """
    processes.check_output(
        [
            "systemd-run",
            "--quiet",
            "--collect",
            f"--on-active={max(seconds, 0.1):.3f}s",
            "--timer-property=AccuracySec=100ms",
            f"--unit={prefix}-{time.time_ns()}",
            f"--description={description}",
            *processes.with_clean_environment(command),
        ]
    )


def service_has_cgroup(name: str) -> bool:
    """Return whether a systemd unit has a control group, which suggests that it is running.

    This check is 20 times faster than asking systemd.
    """
    return _find_cgroup(name).is_dir()


def service_active(name: str) -> bool:
    """Return whether a unit has a control group or systemd reports it as active."""
    if service_has_cgroup(name):
        return True
    return processes.run_tool(["systemctl", "is-active", "--quiet", name]).returncode == 0


def service_pids(name: str) -> list[int]:
    """Return the process IDs of a service; [] if it is not running or systemd cannot be asked."""
    with contextlib.suppress(OSError):
        return [int(pid) for pid in (_find_cgroup(name) / "cgroup.procs").read_text().split()]
    # The service is stopped, or this machine mounts its control groups elsewhere.
    with contextlib.suppress(errors.ToolError, ValueError):
        pid = int(
            processes.check_output(["systemctl", "show", name, "--property=MainPID", "--value"])
        )
        return [pid] if pid else []
    return []


def memory_limits(name: str) -> list[int]:
    """Return the limits, in bytes, of a service's control group and of those above it."""
    group = _find_cgroup(name)
    found = (files.read_or_empty(g / "memory.max") for g in {group, group.parent, SLICE.parent})
    return [int(text) for text in found if text.strip().isdigit()]


def anonymous_memory(name: str) -> int:
    """Return the bytes of a service's memory that no file backs, or 0 if they are unknown."""
    lines = files.read_or_empty(_find_cgroup(name) / "memory.stat").splitlines()
    return next((int(line.split()[1]) for line in lines if line.startswith("anon ")), 0)


def read_properties(unit: str, *names: str) -> dict[str, str]:
    """Return properties of a unit.

    Raises:
        errors.ToolError: `systemctl` failed, which must not be mistaken for a stopped service.
    """
    shown = systemctl("show", unit, f"--property={','.join(names)}").stdout
    return dict(line.split("=", 1) for line in shown.splitlines() if "=" in line)


def systemctl(
    *arguments: str, timeout: float = 30.0, check: bool = True
) -> subprocess.CompletedProcess[str]:
    """Run `systemctl`. Raise `errors.ToolError` if it cannot run, or with `check` if it fails."""
    completed = processes.run_tool(["systemctl", *arguments], timeout)
    if check and completed.returncode:
        raise errors.ToolError(
            f"systemctl {' '.join(arguments)} failed", completed.stdout + completed.stderr
        )
    return completed
