"""Find the rows that a compaction keeps, with little memory however many keys there are."""

from __future__ import annotations

import contextlib
import itertools
import marshal
import pathlib
import tempfile
from collections.abc import Iterable

_GROUPS = 64  # The keys are divided into groups, and only one group is in memory at a time.
_GROUP_BUFFER = 128 << 10  # bytes of a group that need no temporary file
_BATCH = 1 << 15  # rows
_DELETED = -1

type _Positions = dict[bytes | int, int]


def mark(rows: Iterable[tuple[bytes | int, bool]], folder: pathlib.Path) -> bytearray:
    """Return a byte for each row: 1 if it is the latest row of a live key, and else 0.

    Args:
        rows: in the order of their revisions. Each has its key, or an ID of that key, and says
            whether it is a deletion.
        folder: a private directory for temporary files, which hold the keys.

    Raises:
        OSError: the disk is full.
    """
    count = 0
    sizes: list[list[int]] = [[] for _ in range(_GROUPS)]
    with contextlib.ExitStack() as stack:
        groups = [
            stack.enter_context(tempfile.SpooledTemporaryFile(_GROUP_BUFFER, dir=str(folder)))
            for _ in range(_GROUPS)
        ]
        for batch in itertools.batched(rows, _BATCH):
            parts: list[_Positions] = [{} for _ in groups]
            for position, (key, deleted) in enumerate(batch, count):
                parts[hash(key) % _GROUPS][key] = _DELETED if deleted else position
            count += len(batch)
            for group, written, part in zip(groups, sizes, parts, strict=True):
                written.append(group.write(marshal.dumps(part)))
        marks = bytearray(count)
        for group, written in zip(groups, sizes, strict=True):
            group.seek(0)
            latest: _Positions = {}
            for size in written:
                latest |= marshal.loads(group.read(size))  # noqa: S302 (this function wrote it)
            for position in latest.values():
                if position != _DELETED:
                    marks[position] = 1
    return marks
