"""Packages of the distribution.

`charmhelpers` imports on Ubuntu and CentOS only: it is imported where it is used.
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

_UNFINISHED = pathlib.Path("/var/lib/dpkg/updates")
"""Holds files while dpkg works, and after it was killed: apt refuses everything then."""
_CONFIGURE = 600.0  # seconds
_LOCKS = ("/var/lib/dpkg/lock-frontend", "/var/lib/apt/lists/lock")
LOCK_TIMEOUT = 60  # seconds that an installation in a hook waits for another one


def install(*names: str, fetched: str = "true", waits: int = LOCK_TIMEOUT) -> bool:
    """Install packages that are missing; True when there were any.

    The package lists are only fetched when they do not know a package.

    Args:
        names: of packages.
        fetched: shell words to run when nothing from outside is missing any more: everything is
            fetched, and nothing unpacked.
        waits: seconds that another program may go on installing, or fetching lists.

    Raises:
        errors.InstallError: apt cannot install them.
    """
    missing = [name for name in names if not _installed(name)]
    if not missing:
        return False
    wait_until(lambda: not any(map(_is_locked, _LOCKS)), waits, interval=1)
    _finish()
    apt, options = _fetch(), ["--option=Dpkg::Options::=--force-confold"]
    options += [
        "--option=Acquire::Retries=1",
        f"--option=DPkg::Lock::Timeout={waits}",
        f"--option=DPkg::Pre-Invoke::={fetched}",
    ]
    if not all(map(is_available, missing)):
        update()
    # `charmhelpers` would try what is `fatal` eleven times, whatever is wrong.
    apt.apt_install(missing, options, quiet=True)
    if not all(map(_installed, missing)) and not update.cache_info().currsize:
        update()  # the lists may be older than the archive
        apt.apt_install(missing, options, quiet=True)
    if left := " ".join(name for name in missing if not _installed(name)):
        raise errors.InstallError(
            f"apt cannot install {left}: `sudo apt-get install {left}` on this machine says why; "
            "it is tried again"
        )
    return True


@functools.cache
def update() -> None:
    """Fetch the package lists, once in each hook; what fails is met again at the install."""
    _fetch().apt_update()


def _is_locked(path: str) -> bool:
    """Whether a program holds this lock; it is not taken, as that one may just want it."""
    with contextlib.suppress(OSError), open(path, "rb") as file:
        wanted = struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)  # struct flock
        (held,) = struct.unpack_from("h", fcntl.fcntl(file, fcntl.F_GETLK, wanted))
        return held != fcntl.F_UNLCK
    return False


def is_available(package: str) -> bool:
    """The package lists have a version of it to install."""
    shown = processes.run_tool(["apt-cache", "policy", package]).stdout
    return "Candidate:" in shown and "Candidate: (none)" not in shown


def dpkg_in_progress() -> bool:
    """Whether dpkg is at work: what is here now may be of several packages' versions."""
    with contextlib.suppress(OSError):
        return any(_UNFINISHED.iterdir())
    return False


def _finish() -> None:
    """Let dpkg finish what a reboot or a kill interrupted; where it works, it is left alone."""
    with contextlib.suppress(OSError, subprocess.TimeoutExpired):
        if dpkg_in_progress():
            configure = "umask 022; exec dpkg --force-confold --configure -a"
            quiet = {"DEBIAN_FRONTEND": "noninteractive"}
            processes.run(["sh", "-c", configure], _CONFIGURE, environment=quiet)


def _installed(package: str) -> bool:
    shown = processes.run_tool(["dpkg-query", "--show", "--showformat=${Status}", package])
    return shown.returncode == 0 and shown.stdout.endswith("ok installed")


def _fetch() -> Any:
    from charmhelpers import fetch  # type: ignore[import-untyped]

    return fetch
