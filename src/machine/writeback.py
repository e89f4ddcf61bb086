"""Keep large writes, also those of other programs, from delaying etcd's syncs."""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import os
import pathlib
import signal
import time
import uuid

import background
from machine import files

THROTTLE_INTERVAL = 0.01
"""Seconds between calls of `Throttle.check`. A program can write about 10 MB in that time."""
_INTERVAL = 0.1  # seconds between flushes
# The longest pause, in seconds. A temporary etcd reserves 64 MB for each log file without writing
# it, which would otherwise cause a long pause.
_MAX_PAUSE = 0.5
_BTRFS = pathlib.Path("/sys/fs/btrfs")
_BTRFS_IOC_FS_INFO = 0x8400941F  # fills 1024 bytes, with the file system's UUID at byte 16
_BTRFS_COUNTERS = ("bytes_may_use", "bytes_reserved", "bytes_used")  # a write passes through each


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

    This does not slow the writer, so a writer that can outrun the disk must limit its own rate, or
    have a `Throttle`.
    """

    def try_flush() -> None:
        with contextlib.suppress(OSError):
            flush(directory)

    return background.repeating("flush", try_flush, _INTERVAL)


class Throttle:
    """Limits how fast a process group fills a directory's file system, in bytes per second.

    `etcdutl` has no rate limit, and copies a database as fast as memory allows. Flushing that
    stops etcd's syncs for long enough to cause an election. A limit through systemd would need the
    I/O controller, which containers lack, so the processes are suspended instead.

    Writes are measured as the fall in free space, because this process may not be allowed to see
    the files. So other programs' writes count too. Those during a pause are ignored, so that they
    cannot keep the group suspended. The free space of Btrfs falls only when a transaction is
    committed, which is too late, so its own counters are read instead.
    """

    def __init__(self, directory: pathlib.Path, rate: float) -> None:
        self._directory = directory
        self._rate = rate
        self._counters = _find_btrfs_counters(directory)
        self._free = self._measure()
        self._since = time.monotonic()

    def check(self, group: int) -> None:
        """Pause a process group if it has written faster than the limit since the last call."""
        free = self._measure()
        ahead = (self._free - free) / self._rate - (time.monotonic() - self._since)
        if ahead > 0:
            os.killpg(group, signal.SIGSTOP)
            try:
                time.sleep(min(ahead, _MAX_PAUSE))
                free = self._measure()
            finally:
                os.killpg(group, signal.SIGCONT)
        self._free, self._since = free, time.monotonic()

    def _measure(self) -> int:
        """Return a number of bytes that falls with each write."""
        if self._counters:
            return -sum(int(counter.read_bytes()) for counter in self._counters)
        return files.free_bytes(self._directory)


def _find_btrfs_counters(directory: pathlib.Path) -> list[pathlib.Path]:
    """Return the files that count the data on a directory's Btrfs, or [] if there are none."""
    try:
        existing = next(each for each in (directory, *directory.parents) if each.exists())
        descriptor = os.open(existing, os.O_RDONLY | os.O_DIRECTORY)
        try:
            info = fcntl.ioctl(descriptor, _BTRFS_IOC_FS_INFO, bytes(1024))
        finally:
            os.close(descriptor)
    except OSError:  # It is another file system.
        return []
    folder = _BTRFS / str(uuid.UUID(bytes=info[16:32])) / "allocation/data"
    counters = [folder / name for name in _BTRFS_COUNTERS]
    return counters if all(os.access(each, os.R_OK) for each in counters) else []
