"""Read and write segments: archive files that each hold a range of consecutive revisions.

A segment consists of two gzip members, so `zcat SEGMENT | head -1` prints its header:

1. The `Header`, as one line of JSON.
2. The records, in the order in which etcd sent them. Each has the message length (u32), the time
   of arrival (u64, nanoseconds since the epoch), both big endian, and the raw `WatchResponse`.

The writer checks that no revision is missing. The reader checks again, because data from remote
storage is untrusted.
"""

from __future__ import annotations

import contextlib
import gzip
import io
import json
import pathlib
import re
import shutil
import struct
import zlib
from collections.abc import Generator, Iterable, Iterator
from typing import BinaryIO, NamedTuple

import msgspec
from msgspec import structs

import errors
from etcd.changelog.events import ContinuityChecker, KeyChange
from etcd.client import responses
from machine import codec, files, untrusted
from machine.untrusted import InputError

FORMAT = 1
MAX_HEADER_SIZE = 4 << 20  # bytes
MAX_MESSAGE_SIZE = 256 << 20
"""The maximum size in bytes of a `WatchResponse`.

The limit is high because the deletion of millions of keys can be a single revision.
"""
MAX_LEASES = 100_000  # the most leases that a segment's header may list
_BLOCK = 1 << 20
_RECORD = struct.Struct(">IQ")
# gzip level 1 halves the size at 100 MB/s. Level 6 is three times slower, and saves only a tenth
# more.
_LEVEL = 1
_BUFFER = 64 << 10  # bytes that are compressed at once


class RevisionReading(NamedTuple):
    """A timed linearizable read, which relates a revision to the clock.

    `revision` includes every write acknowledged before `began`, and none begun after `ended`.

    Attributes:
        began: when the read began, in nanoseconds since the epoch.
        revision: the revision that it returned.
        ended: when it ended, in nanoseconds since the epoch.
    """

    began: int
    revision: int
    ended: int


class AuthReading(NamedTuple):
    """One reading of the auth state (see `auth`), and its position among the writes.

    Attributes:
        began: when the reading began, in nanoseconds since the epoch.
        revision_before: all revisions up to this one were written before the reading.
        auth_revision: the auth revision, 0 if etcd does not report it.
        enabled: whether authentication was enabled.
        revision_after: all revisions above this one were written after the reading.
        ended: when the reading ended, in nanoseconds since the epoch.
    """

    began: int
    revision_before: int
    auth_revision: int
    enabled: bool
    revision_after: int
    ended: int


class Header(msgspec.Struct, frozen=True):
    """A segment's metadata.

    `SegmentWriter.finish` fills in `cluster_id`, `first`, `last`, `began`, `ended` and `size`.

    Attributes:
        cluster_id: hexadecimal in JSON, as `etcdctl` prints it.
        member_id: the member that was watched.
        etcd_version: that member's version, such as `3.5.16`.
        generation: the number of the cluster generation. A restore starts a new generation.
        token: that generation's token. Revisions of different generations must not be mixed.
        previous: the SHA-256 of the previous segment, or "" if this one follows a full snapshot.
        leases: granted TTLs in seconds by hexadecimal lease ID, for the keys in this segment, and
            for earlier keys whose TTL was read late.
        ended_leases: the IDs of the leases that had ended before their TTL could be read.
        has_all_ttls: `leases` is known to cover every key in this segment.
        revision_readings: timed reads of the revision, in order.
        hashes: HashKV responses for revisions in or before this segment.
        auth_revision: the auth revision at the end of the segment, 0 if unknown.
        auth: readings of the auth state before, during and after the segment. Empty in segments
            written by earlier revisions of the charm.
        compact_revision: the latest known compaction, or 0 if there is none.
        first: the first revision in the segment.
        last: the last revision, or `first - 1` if the segment is empty.
        began: when the first message arrived, in nanoseconds since the epoch.
        ended: when the last message arrived.
        size: uncompressed bytes of the records.
    """

    cluster_id: int
    member_id: int
    etcd_version: str
    generation: int
    token: str
    previous: str = ""
    leases: dict[str, int] = msgspec.field(default_factory=dict[str, int])
    ended_leases: tuple[str, ...] = ()
    has_all_ttls: bool = False
    revision_readings: tuple[RevisionReading, ...] = ()
    hashes: tuple[responses.HashKV, ...] = ()
    auth_revision: int = 0
    auth: tuple[AuthReading, ...] = ()
    compact_revision: int = 0
    first: int = 0
    last: int = 0
    began: int = 0
    ended: int = 0
    size: int = 0


_HEADER = codec.Codec(
    Header,
    {
        "cluster_id": codec.Form(hexadecimal=True),
        "member_id": codec.Form(hexadecimal=True),
        "previous": codec.Form(re.compile(r"[0-9a-f]{64}"), allow_empty=True),
        "etcd_version": codec.Form(max_length=64),
        "token": codec.Form(max_length=64),
        "leases": codec.Form(maximum=9_000_000_000, max_items=MAX_LEASES),  # etcd's longest TTL
        "ended_leases": codec.Form(re.compile(r"[0-9a-f]{1,16}"), max_items=MAX_LEASES),
        "revision_readings": codec.Form(max_items=10_000),
        "auth": codec.Form(max_items=10_000),
        "compact_revision": codec.Form(minimum=-1),
    },
    otherwise=codec.Form(maximum=(1 << 63) - 1),
    names={"revision_readings": "moments"},
)


class SegmentRecord(NamedTuple):
    """One watch response in a segment.

    `at` is when it arrived, in Unix nanoseconds, and never decreases. `changes` form complete
    revisions.
    """

    at: int
    changes: list[KeyChange]


class SegmentWriter:
    """Writes one segment, one watch response at a time.

    Attributes:
        size: uncompressed bytes of the records so far.
    """

    def __init__(self, path: pathlib.Path, cluster_id: int, after: int) -> None:
        """Begin a segment that follows the revision `after`.

        The file appears at `path` only when the segment is finished.
        """
        self._path = path
        self._body = path.with_name(path.name + ".records")
        self._chain = ContinuityChecker(cluster_id, after)
        self._first = after + 1
        self._began = self._ended = 0
        self._raw = self._body.open("wb")
        packed = gzip.GzipFile("", "wb", _LEVEL, self._raw, mtime=0)
        self._packed = io.BufferedWriter(packed, _BUFFER)  # type: ignore[type-var]
        self.size = 0

    @property
    def last(self) -> int:
        """The segment's latest revision or, while it is empty, the last one archived before it."""
        return self._chain.last

    def add(self, at: int, message: bytes) -> list[KeyChange]:
        """Append a watch response and return its changes. A response without changes is skipped.

        `message` is the raw `WatchResponse`, which arrived at `at`, in Unix nanoseconds.

        Raises:
            errors.GapError: earlier revisions are missing. The segment is valid up to `last`, and
                a full snapshot must close the gap.
            errors.ArchiveError: the response is malformed, too large, or from another cluster.
            OSError: the file cannot be written.
        """
        if len(message) > MAX_MESSAGE_SIZE:
            raise errors.ArchiveError(
                f"a write after revision {self.last} is too large for the archive: it changes "
                f"{len(message) >> 20} MiB of keys"
            )
        found = self._chain.decode_next(message)
        if found:
            self._ended = max(at, self._ended)  # the clock may have been set back
            self._began = self._began or self._ended
            self._packed.write(_RECORD.pack(len(message), self._ended) + message)
            self.size += _RECORD.size + len(message)
        return found

    def finish(self, header: Header) -> tuple[Header, str]:
        """Create the segment file. Return its complete header and its hexadecimal SHA-256.

        The file is not flushed, because that would compete with etcd for the disk. After a power
        failure, a reader must check its SHA-256.

        Args:
            header: the fields that the writer cannot derive from the responses.

        Raises:
            OSError: the file cannot be written. It does not exist in that case.
        """
        self._close()
        header = structs.replace(
            header,
            cluster_id=self._chain.cluster_id,
            first=self._first,
            last=self.last,
            began=self._began,
            ended=self._ended,
            size=self.size,
        )
        header_line = json.dumps({"format": FORMAT, **_HEADER.to_object(header)}) + "\n"
        part = self._path.with_name(self._path.name + ".part")
        with part.open("wb") as file, self._body.open("rb") as body:
            file.write(gzip.compress(header_line.encode(), mtime=0))
            shutil.copyfileobj(body, file)
        sha256 = files.sha256(part)
        part.replace(self._path)
        self._body.unlink()
        return header, sha256

    def discard(self) -> None:
        """Discard the records of an unfinished segment."""
        self._close()
        self._body.unlink(missing_ok=True)

    def _close(self) -> None:
        self._packed.close()
        self._raw.close()


def read_header(file: BinaryIO) -> Header:
    """Return a segment's header. `file` must be at its start, and is read beyond the header.

    Raises:
        errors.ArchiveError: the file is not a segment.
    """
    with _decompress(file) as unpacked:
        return _read_header(unpacked)


def read_header_at(path: pathlib.Path) -> Header:
    """Return the header of the segment in a file. Errors are as for `read_header`."""
    with path.open("rb") as file:
        return read_header(file)


def read(path: pathlib.Path) -> Iterator[SegmentRecord]:
    """Yield the records of an untrusted segment, holding only one in memory at a time.

    Raises:
        errors.GapError: a revision is missing or incomplete.
        errors.ArchiveError: the file is not a segment, or is damaged.
        OSError: the file cannot be read.
    """
    with path.open("rb") as file, _decompress(file) as unpacked:
        header = _read_header(unpacked)
        chain = ContinuityChecker(header.cluster_id, header.first - 1)
        left = header.size
        while left:
            length, at = _RECORD.unpack(_read_exactly(unpacked, _RECORD.size))
            left -= _RECORD.size + length
            if length > MAX_MESSAGE_SIZE or left < 0:
                raise errors.ArchiveError(
                    "the archive segment is damaged: a record extends beyond its end"
                )
            yield SegmentRecord(at, chain.decode_next(_read_exactly(unpacked, length)))
        if unpacked.read(1):  # this also verifies gzip's checksum
            raise errors.ArchiveError(
                "the archive segment is damaged: it is longer than its header says"
            )
        if chain.last != header.last:
            raise errors.GapError(
                f"the archive segment ends at revision {chain.last}, but its header says "
                f"{header.last}"
            )


def iter_changes(
    segments: Iterable[pathlib.Path], cluster_id: int, after: int, until: int
) -> Iterator[KeyChange]:
    """Yield each change from revision `after + 1` to `until` once, in order.

    `segments` must belong to the cluster `cluster_id` and be ordered by revision. They may
    overlap.

    Raises:
        errors.GapError: a revision in the range is missing.
        errors.ArchiveError: see `read`.
    """
    last = after
    for path in segments:
        if last >= until:
            return
        with path.open("rb") as file:
            header = read_header(file)
        if header.cluster_id != cluster_id:
            raise errors.ArchiveError(
                f"{path.name} belongs to cluster {header.cluster_id:x}, not to cluster "
                f"{cluster_id:x}"
            )
        if header.first > last + 1:
            break
        for record in read(path):
            for change in record.changes:
                if last < change.revision <= until:
                    yield change
        last = max(last, header.last)
    if last < until:
        raise errors.GapError(
            f"cannot reach revision {until}: no archive segment has revision {last + 1}"
        )


def _read_header(file: BinaryIO) -> Header:
    line = file.readline(MAX_HEADER_SIZE)
    raw = untrusted.json_object(line, MAX_HEADER_SIZE, depth=4)
    if raw.get("format") != FORMAT:
        raise InputError(f"only format {FORMAT} is supported")
    header = _HEADER.read(raw)
    if not 0 < header.first <= header.last + 1:
        raise InputError("its revision range is invalid")
    return header


def _read_exactly(file: BinaryIO, size: int) -> bytes:
    data = file.read(size)
    if len(data) != size:
        raise EOFError
    return data


@contextlib.contextmanager
def _decompress(file: BinaryIO) -> Generator[BinaryIO]:
    """Decompress a segment, and turn gzip and JSON errors into `errors.ArchiveError`."""
    try:
        # Without the extra buffer, small reads from gzip would take half of the total time.
        with gzip.GzipFile(fileobj=file) as raw, io.BufferedReader(raw, _BLOCK) as unpacked:  # type: ignore[arg-type]
            yield unpacked
    except InputError as error:
        raise errors.ArchiveError(f"cannot read an archive segment: {error}") from error
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise errors.ArchiveError("an archive segment is damaged or truncated") from error
