"""Pass secrets to a child process in a file that exists only in memory."""

from __future__ import annotations

import contextlib
import ctypes
import os
from collections.abc import Generator

_MFD_CLOEXEC = 1


@contextlib.contextmanager
def memory_file(name: str, content: bytes) -> Generator[int]:
    """Yield the descriptor of an in-memory file, positioned at its start.

    The file exists only while a process has it open.
    """
    # Call the C library, because not every build of Python has `os.memfd_create`.
    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), _MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    with open(descriptor, "w+b") as file:
        file.write(content)
        file.seek(0)
        yield descriptor
