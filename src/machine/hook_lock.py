"""A file lock that shows whether one of the charm's hooks is running.

A hook takes it before any slow import, so this module may use only the standard library.
"""

from __future__ import annotations

import contextlib
import fcntl
import os

FILE = "/run/etcd-charm/hook.lock"
"""The file holds the seconds to add to `_GAP`, or nothing."""
_GAP = 0.5  # seconds without a hook after which Juju is assumed to have no queued event
_MAX_GAP = 4.0


def hold() -> None:
    """Hold the lock until this process exits. The file exists once anything has waited for it."""
    with contextlib.suppress(OSError):
        fcntl.flock(os.open(FILE, os.O_RDONLY), fcntl.LOCK_SH)


def record_startup(seconds: float) -> None:
    """Make the next wait at least as long as this hook took to load its code.

    Juju's pause between two queued hooks grows with the machine's load, and so does that time.
    """
    extra = min(max(seconds, _GAP), _MAX_GAP) - _GAP
    with contextlib.suppress(OSError), open(FILE, "r+") as file:
        file.write(f"{extra:.2f}")  # in place, and always of the same length


def render_wait() -> str:
    """Return a shell command that waits until a hook has ended and no other has followed."""
    pause = f"sleep {_GAP} `cat {FILE}`"  # `sleep` adds its arguments. systemd would expand `$(`.
    return f"while flock {FILE} true && {pause} && ! flock -n {FILE} true; do :; done"
