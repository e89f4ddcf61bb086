"""Verifies a snapshot file on this unit, and keeps the verified copy for the restore."""

from __future__ import annotations

import contextlib
import pathlib
import shutil
from typing import TYPE_CHECKING

from backup.remote import encryption
from backup.restore import snapshot_file, unpacker
from cluster.model.generation import (
    LocalFile,
)
from etcd.offline import snapshot
from hook.lifecycle import installed_releases
from hook.restore import space_checks
from machine import files

if TYPE_CHECKING:
    from collections.abc import Generator

    from backup.remote.encryption import Passphrases
    from backup.restore.snapshot_file import VerifiedFile
    from hook.context.unit import Node


@contextlib.contextmanager
def verified_file(
    node: Node,
    path: str,
    passphrases: Passphrases = encryption.NONE,
    *,
    allow_missing_hash: bool = False,
) -> Generator[VerifiedFile]:
    """Copy or unpack the database at `path`, verify the copy, and delete it afterwards.

    A copy is verified because another user may be able to change the original. Every unit compares
    what it restores with the SHA-256 of this copy.

    Raises:
        errors.EtcdError: the file cannot be restored on this cluster.
    """
    folder = node.download_dir / "given"
    try:
        copy = _copy_database(node, pathlib.Path(path), folder, passphrases)
        installed_releases.switch_for_snapshot(node, copy.path)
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


def _copy_database(
    node: Node, path: pathlib.Path, folder: pathlib.Path, passphrases: Passphrases
) -> snapshot_file.Copy:
    """Copy or unpack the database at `path` into `folder`, if the quota and the disk allow it."""
    try:
        return snapshot_file.copy_database(
            path, folder, node.settings.quota_bytes, node.unit, passphrases
        )
    except unpacker.UnpackError as error:
        if error.reason is unpacker.UnpackReason.TOO_LARGE:
            # This raises if the quota, not the disk, is the limit.
            space_checks.check_quota(node, error.size)
        raise


def keep_copy(node: Node, file: VerifiedFile) -> None:
    """Keep the verified copy for this unit's `prepare`. Call this after `sharing.start_share`."""
    file.copy.path.replace(_kept_path(node, unpacked=file.copy.unpacked))


def find_copy(node: Node, detail: LocalFile, *, unpacked: bool) -> pathlib.Path | None:
    """Return the copy from `keep_copy`, or None unless it has the SHA-256 in `detail`.

    A crash may have damaged the copy, because it is not flushed. An interrupted `prepare` may have
    changed it.
    """
    path = _kept_path(node, unpacked=unpacked)
    return path if path.exists() and files.sha256(path) == detail.sha256 else None


def _kept_path(node: Node, *, unpacked: bool) -> pathlib.Path:
    return node.download_dir / ("unpacked.db" if unpacked else "verified.db")
