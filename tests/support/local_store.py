"""Fill a store of local snapshots without an etcd."""

from __future__ import annotations

import hashlib
import pathlib
import tempfile

from backup.catalog import manifest
from backup.local.store import LocalSnapshot, LocalStore


def add(
    root: pathlib.Path, taken_at: float = 1.8e9, size: int = 100, interval: float = 3600
) -> LocalSnapshot:
    """Add a snapshot whose file has `size` bytes."""
    name = manifest.new_id(taken_at, 1, 7)
    described = manifest.Manifest(
        id=name, file=f"{name}.db.zst", cluster_id=1, generation=1, token="t", revision=7,
        raft_index=9, etcd_version="3.6.0", storage_version="3.6.0", size=size, sha256="0" * 64,
        stored_size=size, stored_sha256=hashlib.sha256(bytes(size)).hexdigest(), keys=0,
        compression="zstd", members=("etcd-0",), taken_by="etcd/0", taken_at=taken_at,
        duration=0.0,
    )  # fmt: skip
    with tempfile.TemporaryDirectory(dir=root) as folder:
        stored = pathlib.Path(folder, "packed")
        stored.write_bytes(bytes(size))
        return LocalStore(root).add(described, stored, interval)
