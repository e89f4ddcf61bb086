"""Skip the tests that need something that this host lacks.

Mark a test with `@pytest.mark.needs("openssl")`, or call `require` in a fixture. `make test` lists
the skipped tests with their reasons. With `COMPLETE=1`, which CI sets, they fail instead.
"""

from __future__ import annotations

import functools
import os
import pathlib
import shutil
import subprocess

import pytest

_BUILD = pathlib.Path(__file__).resolve().parents[2] / "build"


def _can_mount() -> bool:
    command = ["sh", "-c", "unshare --mount mount -t tmpfs none /tmp"]
    return subprocess.run(command, capture_output=True, timeout=60).returncode == 0


def _can_make_container() -> bool:
    command = ["sh", "-c", "unshare --user --map-root-user --net ip link add type veth"]
    return subprocess.run(command, capture_output=True, timeout=60).returncode == 0


def _has_capability(number: int) -> bool:
    status = pathlib.Path("/proc/self/status")
    words = status.read_text().split() if status.exists() else ["CapEff:", "0"]
    return bool(int(words[words.index("CapEff:") + 1], 16) >> number & 1)


_CHECKS = {
    "root": lambda: os.geteuid() == 0,
    "permission to mount": _can_mount,
    "user namespaces": _can_make_container,
    "CAP_SYS_PTRACE": lambda: _has_capability(19),
    "CAP_SYS_NICE": lambda: _has_capability(23),
    "easy-rsa": pathlib.Path("/usr/share/easy-rsa/easyrsa").exists,
    "promtool from apt": (_BUILD / "prometheus/promtool").exists,
    "rclone from apt": (_BUILD / "rclone-debian/rclone").exists,
}
"""How to check each need. Any other need is the name of a program."""


@functools.cache
def is_met(need: str) -> bool:
    """Return whether this host meets a need."""
    return _CHECKS[need]() if need in _CHECKS else bool(shutil.which(need))


def require(*needs: str) -> None:
    """Skip or fail the current test unless this host meets all the needs."""
    for need in needs:
        if is_met(need):
            continue
        if os.environ.get("COMPLETE") == "1":
            pytest.fail(f"needs {need}, and COMPLETE=1 forbids leaving it out", pytrace=False)
        pytest.skip(f"needs {need}")
