"""Run programs where they can reach nothing but their own loopback interface. This needs root."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Generator, Sequence


def isolate(command: Sequence[str]) -> list[str]:
    """Return a command that runs `command` in new namespaces. All its processes end with it."""
    unshare = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    # The shell stays as process 1, because signals would have no default effect on that process.
    return [*unshare, "sh", "-c", 'ip link set lo up && "$@"; exit', "sh", *command]


@contextlib.contextmanager
def closed_network() -> Generator[None]:
    """Move this thread into a new network, with the threads and processes that it starts."""
    with open("/proc/thread-self/ns/net", "rb") as previous:
        os.unshare(os.CLONE_NEWNET)
        try:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True, timeout=60)
            yield
        finally:
            os.setns(previous, os.CLONE_NEWNET)
