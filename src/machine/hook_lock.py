"""A file lock that shows whether one of the charm's hooks is running.

A hook takes it before any slow import, so this module may use only the standard library.
"""

from __future__ import annotations

import contextlib
import fcntl
import os

FILE = "/run/etcd-charm/hook.lock"
_GAP = 0.5  # seconds without a hook after which Juju is assumed to have no queued event


def hold() -> None:
    """Hold the lock until this process exits. The file exists once anything has waited for it."""
    with contextlib.suppress(OSError):
        fcntl.flock(os.open(FILE, os.O_RDONLY), fcntl.LOCK_SH)


def render_wait() -> str:
    """Return a shell command that waits until a hook has ended and no other has followed."""
    return f"while flock {FILE} true && sleep {_GAP} && ! flock -n {FILE} true; do :; done"
