"""Describe and copy retained data: old etcd data that was moved aside and not deleted."""

from __future__ import annotations

import contextlib
import datetime
import errno
import json
import os
import pathlib
from typing import Any

import msgspec

import errors
from etcd.datadir import inspection, ownership
from etcd.datadir import stamp as data_stamp
from etcd.datadir.stamp import Stamp
from machine import files, state_file, untrusted
from machine.state_file import StateFile

METADATA_FILE = StateFile(
    state_file.DATA_DIR / "kept/{name}/kept.json",
    state_file.json_text(untrusted.json_object, json.dumps),
    default=dict[str, Any](),
    mode=0o600,
    untrusted=True,
)


class RetainedData(msgspec.Struct, frozen=True):
    """Data that was moved aside. `at` is the time of the move, in UTC and ISO 8601."""

    path: pathlib.Path
    stamp: Stamp | None
    at: str
    reason: str


def write_metadata(folder: pathlib.Path, stamp: Stamp | None, reason: str) -> str:
    """Record when and why `folder` is moved aside; return its new directory name."""
    now = datetime.datetime.now(datetime.UTC)
    metadata = {"at": now.isoformat(timespec="seconds"), "reason": reason}
    METADATA_FILE.inside(folder).write(metadata)
    origin = f"g{stamp.generation}-{stamp.token[:8]}" if stamp else "g0-unknown"
    return f"{now:%Y%m%dT%H%M%S}.{now.microsecond:06d}Z-{origin}"


def read(path: pathlib.Path) -> RetainedData:
    """Return the description of retained data, without any details that cannot be read."""
    metadata = METADATA_FILE.inside(path).read()
    stamp = None
    with contextlib.suppress(errors.DataError, errors.UnreadableError):
        stamp = data_stamp.read_stamp(path)
    return RetainedData(path, stamp, str(metadata.get("at", "")), str(metadata.get("reason", "")))


def copy(source: pathlib.Path, directory_fd: int, owner: str | None) -> None:
    """Copy retained data into an open directory that other users may be able to modify.

    `owner` is the user that etcd runs as.
    """
    name = source.name
    part = f"{source.name}.part"
    if (found := ownership.lstat(name, directory_fd)) and ownership.is_own_directory(found):
        return  # an earlier hook made the copy but died before it removed the original
    directory = files.descriptor_path(directory_fd)
    files.remove(directory / part)
    if files.space_problem(directory, files.used_bytes(source)):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), name)
    try:
        files.copy_tree(source, part, target_fd=directory_fd)
    except (OSError, errors.DataError):
        # Delete the partial copy to free its space, because etcd may use the same disk.
        files.remove(directory / part)
        raise
    with files.open_directory(part, directory_fd) as made:
        files.chown_tree(inspection.ETCD_DIR, owner, made)
        files.chown_tree(part, None, directory_fd)
        os.rename(part, name, src_dir_fd=directory_fd, dst_dir_fd=directory_fd)
        found = ownership.lstat(name, directory_fd)
        if found is None or found.st_ino != os.fstat(made).st_ino:
            raise OSError(errno.EBUSY, "another process changed the directory", name)
    os.fsync(directory_fd)
