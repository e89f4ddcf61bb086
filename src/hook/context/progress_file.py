"""Passes a hook's progress to `etcd-admin`, which waits while the hook does a restore."""

from __future__ import annotations

import contextlib
import time

import progress
from machine import codec, files, state_file
from machine.state_file import Durability, StateFile

FILE = StateFile(
    files.MEMORY / "progress.json",
    state_file.record(codec.Codec(progress.PhaseReport)),
    default=None,
    durability=Durability.ATOMIC,
    folder_mode=0o755,
)
_MAX_AGE = 10.0  # seconds after which the hook that wrote the file is taken to be dead


def write(report: progress.PhaseReport) -> None:
    """Publish a report. It is only for display, so errors are ignored."""
    with contextlib.suppress(OSError):
        FILE.write(report)


def remove() -> None:
    """Withdraw the last report."""
    with contextlib.suppress(OSError):
        FILE.remove()


def read() -> progress.PhaseReport | None:
    """Return what a running hook has last reported, or None."""
    with contextlib.suppress(OSError):
        if time.time() - FILE.path.stat().st_mtime < _MAX_AGE:
            return FILE.read()
    return None
