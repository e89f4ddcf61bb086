"""Make a private copy of the etcd database in the file or folder that an operator names.

A plain database file is copied. Archives, compressed files and folders are passed to `unpacker`,
which runs without privileges. This module opens the input for it, because often only root can, but
reads just the first bytes.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import stat
import subprocess
from typing import TYPE_CHECKING, Any

import errors
import progress
from backup.remote.error_map import RemoteError
from backup.restore import fetch, unpacker
from backup.restore.unpacker import Reason, UnpackError
from cluster.analysis import queries
from machine import files, processes, untrusted
from machine.untrusted import InputError

if TYPE_CHECKING:
    import pathlib

_MAX_CANDIDATES = 100  # files of a folder that are open at the same time
_MAX_FOLDER_DEPTH = 32
_BASE_TIMEOUT = 120.0  # seconds


@dataclasses.dataclass(frozen=True)
class Copy:
    """A copy of an etcd database that only root can change. The copy is not verified yet.

    Attributes:
        path: where the copy is.
        unpacked: whether the database had to be extracted, because the input was a compressed
            file, an archive or a folder.
        archived: the input was an archive or a folder.
        name: the database's name in that archive or folder.
    """

    path: pathlib.Path
    unpacked: bool = False
    archived: bool = False
    name: str = ""


def is_packed(path: pathlib.Path) -> bool:
    """Return whether `path` is a folder, an archive or a compressed file."""
    if path.is_dir():
        return True
    with contextlib.suppress(OSError), open(path, "rb", opener=files.regular_file_opener) as file:
        return unpacker.detect_format(file.read(unpacker.HEAD_BYTES)) not in ("", "bolt")
    return False


def copy_database(path: pathlib.Path, directory: pathlib.Path, max_size: int = 0) -> Copy:
    """Copy or unpack the database at `path` into `directory`, which the caller removes.

    Args:
        path: the operator's file or folder.
        directory: a private directory; it is created if necessary.
        max_size: do not unpack a database of more bytes than this. 0 for no limit.

    Raises:
        errors.SnapshotError: the input cannot be read, or does not hold exactly one database.
    """
    try:
        if is_packed(path):
            return _unpack(path, directory, max_size)
        source = fetch.File(str(path.absolute()), hashed_later=True)
        return Copy(fetch.fetch(source, directory).path)
    except RemoteError as error:
        raise errors.SnapshotError(f"{error}. Nothing was changed") from error
    except UnpackError as error:
        error.args = (f"{error}. Nothing was changed",)
        raise
    except OSError as error:
        raise errors.SnapshotError(
            f"{path} cannot be unpacked: {error.strerror}. Nothing was changed"
        ) from error


def _unpack(path: pathlib.Path, directory: pathlib.Path, max_size: int) -> Copy:
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    output, target = directory / "unpacking", directory / unpacker.DATABASE
    for leftover in (output, target):
        files.remove(leftover)
    output.mkdir(mode=0o700)
    room = max(files.free_bytes(directory) - files.SPACE_MARGIN, 0)
    limits = unpacker.Limits(room, min(room, max_size or room))
    with contextlib.ExitStack() as stack:
        stack.callback(files.remove, output)
        inputs = _Inputs(path, stack)
        descriptor = stack.enter_context(files.open_directory(output))
        with progress.phase("Unpacking the database", measure=lambda: _written(output)):
            result = _run_unpacker(path, inputs, descriptor, limits)
        if "reason" in result:
            raise _error_of(result, limits)
        with files.open_file(unpacker.DATABASE, descriptor) as database:
            os.fchown(database, os.geteuid(), os.getegid())
        os.rename(unpacker.DATABASE, target, src_dir_fd=descriptor)
    name = untrusted.printable(str(result["name"]), 200)
    return Copy(target, unpacked=True, archived=bool(result["archived"]), name=name)


def _written(output: pathlib.Path) -> int:
    return sum(each.lstat().st_size for each in output.iterdir())


def _error_of(result: dict[str, Any], limits: unpacker.Limits) -> UnpackError:
    reason, size = Reason(result["reason"]), int(result["size"])
    message = untrusted.printable(str(result["message"]))
    if reason is Reason.TOO_LARGE and size > limits.room:
        message += f", but only {limits.room >> 20} MiB are available on etcd's data disk"
    return UnpackError(reason, message, size)


def _run_unpacker(
    path: pathlib.Path, inputs: _Inputs, directory: int, limits: unpacker.Limits
) -> dict[str, Any]:
    descriptors = [descriptor for _, descriptor in inputs.files]
    worker = processes.worker_user()
    if worker is not None:
        os.fchown(directory, worker.pw_uid, worker.pw_gid)
    request = {
        "user": worker and (worker.pw_uid, worker.pw_gid),
        "label": str(path),
        "sources": inputs.files,
        "has_wal": inputs.has_wal,
        "directory": directory,
        "limits": dataclasses.asdict(limits),
    }
    input_size = sum(os.fstat(descriptor).st_size for descriptor in descriptors)
    timeout = _BASE_TIMEOUT + (input_size + limits.database) / queries.DISK_READ_RATE
    with processes.start(
        processes.python("backup.restore.unpacker"),
        stdin=processes.PIPE,
        stdout=processes.PIPE,
        stderr=None,
        descriptors=(directory, *descriptors),
        session=True,
    ) as process:
        try:
            printed, _ = process.communicate(json.dumps(request).encode(), timeout)
        except subprocess.TimeoutExpired as error:
            raise UnpackError(
                Reason.LIMIT, f"{path} was not unpacked within {timeout:.0f} s"
            ) from error
        finally:
            processes.kill_session(process, grace=0)
    try:
        return untrusted.json_object(printed)
    except InputError as error:
        raise UnpackError(
            Reason.FAILED,
            f"{path} was not unpacked: the unpacking process exited with code "
            f"{process.returncode}",
        ) from error


class _Inputs:
    """The open files in which to look for a database.

    Attributes:
        files: the name and the file descriptor of each open file. The name is "" if the input is a
            single file.
        has_wal: the input is a folder that holds a write-ahead log.
    """

    def __init__(self, path: pathlib.Path, stack: contextlib.ExitStack) -> None:
        self._path = path
        self._stack = stack
        self._entries = 0
        self.files: list[tuple[str, int]] = []
        self.has_wal = False
        if path.is_dir():
            with files.open_directory(path.resolve()) as descriptor:
                self._walk(descriptor, "", 0)
        else:
            self._add("", files.regular_file_opener(str(path), os.O_RDONLY))

    def _add(self, name: str, descriptor: int) -> None:
        self._stack.callback(os.close, descriptor)
        self.files.append((name, descriptor))

    def _walk(self, folder: int, prefix: str, depth: int) -> None:
        """Open the files of known formats below a folder. Skip links and special files."""
        for name in self._list(folder, depth):
            mode = os.stat(name, dir_fd=folder, follow_symlinks=False).st_mode
            if stat.S_ISDIR(mode):
                with files.open_directory(name, folder) as inner:
                    self._walk(inner, f"{prefix}{name}/", depth + 1)
            elif stat.S_ISREG(mode):
                self.has_wal = self.has_wal or unpacker.is_wal(name)
                with files.open_file(name, folder) as descriptor:
                    if unpacker.detect_format(os.pread(descriptor, unpacker.HEAD_BYTES, 0)):
                        self._add(prefix + name, os.dup(descriptor))
            if len(self.files) > _MAX_CANDIDATES:
                names = unpacker.list_names([each for each, _ in self.files])
                raise UnpackError(
                    Reason.SEVERAL,
                    f"{self._path} holds too many databases or archives to search: {names}. Give "
                    "the path of the file that you want",
                )

    def _list(self, folder: int, depth: int) -> list[str]:
        names: list[str] = []
        with os.scandir(folder) as entries:
            for entry in entries:
                self._entries += 1
                if self._entries > unpacker.MAX_ENTRIES or depth > _MAX_FOLDER_DEPTH:
                    raise UnpackError(
                        Reason.LIMIT,
                        f"{self._path} is too large to search: it has more than "
                        f"{unpacker.MAX_ENTRIES} entries or {_MAX_FOLDER_DEPTH} levels of "
                        "folders. Give the path of the snapshot file",
                    )
                names.append(entry.name)
        return sorted(names)
