"""Download a snapshot from a member, and check its hash while it arrives."""

from __future__ import annotations

import hashlib
import os
from typing import TYPE_CHECKING

import errors
from etcd.client import bulk
from etcd.client.grpc_channel import Channel

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable

SNAPSHOT_HASH = 32
"""Bytes of the SHA-256 that follows the database in a snapshot."""
SNAPSHOT_BLOCK = 512
"""The size of the database is a multiple of this many bytes."""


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
    digest, tail, size = hashlib.sha256(), b"", 0
    with path.open("wb") as file:
        os.chmod(file.fileno(), 0o600)
        with channel.stream("Maintenance/Snapshot", b"", timeout) as responses:
            for response in responses:
                blob = bulk.snapshot_blob(response)
                file.write(blob)
                size += len(blob)
                # The last bytes may be the hash itself, so hold them back.
                pending = tail + blob
                digest.update(memoryview(pending)[:-SNAPSHOT_HASH])
                tail = pending[-SNAPSHOT_HASH:]
                if progress:
                    progress(size)
    if size % SNAPSHOT_BLOCK != SNAPSHOT_HASH:
        raise errors.SnapshotError(f"the snapshot from {channel.endpoint} is incomplete")
    if digest.digest() != tail:
        raise errors.BadHashError(f"the snapshot from {channel.endpoint} does not match its hash")
    digest.update(tail)
    return size, digest.hexdigest()
