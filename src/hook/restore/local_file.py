"""Verifies a snapshot file on this unit, and keeps the verified copy for the restore."""

from __future__ import annotations

import contextlib
import pathlib
import shutil
from typing import TYPE_CHECKING

from backup.restore import snapshot_file, unpacker
from cluster.model.generation import (
    LocalFile,
)
from etcd.offline import snapshot
from hook.lifecycle import installed_releases
from hook.restore import space_checks
from machine import procfs

if TYPE_CHECKING:
    from collections.abc import Generator

    from backup.restore.snapshot_file import VerifiedFile
    from hook.context.unit import Node


@contextlib.contextmanager
def verified_file(
    node: Node, path: str, *, allow_missing_hash: bool = False
) -> Generator[VerifiedFile]:
    """Copy or unpack the database at `path`, verify the copy, and delete it afterwards.

    A copy is verified because another user may be able to change the original. Every unit compares
    what it restores with the SHA-256 of this copy.

    Raises:
        errors.EtcdError: the file cannot be restored on this cluster.
    """
    folder = node.download_dir / "given"
    try:
        copy = _copy_database(node, pathlib.Path(path), folder)
        with snapshot.display_name(f"{copy.name} in {path}" if copy.name else path, copy.path):
            file = snapshot_file.verify(
                copy,
                allow_missing_hash=allow_missing_hash,
                empty=installed_releases.no_unit_has_data(node),
                awaited=installed_releases.describe_awaited(node),
            )
        space_checks.check_quota(node, snapshot.database_size(copy.path))
        yield file
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        # Removing the directory fails if a restore in progress has files in it.
        with contextlib.suppress(OSError):
            node.download_dir.rmdir()


def _copy_database(node: Node, path: pathlib.Path, folder: pathlib.Path) -> snapshot_file.Copy:
    """Copy or unpack the database at `path` into `folder`, if the quota and the disk allow it."""
    try:
        return snapshot_file.copy_database(path, folder, node.settings.quota_bytes, node.unit)
    except unpacker.UnpackError as error:
        if error.reason is unpacker.UnpackReason.TOO_LARGE:
            # This raises if the quota, not the disk, is the limit.
            space_checks.check_quota(node, error.size)
        raise


def keep_verified_copy(node: Node, file: VerifiedFile) -> None:
    """Keep the copy of a plain file for this unit's `prepare`, which then need not copy it again.

    The other units are served the original, because `prepare` changes the copy.
    """
    if not file.copy.unpacked:
        file.copy.path.replace(verified_path(node, file.info.sha256))


def verified_path(node: Node, sha256: str) -> pathlib.Path:
    """Return the path of the copy that `keep_verified_copy` keeps.

    The copy is not flushed to disk, so a crash may damage it. Its name contains the boot ID, so
    that it is not used after a reboot.
    """
    return node.download_dir / f"verified-{sha256}-{procfs.boot_id()}.db"


def unpacked_path(node: Node, detail: LocalFile) -> pathlib.Path:
    """Return where this unit keeps the database of a packed file while it serves it."""
    return node.download_dir / f"unpacked-{detail.sha256}.db"
