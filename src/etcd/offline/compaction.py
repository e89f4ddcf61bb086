"""Compact the history of a restored database before etcd starts on it.

A restore raises the revision, which schedules a compaction of all earlier revisions
(`bbolt_writer.bump_revision`). Each member would run that just after its start, which is during
the outage. This module removes the same rows while the old cluster still serves. So a member that
leaves the work to etcd ends up with the same data.
"""

from __future__ import annotations

import logging
import pathlib
from collections.abc import Iterator

import progress
from etcd.changelog import events
from etcd.storage import bbolt, bbolt_shrink, bbolt_writer, latest_rows
from etcd.storage.bbolt import FormatError

log = logging.getLogger(__name__)

_KEYS = b"key"


def finish(path: pathlib.Path) -> None:
    """Run the compaction that raising the revision has scheduled. Leave any other one to etcd.

    Temporary files go next to `path`. If they do not fit, etcd does the work. After a failure,
    the caller must discard the database.

    Raises:
        FormatError: the database is damaged.
        OSError: reading or writing failed.
    """
    with bbolt.File(path) as file:
        scheduled = file.get(file.bucket(b"meta"), b"scheduledCompactRev")
        if scheduled is None or file.last(file.bucket(_KEYS)) != (scheduled, b""):
            return
    with progress.phase("Compacting the history"), bbolt_writer.edit(path) as editor:
        try:
            marks = latest_rows.mark(_read_keys(editor.file), path.parent)
        except OSError as error:
            log.warning("Leaving the compaction to etcd: %s", error)
            return
        if 0 in marks:
            bbolt_shrink.keep_rows(editor, _KEYS, marks)
        editor.put(b"meta", b"finishedCompactRev", scheduled)


def _read_keys(file: bbolt.File) -> Iterator[tuple[bytes, bool]]:
    """Yield the key of each row, and whether the row is a deletion."""
    previous = b""
    for page in file.leaves(file.bucket(_KEYS)):
        for _, revision, value in bbolt.iter_leaf(page):
            # The tree is about to be rebuilt, which would hide such damage from later checks.
            if revision <= previous:
                raise FormatError("the revisions are out of order")
            previous = revision
            try:
                key = events.key_of(value)
            except (IndexError, ValueError):  # A damaged row counts as a key of its own.
                key = value
            yield key, revision[17:] == b"t"
