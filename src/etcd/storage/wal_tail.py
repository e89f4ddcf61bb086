"""Read the writes that a member's write-ahead log (WAL) has and its database file lacks.

etcd acknowledges a write once it is in the WAL, and commits its database up to 100 ms later. The
database records the raft index of the last entry that it includes. The later entries are the
*tail* of the log.

The log's own commit index lags: a member learns that an entry is committed after it has written
the entry, and records that only with its next write. So the last entries may have been
acknowledged although the log does not show them as committed.
"""

from __future__ import annotations

import enum
import pathlib
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec

from etcd.storage import wal
from machine import files

_ZEROS = bytes(1 << 20)


class LogProblem(enum.Enum):
    """Why a log may not hold every write that followed the database."""

    MISSING = "there is no write-ahead log"
    GAP = "entries are missing from the write-ahead log"
    BROKEN = "the write-ahead log is damaged or ends abruptly"


class LoggedRequest(NamedTuple):
    """A serialized client request. `committed` is whether the log shows it as committed."""

    data: bytes
    committed: bool
    writes_keys: bool


class Tail(msgspec.Struct, frozen=True):
    """The end of a log.

    Attributes:
        requests: the requests to apply to the database, in order, up to the first problem.
        problem: why later requests may be missing, or None.
        lost: how many later raft entries are known to have existed. There may have been more.
    """

    requests: tuple[LoggedRequest, ...] = ()
    problem: LogProblem | None = None
    lost: int = 0


def read(logs: Sequence[pathlib.Path], applied: int) -> Tail:
    """Return the part of a log that follows the raft index `applied`.

    Args:
        logs: the WAL files, in order.
        applied: the last raft index in the database.
    """
    named = [(log, match) for log in logs if (match := wal.FILE_NAME.fullmatch(log.name))]
    if not named:
        return Tail(problem=LogProblem.MISSING)
    starts = (at for at, (_, match) in enumerate(named) if int(match[2], 16) <= applied + 1)
    reader = _Reader(applied)
    for record in _checked_records([log for log, _ in named[max(starts, default=0) :]]):
        try:
            reader.add(record)
        except ValueError:
            reader.add(None)
    return reader.result()


class _Reader:
    """Collects the entries after a raft index, from the records of a log."""

    def __init__(self, applied: int) -> None:
        self._applied = applied
        self._entries: list[tuple[int, bytes]] = []  # term and request, from `applied + 1` on
        self._commit = self._last = 0  # the highest committed index, and the last written index
        self._problem: LogProblem | None = None

    def add(self, record: wal.WalRecord | None) -> None:
        """Process the next record. None stands for data that could not be read."""
        if record is None:
            self._problem = self._problem or LogProblem.BROKEN
        elif record.kind == wal.ENTRY:
            self._add_entry(wal.decode_entry(record.data))
        elif record.kind == wal.STATE:
            self._commit = max(self._commit, wal.decode_commit(record.data))
        elif record.kind == wal.SNAPSHOT:
            term, index = wal.decode_snapshot(record.data)
            self._commit = max(self._commit, index)
            # A snapshot from the leader replaces the entries of older terms that follow it.
            after = max(index - self._applied, 0)
            self._entries[after:] = [each for each in self._entries[after:] if each[0] >= term]

    def _add_entry(self, entry: wal.WalEntry) -> None:
        self._last = entry.raft_index
        position = self._last - self._applied - 1
        if position <= 0:  # Nothing that was written before this entry is needed.
            self._entries = []
            self._problem = None
        elif position > len(self._entries):
            self._problem = self._problem or LogProblem.GAP
        if position >= 0 and not self._problem:
            # An entry replaces every entry from its own index on: a new leader has overruled them.
            self._entries[position:] = [(entry.term, bytes(entry.request))]

    def result(self) -> Tail:
        """Return the tail that the records add up to."""
        requests = tuple(
            LoggedRequest(data, index <= self._commit, bool(fields & wal.KEY_WRITES))
            for index, (_, data) in enumerate(self._entries, self._applied + 1)
            if (fields := wal.data_fields(data))
        )
        reached = self._applied + len(self._entries)
        problem = self._problem
        if self._commit > reached:
            problem = problem or LogProblem.GAP
        elif max(self._commit, self._last) < self._applied:  # the log is older than the database
            problem = problem or LogProblem.BROKEN
        lost = max(self._commit, self._last, reached) - reached if problem else 0
        return Tail(requests, problem, lost)


def _checked_records(logs: Sequence[pathlib.Path]) -> Iterator[wal.WalRecord | None]:
    """Yield the records whose checksums match, and None for each place that cannot be read."""
    crc = 0
    for log in logs:
        end = 0
        for record in wal.records(log):
            expected = wal.crc32c(crc, record.data) if record.kind != wal.CRC else crc
            first = record.kind == wal.CRC and not crc
            yield record if first or record.crc == expected else None
            crc = record.crc
            end = record.end
        # etcd fills a new file with zeros, and cuts those off only when it starts the next file.
        zeros = _count_trailing_zeros(log, end)
        if zeros is None or (not zeros and log == logs[-1]):
            yield None


def _count_trailing_zeros(log: pathlib.Path, start: int) -> int | None:
    """Return the number of bytes from offset `start` on, or None if they are not all zeros."""
    with open(log, "rb", opener=files.regular_file_opener) as file:
        file.seek(start)
        while block := file.read(len(_ZEROS)):
            if not _ZEROS.startswith(block):
                return None
        return file.tell() - start
