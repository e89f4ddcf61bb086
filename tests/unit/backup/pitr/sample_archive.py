"""Build the backups and segments of an archive."""

from __future__ import annotations

from backup.catalog.manifest import Manifest
from backup.pitr import archive

CLUSTER = 7


def base(
    revision: int, first: int = 0, at: float = 0.0, cluster_id: int = CLUSTER, size: int = 1000
):
    name = f"20261218T190000Z-g1-r{revision}-{cluster_id:06x}"
    return Manifest(
        id=name, file=f"{name}.db", cluster_id=cluster_id, generation=1, token="t",
        revision=revision, raft_index=1, etcd_version="3.5.16", storage_version="", size=size,
        sha256="0" * 64, stored_size=1, stored_sha256="0" * 64, compression="", keys=0,
        members=(), taken_by="etcd/0", taken_at=at or float(revision), duration=0.0,
        compacted=first or revision,
    )  # fmt: skip


def segment(first: int, last: int, began: float = 0.0, ended: float = 0.0, cluster_id=CLUSTER):
    """Return a segment whose times default to its revisions."""
    began, ended = began or float(first), ended or float(last)
    return archive.Segment(cluster_id, first, last, began, ended, "0" * 32, size=10)
