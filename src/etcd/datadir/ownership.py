"""Ownership in the data root: root owns everything except the `etcd/` directories.

These functions work on directory descriptors and never follow links, because the etcd user may
have created them.
"""

from __future__ import annotations

import contextlib
import errno
import os
import pathlib
import pwd
import stat

import errors
from etcd.datadir import inspection
from machine import files

GROUP_TRAVERSE = 0o710
"""The mode of a root-owned directory that the etcd group may traverse."""
OWNER_ONLY = 0o700
"""The mode of a directory that only root may enter."""


def reclaim_all(folder: pathlib.Path, root: int, owner: str | None) -> None:
    """Make root the owner of `prepared/` or `kept/` and of the data directories in it."""
    details = lstat(folder.name, root)
    if details is None:
        return
    if not stat.S_ISDIR(details.st_mode):
        files.remove(folder)
        return
    with files.open_directory(folder.name, root) as descriptor:
        if not set_owner_and_mode(descriptor, OWNER_ONLY, owner):
            return
        for name in os.listdir(descriptor):
            entry = lstat(name, descriptor)
            if entry and stat.S_ISDIR(entry.st_mode):
                reclaim(folder / name, descriptor, owner)
            elif not may_hold_data(folder / name):
                files.remove(folder / name)


def reclaim_tree(folder: pathlib.Path, root: int) -> None:
    """Make a folder and its contents private to root again.

    If another user has put a link or a special file there, the folder is not trusted, and is
    renamed out of the way.
    """
    details = lstat(folder.name, root)
    if details is None:
        return
    if not stat.S_ISDIR(details.st_mode):
        files.remove(folder)
        return
    try:
        if not is_own_directory(details):
            files.chown_tree(folder.name, pwd.getpwuid(os.geteuid()).pw_name, root)
    except errors.DataError:
        files.rename(folder, folder.with_suffix(f".found-{details.st_ino}"))
        return
    with files.open_directory(folder.name, root) as descriptor:
        set_owner_and_mode(descriptor, OWNER_ONLY, None)


def reclaim(path: pathlib.Path, parent: int, owner: str | None) -> None:
    """Make root the owner of a data directory, except for its `etcd/` subdirectory.

    Each file is replaced by a new copy, because the previous owner may still have the old file
    open. A file that is temporarily unreadable only gets a new owner and is not removed. That file
    may be `stamp.json`, which records the cluster generation that the data belongs to. Anything
    that `may_hold_data` stays too, because etcd's guides end with a `chown -R`, which leads here.
    """
    with files.open_directory(path.name, parent) as descriptor:
        if not set_owner_and_mode(descriptor, GROUP_TRAVERSE, owner):
            return
        for name in os.listdir(descriptor):
            entry = lstat(name, descriptor)
            if name == inspection.ETCD_DIR and entry and stat.S_ISDIR(entry.st_mode):
                continue
            if may_hold_data(path / name):
                os.chown(name, os.geteuid(), -1, dir_fd=descriptor, follow_symlinks=False)
                continue
            text = None
            try:
                text = files.read(path / name)
            except ValueError:  # Its previous owner has just changed it.
                pass
            except OSError as error:
                if error.errno not in files.NO_FILE:
                    os.chown(name, os.geteuid(), -1, dir_fd=descriptor, follow_symlinks=False)
                    continue
            if text is None:
                files.remove(path / name)
                continue
            # Replace the file by one rename, so that a crash cannot lose `stamp.json`.
            replacement = path / f".{name}.anew"
            files.remove(replacement)
            files.write(replacement, text, 0o600)
            files.rename(replacement, path / name)


def may_hold_data(path: pathlib.Path) -> bool:
    """Return whether a path may be an operator's copy of some data, such as `etcd.old`.

    That is any directory, and any regular file except a short text, as the charm's own files are.
    """
    try:
        files.read(path)
    except ValueError:
        return True
    except OSError as error:
        return error.errno == errno.EFBIG or stat.S_ISDIR(path.lstat().st_mode)
    return False


def has_other_owner(data_dir: pathlib.Path, uid: int) -> bool:
    """Return whether a directory, or anything in it except a link, belongs to another user."""
    walk = os.walk(data_dir)
    inside = (os.path.join(at, name) for at, dirs, names in walk for name in dirs + names)
    for path in (data_dir, *inside):
        with contextlib.suppress(FileNotFoundError):  # etcd has just deleted it.
            details = os.lstat(path)
            if details.st_uid != uid and not stat.S_ISLNK(details.st_mode):
                return True
    return False


def set_owner_and_mode(descriptor: int, mode: int, owner: str | None) -> bool:
    """Make this process's user the owner of an open directory, and set its mode.

    Return whether anything changed. With the mode `GROUP_TRAVERSE`, the directory also gets the
    group of the user `owner`.
    """
    details = os.fstat(descriptor)
    uid = os.geteuid()
    gid = files.owner_ids(owner)[1] if mode == GROUP_TRAVERSE else -1
    if details.st_uid == uid and details.st_mode & 0o7777 == mode and gid in (-1, details.st_gid):
        return False
    os.fchown(descriptor, uid, gid)
    os.fchmod(descriptor, mode)
    return True


def grant_to_etcd(part: pathlib.Path, owner: str | None) -> None:
    """Give the etcd user access to the data directory `part`, and flush it to disk.

    The user may traverse `part`, and becomes the owner of its `etcd/` subdirectory.
    """
    with files.open_directory(part) as descriptor:
        set_owner_and_mode(descriptor, GROUP_TRAVERSE, owner)
        if lstat(inspection.ETCD_DIR, descriptor):
            files.chown_tree(inspection.ETCD_DIR, owner, descriptor)
    files.fsync_tree(part)


def lstat(name: str, directory: int) -> os.stat_result | None:
    """Return the status of `name` in an open directory without following links, or None."""
    try:
        return os.stat(name, dir_fd=directory, follow_symlinks=False)
    except FileNotFoundError:
        return None


def is_own_directory(details: os.stat_result) -> bool:
    """Return whether the entry is a directory that this process's user owns."""
    return stat.S_ISDIR(details.st_mode) and details.st_uid == os.geteuid()
