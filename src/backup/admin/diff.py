"""Compare the cluster with an earlier point in time, for `diff-backup` and `undelete`.

The cluster itself serves the earlier data if it still has it, or else a temporary etcd. Both
sides are read in key order, so memory use does not depend on the number of keys.
"""

from __future__ import annotations

import base64
import collections
import contextlib
import errno
import json
import os
import pathlib
from collections.abc import Callable, Generator, Iterable, Iterator
from typing import NamedTuple, TextIO

import msgspec

import errors
from backup import create, verify
from backup.admin import operations
from backup.admin.chooser import Chooser
from backup.admin.restore_target import RestoreTarget
from backup.restore import snapshot_file
from etcd.client import bulk, responses
from etcd.client.api import Client
from etcd.storage import bbolt_writer
from machine import files


class Difference(NamedTuple):
    """A key that was added, changed or deleted.

    `then` or `now` is None if the key did not exist at that time.
    """

    key: bytes
    then: responses.KeyValue | None
    now: responses.KeyValue | None

    @property
    def change(self) -> str:
        """`added`, `changed` or `deleted`."""
        if self.then is None:
            return "added"
        return "deleted" if self.now is None else "changed"


class DiffSummary(msgspec.Struct):
    """The number of keys for each type of change, and the first few differences."""

    counts: collections.Counter[str]
    first: list[Difference]


@contextlib.contextmanager
def serve_point(
    backups: operations.Operations, revision: int, at: float | None
) -> Generator[tuple[Client, RestoreTarget]]:
    """Yield a client of a temporary etcd with the data of `Chooser.point`, and its source.

    Read at the target's revision. The temporary etcd deletes keys as their leases expire, so its
    newest revision may lack some of the keys.

    Raises:
        BackupError: that point cannot be restored.
        errors.EtcdError: the temporary etcd did not start.
        RemoteError: the remote cannot be read.
    """
    with create.work_directory(backups.workdir) as folder:
        chooser = Chooser(backups, folder / "fetched")

        def build() -> tuple[RestoreTarget, pathlib.Path]:
            target = chooser.point(revision, at)
            return target, chooser.build(target)

        target, path = chooser.until_intact(build)
        with verify.serve_snapshot(path, folder / "past") as client:
            yield client, target


@contextlib.contextmanager
def read_file(
    path: pathlib.Path, workdir: pathlib.Path, prefix: str
) -> Generator[tuple[int, Iterator[bytes]]]:
    """Yield a snapshot file's revision and an iterator over its rows, in key order.

    The keys are read from a temporary etcd that serves the snapshot on loopback.

    Args:
        path: a snapshot in any form that `restore` accepts. It needs no hash.
        workdir: a directory on a disk with room for two copies of the database.
        prefix: only keys that start with this are read.

    Raises:
        errors.EtcdError: the file cannot be used, or the etcd does not start.
    """
    with create.work_directory(workdir) as folder:
        copy = snapshot_file.copy_database(path, folder / "fetched")
        try:
            info = snapshot_file.verify(copy, allow_missing_hash=True).info
        except errors.EtcdError as error:
            error.args = (str(error).replace(str(copy.path), str(path)),)
            raise
        if not info.hashed:
            # The restore into the temporary etcd requires a hash.
            bbolt_writer.append_hash(copy.path)
        with verify.serve_snapshot(copy.path, folder / "past") as client:
            served = verify.served_revision(client, info.revision)
            yield info.revision, bulk.iter_rows(client.transport, prefix.encode(), served)


def differences(
    then: Iterable[responses.KeyValue], now: Iterable[responses.KeyValue], *, leases: bool = False
) -> Iterator[Difference]:
    """Yield the keys that were added, changed or deleted, in key order.

    `then` holds the earlier entries and `now` the later ones. Both must be in key order. With
    `leases`, a key also counts as changed if only its lease differs.
    """
    return _compare(iter(then), iter(now), lambda entry: entry, leases)


def row_differences(then: Iterable[bytes], now: Iterable[bytes]) -> Iterator[Difference]:
    """Return `differences` for results of `bulk.iter_rows`. Equal rows are not decoded."""
    return _compare(iter(then), iter(now), bulk.decode_row, False)


def _compare[T](
    then: Iterator[T], now: Iterator[T], decode: Callable[[T], responses.KeyValue], leases: bool
) -> Iterator[Difference]:
    old = next(then, None)
    new = next(now, None)
    while old is not None or new is not None:
        if old != new:
            before = None if old is None else decode(old)
            after = None if new is None else decode(new)
            if before and (after is None or before.key < after.key):
                yield Difference(before.key, before, None)
                old = next(then, None)
                continue
            if after and (before is None or after.key < before.key):
                yield Difference(after.key, None, after)
                new = next(now, None)
                continue
            if before and after and _is_changed(before, after, leases):
                yield Difference(before.key, before, after)
        old = next(then, None)
        new = next(now, None)


def _is_changed(before: responses.KeyValue, after: responses.KeyValue, leases: bool) -> bool:
    return before.value != after.value or (leases and before.lease != after.lease)


def summarise(found: Iterable[Difference], count: int, path: str = "") -> DiffSummary:
    """Count the keys that were added, changed or deleted, and optionally list them in a file.

    The summary includes the first `count` differences. Unless `path` is "", it names a new file.
    Each line of it is a JSON object with the key and the values in base64, as etcdctl prints them.

    Raises:
        BackupError: the file already exists or cannot be written.
    """
    result = DiffSummary(collections.Counter(), [])
    with create_private(path) if path else contextlib.nullcontext() as file:
        for each in found:
            result.counts[each.change] += 1
            if len(result.first) < count:
                result.first.append(each)
            if file:
                line = {
                    "what": each.change,
                    "key": base64.b64encode(each.key).decode(),
                    "then": _encode_value(each.then),
                    "now": _encode_value(each.now),
                }
                file.write(json.dumps(line) + "\n")
    return result


@contextlib.contextmanager
def create_private(path: str) -> Generator[TextIO]:
    """Create a file that only root can read, because it will hold etcd's data.

    Raises:
        BackupError: the file already exists or cannot be written.
    """
    target = pathlib.Path(path)
    try:
        if not target.is_absolute():
            raise OSError(errno.EINVAL, "it is not an absolute path")
        with files.open_directory_safely(target.parent) as parent:
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW
            with os.fdopen(os.open(target.name, flags, 0o600, dir_fd=parent), "w") as file:
                yield file
                file.flush()
                os.fsync(file)
            os.fsync(parent)
    except OSError as error:
        raise errors.BackupError(f"Cannot write {path}: {error.strerror}") from error


def _encode_value(found: responses.KeyValue | None) -> str | None:
    return base64.b64encode(found.value).decode() if found else None
