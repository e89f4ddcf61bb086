"""Create system users, and check what they can reach.

`charmhelpers` is imported inside a function, because it can be imported only on Ubuntu and CentOS.
"""

from __future__ import annotations

import contextlib
import ctypes
import functools
import grp
import os
import pathlib
import pwd
import stat
from collections.abc import Generator
from typing import Any

import errors
from machine import processes

_NO_SHELL = "/usr/sbin/nologin"
_ACL = "system.posix_acl_access"


def ensure_user(name: str, home: pathlib.Path) -> None:
    """Create a system user with its own group and no shell.

    An existing user is changed to match. The primary group can read etcd's keys, so it must not be
    a group that other users share.

    Raises:
        errors.ToolError: an existing user cannot be changed.
    """
    try:
        user = pwd.getpwnam(name)
    except KeyError:
        from charmhelpers.core import host  # type: ignore[import-untyped]

        charmhelpers: Any = host
        charmhelpers.add_group(name, system_group=True)
        charmhelpers.adduser(
            name,
            shell=_NO_SHELL,
            system_user=True,
            primary_group=name,
            home_dir=str(home),
        )
    else:
        _restrict(user)


def _restrict(user: pwd.struct_passwd) -> None:
    name = user.pw_name
    try:
        if not user.pw_shell.endswith(("/nologin", "/false")):
            processes.check_output(["usermod", "--shell", _NO_SHELL, name])
        if user.pw_gid != _group_id(name):
            processes.check_output(["groupadd", "--system", "--force", name])
            processes.check_output(["usermod", "--gid", name, name])
    except errors.ToolError as error:
        raise errors.ToolError(
            f"Cannot change the existing user {name} ({error.output.strip() or error}). Give it "
            f"the shell {_NO_SHELL} and the primary group {name}"
        ) from error


def _group_id(name: str) -> int | None:
    try:
        return grp.getgrnam(name).gr_gid
    except KeyError:
        return None


@contextlib.contextmanager
def reading_as_owner(folder: pathlib.Path) -> Generator[None]:
    """Give this thread the file access of a folder's owner, if it cannot read that folder.

    The keeper's sandbox keeps it out of other users' files, but lets it change its user.
    """
    if os.access(folder, os.R_OK) or not folder.exists():
        yield
        return
    libc = _load_libc()
    owner = folder.stat()
    gid = libc.setfsgid(owner.st_gid)
    uid = libc.setfsuid(owner.st_uid)
    try:
        yield
    finally:
        libc.setfsuid(uid)
        libc.setfsgid(gid)


@functools.cache
def _load_libc() -> ctypes.CDLL:
    """Return the C library. Loading it for each call would slowly grow the keeper's memory."""
    import ctypes

    return ctypes.CDLL(None)


def find_access_problem(name: str, folder: pathlib.Path) -> str:
    """Return advice if permissions keep a user from entering a folder, otherwise "".

    A folder with an access control list is assumed to let the user in.
    """
    with contextlib.suppress(KeyError, OSError):  # The user or the folder does not exist yet.
        user = pwd.getpwnam(name)
        folder = folder.resolve()
        for each in (*reversed(folder.parents), folder):
            if not _may_enter(user, each.stat()) and _ACL not in os.listxattr(each):
                return f"the user {name} cannot enter {each}. Run `sudo chmod a+x {each}`"
    return ""


def _may_enter(user: pwd.struct_passwd, folder: os.stat_result) -> bool:
    if folder.st_uid == user.pw_uid:
        return bool(folder.st_mode & stat.S_IXUSR)
    in_group = folder.st_gid in os.getgrouplist(user.pw_name, user.pw_gid)
    return bool(folder.st_mode & (stat.S_IXGRP if in_group else stat.S_IXOTH))
