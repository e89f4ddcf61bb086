"""Let tests that run in parallel share the host, or have it to themselves."""

from __future__ import annotations

import contextlib
import fcntl
import pathlib
from collections.abc import Generator

_FOLDER = pathlib.Path(__file__).parents[2] / "build"


@contextlib.contextmanager
def use_host(*, alone: bool) -> Generator[None]:
    """Wait until no test uses the host alone. With `alone`, wait until no test uses it at all."""
    _FOLDER.mkdir(exist_ok=True)
    with (_FOLDER / "host.lock").open("w") as host:
        # While a test waits to be alone, this second lock keeps further tests from starting.
        with (_FOLDER / "host-queue.lock").open("w") as queue:
            fcntl.flock(queue, fcntl.LOCK_EX)
            fcntl.flock(host, fcntl.LOCK_EX if alone else fcntl.LOCK_SH)
        yield
