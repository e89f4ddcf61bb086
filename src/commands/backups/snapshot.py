"""The `snapshot` action: save a verified snapshot in a directory on this unit."""

from __future__ import annotations

import contextlib
import datetime
import itertools
import os
import pathlib
import secrets
from collections.abc import Callable, Generator

from msgspec import structs

import errors
import progress
from backup import create
from cluster.model import generation
from commands.framework import registry, saved_files
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import formatting, membership
from etcd.client.api import Client
from etcd.datadir import root as data_root
from etcd.datadir.root import DataRoot
from etcd.offline import snapshot
from etcd.offline.snapshot import SnapshotInfo
from machine import files, processes

_FILE = {"type": "string", "x-allow-empty": True, "description": "The file to create."}


@registry.command("snapshot", "snapshot save FILE", file=_FILE)
@registry.shared("snapshot", "snapshot")
def take_snapshot(host: Host, target: str, keys_version: str, file: str = "") -> CommandResult:
    """Save a snapshot on this unit.

    Only `etcd-admin snapshot save` passes `file`, which is a path to use instead of `target`.
    """
    if keys_version.strip().lower() not in ("v3", "3"):
        raise membership.OperatorError(
            f"keys-version must be v3, not {keys_version}: this cluster has no etcd 2 keys. No "
            "snapshot was taken"
        )
    name = ""
    if file and pathlib.Path(file).is_dir():
        target = file
    elif file:
        if os.path.lexists(file):
            raise errors.TargetError(f"{file} exists already. Remove it, or choose another name")
        target, name = os.path.split(file)
    # Make new directories accessible to other users, so that `juju scp` can enter them. The
    # snapshot file itself stays private.
    previous = os.umask(0o022)
    try:
        info = save_snapshot(host.client, host.root, target, name)
    finally:
        os.umask(previous)
    command = saved_files.fetch_command(generation.unit_name(host.config.member), info.path)
    saved = {
        "path": str(info.path),
        "size": str(info.size),
        "sha256": info.sha256,
        "revision": str(info.revision),
    }
    results = {"snapshot": saved, "copy": {"cmd": command}}
    text = f"Saved {info.path}, revision {info.revision}, {formatting.format_size(info.size)}"
    return CommandResult(f"{text}\nTo fetch it, run: {command}", results, results)


def save_snapshot(
    connect: Callable[[], contextlib.AbstractContextManager[Client]],
    root: DataRoot,
    target: str,
    file_name: str = "",
) -> SnapshotInfo:
    """Save a verified snapshot. No existing file is replaced.

    The directory `target` is created if necessary, and must not be inside `root`. The default
    `file_name` contains the time. A number is added if the name is taken.

    Raises:
        errors.EtcdError: the directory cannot be used, or the snapshot failed.
    """
    directory = pathlib.Path(target)
    if not directory.is_absolute():
        raise errors.TargetError(f"target {target!r} is not an absolute path. Nothing was written")
    data_root.check_outside_data(root, directory)
    now = datetime.datetime.now(datetime.UTC)
    try:
        with files.open_directory_safely(directory, create=True) as parent_fd, connect() as client:
            name = file_name or _free_name(f"etcd-{now:%Y%m%d-%H%M%S}", parent_fd)
            opened = files.descriptor_path(parent_fd)
            if problem := files.space_problem(opened, client.status().db_size, name=target):
                raise errors.TargetError(
                    f"{problem} for the snapshot. Nothing was written. Free some space or choose "
                    "another target"
                )
            with _private_dir(parent_fd) as own:
                info = _take_verified(client, files.descriptor_path(own) / name, directory / name)
                with files.open_file(name, own) as saved:
                    os.fchown(saved, *files.owner_ids(saved_files.home_owner(parent_fd)))
                kept = _reserve_name(name, parent_fd)
                os.rename(name, kept, src_dir_fd=own, dst_dir_fd=parent_fd)
            os.fsync(parent_fd)
    except OSError as error:
        raise errors.TargetError(
            f"cannot write to {directory}: {error.strerror}. No snapshot was saved"
        ) from error
    return structs.replace(info, path=directory / kept)


def _free_name(stem: str, parent_fd: int) -> str:
    """Return an unused name in an open directory. It is short, because people type it."""
    taken = set(os.listdir(parent_fd))
    names = (f"{stem}{f'-{number}' if number else ''}.db" for number in itertools.count())
    return next(name for name in names if name not in taken)


def _reserve_name(name: str, parent_fd: int) -> str:
    """Create an empty file under this name or a similar one, and return the name.

    Units that share the directory may have chosen the same name.
    """
    while True:
        with contextlib.suppress(FileExistsError):
            os.close(os.open(name, os.O_CREAT | os.O_EXCL, 0o600, dir_fd=parent_fd))
            return name
        name = _free_name(name.removesuffix(".db"), parent_fd)


def _take_verified(client: Client, path: pathlib.Path, shown: pathlib.Path) -> SnapshotInfo:
    """Save a snapshot at `path` and verify it.

    Error messages and the returned details give the file's location as `shown` instead of `path`.
    """
    with snapshot.display_name(shown, path), create.snapshot_lock(wait=600.0):
        with progress.file_phase("Saving the snapshot", f"{path}.part", client.status().db_size):
            taken = client.snapshot(path)
        # The member may run a later version than this unit, as before a takeover.
        version = (*snapshot.written_by(path), 0)
        info = snapshot.verify(path, binary_version=version, sha256=taken.sha256)
    return structs.replace(info, path=shown)


@contextlib.contextmanager
def _private_dir(parent_fd: int) -> Generator[int]:
    """Yield the descriptor of a temporary directory that only the current user can enter.

    The owner of the parent directory can still rename or remove the temporary directory.
    """
    name = f".snapshot-{secrets.token_hex(8)}"
    os.mkdir(name, 0o700, dir_fd=parent_fd)
    with processes.exit_on_sigterm(), files.open_directory(name, parent_fd) as own:
        try:
            yield own
        finally:
            for left in os.listdir(own):
                os.unlink(left, dir_fd=own)
            # The parent's owner may have moved the directory. It then stays behind, empty.
            with contextlib.suppress(OSError):
                os.rmdir(name, dir_fd=parent_fd)
