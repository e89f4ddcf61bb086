"""Flush whole file systems, for files that other programs write."""

from __future__ import annotations

import contextlib
import ctypes
import os
from typing import TYPE_CHECKING

import background

if TYPE_CHECKING:
    import pathlib

_INTERVAL = 0.1  # seconds


def flush(directory: pathlib.Path | str) -> None:
    """Flush the file system that holds a directory. Raise `OSError` if that fails."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        if ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
            code = ctypes.get_errno()
            raise OSError(code, os.strerror(code))
    finally:
        os.close(descriptor)


def flush_steadily(directory: pathlib.Path) -> contextlib.AbstractContextManager[None]:
    """Flush a directory's file system at short intervals during the block.

    Linux otherwise collects gigabytes of writes and sends them to the disk at once, and etcd's
    syncs wait behind them. The whole file system is flushed, because other programs write the
    files. Errors are ignored: those programs report them.

    This does not slow the writer, so a writer that can outrun the disk must limit its own rate.
    """

    def try_flush() -> None:
        with contextlib.suppress(OSError):
            flush(directory)

    return background.repeating("flush", try_flush, _INTERVAL)
