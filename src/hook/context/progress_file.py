"""Passes a hook's progress to `etcd-admin`, which waits while the hook does a restore."""

from __future__ import annotations

import contextlib
import time

import progress
from backup import keeper_files
from machine import codec, files

FILE = files.MEMORY / "progress.json"
_MAX_AGE = 10.0  # seconds after which the hook that wrote the file is taken to be dead
_CODEC = codec.Codec(progress.Report)


def write(report: progress.Report) -> None:
    """Publish a report. It is only for display, so errors are ignored."""
    with contextlib.suppress(OSError):
        keeper_files.write(FILE, _CODEC.to_json(report))


def remove() -> None:
    """Withdraw the last report."""
    with contextlib.suppress(OSError):
        FILE.unlink()


def read() -> progress.Report | None:
    """Return what a running hook has last reported, or None."""
    with contextlib.suppress(OSError, ValueError):
        if time.time() - FILE.stat().st_mtime < _MAX_AGE:
            return _CODEC.read_json(FILE.read_text())
    return None
