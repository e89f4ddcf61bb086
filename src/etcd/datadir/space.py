"""Measure a member's room from its files, without asking etcd."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from cluster.maintenance.room import WAL_FILE, Room
from etcd.datadir import inspection
from etcd.storage import wal
from machine import files, users

if TYPE_CHECKING:
    import pathlib

_STAGING_DIR = "backup"
"""The folder in the data root for temporary copies of the database."""


def measure(data_dir: pathlib.Path, quota: int, in_use: int = 0) -> Room:
    """Return the room of the member whose data is in `data_dir`, a `DataRoot.etcd_dir`.

    Without `in_use`, the whole database file counts as in use.

    Raises:
        OSError: the directory exists, but cannot be read.
    """
    with users.reading_as_owner(data_dir):
        size = inspection.database_size(data_dir)
        log = _used_bytes(data_dir / "member" / "wal")
        pinned = _count_pinned_files(data_dir)
    return Room(
        quota,
        size,
        in_use or size,
        free=files.free_bytes(data_dir),
        wal=log,
        wal_pinned=WAL_FILE * pinned,
        staged=_used_bytes(data_dir.parent.parent / _STAGING_DIR),
    )


def _count_pinned_files(data_dir: pathlib.Path) -> int:
    """Return how many WAL files etcd has begun since its last raft snapshot."""
    snapshot = inspection.raft_snapshot_index(data_dir)
    names = (wal.FILE_NAME.fullmatch(path.name) for path in wal.log_files(data_dir))
    return sum(int(name[2], 16) > snapshot for name in names if name)


def _used_bytes(folder: pathlib.Path) -> int:
    with contextlib.suppress(FileNotFoundError):
        return files.used_bytes(folder)
    return 0
