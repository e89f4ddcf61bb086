"""Compress, decompress, copy and hash snapshot files in constant memory."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import hashlib
import math
import os
import pathlib
import subprocess
import zlib

import msgspec

import progress
from backup.remote import error_map
from backup.remote import process as remote_process
from backup.remote.error_map import RemoteError
from etcd.storage.snapshot_hash import SnapshotHasher
from machine import files, processes

_CHUNK = 1 << 20
_SAMPLE = 256 * 1024
_SAMPLES = 4
_MAX_RATIO = 0.8  # compress only if samples shrink to this fraction of their size
_MIN_SIZE = 64 * 1024  # bytes; smaller files are not compressed
_MIN_RATE = 10e6  # bytes per second; the slowest rate that timeouts allow for

_COMPRESS = {"zstd": ("-q", "-1", "-T1", "-c"), "gzip": ("-1", "-n", "-c")}
_DECOMPRESS = {"zstd": ("-q", "-d", "-c"), "gzip": ("-d", "-c")}


class Digest(msgspec.Struct, frozen=True):
    """A file's size in bytes and its SHA-256.

    `trailer_checked` means that the file is a snapshot, and its trailing hash was found to match.
    """

    size: int
    sha256: str
    trailer_checked: bool = False


def digest(path: pathlib.Path) -> Digest:
    """Return the size and SHA-256 of a file."""
    hasher = SnapshotHasher()
    with (
        path.open("rb") as file,
        progress.phase("Checking the SHA-256", path.stat().st_size) as phase,
    ):
        while block := file.read(_CHUNK):
            hasher.update(block)
            phase.update(hasher.size)
    return Digest(hasher.size, hasher.sha256, hasher.trailer_matches)


def copy(path: pathlib.Path, target: pathlib.Path, limit: int, *, sha256: bool = True) -> Digest:
    """Copy a file, and return the digest of the copy.

    The source is read only once, because another user may change it at any time.

    Args:
        path: a regular file. Pipes and devices are rejected.
        target: a new file, which is created with mode 0600.
        limit: the maximum size in bytes.
        sha256: compute the SHA-256. Otherwise it is "" in the result.

    Raises:
        OSError: reading or writing failed, or the source is not a regular file or is too large.
    """
    hashed = hashlib.sha256()
    size = 0
    with (
        open(path, "rb", opener=files.regular_file_opener) as read,
        open(target, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as output,
        progress.file_phase("Copying the snapshot", target, limit),
    ):
        while block := read.read(_CHUNK):
            if sha256:
                hashed.update(block)
            size += output.write(block)
            if size > limit:
                raise OSError(errno.EFBIG, "the file is larger than expected", str(path))
    return Digest(size, hashed.hexdigest() if sha256 else "")


def choose(path: pathlib.Path) -> str:
    """Return the compression for a file, or "" if samples show that it would save too little.

    `zstd` is preferred. `gzip` is used if zstd is not installed.
    """
    size = path.stat().st_size
    tool = next((name for name in ("zstd", "gzip") if processes.which(name)), "")
    if size < _MIN_SIZE or not tool:
        return ""
    taken = packed = 0
    with path.open("rb") as file:
        for number in range(_SAMPLES):
            file.seek(max(0, size - _SAMPLE) * number // (_SAMPLES - 1))
            sample = file.read(_SAMPLE)
            taken += len(sample)
            packed += len(zlib.compress(sample, 1))
    return tool if packed <= _MAX_RATIO * taken else ""


def compress(source: pathlib.Path, target: pathlib.Path, compression: str, sha256: str) -> Digest:
    """Compress `source`, whose SHA-256 is `sha256`, to `target`. Return the digest of `target`.

    The result is read back, because a damaged tool can write anything and still exit with 0.

    Raises:
        RemoteError: the disk is full, or the compressor failed.
    """
    packed = _pipe_through(compression, _COMPRESS[compression], source, target)
    options = _DECOMPRESS[compression]
    nowhere = pathlib.Path(os.devnull)
    try:
        unpacked = _pipe_through(compression, options, target, nowhere, source.stat().st_size)
    except RemoteError as error:
        if error.kind is not error_map.Kind.CORRUPT:
            raise
    else:
        if unpacked.sha256 == sha256:
            return packed
    raise RemoteError(
        error_map.Kind.TOOL,
        f"{compression} wrote a damaged copy of the snapshot, which was discarded. Run "
        f"`sudo apt reinstall {compression}` on this unit, and check its disk and memory",
    )


def decompress(source: pathlib.Path, target: pathlib.Path, compression: str, limit: int) -> Digest:
    """Decompress `source` to `target`, and return the digest of `target`.

    Raises:
        RemoteError: the disk is full, or the file is damaged or expands beyond `limit` bytes.
    """
    with progress.file_phase("Decompressing the backup", target, limit):
        return _pipe_through(compression, _DECOMPRESS[compression], source, target, limit)


def _pipe_through(
    tool: str,
    options: tuple[str, ...],
    source: pathlib.Path,
    target: pathlib.Path,
    limit: float = math.inf,
) -> Digest:
    """Run `tool` on `source`, write up to `limit` bytes to `target`, and return their digest."""
    path = processes.which(tool)
    if not path:
        raise RemoteError(
            error_map.Kind.TOOL,
            f"{tool} is not installed on this unit. Run `sudo apt install {tool}` there",
        )
    with source.open("rb") as stdin:
        process = processes.start(
            [str(path), *options], stdin=stdin.fileno(), stdout=processes.PIPE, unprivileged=True
        )
    assert process.stdout is not None  # noqa: S101
    # If the pipe holds a whole chunk, the tool can keep working while this process hashes.
    with contextlib.suppress(OSError):
        fcntl.fcntl(process.stdout, fcntl.F_SETPIPE_SZ, _CHUNK)
    hasher = SnapshotHasher()
    try:
        with target.open("wb") as file:
            while block := process.stdout.read(_CHUNK):
                hasher.update(block)
                if hasher.size > limit:
                    raise RemoteError(
                        error_map.Kind.CORRUPT,
                        f"{source.name} decompresses to more than the expected {limit} bytes",
                    )
                file.write(block)
        code = process.wait(timeout=60 + source.stat().st_size / _MIN_RATE)
    except OSError as error:
        raise RemoteError(
            error_map.Kind.FULL, f"cannot write to {source.parent}: {error.strerror}"
        ) from error
    except subprocess.TimeoutExpired as error:
        raise RemoteError(error_map.Kind.TIMEOUT, f"{tool} timed out") from error
    finally:
        remote_process.kill_process(process)
    if code < 0:  # usually the OOM killer, so the file may be intact
        raise RemoteError(
            error_map.Kind.OTHER,
            f"cannot process {source.name}: {tool} was killed by signal {-code}",
        )
    if code:
        raise RemoteError(
            error_map.Kind.CORRUPT, f"{source.name} is damaged: {tool} cannot process it"
        )
    return Digest(hasher.size, hasher.sha256, hasher.trailer_matches)
