"""Follow the output of a script that runs in a machine, and kill the script when needed."""

import contextlib
import ctypes
import os
import pathlib
import selectors
import signal
import time
from typing import Any
lazy import subprocess
lazy from collections.abc import Callable

GRACE_SECONDS = 0.1
"""Seconds to keep reading output after a script exits, while its children hold the pipes open."""


def open_pidfd(pid: int) -> int:
    """Return a file descriptor that becomes readable when a process exits.

    Raises:
        ProcessLookupError: there is no such process.
    """
    # Call the C library, because not every build of Python has `os.pidfd_open`.
    descriptor = ctypes.CDLL(None, use_errno=True).pidfd_open(pid, 0)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor


class RunningScript:
    """A running script. `interrupt` can be called from any thread."""

    def __init__(self, process: subprocess.Popen[bytes], context_id: str) -> None:
        self.process, self.context_id = process, context_id
        self._handle = open_pidfd(process.pid)
        self.timed_out = False

    def interrupt(self, number: int = signal.SIGKILL) -> None:
        """Signal the script, and every process that has the same `JUJU_CONTEXT_ID`."""
        kill_context(self.context_id, number)
        with contextlib.suppress(ProcessLookupError):
            self.process.send_signal(number)

    def follow(self, line: Callable[[str, str], None], timeout: float | None = None) -> int:
        """Call `line(stream, text)` for each line of output, and return the exit code.

        After `timeout` seconds, the script is killed and `timed_out` is set.
        """
        deadline = None if timeout is None else time.monotonic() + timeout
        handle = self._handle
        buffers: dict[str, bytearray] = {}
        with contextlib.ExitStack() as stack:
            stack.callback(os.close, handle)
            selector = stack.enter_context(selectors.DefaultSelector())
            selector.register(handle, selectors.EVENT_READ, "")
            for name in ("stdout", "stderr"):
                stream: Any = getattr(self.process, name)
                stack.callback(stream.close)
                os.set_blocking(stream.fileno(), False)
                selector.register(stream, selectors.EVENT_READ, name)
                buffers[name] = bytearray()
            ended = False
            while not ended or selector.get_map():
                wait = None if deadline is None else max(0.0, deadline - time.monotonic())
                ready = selector.select(wait)
                if not ready:
                    if ended:
                        break
                    self.timed_out = True
                    self.interrupt()
                    deadline = None
                for key, _ in ready:
                    if key.data == "":
                        ended = True
                        selector.unregister(handle)
                        deadline = time.monotonic() + GRACE_SECONDS
                    elif not _drain(key.fd, buffers[key.data], key.data, line):
                        selector.unregister(key.fileobj)
        for name, rest in buffers.items():
            if rest:
                line(name, rest.decode(errors="replace"))
        return self.process.wait()


def _drain(handle: int, buffer: bytearray, name: str, line: Callable[[str, str], None]) -> bool:
    """Read the available output, and pass each complete line to the callback `line`.

    Return False at end of file.
    """
    with contextlib.suppress(BlockingIOError):
        data = os.read(handle, 65536)
        *lines, rest = (bytes(buffer) + data).split(b"\n")
        buffer[:] = rest
        for text in lines:
            line(name, text.decode(errors="replace"))
        return bool(data)
    return True


def kill_context(context_id: str, number: int = signal.SIGKILL) -> None:
    """Send a signal to every process on the host that has this `JUJU_CONTEXT_ID`."""
    if not context_id:
        return
    wanted = f"JUJU_CONTEXT_ID={context_id}".encode()
    for folder in pathlib.Path("/proc").iterdir():
        if folder.name.isdigit() and int(folder.name) != os.getpid():
            with contextlib.suppress(OSError):
                if wanted in (folder / "environ").read_bytes().split(b"\0"):
                    os.kill(int(folder.name), number)
