"""A fake child process that was killed right after it started."""

from __future__ import annotations

import io


class KilledProcess:
    """The parts of `subprocess.Popen` that the charm uses, for a process that died of SIGKILL."""

    pid = 1 << 30  # higher than any real process ID

    def __init__(self, *_: object, **__: object) -> None:
        self.stdin = io.BytesIO()

    def poll(self) -> int:
        return -9

    def wait(self, _: float = 0) -> int:
        return -9
