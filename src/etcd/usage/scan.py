"""Measure what fills a member's database, by reading its file.

No request is sent to etcd, so this works under any alarm, without quorum, and while etcd is
stopped. etcd's API would be too costly in any case. It shows history only through a watch, and for
every thousand revisions that it sends, the member loads all remaining history into memory.
"""

from __future__ import annotations

import contextlib
import itertools
import pathlib
import time
from collections.abc import Generator, Iterable, Iterator

import msgspec

import errors
import progress
from etcd.storage import bbolt, bbolt_live
from etcd.usage import tally
from etcd.usage.tally import Tally

_MILESTONE = 1 << 20  # bytes


class Scan(msgspec.Struct, frozen=True):
    """The result of reading a database.

    Attributes:
        tally: the sizes of its keys.
        revision: the newest revision that was counted.
        compacted: the oldest revision that can still be read.
        file_bytes: the size of the database, including its free pages.
        seconds: the length of the sample of writes, or 0 if none was taken.
        revisions: the number of revisions that were written during the sample.
        exact: False if a compaction removed rows meanwhile. Deleted keys may then count as live.
        milestones: the revision at the end of each `_MILESTONE` bytes of rows, oldest first.
    """

    tally: Tally
    revision: int
    compacted: int
    file_bytes: int
    seconds: float
    revisions: int
    exact: bool
    milestones: tuple[int, ...] = ()

    def revision_before(self, size: int) -> int:
        """Return the revision after which about `size` bytes were written, or 0 if fewer were."""
        return max(self.milestones[: -1 - size // _MILESTONE], default=0)


class _State(msgspec.Struct, frozen=True):
    revision: int
    compacted: int
    compacting: bool
    size: int


def _read_state(file: bbolt.File) -> _State:
    meta = file.bucket(b"meta")
    compacting = file.get(meta, b"scheduledCompactRev") != file.get(meta, b"finishedCompactRev")
    return _State(bbolt.revision(file), bbolt.compacted_revision(file), compacting, file.meta.size)


def read_history(data_dir: pathlib.Path) -> range:
    """Return the revisions that a member's database has. The errors are as for `scan`."""
    with _reading(data_dir) as path:
        state = bbolt_live.read(path, _read_state)
    return range(state.compacted, max(state.revision, state.compacted) + 1)


@contextlib.contextmanager
def scan(data_dir: pathlib.Path, sample: float = 0.0, since: int = 0) -> Generator[Scan]:
    """Read a member's database. The result's `tally` can be queried until the block exits.

    The revision `since` becomes the tally's baseline. That is right only if it is not compacted.

    New writes are counted over at least `sample` seconds, or not at all if that is 0. The time
    that it takes to read the database is part of the sample.

    Raises:
        errors.DataError: the database is missing or damaged.
        errors.UnreadableError: it cannot be read now, or there is no room for temporary files.
    """
    with tally.create() as sizes:
        with _reading(data_dir) as path:
            found = _fill(sizes, path, sample, since)
        yield found


@contextlib.contextmanager
def _reading(data_dir: pathlib.Path) -> Generator[pathlib.Path]:
    """Yield the path of a member's database, and explain any error in reading it."""
    path = data_dir / "member" / "snap" / "db"
    try:
        yield path
    except FileNotFoundError as error:
        raise errors.DataError(
            "This unit has no etcd database yet. Run the command on a unit that is a member of "
            "the cluster"
        ) from error
    except OSError as error:
        raise errors.UnreadableError(f"Cannot read {path}: {error.strerror or error}") from error
    except (ValueError, IndexError) as error:
        raise errors.DataError(
            f"{path} is damaged: {error}. Run the command on another unit"
        ) from error


def _fill(sizes: Tally, path: pathlib.Path, sample: float, since: int) -> Scan:
    milestones: list[int] = []
    first = bbolt_live.read(path, _read_state)
    began = time.monotonic()
    seconds = 0.0
    with progress.phase("Reading the database") as phase:
        rows = _with_progress(bbolt_live.iter_rows(path, 0, first.revision), phase, milestones)
        for is_earlier, part in itertools.groupby(rows, lambda row: row.revision <= since):
            sizes.add(part)
            if is_earlier:
                sizes.mark_baseline()
    last = bbolt_live.read(path, _read_state)
    exact = not first.compacting and first.compacted == last.compacted
    if sample:
        with progress.phase("Measuring the write rate"):
            time.sleep(max(began + sample - time.monotonic(), 0.0))
            last = bbolt_live.read(path, _read_state)
            seconds = time.monotonic() - began
            rows = bbolt_live.iter_rows(path, first.revision + 1, last.revision)
            sizes.add(rows, sampled=True)
    exact = exact and last.compacted <= first.revision
    revision = last.revision if sample else first.revision
    revisions = revision - first.revision
    return Scan(
        sizes, revision, last.compacted, last.size, seconds, revisions, exact, tuple(milestones)
    )


def _with_progress(
    rows: Iterable[bbolt_live.Row], phase: progress.Phase, milestones: list[int]
) -> Iterator[bbolt_live.Row]:
    done = 0
    for row in rows:
        done += len(row.value)
        phase.update(done)
        while done >= (len(milestones) + 1) * _MILESTONE:
            milestones.append(row.revision)
        yield row
