"""Segments: the archived changes of a cluster, a stretch of whole revisions in each file.

A segment is two gzip members, so that `zcat SEGMENT | head -1` shows what it is:

1. the header, one line of JSON: `Header`;
2. the records, in the order in which etcd sent them: u32 length of the message, u64 time at which
   it came (nanoseconds since the epoch), both big endian, and the message, a `WatchResponse` as
   etcd sent it.

Writing proves that no revision is missing, and so does reading: a store's bytes are nobody's word.
"""

from __future__ import annotations

import contextlib
import dataclasses
import gzip
import hashlib
import io
import json
import re
import shutil
import struct
import zlib
from typing import TYPE_CHECKING, NamedTuple

import errors
from etcd.changelog.events import Chain, Change
from etcd.client import responses
from machine import codec, untrusted
from machine.untrusted import OutsideError

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Generator, Iterable, Iterator
    from typing import BinaryIO

FORMAT = 1
LARGEST_HEADER = 4 << 20  # bytes
LARGEST_MESSAGE = 256 << 20
"""Bytes of a `WatchResponse`: a range delete of some millions of keys is one revision."""
MOST_LEASES = 100_000  # in a header
_BLOCK = 1 << 20
_RECORD = struct.Struct(">IQ")
_LEVEL = 1  # half the size at 100 MB/s; level 6 takes three times as long for a tenth less
_BUFFER = 64 << 10  # bytes that are compressed at once


@dataclasses.dataclass(frozen=True)
class Moment:
    """A linearizable read: what tells revisions from times.

    Every write acknowledged before `asked` is in `revision`; none that began after `answered` is.

    Attributes:
        asked: nanoseconds since the epoch.
        revision: that the read answered with.
        answered: nanoseconds since the epoch.
    """

    asked: int
    revision: int
    answered: int


@dataclasses.dataclass(frozen=True)
class AuthReading:
    """One reading of the auth state (`etcd.auth`), and where it lies among the writes.

    Attributes:
        asked: when the reading began, in nanoseconds since the epoch.
        revision_before: all revisions up to this one were written before the reading.
        auth_revision: the auth revision, 0 if etcd does not report it.
        enabled: whether authentication was enabled.
        revision_after: all revisions above this one were written after the reading.
        answered: when the reading ended, in nanoseconds since the epoch.
    """

    asked: int
    revision_before: int
    auth_revision: int
    enabled: bool
    revision_after: int
    answered: int


@dataclasses.dataclass(frozen=True)
class Header:
    """What a segment is. Whoever watches gives the first part; `Writer` knows the second.

    Attributes:
        cluster_id: in hexadecimal in JSON, as `etcdctl` prints it.
        member_id: the member that was watched.
        etcd_version: of that member, `3.5.16`.
        generation: the charm's number of this founding of the cluster.
        token: that founding's token: revisions of two foundings are not to be mixed.
        previous: sha256 of the segment before, "" where a full snapshot comes before.
        leases: lease ID, in hexadecimal, to the TTL in seconds that it was granted with; those
            that were learnt since the segment before.
        moments: in their order.
        hashes: what a member answered to HashKV, at revisions of this segment or before.
        auth_revision: the auth revision at the end of the segment, 0 if unknown.
        auth: readings of the auth state before, during and after the segment. Empty in segments
            written by earlier revisions of the charm.
        compact_revision: the newest compaction that is known of, 0 without one.
        first: the first revision in it.
        last: the last revision in it; `first - 1` where nothing was written meanwhile.
        began: when the first message came, nanoseconds since the epoch.
        ended: when the last message came.
        size: bytes of the records, unpacked.
    """

    cluster_id: int
    member_id: int
    etcd_version: str
    generation: int
    token: str
    previous: str = ""
    leases: dict[str, int] = dataclasses.field(default_factory=dict[str, int])
    moments: tuple[Moment, ...] = ()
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
        "previous": codec.Form(re.compile(r"[0-9a-f]{64}"), empty=True),
        "etcd_version": codec.Form(longest=64),
        "token": codec.Form(longest=64),
        "leases": codec.Form(most=9_000_000_000, count=MOST_LEASES),  # etcd's longest TTL
        "moments": codec.Form(listed=True, count=10_000),
        "auth": codec.Form(listed=True, count=10_000),
        "hashes": codec.Form(listed=True, count=1000),
        "compact_revision": codec.Form(least=-1),
    },
    otherwise=codec.Form(most=(1 << 63) - 1),
)


class Record(NamedTuple):
    """A message of the watch.

    Attributes:
        at: when it came, nanoseconds since the epoch; never before the one before it.
        changes: what it tells, whole revisions.
    """

    at: int
    changes: list[Change]


class Writer:
    """Writes one segment, message by message.

    Attributes:
        last: the newest revision in it, or the one before it while it is empty.
        size: bytes of the records so far, unpacked.
    """

    def __init__(self, path: pathlib.Path, cluster_id: int, after: int) -> None:
        """Begin a segment.

        Args:
            path: the file, which appears when the segment is finished.
            cluster_id: of the cluster that is watched.
            after: the newest revision archived already.
        """
        self._path = path
        self._body = path.with_name(path.name + ".records")
        self._chain = Chain(cluster_id, after)
        self._first = after + 1
        self._began = self._ended = 0
        self._raw = self._body.open("wb")
        packed = gzip.GzipFile("", "wb", _LEVEL, self._raw, mtime=0)
        self._packed = io.BufferedWriter(packed, _BUFFER)  # type: ignore[type-var]
        self.size = 0

    @property
    def last(self) -> int:
        """The newest revision in it."""
        return self._chain.last

    def add(self, at: int, message: bytes) -> list[Change]:
        """Take the next message; answers what it tells, and keeps none that tells nothing.

        Args:
            at: when it came, nanoseconds since the epoch.
            message: a `WatchResponse` as etcd sent it.

        Raises:
            errors.GapError: revisions are missing before it: the segment is good up to `last`, and
                a full snapshot has to close the gap.
            errors.ArchiveError: it is no response of this watch, or is too large.
            OSError: the file cannot be written.
        """
        if len(message) > LARGEST_MESSAGE:
            raise errors.ArchiveError(
                f"a write after revision {self.last} is too large for the archive: it changes "
                f"{len(message) >> 20} MiB of keys"
            )
        found = self._chain.follow(message)
        if found:
            self._ended = max(at, self._ended)  # clocks are set back, archives are not
            self._began = self._began or self._ended
            self._packed.write(_RECORD.pack(len(message), self._ended) + message)
            self.size += _RECORD.size + len(message)
        return found

    def finish(self, header: Header) -> tuple[Header, str]:
        """Put the file in its place.

        It is not flushed to the disk, for which etcd waits as well: a file that is read after a
        power failure has to have the SHA-256 that it had.

        Args:
            header: with all that the watch does not tell.

        Returns:
            The whole header, and the file's sha256 in hexadecimal.

        Raises:
            OSError: the file cannot be written; it is not there then.
        """
        self._close()
        header = dataclasses.replace(
            header,
            cluster_id=self._chain.cluster_id,
            first=self._first,
            last=self.last,
            began=self._began,
            ended=self._ended,
            size=self.size,
        )
        told = json.dumps({"format": FORMAT, **_HEADER.to_object(header)}) + "\n"
        part = self._path.with_name(self._path.name + ".part")
        with part.open("w+b") as file, self._body.open("rb") as body:
            file.write(gzip.compress(told.encode(), mtime=0))
            shutil.copyfileobj(body, file)
            file.seek(0)
            sha256 = _sha256(file)
        part.replace(self._path)
        self._body.unlink()
        return header, sha256

    def drop(self) -> None:
        """Forget what was not finished."""
        self._close()
        self._body.unlink(missing_ok=True)

    def _close(self) -> None:
        self._packed.close()
        self._raw.close()


def read_header(file: BinaryIO) -> Header:
    """What a segment is, from its first bytes.

    Args:
        file: at its beginning; more is read from it than the header.

    Raises:
        errors.ArchiveError: it is no segment.
    """
    with _unpacked(file) as unpacked:
        return _read_header(unpacked)


def read(path: pathlib.Path, sha256: str = "") -> Iterator[Record]:
    """The records of a segment, in memory one at a time.

    Args:
        path: the file, from anybody.
        sha256: that it must have, in hexadecimal; "" for any.

    Raises:
        errors.GapError: a revision is missing, or is not whole.
        errors.ArchiveError: it is no segment, is damaged, or has another sha256.
        OSError: the file cannot be read.
    """
    with path.open("rb") as file:
        if sha256 and _sha256(file) != sha256:
            raise errors.ArchiveError(f"{path.name} is damaged: its sha256 is another one")
        file.seek(0)
        with _unpacked(file) as unpacked:
            header = _read_header(unpacked)
            chain = Chain(header.cluster_id, header.first - 1)
            left = header.size
            while left:
                length, at = _RECORD.unpack(_exactly(unpacked, _RECORD.size))
                left -= _RECORD.size + length
                if length > LARGEST_MESSAGE or left < 0:
                    raise errors.ArchiveError("a record is longer than the segment")
                yield Record(at, chain.follow(_exactly(unpacked, length)))
            if unpacked.read(1):  # reads gzip's own checksum, too
                raise errors.ArchiveError("the segment is longer than its header says")
            if chain.last != header.last:
                raise errors.GapError(
                    f"the segment ends at revision {chain.last}, not at {header.last}"
                )


def follow(
    segments: Iterable[pathlib.Path], cluster_id: int, after: int, until: int
) -> Iterator[Change]:
    """Each change of revisions `after + 1` to `until`, in order, from segments that may overlap.

    Args:
        segments: in the order of their revisions.
        cluster_id: the cluster that the changes must be of.
        after: the newest revision that is known already.
        until: the last revision to tell.

    Raises:
        errors.GapError: the segments do not hold all of these revisions.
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
                f"{path.name} is of cluster {header.cluster_id:x}, not of {cluster_id:x}"
            )
        if header.first > last + 1:
            break
        for record in read(path):
            for change in record.changes:
                if last < change.revision <= until:
                    yield change
        last = max(last, header.last)
    if last < until:
        raise errors.GapError(f"no segment has revision {last + 1}, which {until} needs")


def _read_header(file: BinaryIO) -> Header:
    line = file.readline(LARGEST_HEADER)
    raw = untrusted.json_object(line, LARGEST_HEADER, depth=4)
    if raw.get("format") != FORMAT:
        raise OutsideError(f"its format is not the {FORMAT} known here")
    header = _HEADER.read(raw)
    if not 0 < header.first <= header.last + 1:
        raise OutsideError("its revisions contradict each other")
    return header


def _exactly(file: BinaryIO, size: int) -> bytes:
    data = file.read(size)
    if len(data) != size:
        raise EOFError
    return data


@contextlib.contextmanager
def _unpacked(file: BinaryIO) -> Generator[BinaryIO]:
    """Read a segment; what gzip and JSON say of bytes from anywhere is one of our errors."""
    try:
        # A buffer of its own: small reads through Python's gzip take half the time of all.
        with gzip.GzipFile(fileobj=file) as raw, io.BufferedReader(raw, _BLOCK) as unpacked:  # type: ignore[arg-type]
            yield unpacked
    except OutsideError as error:
        raise errors.ArchiveError(f"a segment cannot be read: {error}") from error
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise errors.ArchiveError("a segment is damaged, or was cut off") from error


def _sha256(file: BinaryIO) -> str:
    digest = hashlib.sha256()
    while block := file.read(_BLOCK):
        digest.update(block)
    return digest.hexdigest()
