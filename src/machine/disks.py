"""Say why a file system accepts no writes, and what to do about it."""

from __future__ import annotations

import errno
import os
import pathlib

from machine import files, procfs

ERRNOS = (errno.EROFS, errno.ENOSPC, errno.EDQUOT, errno.EIO)
"""The errors that are a fault of the disk, whichever operation meets them."""
_MIN_INODES = 16  # A failed operation deletes its temporary files, so a few inodes stay free.


def find_problem(path: pathlib.Path) -> str:
    """Return advice if the file system of `path` is read-only or out of inodes, otherwise "".

    Nothing is written. In a systemd sandbox, most file systems look read-only.
    """
    if (found := _examine(path)) is None:
        return ""
    # After an error, ext4 can reject writes without setting the flag.
    if found.f_flag & os.ST_RDONLY or "emergency_ro" in procfs.find_mount(path).options:
        return _describe_read_only(path)
    # Btrfs reports no inodes at all. XFS and ZFS derive the free inodes from the free space.
    has_space = found.f_bavail * found.f_frsize >= files.SPACE_MARGIN
    if has_space and found.f_files and found.f_favail < _MIN_INODES:
        return (
            f"the disk {procfs.describe_disk(path)} has no free inodes. Delete files that you do "
            f"not need: `sudo du --inodes -xd2 {files.mount_point(path)}` counts them"
        )
    return ""


def describe_full(path: pathlib.Path) -> str:
    """Return advice if the file system of `path` has no room for one WAL file, otherwise ""."""
    found = _examine(path)
    full = found and found.f_blocks and found.f_bavail * found.f_frsize < files.SPACE_MARGIN
    return _describe_full(path) if full else ""


def forbids_programs(path: pathlib.Path) -> bool:
    """Return whether the file system of `path` is mounted with `noexec`."""
    return "noexec" in procfs.find_mount(path).options


def explain(error: Exception) -> str:
    """Return an error's message. For a fault of a disk, name the disk and the remedy instead."""
    if not isinstance(error, OSError) or error.errno not in ERRNOS:
        return str(error)
    path = pathlib.Path(str(error.filename or ""))
    if not path.is_absolute():  # The operation used a descriptor.
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            return "a disk is full. Find it with `df -h` and `df -i`, and free up space"
        return f"a disk failed: {error.strerror}. See `journalctl -k`"
    if error.errno == errno.EROFS:
        return _describe_read_only(path)
    disk = procfs.describe_disk(path)
    if error.errno == errno.EIO:
        return f"the disk {disk} reports an I/O error for {path}. See `journalctl -k`"
    return find_problem(path) or _describe_full(path)


def _describe_full(path: pathlib.Path) -> str:
    return f"the disk is full ({procfs.describe_disk(path)}). Free up space, or grow the volume"


def _describe_read_only(path: pathlib.Path) -> str:
    return (
        f"the disk {procfs.describe_disk(path)} is read-only. If `journalctl -k` shows disk "
        f"errors, repair it. Otherwise run `sudo mount -o remount,rw {files.mount_point(path)}`"
    )


def _examine(path: pathlib.Path) -> os.statvfs_result | None:
    """Return the state of the file system that holds `path`, or would hold it."""
    try:
        return os.statvfs(path)
    except FileNotFoundError:
        return _examine(path.parent)
    except OSError:
        return None
