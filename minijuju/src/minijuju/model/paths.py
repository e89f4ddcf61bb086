"""Paths of the controller's home directory and of its sockets."""

import contextlib
import os
import pathlib
lazy from collections.abc import Iterator


def home() -> pathlib.Path:
    """Return the directory that holds all of the controller's state."""
    default = pathlib.Path.home() / ".local/share/minijuju"
    return pathlib.Path(os.environ.get("MINIJUJU_HOME") or default).absolute()


@contextlib.contextmanager
def socket_path(directory: pathlib.Path, name: str) -> Iterator[str]:
    """Yield a short path for a Unix socket in `directory`.

    Socket paths are limited to 107 bytes, so the path refers to the directory by an open file
    descriptor: `/proc/self/fd/N/NAME`.
    """
    handle = os.open(directory, os.O_PATH | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{handle}/{name}"
    finally:
        os.close(handle)
