"""Flush whole file systems, for files that other programs write."""

from __future__ import annotations

import concurrent.futures
import contextlib
import ctypes
import os
import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Generator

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


@contextlib.contextmanager
def flush_steadily(directory: pathlib.Path) -> Generator[None]:
    """Flush a directory's file system at short intervals during the block.

    Linux otherwise collects gigabytes of writes and sends them to the disk at once, and etcd's
    syncs wait behind them. The whole file system is flushed, because other programs write the
    files. Errors are ignored: those programs report them.

    This does not slow the writer, so a writer that can outrun the disk must limit its own rate.
    """
    done = threading.Event()

    def repeat() -> None:
        while not done.wait(_INTERVAL):
            with contextlib.suppress(OSError):
                flush(directory)

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        flushing = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
            flushing.result()
