"""Checks that a restore has room: in the quota, on the data disk, and for the replaced data."""

from __future__ import annotations

import math
import pathlib
import tempfile
from typing import TYPE_CHECKING

import errors
from backup.local.store import LocalStore
from etcd.datadir import root as data_root
from machine import files

if TYPE_CHECKING:
    from hook.context.unit import Node

MARGIN = 64 * 1024**2  # bytes that must stay free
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


def check_free_space(node: Node, need: int, revision: int) -> None:
    """Check the free space. Files left by an interrupted download count as free: they are reused.

    Local snapshots are deleted if that makes enough room, but only those from before `revision`,
    which is being restored. The others are its source, or have writes that the restore discards.

    Raises:
        errors.TargetError: there is too little.
    """
    free = node.root.free_bytes()
    if node.download_dir.is_dir():
        free += files.used_bytes(node.download_dir)
    store = LocalStore(node.root.path)
    later = (n for n, each in enumerate(store.read(), 1) if each.manifest.revision >= revision)
    keep = max(later, default=0)
    if free + store.make_room(need - free, keep=keep) < need:
        hint = ", or delete local snapshots that you do not need," if keep else ""
        raise errors.TargetError(
            f"the restore needs {(need >> 20) + 1} MiB on the data disk, but only {free >> 20} "
            f"MiB are free. The cluster is unchanged. Free some space{hint} and restore again"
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
    try:
        with (
            files.open_directory_safely(directory, create=True) as parent_fd,
            tempfile.TemporaryFile(dir=files.descriptor_path(parent_fd)),  # leaves nothing behind
        ):
            free = files.free_bytes(files.descriptor_path(parent_fd))
    except OSError as error:
        raise errors.TargetError(
            f"cannot write to target {keep}: {error.strerror}. Nothing was changed"
        ) from error
    need = node.root.used_bytes() + MARGIN
    if free < need:
        raise errors.TargetError(
            f"target {keep} has {free >> 20} MiB free, but the replaced data needs "
            f"{(need >> 20) + 1} MiB. Nothing was changed. Free some space or choose another "
            "target"
        )
