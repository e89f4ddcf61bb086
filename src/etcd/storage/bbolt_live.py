"""Read the rows of a running etcd's database, without a request to etcd and without a lock.

bbolt never overwrites a page that its current meta page refers to. So copied pages are consistent
if the meta page is the same before and after the copy. Otherwise the copy is discarded and made
again. etcd commits up to ten times a second, or more often when keys are deleted, so pages are
copied in small batches.

Rows are ordered by revision and never change, so each batch continues after the last row of the
previous batch. This still works if the file has grown, or if a defragmentation has replaced it.
"""

from __future__ import annotations

import pathlib
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

from etcd.storage import bbolt
from etcd.storage.bbolt import FormatError

_BATCH_SIZE = 256 << 10  # bytes of pages to copy at a time, but always at least one leaf
_TIMEOUT = 30.0  # seconds for one consistent read
_REVISION_SIZE = 17  # a row's key: the revision, `_`, and the position within the revision


class Row(NamedTuple):
    """One change to one key: a serialized `mvccpb.KeyValue`, or a tombstone if `deleted`."""

    revision: int
    deleted: bool
    value: bytes


def read[T](path: pathlib.Path, extract: Callable[[bbolt.File], T]) -> T:
    """Call `extract` on a consistent state of the file, and return its result.

    If the file changes during the call, `extract` is called again.

    Raises:
        FormatError: the file is damaged.
        OSError: it cannot be read, or it changed during every attempt.
    """
    until = time.monotonic() + _TIMEOUT
    while time.monotonic() < until:
        with bbolt.File(path) as file:
            try:
                found = extract(file)
            except FormatError:
                if _is_current(path, file):
                    raise
            else:
                if _is_current(path, file):
                    return found
    raise TimeoutError("the database changes too quickly to be read consistently")


def _is_current(path: pathlib.Path, file: bbolt.File) -> bool:
    """Return whether the database's meta page and size are unchanged since `file` was opened."""
    with bbolt.File(path) as now:
        return now.meta == file.meta and len(now) == len(file)


def iter_rows(path: pathlib.Path, first: int, last: int) -> Iterator[Row]:
    """Yield the rows of the revisions from `first` to `last`, oldest first.

    A compaction may remove rows before they are reached. Errors are as for `read`.
    """
    after = first.to_bytes(8, "big")
    while leaves := read(path, lambda file, after=after: _copy_batch(file, after)):
        before = after
        for leaf in leaves:
            for _, key, value in bbolt.read_leaf(leaf):
                if key > after:
                    after = key
                    revision = int.from_bytes(key[:8], "big")
                    if revision > last:
                        return
                    yield Row(revision, len(key) > _REVISION_SIZE, value)
        if after == before:
            return


def _copy_batch(file: bbolt.File, after: bytes) -> list[bytes]:
    """Return about `_BATCH_SIZE` bytes of consecutive leaf pages of the `key` bucket.

    The first page is the one that holds, or would hold, the row key `after`.
    """
    root = file.bucket(b"key")
    if root is None:
        raise FormatError("it is not an etcd database")
    batch: list[bytes] = []
    size = 0
    for leaf in file.leaves(root, after):
        # Do not count the first leaf, because the previous batch may have had all of its rows.
        size += len(leaf) if batch else 0
        batch.append(leaf)
        if size >= _BATCH_SIZE:
            break
    return batch
