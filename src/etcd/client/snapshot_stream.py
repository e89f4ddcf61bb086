"""Download a snapshot from a member, and check its hash while it arrives."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import errors
from etcd.client import bulk
from etcd.client.grpc_channel import Channel
from etcd.storage import snapshot_hash
from etcd.storage.snapshot_hash import SnapshotHasher

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable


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
        with channel.stream("Maintenance/Snapshot", b"", timeout) as responses:
            for response in responses:
                blob = bulk.snapshot_blob(response)
                file.write(blob)
                hasher.update(blob)
                if progress:
                    progress(hasher.size)
    if not snapshot_hash.has_trailer(hasher.size):
        raise errors.SnapshotError(f"the snapshot from {channel.endpoint} is incomplete")
    if not hasher.trailer_matches:
        raise errors.BadHashError(f"the snapshot from {channel.endpoint} does not match its hash")
    return hasher.size, hasher.sha256
