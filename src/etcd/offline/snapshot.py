"""Verify and restore snapshot files.

A snapshot is etcd's bbolt database followed by its SHA-256 (32 bytes).
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import os
import pathlib
import shutil
import subprocess
import time
from collections.abc import Generator
from typing import Any

import msgspec

import errors
import progress
from cluster.analysis import queries
from cluster.model import versions
from etcd import protowire
from etcd.server import service, temporary
from etcd.storage import bbolt, bbolt_writer, snapshot_hash
from etcd.storage.bbolt import FormatError
from machine import files, processes, untrusted
from machine.untrusted import InputError

NO_PASSWORDS = "no-passwords"
"""The word of `read_extra_state` for data whose users all log in with a certificate."""
_PASSWORD = 2  # field of authpb.User
_CHUNK = 1024 * 1024
SLOW_DISK = queries.DISK_READ_RATE  # the disk speed that timeouts assume, in bytes per second
_INCOMPLETE_DATABASE = (
    "{path} has no trailing hash, and is not a complete etcd database. The file is damaged, "
    "or was copied while etcd was writing. Nothing was changed. Restore a snapshot instead, or "
    "a copy of the whole data directory that was made while etcd was stopped"
)
_PASSES = 4  # times that a restore reads or writes the whole database; used for the timeout


class SnapshotInfo(msgspec.Struct, frozen=True):
    """A verified snapshot file.

    `size` is in bytes, and `sha256` covers the whole file. `hashed` means that the file ends with
    its own SHA-256, and that it matched. For `extra_state`, see `read_extra_state`.
    """

    path: pathlib.Path
    size: int
    sha256: str
    revision: int
    hashed: bool
    extra_state: str

    @property
    def auth_enabled(self) -> bool:
        """Whether authentication is enabled, so that a restore brings back users and passwords."""
        return "authentication" in self.extra_state


def read_extra_state(file: bbolt.File) -> str:
    """Return the state other than keys that a restore of this snapshot would bring back.

    The result joins these words with commas, where they apply: `authentication` if that is
    enabled, `no-passwords` if no user then has a password, and `alarms` if any are active.
    """
    enabled = file.get(file.bucket(b"auth"), b"authEnabled") == b"\x01"
    users = (row for _, row in file.items(file.bucket(b"authUsers")))
    words = {
        "authentication": enabled,
        NO_PASSWORDS: enabled and not any(protowire.get_bytes(row, _PASSWORD) for row in users),
        "alarms": file.last(file.bucket(b"alarm")) is not None,
    }
    return ",".join(word for word, present in words.items() if present)


def verify(
    path: pathlib.Path,
    binary_version: tuple[int, int, int] | None = None,
    allow_missing_hash: bool = False,
    sha256: str = "",
    *,
    empty: bool = False,
    awaited: str = "",
) -> SnapshotInfo:
    """Verify that a file is a complete snapshot that this etcd can restore. The file is only read.

    Args:
        path: the file.
        binary_version: the etcd version that will restore it. The default is the installed one.
        allow_missing_hash: accept a copy of `member/snap/db`, which has no trailing hash.
        sha256: the file's digest, if the caller has just written the file and checked its trailing
            hash, as `Client.snapshot` does. This saves reading it again.
        empty: whether the cluster has no data on any unit. This changes the advice in the error
            for a snapshot from a newer etcd.
        awaited: also changes that advice; see `versions.restore_instructions`.

    Raises:
        errors.SnapshotError: the file cannot be restored. The message is for the operator.
    """
    size = _stat(path).st_size
    if size < (needed := database_size(path)):
        raise errors.SnapshotError(
            f"{path} is truncated: it has {size} bytes, but should have at least {needed}"
        )
    hashed = snapshot_hash.has_trailer(size)
    extra = size - needed - snapshot_hash.TRAILER
    if not hashed and size % snapshot_hash.BLOCK and extra > 0:
        raise errors.SnapshotError(
            f"{path} is damaged: it is {extra} bytes too long for a snapshot, and has no valid "
            "hash. A terminal or a transfer in text mode may have changed it. Copy the original "
            "again with juju scp"
        )
    if not hashed and size % snapshot_hash.BLOCK:
        raise errors.SnapshotError(f"{path} is truncated: the SHA-256 at its end is incomplete")
    # The SHA-256 and the page check each read the whole file, so run them at the same time.
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        digest = pool.submit(lambda: sha256 or _hash(path, hashed))
        try:
            check_version(path, binary_version, empty=empty, awaited=awaited)
            with open_database(path) as file:
                found, extra_state = bbolt.revision(file), read_extra_state(file)
            check_pages(path)
        except errors.EtcdError as error:
            digest.result()  # Raises if the hash is wrong, which explains the damage better.
            if hashed or not isinstance(error, errors.BadHashError | errors.ForeignFileError):
                raise
            # A file without a hash may have been copied while etcd was writing to it.
            raise errors.BadHashError(_INCOMPLETE_DATABASE.format(path=path)) from error
    if not hashed and not allow_missing_hash:
        raise errors.BadHashError(
            f"{path} has no trailing hash, which every etcd snapshot ends with. The file is "
            "either truncated or a copy of a member's database file, which lacks the last writes. "
            "If you can, give that member's whole data directory. To restore the file anyway, add "
            "`allow-missing-hash=true`"
        )
    return SnapshotInfo(path, size, digest.result(), found, hashed, extra_state)


def check_pages(path: pathlib.Path) -> int:
    """Check every page of a database with `etcdutl`. A trailing hash is optional.

    Returns:
        The checksum of all keys and values, which does not depend on the page layout.

    Raises:
        errors.BadHashError: the database is damaged.
        errors.ToolError: `etcdutl` could not run.
    """
    return int(_status(path).get("hash", 0))


def _status(path: pathlib.Path) -> dict[str, Any]:
    command = [*_tool_command(), "snapshot", "status", str(path.absolute()), "--write-out=json"]
    try:
        with progress.phase("Checking every page"):
            _read_ahead(path)
            completed = _run_tool(command, f"Cannot check {path}", path.stat().st_size)
    except errors.ToolError as error:
        if not error.output or temporary.is_resource_error(error.output):  # not the file's fault
            raise
        raise errors.BadHashError(f"{path} is damaged: {_error_line(error.output)}") from error
    try:
        return untrusted.json_object(completed.stdout)
    except InputError as error:
        raise errors.ToolError(f"Cannot check {path}", completed.stdout) from error


def _read_ahead(path: pathlib.Path) -> None:
    """Load a file into the page cache. `etcdutl` reports any error in reading it.

    `etcdutl` visits the pages in the order of the tree, which takes several times as long if each
    must come from the disk.
    """
    with contextlib.suppress(OSError), open(path, "rb", opener=files.regular_file_opener) as file:
        deadline = time.monotonic() + path.stat().st_size / SLOW_DISK
        while time.monotonic() < deadline and file.read(_CHUNK):
            pass


def revision(path: pathlib.Path) -> int:
    """Return the revision of a snapshot. Errors are as for `open_database`."""
    with open_database(path) as file:
        return bbolt.revision(file)


def database_size(path: pathlib.Path) -> int:
    """Return the bytes that etcd counts against its quota after it has restored this snapshot."""
    with open_database(path) as file:
        return file.meta.size


def written_by(path: pathlib.Path) -> versions.MinorVersion:
    """Return the higher of a snapshot's cluster version and its storage version.

    Raises:
        errors.SnapshotError: the file is not an etcd database.
    """
    with open_database(path) as file:
        if any(file.bucket(name) is None for name in (b"key", b"meta")):
            raise errors.ForeignFileError(f"{path} is a bbolt database, but not an etcd database")
        stored = (
            file.get(file.bucket(b"cluster"), b"clusterVersion"),
            file.get(file.bucket(b"meta"), b"storageVersion"),
        )
        return max(versions.minor_of((each or b"").decode(errors="replace")) for each in stored)


def check_version(
    path: pathlib.Path,
    installed: tuple[int, int, int] | None = None,
    *,
    empty: bool = False,
    awaited: str = "",
) -> None:
    """Check that etcd is new enough to restore a snapshot. For the arguments, see `verify`.

    Raises:
        errors.SnapshotError: the file is not an etcd database, or a newer etcd wrote it.
    """
    source = written_by(path)
    installed = installed or service.version()
    if source > installed[:2]:
        raise errors.SnapshotError(
            f"{path} was taken from etcd {versions.dotted(source)}, but etcd "
            f"{versions.dotted(installed)} is installed. Before you restore it, "
            f"{versions.restore_instructions(installed, source, empty=empty, awaited=awaited)}"
        )


def restore(
    snapshot: pathlib.Path,
    directory: pathlib.Path,
    name: str,
    initial_cluster: str,
    token: str,
    peer_url: str,
    bump: int = 0,
    skip_hash_check: bool = False,
) -> pathlib.Path:
    """Restore a snapshot into a new data directory, which appears only when it is complete.

    Args:
        snapshot: a verified snapshot file.
        directory: the new `--data-dir`. It must be empty or not exist.
        name: this member's name.
        initial_cluster: all initial members, as `etcd-0=https://...,etcd-1=https://...`.
        token: the `initial-cluster-token`, which is new for each restore.
        peer_url: this member's peer URL.
        bump: raise the revision by this amount and mark older revisions compacted, unless 0.
        skip_hash_check: the file has no trailing hash, or it was already checked.

    Raises:
        errors.TargetError: the directory is not empty, or its disk has too little space.
        errors.ToolError: `etcdutl` failed.
    """
    size = _stat(snapshot).st_size
    if directory.exists() and any(directory.iterdir()):
        raise errors.TargetError(f"{directory} is not empty. It was left unchanged")
    part = directory.with_name(directory.name + ".part")
    files.remove(part)
    check_free_space(directory.parent, size)
    command = _restore_command(
        snapshot.absolute(), part.absolute(), name, initial_cluster, token, peer_url
    )
    if skip_hash_check:
        command.append("--skip-hash-check")
    database = part / "member" / "snap" / "db"
    try:
        with progress.file_phase("Restoring the database", database, size):
            _run_tool(command, f"{snapshot} cannot be restored", size)
        if bump:
            bbolt_writer.bump_revision(database, bump)
        files.fsync_tree(part)
        files.rename(part, directory)
    except FormatError as error:
        raise errors.BadHashError(f"{snapshot} is damaged: {error}") from error
    finally:
        shutil.rmtree(part, ignore_errors=True)
    return directory


def restore_untrusted(
    snapshot: pathlib.Path,
    folder: int,
    name: str,
    token: str,
    peer_url: str,
    skip_hash_check: bool = False,
) -> None:
    """Restore an untrusted snapshot into `data` within an open directory, for inspection.

    The restore runs as an unprivileged user that is given only the file and the directory. That
    user must be able to write to `folder`, and owns the result. The other arguments are as for
    `restore`.

    Raises:
        errors.TargetError: the disk has too little space.
        errors.ToolError: `etcdutl` failed.
    """
    size = _stat(snapshot).st_size
    check_free_space(files.descriptor_path(folder), size)
    with snapshot.open("rb") as file:
        os.fchmod(file.fileno(), 0o644)  # safe: only root can enter its directory
        source = f"/proc/self/fd/{file.fileno()}"
        target = f"/proc/self/fd/{folder}/data"
        command = _restore_command(source, target, name, f"{name}={peer_url}", token, peer_url)
        if skip_hash_check:
            command.append("--skip-hash-check")
        failure = f"{snapshot.name} cannot be restored"
        database = files.descriptor_path(folder) / "data/member/snap/db"
        with progress.file_phase("Restoring into a temporary etcd", database, size):
            _run_tool(
                command, failure, size, descriptors=(folder, file.fileno()), unprivileged=True
            )


def _restore_command(
    snapshot: object, data_dir: object, name: str, members: str, token: str, peer_url: str
) -> list[str]:
    return [
        *_tool_command(), "snapshot", "restore", str(snapshot),
        f"--data-dir={data_dir}",
        f"--name={name}",
        f"--initial-cluster={members}",
        f"--initial-cluster-token={token}",
        f"--initial-advertise-peer-urls={peer_url}",
    ]  # fmt: skip


def _stat(path: pathlib.Path) -> os.stat_result:
    try:
        details = path.stat()
        if not path.is_file():
            raise errors.SnapshotError(f"{path} is not a file")
        with path.open("rb"):
            pass
    except FileNotFoundError as error:
        raise errors.SnapshotError(f"{path} does not exist") from error
    except OSError as error:
        raise errors.SnapshotError(f"{path} cannot be read: {error.strerror}") from error
    return details


@contextlib.contextmanager
def open_database(path: pathlib.Path) -> Generator[bbolt.File]:
    """Open a snapshot. Raise `errors.SnapshotError` if it is none, or the caller finds damage."""
    try:
        file = bbolt.File(path)
    except FormatError as error:
        if path.stat().st_size == 0:
            raise errors.SnapshotError(f"{path} is empty") from error
        raise errors.ForeignFileError(f"{path} is not an etcd snapshot") from error
    try:
        with file:
            yield file
    except ValueError as error:
        raise errors.BadHashError(f"{path} is damaged: {error}") from error


def _hash(path: pathlib.Path, hashed: bool) -> str:
    """Return the SHA-256 of the whole file, and check its trailing hash if it has one."""
    found = snapshot_hash.digest(path)
    if hashed and not found.trailer_matches:
        raise errors.BadHashError(f"{path} is damaged: it does not match its hash")
    return found.sha256


def check_free_space(folder: pathlib.Path, size: int, margin: int | None = None) -> None:
    """Raise `errors.TargetError` if a folder is unusable, or `size` bytes do not fit in it.

    For `margin`, see `files.missing_bytes`.
    """
    try:
        folder.stat()
        problem = files.space_problem(folder, size, margin)
    except OSError as error:
        raise errors.TargetError(f"{folder} cannot be used: {error.strerror}") from error
    if problem:
        raise errors.TargetError(problem)


@contextlib.contextmanager
def display_name(shown: pathlib.Path | str, path: pathlib.Path) -> Generator[None]:
    """Replace the internal `path` in error messages with the name that the operator knows."""
    try:
        yield
    except errors.EtcdError as error:
        error.args = tuple(str(each).replace(str(path), str(shown)) for each in error.args)
        raise


def _tool_command() -> list[str]:
    """Return the start of a command line: `etcdutl`, or `etcdctl` on etcd 3.4, which lacks it."""
    if service.version() >= (3, 5, 0):
        with contextlib.suppress(errors.ToolError):
            return [str(service.binary("etcdutl"))]
    return [str(service.binary("etcdctl"))]


def _run_tool(
    command: list[str],
    failure: str,
    size: int,
    *,
    descriptors: tuple[int, ...] = (),
    unprivileged: bool = False,
) -> subprocess.CompletedProcess[str]:
    """Run the tool with a timeout that allows for a slow disk.

    `command` starts with `_tool_command()`, and works on a file of `size` bytes. `failure` starts
    the error message. For `descriptors` and `unprivileged`, see `processes.run`.

    Raises:
        errors.ToolError: the tool failed. `output` is empty if it was killed or never ran.
    """
    timeout = 120 + _PASSES * size / queries.DISK_READ_RATE
    try:
        completed = processes.run(
            command,
            timeout,
            environment={"ETCDCTL_API": "3"},
            descriptors=descriptors,
            unprivileged=unprivileged,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise errors.ToolError(f"{failure}: {command[0]} could not be run: {error}") from error
    if completed.returncode < 0:  # usually out of memory, so the output does not show the cause
        raise errors.ToolError(
            f"{failure}: {command[0]} was killed by signal {-completed.returncode}"
        )
    if completed.returncode:
        output = (completed.stdout + completed.stderr).strip()
        raise errors.ToolError(f"{failure}: {_error_line(output)}", output)
    return completed


def _error_line(output: str) -> str:
    """Return the error or panic line of a failed tool's output, or else its last line."""
    lines = output.splitlines()
    for line in lines:
        if line.startswith(("Error:", "panic:", "fatal error:")):
            return line[:300]
    return lines[-1][:300] if lines else "no reason given"
