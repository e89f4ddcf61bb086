"""Read etcd's write-ahead log (WAL) offline, and mark its last entries as committed.

Files are named `<sequence>-<first index>.wal`. Each frame starts with 8 bytes, little endian. The
low 56 bits are the record's length. If the top bit is set, the low 3 bits of the top byte are the
length of the padding after the record. The record is a `walpb.Record`: type = 1, crc = 2, data =
3. Each crc is the CRC-32C of all data so far, so it continues from the previous record (etcd,
wal/encoder.go).
"""

from __future__ import annotations

import dataclasses
import os
import struct
from typing import TYPE_CHECKING, cast

import google_crc32c

from etcd import protowire
from machine import files

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Iterator

METADATA, ENTRY, STATE, CRC, SNAPSHOT = 1, 2, 3, 4, 5
_LARGEST_RECORD = 64 * 1024 * 1024 + 4096
crc32c = cast(
    "Callable[[int, bytes | memoryview], int]",
    google_crc32c.extend,  # pyright: ignore[reportUnknownMemberType]
)
"""Extend a CRC-32C (Castagnoli) with more data. The initial value is 0."""


@dataclasses.dataclass(frozen=True)
class Record:
    """A WAL record: its type, the running checksum, its data, and the offset where it ends."""

    kind: int
    crc: int
    data: memoryview
    end: int


@dataclasses.dataclass(frozen=True)
class State:
    """Raft's hard state: the current term, the vote in that term, and the commit index."""

    term: int
    vote: int
    commit: int


def log_files(data_dir: pathlib.Path) -> list[pathlib.Path]:
    """Return the WAL files of a data directory in order; empty if etcd never ran on it.

    Raises:
        OSError: the directory cannot be listed.
    """
    return files.list_directory(data_dir / "member" / "wal", ".wal")


def records(log: pathlib.Path) -> Iterator[Record]:
    """Yield the records of a WAL file up to the first incomplete one, ignoring checksums."""
    at = 0
    with open(log, "rb", opener=files.regular_file_opener) as file:
        while len(head := file.read(8)) == 8:
            (field,) = struct.unpack("<Q", head)
            size = field & ((1 << 56) - 1)
            padding = (field >> 56) & 7 if field >> 63 else 0
            if field == 0 or size > _LARGEST_RECORD:
                return
            raw = file.read(size + padding)
            if len(raw) < size + padding:
                return
            at += 8 + size + padding
            try:
                yield _record(memoryview(raw)[:size], at)
            except ValueError:
                return


def _record(raw: memoryview, end: int) -> Record:
    kind, crc, data = 0, 0, memoryview(b"")
    for number, value in protowire.iter_fields(raw):
        if isinstance(value, int):
            if number == 1:
                kind = value
            elif number == 2:
                crc = value
        elif number == 3 and isinstance(value, memoryview):
            data = value
    return Record(kind, crc, data, end)


def member_ids(data_dir: pathlib.Path) -> tuple[int, int] | None:
    """Return the member ID and cluster ID recorded in the WAL, or None if there are none."""
    for log in log_files(data_dir):
        for record in records(log):
            if record.kind == METADATA:
                return protowire.get_int(record.data, 1), protowire.get_int(record.data, 2)
    return None


def last_entry(data_dir: pathlib.Path) -> tuple[int, int]:
    """Return the term and index of the WAL's last entry, or of a later snapshot record.

    This is the entry that was written last, which may not have the highest index: a new leader can
    overwrite earlier entries.
    """
    snapshot_position = (0, 0)
    for log in reversed(log_files(data_dir)):  # the newest file may have only a snapshot record
        entry = (0, 0)
        for record in records(log):
            if record.kind == ENTRY:
                entry = (protowire.get_int(record.data, 2), protowire.get_int(record.data, 3))
            elif record.kind == SNAPSHOT:
                snapshot_position = max(
                    snapshot_position,
                    (protowire.get_int(record.data, 2), protowire.get_int(record.data, 1)),
                )
        if entry[1]:
            return entry if entry[1] >= snapshot_position[1] else snapshot_position
    return snapshot_position


def commit_tail(data_dir: pathlib.Path) -> int:
    """Mark every entry in the WAL as committed; return how many were not marked before.

    A member first writes an entry, then learns that it is committed, and records that fact only
    with its next write. If it is killed in between, its WAL ends with an acknowledged entry that
    `--force-new-cluster` would discard.

    Use this only on a copy of the data, because entries that were never acknowledged become
    committed too.

    Raises:
        ValueError: the WAL is missing or has no hard state.
    """
    found = log_files(data_dir)
    state: State | None = None
    tail: Record | None = None
    for log in reversed(found):
        for record in records(log):
            if record.kind == STATE:
                state = State(*(protowire.get_int(record.data, field) for field in (1, 2, 3)))
            if log == found[-1]:
                tail = record
        if state is not None:
            break
    if tail is None or state is None:
        raise ValueError("the write-ahead log has no raft state")
    term, index = last_entry(data_dir)
    if index <= state.commit:
        return 0
    vote = state.vote if state.term >= term else 0
    data = protowire.encode_ints(max(state.term, term), vote, index)
    crc = crc32c(tail.crc, data)
    raw = protowire.encode_ints(STATE, crc) + b"\x1a" + protowire.encode_varint(len(data)) + data
    padding = -len(raw) % 8
    frame = len(raw) | ((0x80 | padding) << 56 if padding else 0)
    with found[-1].open("r+b") as file:
        file.seek(tail.end)
        file.write(struct.pack("<Q", frame) + raw + b"\0" * padding)
        file.truncate()  # preallocated zeros, or a torn record
        file.flush()
        os.fsync(file.fileno())
    files.fsync(found[-1].parent)
    return index - state.commit
