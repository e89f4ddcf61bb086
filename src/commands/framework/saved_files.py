"""Files that a command saves for the operator: who owns them, and how to fetch them."""

from __future__ import annotations

import contextlib
import pathlib
import pwd
import shlex
import stat

from machine import files
from tls import client_archive

_LOGIN_USER = "ubuntu"  # the user of `juju scp` and `juju ssh`


def home_owner(parent_fd: int) -> str | None:
    """Return the user ubuntu if an open directory is in that user's home, otherwise None."""
    with contextlib.suppress(KeyError):  # no such user: root keeps the file
        home = pathlib.Path(pwd.getpwnam(_LOGIN_USER).pw_dir)
        return _LOGIN_USER if files.path_of(parent_fd).is_relative_to(home) else None
    return None


def _can_be_copied(path: pathlib.Path) -> bool:
    """Return whether `juju scp`, which runs as the user ubuntu, can read a saved snapshot."""
    try:
        uid = pwd.getpwnam(_LOGIN_USER).pw_uid
        folders = [folder.stat() for folder in {*path.parents, *path.resolve().parents}]
        owned = path.stat().st_uid == uid
    except (KeyError, OSError):
        return False
    return owned and all(
        each.st_mode & (stat.S_IXUSR if each.st_uid == uid else stat.S_IXOTH) for each in folders
    )


def fetch_command(unit: str, path: pathlib.Path) -> str:
    """Return the command that copies a file from `unit` to the operator's machine."""
    if _can_be_copied(path):
        return client_archive.copy_command(unit, path)
    read = shlex.quote(shlex.join(("sudo", "cat", str(path))))
    # A pseudo-terminal would change the bytes.
    return f"(umask 077; juju ssh --pty=false {unit} {read} > {shlex.quote(path.name)})"
