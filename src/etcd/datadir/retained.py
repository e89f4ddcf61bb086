"""Data that was set aside: what says so of it, and its way into another directory."""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import errno
import json
import os
from typing import TYPE_CHECKING, Any

import errors
from etcd.datadir import inspection, ownership
from etcd.datadir import stamp as data_stamp
from etcd.datadir.stamp import Stamp
from machine import files, untrusted

if TYPE_CHECKING:
    import pathlib

NOTE = "kept.json"
"""The file in the data that tells when and why."""
_SPARE = 64 << 20  # bytes that a copy leaves to others, an etcd among them


@dataclasses.dataclass(frozen=True)
class Kept:
    """Data that was set aside: where, what, when (UTC, ISO 8601) and why."""

    path: pathlib.Path
    stamp: Stamp | None
    at: str
    reason: str


def label(folder: pathlib.Path, stamp: Stamp | None, reason: str) -> str:
    """Note in data that is about to be set aside why it is; answers the name to keep it under."""
    now = datetime.datetime.now(datetime.timezone.utc)
    note = {"at": now.isoformat(timespec="seconds"), "reason": reason}
    files.write(folder / NOTE, json.dumps(note), 0o600)
    of = f"g{stamp.generation}-{stamp.token[:8]}" if stamp else "g0-unknown"
    return f"{now:%Y%m%dT%H%M%S}.{now.microsecond:06d}Z-{of}"


def read(path: pathlib.Path) -> Kept:
    """What is known of kept data; a note or a stamp that cannot be read is left out."""
    note: dict[str, Any] = {}
    with contextlib.suppress(OSError, ValueError):
        note = untrusted.json_object(files.read(path / NOTE))
    stamp = None
    with contextlib.suppress(errors.DataError, errors.UnreadError):
        stamp = data_stamp.read_stamp(path)
    return Kept(path, stamp, str(note.get("at", "")), str(note.get("reason", "")))


def copy(source: pathlib.Path, there: int, owner: str | None) -> None:
    """Copy kept data into an open directory, which others may be able to change.

    Args:
        source: the kept data.
        there: descriptor of the directory.
        owner: user that etcd runs as.

    Raises:
        OSError: it is not there now, whole.
    """
    name, part = source.name, f"{source.name}.part"
    if (found := ownership.lstat(name, there)) and ownership.is_ours(found):
        return  # the hook that copied it died before it could remove the original
    files.remove(files.through(there) / part)
    if files.free_bytes(files.through(there)) < files.used_bytes(source) + _SPARE:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), name)
    try:
        files.copy_tree(source, part, target_fd=there)
    except (OSError, errors.DataError):
        files.remove(files.through(there) / part)  # etcd may write on that disk, too
        raise
    with files.folder(part, there) as made:
        files.give_tree(inspection.ETCD, owner, made)
        files.give_tree(part, None, there)
        os.rename(part, name, src_dir_fd=there, dst_dir_fd=there)
        found = ownership.lstat(name, there)
        if found is None or found.st_ino != os.fstat(made).st_ino:
            raise OSError(errno.EBUSY, "somebody changes the directory meanwhile", name)
    os.fsync(there)
