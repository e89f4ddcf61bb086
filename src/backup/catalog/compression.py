"""Compress, decompress and copy snapshot files in constant memory."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import pathlib
import subprocess
from collections.abc import Callable
from typing import IO

import progress
from backup.remote import error_map
from backup.remote import process as remote_process
from backup.remote.error_map import RemoteError
from etcd.storage import snapshot_hash
from etcd.storage.snapshot_hash import SnapshotHasher
from machine import files, processes

_CHUNK = 1 << 20
_SAMPLE = 64 << 20  # bytes after which compression is given up if it saves too little
_MAX_RATIO = 0.8  # a compressed file must shrink to this fraction of its size
_MIN_SIZE = 64 * 1024  # bytes; smaller files are not compressed
_MIN_RATE = 10e6  # bytes per second; the slowest rate that timeouts allow for

_COMPRESS = {"zstd": ("-q", "-1", "-T1", "-c"), "gzip": ("-1", "-n", "-c")}
_DECOMPRESS = {"zstd": ("-q", "-d", "-c"), "gzip": ("-d", "-c")}


def copy(path: pathlib.Path, target: pathlib.Path, limit: int) -> None:
    """Copy a regular file of at most `limit` bytes to a new file with mode 0600.

    Another user may change the source at any time, so check only the copy.

    Raises:
        OSError: reading or writing failed, or the source is not a regular file or is too large.
    """
    with (
        open(path, "rb", opener=files.regular_file_opener) as read,
        open(target, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as output,
        progress.file_phase("Copying the snapshot", target, limit),
    ):
        while block := read.read(_CHUNK):
            output.write(block)
            if output.tell() > limit:
                raise OSError(errno.EFBIG, "the file is larger than expected", str(path))
        output.flush()  # The progress is measured by the size of the file.


class Compressor:
    """Compresses a file, and can begin while that file is still being written.

    The result is not trustworthy until it has passed `check`.

    Attributes:
        method: `zstd`, or `gzip` if zstd is not installed.
        target: the compressed file.
    """

    def __init__(
        self,
        source: pathlib.Path,
        written: Callable[[int], None] = lambda _: None,
        *,
        always: bool = False,
    ) -> None:
        """Start compressing into a file next to `source`, which may then be renamed.

        `written` is called regularly with the size of `target`. It may sleep, or raise to cancel.
        With `always`, do not give up on a file that is small or that hardly shrinks.

        Raises:
            RemoteError: the tool is not installed.
            OSError: a file cannot be opened.
        """
        self.method = "zstd" if processes.which("zstd") else "gzip"
        self.target = source.with_name("packed")
        self._written = written
        self._always = always
        self._sent = 0
        with contextlib.ExitStack() as stack:
            self._source = stack.enter_context(source.open("rb"))
            with self.target.open("wb") as output:
                self._process = _start(self.method, _COMPRESS, processes.PIPE, output.fileno())
            stack.callback(remote_process.kill_process, self._process)
            self._pipe = stack.enter_context(_enlarge(self._process.stdin))
            self._opened = stack.pop_all()

    def close(self) -> None:
        """Stop the tool. `finish` does this too."""
        self._opened.close()

    def feed(self, *, wait: bool = False) -> None:
        """Pass on the file's new bytes. Without `wait`, pass only what the tool takes at once."""
        pipe = self._pipe.fileno()
        os.set_blocking(pipe, wait)
        with contextlib.suppress(BlockingIOError, BrokenPipeError):  # `finish` reports a failure.
            while self._sent < _SAMPLE or self._is_worthwhile():
                if not (sent := os.sendfile(pipe, self._source.fileno(), self._sent, _CHUNK)):
                    break
                self._sent += sent
                self._written(self.target.stat().st_size)

    def finish(self) -> SnapshotHasher | None:
        """Compress the rest, and return the digest of `target`, or None if it saves too little.

        Raises:
            RemoteError: the disk is full, or the tool failed.
        """
        with contextlib.closing(self):
            self.feed(wait=True)
            self._pipe.close()
            failed = _await_exit(self._process, self.method, self._sent)
        if failed and (problem := files.space_problem(self.target.parent, 0)):
            raise RemoteError(error_map.Kind.FULL, f"cannot compress the snapshot: {problem}")
        if failed:
            raise _damaged_copy(self.method)
        if self._is_worthwhile():
            return snapshot_hash.digest(self.target)
        self.target.unlink()
        return None

    def _is_worthwhile(self) -> bool:
        shrinks = self.target.stat().st_size <= _MAX_RATIO * self._sent
        return self._always or (shrinks and self._sent >= _MIN_SIZE)


def check(packed: pathlib.Path, method: str, size: int, sha256: str) -> None:
    """Raise `RemoteError` unless a new compressed file decompresses to this size and SHA-256.

    A damaged tool can write anything and still exit with 0.
    """
    try:
        if _unpack(packed, pathlib.Path(os.devnull), method, size).sha256 == sha256:
            return
    except RemoteError as error:
        if error.kind is not error_map.Kind.CORRUPT:
            raise
    raise _damaged_copy(method)


def _damaged_copy(tool: str) -> RemoteError:
    return RemoteError(
        error_map.Kind.TOOL,
        f"{tool} wrote a damaged copy of the snapshot, which was discarded. Run "
        f"`sudo apt reinstall {tool}` on this unit, and check its disk and memory",
    )


def decompress(
    source: pathlib.Path, target: pathlib.Path, compression: str, limit: int
) -> SnapshotHasher:
    """Decompress `source` to `target`, and return the digest of `target`.

    Raises:
        RemoteError: the disk is full, or the file is damaged or expands beyond `limit` bytes.
    """
    with progress.file_phase("Decompressing the backup", target, limit):
        return _unpack(source, target, compression, limit)


def _unpack(source: pathlib.Path, target: pathlib.Path, tool: str, limit: int) -> SnapshotHasher:
    with source.open("rb") as stdin:
        process = _start(tool, _DECOMPRESS, stdin.fileno(), processes.PIPE)
    output = _enlarge(process.stdout)
    hasher = SnapshotHasher()
    try:
        with target.open("wb") as file:
            while block := output.read(_CHUNK):
                hasher.update(block)
                if hasher.size > limit:
                    raise RemoteError(
                        error_map.Kind.CORRUPT,
                        f"{source.name} decompresses to more than the expected {limit} bytes",
                    )
                file.write(block)
        failed = _await_exit(process, tool, source.stat().st_size)
    except OSError as error:
        raise RemoteError(
            error_map.Kind.FULL, f"cannot write to {source.parent}: {error.strerror}"
        ) from error
    finally:
        remote_process.kill_process(process)
    if failed:
        raise RemoteError(
            error_map.Kind.CORRUPT, f"{source.name} is damaged: {tool} cannot process it"
        )
    return hasher


def _start(
    tool: str, options: dict[str, tuple[str, ...]], stdin: int, stdout: int
) -> subprocess.Popen[bytes]:
    if not (path := processes.which(tool)):
        raise RemoteError(
            error_map.Kind.TOOL,
            f"{tool} is not installed on this unit. Run `sudo apt install {tool}` there",
        )
    command = [str(path), *options[tool]]
    return processes.start(command, stdin=stdin, stdout=stdout, unprivileged=True)


def _enlarge(pipe: IO[bytes] | None) -> IO[bytes]:
    """Make a tool's pipe hold a whole chunk, so that both of its ends can work at once."""
    assert pipe is not None  # noqa: S101
    with contextlib.suppress(OSError):
        fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, _CHUNK)
    return pipe


def _await_exit(process: subprocess.Popen[bytes], tool: str, size: int) -> int:
    """Return a tool's exit code. Raise `RemoteError` if it hangs or was killed."""
    try:
        code = process.wait(timeout=60 + size / _MIN_RATE)
    except subprocess.TimeoutExpired as error:
        raise RemoteError(error_map.Kind.TIMEOUT, f"{tool} timed out") from error
    if code < 0:  # usually the OOM killer, so the file may be intact
        raise RemoteError(error_map.Kind.OTHER, f"{tool} was killed by signal {-code}")
    return code
