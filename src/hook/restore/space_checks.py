"""Checks that a restore has room: in the quota, on the data disk, and for the replaced data."""

from __future__ import annotations

import math
import pathlib
import tempfile
from typing import TYPE_CHECKING

import errors
from backup.local.store import LocalStore
from cluster.maintenance import room
from etcd.datadir import root as data_root
from machine import files

if TYPE_CHECKING:
    from hook.context.unit import Node

_GIB = 1 << 30


class QuotaError(errors.TargetError):
    """The restored database would be too large for `quota-backend-bytes`."""


def check_quota(node: Node, size: int) -> None:
    """Reject a database of `size` bytes if the restored cluster would accept no writes.

    Raises:
        QuotaError: the quota leaves no room for a write.
    """
    quota = node.settings.quota_bytes
    # etcd rejects a write that would exceed the quota, so leave room for the largest one.
    if size + node.settings.max_request_bytes < quota:
        return
    application = node.application
    enough = math.ceil(size * 1.25 / _GIB) * _GIB
    raise QuotaError(
        f"the database to restore is {math.ceil(size / 2**20)} MiB and quota-backend-bytes is "
        f"{quota >> 20} MiB, so the cluster would accept no writes. Nothing was changed. Run "
        f"`juju config {application} quota-backend-bytes={enough}`, then restore again"
    )


def check_free_space(node: Node, size: int, revision: int) -> None:
    """Check that the data disk has room to restore a database of `size` bytes.

    Files that are already downloaded or unpacked count towards it, because they are reused.

    Local snapshots are deleted if that makes enough room, but only those from before `revision`,
    which is being restored. The others are its source, or have writes that the restore discards.

    Raises:
        errors.TargetError: there is too little.
    """
    present = files.used_bytes(node.download_dir) if node.download_dir.is_dir() else 0
    to_write = max(room.restore_space(size) - present, 0)
    problem = files.space_problem(node.root.path, to_write, name="the data disk")
    if not problem:
        return
    store = LocalStore(node.root.path)
    later = (n for n, each in enumerate(store.read(), 1) if each.manifest.revision >= revision)
    keep = max(later, default=0)
    missing = files.missing_bytes(node.root.path, to_write)
    if store.make_room(missing, keep=keep) < missing:
        hint = ", or delete local snapshots that you do not need," if keep else ""
        raise errors.TargetError(
            f"the restore needs more space: {problem}. The cluster is unchanged. Free some "
            f"space{hint} and restore again"
        )


def check_retention_dir(node: Node, keep: str) -> None:
    """Check that the directory `keep` can hold the data that a restore replaces.

    Raises:
        errors.TargetError: it is not absolute, not writable, or too small.
    """
    directory = pathlib.Path(keep)
    if not directory.is_absolute():
        raise errors.TargetError(f"target {keep!r} is not an absolute path. Nothing was changed")
    if directory.resolve() != node.root.kept_dir.resolve():  # the default location
        data_root.check_outside_data(node.root, directory)
    size = node.root.used_bytes()
    try:
        with (
            files.open_directory_safely(directory, create=True) as parent_fd,
            tempfile.TemporaryFile(dir=files.descriptor_path(parent_fd)),  # leaves nothing behind
        ):
            problem = files.space_problem(files.descriptor_path(parent_fd), size, name=keep)
    except OSError as error:
        raise errors.TargetError(
            f"cannot write to target {keep}: {error.strerror}. Nothing was changed"
        ) from error
    if problem:
        raise errors.TargetError(
            f"target {problem} for the replaced data. Nothing was changed. Free some space or "
            "choose another target"
        )
