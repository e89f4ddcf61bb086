"""Read etcd's write-ahead log (WAL) offline, and append entries to a new one.

Files are named `<sequence>-<first index>.wal`. Each frame starts with 8 bytes, little endian. The
low 56 bits are the record's length. If the top bit is set, the low 3 bits of the top byte are the
length of the padding after the record. The record is a `walpb.Record`: type = 1, crc = 2, data =
3. Each crc is the CRC-32C of all data so far, so it continues from the previous record (etcd,
wal/encoder.go).

A log has a record for every write, and hooks read it without loading protobuf. So its messages are
decoded by hand. The functions that decode raise ValueError for malformed data.
"""

from __future__ import annotations

import itertools
import pathlib
import re
import struct
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, cast

import google_crc32c
import msgspec

from etcd import protowire
from machine import files

METADATA, ENTRY, STATE, CRC, SNAPSHOT = 1, 2, 3, 4, 5
FILE_NAME = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})\.wal")
# Fields of `InternalRaftRequest`. Put, DeleteRange, Txn and LeaseRevoke can change keys. A request
# of etcd 2, and the fields from ClusterVersionSet on, describe the old cluster and hold no data.
KEY_WRITES = frozenset((4, 5, 6, 9))
_V2_REQUEST, _CLUSTER_VERSION_SET = 2, 1300
_LARGEST_RECORD = 64 * 1024 * 1024 + 4096
crc32c = cast(
    "Callable[[int, bytes | memoryview], int]",
    google_crc32c.extend,  # pyright: ignore[reportUnknownMemberType]
)
"""Extend a CRC-32C (Castagnoli) with more data. The initial value is 0."""


class WalRecord(msgspec.Struct, frozen=True):
    """A WAL record: its type, the running checksum, its data, and the offset where it ends."""

    kind: int
    crc: int
    data: memoryview
    end: int


class WalEntry(NamedTuple):
    """A raft entry. `request` is empty if the entry changes the members."""

    term: int
    raft_index: int
    request: protowire.Buffer


def decode_entry(data: memoryview) -> WalEntry:
    """Decode the `raftpb.Entry` in a record of the type `ENTRY`."""
    numbers = {1: 0, 2: 0, 3: 0}  # type, term and index
    request = b""
    for field, value in protowire.iter_fields(data):
        if isinstance(value, int):
            numbers[field] = value
        elif field == 4:
            request = value
    return WalEntry(numbers[2], numbers[3], b"" if numbers[1] else request)


def decode_commit(data: memoryview) -> int:
    """Return the commit index of the `raftpb.HardState` in a record of the type `STATE`."""
    return protowire.get_int(data, 3)


def decode_snapshot(data: memoryview) -> tuple[int, int]:
    """Return the term and index of the `walpb.Snapshot` in a record of the type `SNAPSHOT`."""
    return protowire.get_int(data, 2), protowire.get_int(data, 1)


def data_fields(request: bytes) -> set[int]:
    """Return the field numbers of a request, or none if it cannot change a cluster's data."""
    try:
        fields = {number for number, _ in protowire.iter_fields(request)}
    except ValueError:
        return set()
    about_cluster = _V2_REQUEST in fields or max(fields, default=0) >= _CLUSTER_VERSION_SET
    return set() if about_cluster else fields


def log_files(data_dir: pathlib.Path) -> list[pathlib.Path]:
    """Return the WAL files of a data directory in order; empty if etcd never ran on it.

    Raises:
        OSError: the directory cannot be listed.
    """
    return files.list_directory(data_dir / "member" / "wal", ".wal")


def records(log: pathlib.Path) -> Iterator[WalRecord]:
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
                fields = dict(protowire.iter_fields(memoryview(raw)[:size]))
            except ValueError:
                return
            kind = fields.get(1, 0)
            crc = fields.get(2, 0)
            data = fields.get(3, memoryview(b""))
            if not (isinstance(kind, int) and isinstance(crc, int)) or isinstance(data, int):
                return
            yield WalRecord(kind, crc, memoryview(data), at)


def read_metadata(data_dir: pathlib.Path) -> bytes | None:
    """Return the encoded member ID and cluster ID, or None if no WAL file has them intact."""
    for log in log_files(data_dir):
        # Each file starts with the running checksum, followed by the IDs.
        for first, record in itertools.pairwise(itertools.islice(records(log), 2)):
            if record.kind == METADATA and crc32c(first.crc, record.data) == record.crc:
                return bytes(record.data)
    return None


def member_ids(data_dir: pathlib.Path) -> tuple[int, int] | None:
    """Return the member ID and cluster ID in the WAL, or None if no file has them intact."""
    found = read_metadata(data_dir)
    return None if found is None else (protowire.get_int(found, 1), protowire.get_int(found, 2))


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
                entry = decode_entry(record.data)[:2]
            elif record.kind == SNAPSHOT:
                snapshot_position = max(snapshot_position, decode_snapshot(record.data))
        if entry[1]:
            return entry if entry[1] >= snapshot_position[1] else snapshot_position
    return snapshot_position


def append_committed(data_dir: pathlib.Path, requests: Sequence[bytes]) -> None:
    """Append serialized requests to the WAL of a newly restored member, as committed entries."""
    (log,) = log_files(data_dir)
    *_, last = records(log)
    term, index = last_entry(data_dir)
    entries = (
        (ENTRY, protowire.encode_ints(0, term, number) + protowire.bytes_field(4, request))
        for number, request in enumerate(requests, index + 1)
    )
    state = (STATE, protowire.encode_ints(term, 0, index + len(requests)))
    crc = last.crc
    with log.open("r+b") as file:
        file.seek(last.end)
        for kind, data in itertools.chain(entries, [state]):
            crc = crc32c(crc, data)
            raw = protowire.encode_ints(kind, crc) + protowire.bytes_field(3, data)
            padding = -len(raw) % 8
            frame = len(raw) | ((0x80 | padding) << 56 if padding else 0)
            file.write(struct.pack("<Q", frame) + raw + bytes(padding))
