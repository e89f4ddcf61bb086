"""Measures how long this machine takes to sync a file, and to reach another machine."""

from __future__ import annotations

import contextlib
import os
import pathlib
import socket
import subprocess
import sys
import tempfile
import time

from machine import files, processes

RECORD_BYTES = 2300  # the usual size of one write to etcd's write-ahead log
MAX_SYNCS = 2000
MIN_FREE_BYTES = 256 << 20  # below this, the space is left to etcd
HANG_TIMEOUT = 20.0  # seconds that the measurement may take longer than planned
CONNECT_TIMEOUT = 2.0  # seconds
_CONNECTIONS = 9


def measure_syncs(folder: pathlib.Path, seconds: float) -> tuple[list[float], str]:
    """Write to an existing folder as etcd writes its log, for at most `seconds`.

    A child process does the writing, because a sync on a failed disk cannot be interrupted.

    Returns:
        The milliseconds of each sync, and why the measurement ended early, or "".
    """
    if (free := files.free_bytes(folder)) < MIN_FREE_BYTES:
        return [], f"only {free >> 20} MiB are free. Free up space, or grow the volume"
    command = processes.python("machine.latency", str(folder), str(seconds))
    child = processes.start(command, stdout=processes.PIPE)
    try:
        output, _ = child.communicate(timeout=seconds + HANG_TIMEOUT)
        problem = "the measurement failed" if child.returncode else ""
    except subprocess.TimeoutExpired as late:
        child.kill()
        with contextlib.suppress(subprocess.TimeoutExpired):
            child.communicate(timeout=1)
        output = late.output or b""
        problem = f"a write did not finish within {HANG_TIMEOUT:.0f} s. Replace the disk"
    times, _, error = output.decode(errors="replace").partition("!")
    return [float(line) for line in times.split()], error.strip() or problem


def _write_and_sync(folder: str, seconds: float) -> None:
    """Print the milliseconds of each sync. The file has no name, so nothing can be left behind."""
    until = time.monotonic() + seconds
    record = os.urandom(RECORD_BYTES)
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        with contextlib.suppress(OSError):  # etcd also allocates its log in advance if it can.
            os.posix_fallocate(file.fileno(), 0, MAX_SYNCS * RECORD_BYTES)
        os.fsync(file.fileno())
        for _ in range(MAX_SYNCS):
            file.write(record)
            began = time.monotonic()
            os.fdatasync(file.fileno())
            taken = time.monotonic() - began
            sys.stdout.write(f"{taken * 1000:.3f}\n")
            sys.stdout.flush()
            # Leave the disk to etcd for at least half of the time.
            pause = max(taken, seconds / MAX_SYNCS - taken)
            if time.monotonic() + pause >= until:
                return
            time.sleep(pause)


def measure_round_trips(host: str, port: int) -> list[float]:
    """Return the milliseconds of several TCP handshakes, up to the first that gets no response.

    A refused connection is a round trip too, so nothing needs to listen on the port.
    """
    times: list[float] = []
    with contextlib.suppress(OSError):
        family, kind, _, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        while len(times) < _CONNECTIONS:
            with socket.socket(family, kind) as connection:
                connection.settimeout(CONNECT_TIMEOUT)
                began = time.monotonic()
                with contextlib.suppress(ConnectionRefusedError):
                    connection.connect(address)
                times.append((time.monotonic() - began) * 1000)
    return times


if __name__ == "__main__":
    try:
        _write_and_sync(sys.argv[1], float(sys.argv[2]))
    except OSError as failure:
        sys.stdout.write(f"!{failure.strerror}\n")
