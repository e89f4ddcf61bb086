"""Keep large temporary files from delaying etcd's writes to the same disk."""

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


@contextlib.contextmanager
def flush_steadily(directory: pathlib.Path) -> Generator[None]:
    """Flush a directory's file system at short intervals during the block.

    Linux otherwise collects gigabytes of writes and sends them to the disk at once, and etcd's
    syncs wait behind them. The whole file system is flushed, because other programs write the
    files. Errors are ignored: those programs report them.

    This does not slow the writer, so a writer that can outrun the disk must limit its own rate.
    """
    done = threading.Event()
    syncfs = ctypes.CDLL(None).syncfs

    def flush() -> None:
        while not done.wait(_INTERVAL):
            with contextlib.suppress(OSError):
                descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
                syncfs(descriptor)
                os.close(descriptor)

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        flushing = pool.submit(flush)
        try:
            yield
        finally:
            done.set()
            flushing.result()
