"""Install distribution packages with apt.

`charmhelpers` is imported inside a function, because it can be imported only on Ubuntu and CentOS.
"""

from __future__ import annotations

import contextlib
import fcntl
import functools
import os
import pathlib
import struct
import subprocess
from typing import Any

import errors
from machine import processes
from machine.waiting import wait_until

_DPKG_JOURNAL = pathlib.Path("/var/lib/dpkg/updates")
"""dpkg's journal. It has entries while dpkg runs, and after dpkg was killed.

apt refuses to work until the journal is empty.
"""
_CONFIGURE_TIMEOUT = 600.0  # seconds
_LOCKS = ("/var/lib/dpkg/lock-frontend", "/var/lib/apt/lists/lock")
_DPKG_LOCKS = ("/var/lib/dpkg/lock-frontend", "/var/lib/dpkg/lock")
_UNATTENDED_LOCK = "/run/unattended-upgrades.lock"
LOCK_TIMEOUT = 60  # seconds that a hook waits for another program to release apt's locks


def install(*names: str, fetched: str = "true", waits: int = LOCK_TIMEOUT) -> bool:
    """Install the missing packages, and return whether any package was missing.

    The package lists are updated only if they lack a package, or if the installation fails.
    `fetched` is a shell command to run after the packages are downloaded and before they are
    unpacked. `waits` is the seconds to wait for another program to release apt's locks.

    Raises:
        errors.InstallError: apt cannot install them.
    """
    missing = [name for name in names if not is_installed(name)]
    if not missing:
        return False
    wait_until(lambda: not any(map(_is_locked, _LOCKS)), waits, interval=1)
    _finish_interrupted_run()
    apt = _fetch()
    options = ["--option=Dpkg::Options::=--force-confold"]
    options += [
        "--option=Acquire::Retries=1",
        f"--option=DPkg::Lock::Timeout={waits}",
        f"--option=DPkg::Pre-Invoke::={fetched}",
    ]
    if not all(map(is_available, missing)):
        update()
    # With `fatal=True`, charmhelpers would try eleven times, whatever the error.
    apt.apt_install(missing, options, quiet=True)
    if not all(map(is_installed, missing)) and not update.cache_info().currsize:
        update()  # The lists may be out of date.
        apt.apt_install(missing, options, quiet=True)
    if left := " ".join(name for name in missing if not is_installed(name)):
        raise errors.InstallError(
            f"apt cannot install {left}. The charm will retry. To see why, run "
            f"`sudo apt-get install {left}` on this machine"
        )
    return True


@functools.cache
def update() -> None:
    """Update apt's package lists, at most once per hook.

    A failure is not reported here. `install` reports it if a package then cannot be installed.
    """
    _fetch().apt_update()


def _is_locked(path: str) -> bool:
    """Return whether another process holds the lock on a file.

    The lock is queried and not taken, because taking it could make another program fail.
    """
    with contextlib.suppress(OSError), open(path, "rb") as file:
        wanted = struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)  # struct flock
        (held,) = struct.unpack_from("h", fcntl.fcntl(file, fcntl.F_GETLK, wanted))
        return held != fcntl.F_UNLCK
    return False


def is_available(package: str) -> bool:
    """Return whether the package lists offer a version to install."""
    result = processes.run_tool(["apt-cache", "policy", package]).stdout
    return "Candidate:" in result and "Candidate: (none)" not in result


def is_changing_packages() -> bool:
    """Return whether dpkg is running, or a program such as apt that runs it several times."""
    return any(map(_is_locked, _DPKG_LOCKS))


def is_upgrading_unattended() -> bool:
    """Return whether `unattended-upgrade` is running. It releases dpkg's locks between steps."""
    return _is_locked(_UNATTENDED_LOCK)


def dpkg_in_progress() -> bool:
    """Return whether dpkg is running or was interrupted.

    In either case, a package may be only partly upgraded.
    """
    with contextlib.suppress(OSError):
        return any(_DPKG_JOURNAL.iterdir())
    return False


def _finish_interrupted_run() -> None:
    """Finish a dpkg run that a reboot or a kill interrupted. A running dpkg is not affected."""
    with contextlib.suppress(OSError, subprocess.TimeoutExpired):
        if dpkg_in_progress():
            configure = "umask 022; exec dpkg --force-confold --configure -a"
            quiet = {"DEBIAN_FRONTEND": "noninteractive"}
            processes.run(["sh", "-c", configure], _CONFIGURE_TIMEOUT, environment=quiet)


def is_installed(package: str) -> bool:
    """Return whether a package is fully installed."""
    result = processes.run_tool(["dpkg-query", "--show", "--showformat=${Status}", package])
    return result.returncode == 0 and result.stdout.endswith("ok installed")


def _fetch() -> Any:
    from charmhelpers import fetch  # type: ignore[import-untyped]

    return fetch
