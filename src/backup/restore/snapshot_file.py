"""Make a private copy of the etcd database in the file or folder that an operator names.

A plain database file is copied. Archives, compressed files and folders are passed to `unpacker`,
which runs without privileges. This module opens the input for it, because often only root can, but
reads just the first bytes.

If the database is in a member's data directory, `verify` also applies the write-ahead log.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import logging
import os
import pathlib
import stat
import subprocess
from typing import Any

import msgspec
from msgspec import structs

import errors
import progress
from backup.remote import encryption
from backup.remote.encryption import Passphrases
from backup.remote.error_map import RemoteError
from backup.restore import encrypted_file, fetch, unpacker, wrong_file
from backup.restore.unpacker import UnpackError, UnpackReason
from cluster.analysis import queries
from etcd.offline import salvage, snapshot
from etcd.offline.snapshot import SnapshotInfo
from etcd.storage import bbolt, snapshot_hash
from etcd.storage.wal_tail import LogProblem, Tail
from machine import files, processes, untrusted
from machine.untrusted import InputError
from values import unit_paths

log = logging.getLogger(__name__)

_MAX_CANDIDATES = 100  # databases and archives in a folder
_MAX_FOLDER_DEPTH = 32
_BASE_TIMEOUT = 120.0  # seconds
_MAX_EXAMINED = 1000  # entries of a folder in which to look for files to suggest


class Copy(msgspec.Struct, frozen=True):
    """A copy of an etcd database that only root can change. The copy is not verified yet.

    Attributes:
        unpacked: whether the database had to be extracted, because the input was a compressed
            file, an archive or a folder, or had extra bytes.
        archived: the input was an archive or a folder.
        name: the database's name in that archive or folder.
        last_delta: the last revision of any Gardener delta snapshots in it, or 0.
    """

    path: pathlib.Path
    unpacked: bool = False
    archived: bool = False
    name: str = ""
    last_delta: int = 0


class VerifiedFile(msgspec.Struct, frozen=True):
    """A private, verified copy of the data in an operator's file or folder.

    Attributes:
        fingerprint: a value that is the same each time that this input is read. `info.sha256` is
            not, if a temporary etcd has applied a write-ahead log.
        note: what the write-ahead log added or what was ignored, for the operator, or "".
        warning: which writes are lost through an incomplete log or unapplied deltas, or "".
        lacks_entries: the log or the deltas have entries that cannot be applied. A torn end or a
            missing log does not show that.
    """

    copy: Copy
    info: SnapshotInfo
    fingerprint: str
    note: str = ""
    warning: str = ""
    lacks_entries: bool = False


def verify(
    copy: Copy, *, allow_missing_hash: bool, empty: bool = False, awaited: str = ""
) -> VerifiedFile:
    """Verify a copy, and add the writes that only its write-ahead log has.

    A database from an archive or a folder needs no hash, because a copy of `member/snap/db` never
    has one. A single file without a hash may be a truncated snapshot, so it needs
    `allow_missing_hash`. Every page is checked in both cases. For `empty`, see `snapshot.verify`.

    Raises:
        errors.EtcdError: the data cannot be restored by the installed etcd.
    """
    folder = copy.path.with_name(unpacker.LOGS)
    salvage.take_newest_database(copy.path, folder.glob("*.snap.db"))
    extra = _cut_extra_bytes(copy.path)
    info = snapshot.verify(
        copy.path,
        allow_missing_hash=allow_missing_hash or copy.archived,
        empty=empty,
        awaited=awaited,
    )
    logs = files.list_directory(folder, ".wal")
    if copy.last_delta > info.revision and not logs:
        warning = (
            f"WARNING: revisions {info.revision + 1} to {copy.last_delta} are left out, because "
            "the charm cannot apply Gardener's delta snapshots (Incr-*). To keep them, merge them "
            "into a full snapshot with `etcdbrctl compact`, and restore that"
        )
        return VerifiedFile(copy, info, info.sha256, warning=warning, lacks_entries=True)
    if extra and not logs:
        note = f"{extra} extra bytes after the snapshot's hash are ignored"
        return VerifiedFile(structs.replace(copy, unpacked=True), info, info.sha256, note)
    if not logs and (info.hashed or not f"/{copy.name}".endswith("/snap/db")):
        return VerifiedFile(copy, info, info.sha256)
    tail = salvage.read_tail(copy.path, logs)
    files.remove(folder)
    try:
        result = salvage.apply_tail(info, tail, copy.path)
    except errors.DataError as error:
        raise errors.DataError(
            f"The write-ahead log cannot be applied to {copy.path}: {error}. Nothing was changed. "
            f"To continue without the writes after revision {info.revision}, give the path of the "
            "database file itself, with `allow-missing-hash=true`"
        ) from error
    if logs and result.revision <= 1:
        raise unpacker.etcd2_error(str(copy.path))
    if warning := _describe_loss(tail, result.revision):
        log.warning("Reading %s: %s", copy.name, warning)
    note = _describe_tail(tail, info.revision, result.revision) if logs else ""
    fingerprint = f"{info.sha256}+{len(tail.requests)}"
    return VerifiedFile(copy, result, fingerprint, note, warning, lacks_entries=tail.lost > 0)


def _cut_extra_bytes(path: pathlib.Path) -> int:
    """Remove anything that follows a snapshot's matching hash. Return the number of bytes."""
    try:
        with bbolt.File(path) as database:
            size = database.meta.size
    except (bbolt.FormatError, OSError):
        return 0  # `snapshot.verify` explains it.
    end = size + snapshot_hash.TRAILER
    extra = path.stat().st_size - end
    with path.open("rb") as file:
        trailer = os.pread(file.fileno(), snapshot_hash.TRAILER, size)
    # A member's database file continues with zeros.
    if extra <= 0 or not any(trailer) or not snapshot_hash.digest(path, end).trailer_matches:
        return 0
    os.truncate(path, end)
    return extra


def _describe_tail(tail: Tail, before: int, after: int) -> str:
    if before == after:
        return "its write-ahead log added no revisions"
    note = f"its write-ahead log added revisions {before + 1} to {after}"
    if unsure := sum(each.writes_keys and not each.committed for each in tail.requests):
        note += (
            f". They include the log's last {unsure} write(s), which clients may or may not have "
            "seen succeed"
        )
    return note


def _describe_loss(tail: Tail, revision: int) -> str:
    if tail.problem is None:
        return ""
    counted = f" (at least {tail.lost} log entries)" if tail.lost else ""
    advice = {
        LogProblem.MISSING: "Add the member's *.wal files, in a folder wal/ next to snap/",
        LogProblem.GAP: "Copy the whole data directory again while etcd is stopped",
        LogProblem.BROKEN: "A crash can tear the last entry, which was then never acknowledged",
    }[tail.problem]
    return (
        f"WARNING: {tail.problem.value}, so any writes after revision {revision} are "
        f"lost{counted}. {advice}. Another member's data may be more complete"
    )


def is_packed(path: pathlib.Path) -> bool:
    """Return whether `path` is a folder, an archive, or a compressed or encrypted file."""
    head = _read_head(path)
    is_encrypted = head.startswith(encryption.MAGIC)
    return is_encrypted or path.is_dir() or unpacker.detect_format(head) not in ("", "bolt")


def _read_head(path: pathlib.Path) -> bytes:
    """Return the first bytes of a regular file, or nothing if it cannot be read."""
    with contextlib.suppress(OSError), open(path, "rb", opener=files.regular_file_opener) as file:
        return file.read(unpacker.HEAD_BYTES)
    return b""


def _check_input(path: pathlib.Path, unit: str) -> None:
    """Raise `errors.SnapshotError` if `path` is missing, or is known to be something else."""
    if not os.path.lexists(path):
        found = _find_restorable(path)
        choices = f"Choose one of {unpacker.list_names(found)}, or copy" if found else "Copy"
        raise errors.SnapshotError(
            f"there is no file {path} on {unit or 'this unit'}. Nothing was changed. {choices} "
            f"the file there with `juju scp FILE {unit or 'UNIT'}:`"
        )
    head = _read_head(path)
    if not unpacker.detect_format(head) and (what := wrong_file.describe(head)):
        raise errors.SnapshotError(f"{path} {what}. Nothing was changed")


def _find_restorable(missing: pathlib.Path) -> list[str]:
    """Return the databases and archives that `missing` may have meant, the likeliest first."""
    home = pathlib.Path(unit_paths.HOME)
    found: list[pathlib.Path] = []
    for folder in {missing.parent, home, home / "etcd-snapshots"}:
        with contextlib.suppress(OSError):
            entries = itertools.islice(folder.iterdir(), _MAX_EXAMINED)
            found += (each for each in entries if unpacker.detect_format(_read_head(each)))
    found.sort(key=lambda each: (each.name == missing.name, each.name), reverse=True)
    return [str(each) for each in found]


def copy_database(
    path: pathlib.Path,
    directory: pathlib.Path,
    max_size: int = 0,
    unit: str = "",
    passphrases: Passphrases = encryption.NONE,
) -> Copy:
    """Copy, decrypt or unpack the database at `path` into `directory`, which the caller removes.

    `directory` must be private, and is created if necessary. A database of more than `max_size`
    bytes is not unpacked; 0 means no limit. `unit` is this unit's name, for messages.

    Raises:
        errors.SnapshotError: the input cannot be read, or does not hold exactly one database.
    """
    _check_input(path, unit)
    try:
        if _read_head(path).startswith(encryption.MAGIC):
            return _decrypt(path, directory, max_size, passphrases)
        if is_packed(path):
            return _unpack(path, directory, max_size)
        source = fetch.FileSource(str(path.absolute()))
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


def _decrypt(
    path: pathlib.Path, directory: pathlib.Path, max_size: int, passphrases: Passphrases
) -> Copy:
    folder = directory / "decrypting"
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    files.remove(folder)
    try:
        decrypted = encrypted_file.decrypt(path, folder, passphrases)
        with snapshot.display_name(str(path), decrypted):
            return structs.replace(copy_database(decrypted, directory, max_size), unpacked=True)
    finally:
        files.remove(folder)


def _unpack(path: pathlib.Path, directory: pathlib.Path, max_size: int) -> Copy:
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    output = directory / "unpacking"
    target = directory / unpacker.DATABASE
    for leftover in (output, target, directory / unpacker.LOGS):
        files.remove(leftover)
    output.mkdir(mode=0o700)
    room = max(files.free_bytes(directory) - files.SPACE_MARGIN, 0)
    limits = unpacker.UnpackLimits(room, min(room, max_size or room))
    with contextlib.ExitStack() as stack:
        stack.callback(files.remove, output)
        inputs = _Inputs(path, stack)
        descriptor = stack.enter_context(files.open_directory(output))
        with progress.phase("Unpacking the database", measure=lambda: files.used_bytes(output)):
            result = _run_unpacker(path, inputs, descriptor, limits)
        if "reason" in result:
            raise _error_of(result, limits)
        with files.open_file(unpacker.DATABASE, descriptor) as database:
            os.fchown(database, os.geteuid(), os.getegid())
        os.rename(unpacker.DATABASE, target, src_dir_fd=descriptor)
        if unpacker.LOGS in os.listdir(descriptor):
            files.chown_tree(unpacker.LOGS, "root", descriptor)
            os.rename(unpacker.LOGS, directory / unpacker.LOGS, src_dir_fd=descriptor)
    name = untrusted.printable(str(result["name"]), 200)
    last_delta = max(inputs.last_delta, int(result["last_delta"]))
    archived = bool(result["archived"])
    return Copy(target, unpacked=True, archived=archived, name=name, last_delta=last_delta)


def _error_of(result: dict[str, Any], limits: unpacker.UnpackLimits) -> UnpackError:
    reason = UnpackReason(result["reason"])
    size = int(result["size"])
    message = untrusted.printable(str(result["message"]))
    if reason is UnpackReason.TOO_LARGE and size > limits.room:
        message += f", but only {limits.room >> 20} MiB are available on etcd's data disk"
    return UnpackError(reason, message, size)


def _run_unpacker(
    path: pathlib.Path, inputs: _Inputs, directory: int, limits: unpacker.UnpackLimits
) -> dict[str, Any]:
    descriptors = [descriptor for _, descriptor in inputs.files]
    worker = processes.worker_user()
    if worker is not None:
        os.fchown(directory, worker.pw_uid, worker.pw_gid)
    request = {
        "user": worker and (worker.pw_uid, worker.pw_gid),
        "label": str(path),
        "sources": inputs.files,
        "directory": directory,
        "limits": structs.asdict(limits),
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
                UnpackReason.LIMIT, f"{path} was not unpacked within {timeout:.0f} s"
            ) from error
        finally:
            processes.kill_session(process, grace=0)
    try:
        return untrusted.json_object(printed)
    except InputError as error:
        raise UnpackError(
            UnpackReason.FAILED,
            f"{path} was not unpacked: the unpacking process exited with code "
            f"{process.returncode}",
        ) from error


class _Inputs:
    """The open files in which to look for a database.

    Attributes:
        files: the name and the file descriptor of each open file. The name is "" if the input is a
            single file.
        last_delta: see `Copy`. A folder's delta snapshots are not opened.
    """

    def __init__(self, path: pathlib.Path, stack: contextlib.ExitStack) -> None:
        self._path = path
        self._stack = stack
        self._entries = 0
        self.files: list[tuple[str, int]] = []
        self.last_delta = 0
        self._candidates: list[str] = []
        if path.is_dir():
            with files.open_directory(path.resolve()) as descriptor:
                self._walk(descriptor, "", 0)
        else:
            self._add("", files.regular_file_opener(str(path), os.O_RDONLY))

    def _add(self, name: str, descriptor: int) -> None:
        self._stack.callback(os.close, descriptor)
        self.files.append((name, descriptor))

    def _walk(self, folder: int, prefix: str, depth: int) -> None:
        """Open the WAL files and files of known formats below a folder, following no links."""
        for name in self._list(folder, depth):
            mode = os.stat(name, dir_fd=folder, follow_symlinks=False).st_mode
            if stat.S_ISDIR(mode):
                with files.open_directory(name, folder) as inner:
                    self._walk(inner, f"{prefix}{name}/", depth + 1)
            elif revision := unpacker.delta_revision(name):
                self.last_delta = max(self.last_delta, revision)
            elif stat.S_ISREG(mode):
                with files.open_file(name, folder) as descriptor:
                    known = unpacker.detect_format(os.pread(descriptor, unpacker.HEAD_BYTES, 0))
                    if known or unpacker.is_wal(name):
                        self._add(prefix + name, os.dup(descriptor))
                    if known:
                        self._candidates.append(prefix + name)
            if len(self._candidates) > _MAX_CANDIDATES:
                names = unpacker.list_names(self._candidates)
                raise UnpackError(
                    UnpackReason.SEVERAL,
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
                        UnpackReason.LIMIT,
                        f"{self._path} is too large to search: it has more than "
                        f"{unpacker.MAX_ENTRIES} entries or {_MAX_FOLDER_DEPTH} levels of "
                        "folders. Give the path of the snapshot file",
                    )
                names.append(entry.name)
        return sorted(names)
