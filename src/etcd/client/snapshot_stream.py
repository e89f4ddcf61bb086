"""Download a snapshot from a member, and check its hash while it arrives."""

from __future__ import annotations

import contextlib
import os
import pathlib
import time
from collections.abc import Callable, Generator

import errors
from etcd.client import bulk
from etcd.client.grpc_channel import Channel
from etcd.storage import snapshot_hash
from etcd.storage.snapshot_hash import SnapshotHasher

_STRIDE = 64 * 1024  # bytes of a rate-limited snapshot between two pauses


def limit_rate(rate: float) -> Callable[[int], None]:
    """Return a progress callback that sleeps to limit a stream to `rate` bytes per second.

    If the stream stalls, it does not speed up afterwards to catch up, because etcd uses a whole
    CPU core while it sends a snapshot at full speed.
    """
    began = time.monotonic()
    counted = 0

    def pause(done: int) -> None:
        nonlocal began, counted
        if done - counted >= _STRIDE:
            time.sleep(max(0.0, (done - counted) / rate - (time.monotonic() - began)))
            began = time.monotonic()
            counted = done

    return pause


def read(
    channel: Channel, timeout: float, progress: Callable[[int], None] | None
) -> Generator[bytes | memoryview]:
    """Yield the pieces of a snapshot. Close the generator to cancel it. See `download`."""
    size = 0
    with channel.stream("Maintenance/Snapshot", b"", timeout) as responses:
        for response in responses:
            blob = bulk.snapshot_blob(response)
            yield blob
            size += len(blob)
            if progress:
                progress(size)
    if not snapshot_hash.has_trailer(size):
        raise errors.SnapshotError(f"the snapshot from {channel.endpoint} is incomplete")


def download(
    channel: Channel, path: pathlib.Path, timeout: float, progress: Callable[[int], None] | None
) -> tuple[int, str]:
    """Write a snapshot to `path`. Return the file's size in bytes and its hexadecimal SHA-256.

    `timeout` is in seconds for the whole download. `progress` is called with the bytes so far.

    Raises:
        errors.SnapshotError: the stream ended early.
        errors.BadHashError: the content does not match its hash.
        OSError: the file cannot be written.
    """
    hasher = SnapshotHasher()
    with path.open("wb") as file:
        os.chmod(file.fileno(), 0o600)
        with contextlib.closing(read(channel, timeout, progress)) as blobs:
            for blob in blobs:
                file.write(blob)
                hasher.update(blob)
    if not hasher.trailer_matches:
        raise errors.BadHashError(f"the snapshot from {channel.endpoint} does not match its hash")
    return hasher.size, hasher.sha256
