"""A snapshot of exactly one revision, made from an earlier or a later snapshot without an etcd.

etcd's database keeps each change as a row of the bucket `key`, under its revision, until a
compaction (`server/storage/mvcc/revision.go`):

- the row's key is the revision u64, `_`, and the change's number in that revision u64, big endian;
  a deletion has a `t` behind it;
- its value is a `mvccpb.KeyValue`, as a watch tells it; of a deletion it is the key alone.

So a later snapshot is *cut* back to a revision by leaving out the rows behind it, and an earlier
one *rolls forward* by the rows that the archive has. What has no revisions is made to fit: leases
and alarms. Members, raft's index and the marks of compactions stay as they are in the snapshot: a
restore replaces the former, and etcd ends a compaction that was under way. Users and roles stay,
too: `backup.moments` chooses the snapshot that has them as they were then.
"""

from __future__ import annotations

import contextlib
import re
import struct
from typing import TYPE_CHECKING

import errors
from etcd import protowire
from etcd.changelog import events, segment
from etcd.storage import bbolt, bbolt_writer
from etcd.storage.bbolt import FormatError

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Generator, Mapping, Sequence

    Leases = Callable[[Mapping[int, int]], Mapping[int, int]]
    Leased = dict[bytes, tuple[int, bytes]]

ROW = struct.Struct(">QcQ")
"""A row's key: revision, `_`, the change's number in it."""
UNKNOWN_TTL = 60
"""Seconds for a lease that a key names and nobody knows any more: the key must end some time."""
_META = {
    b"consistent_index", b"term", b"confState", b"scheduledCompactRev", b"finishedCompactRev",
    b"storageVersion",
}  # fmt: skip
_STORAGE = re.compile(rb"3\.[67]\.\d+")  # versions of the file that are known here


def cut(path: pathlib.Path, revision: int, *, leases: Leases = lambda _: {}) -> None:
    """Turn a snapshot into that of an earlier revision, in place.

    Args:
        path: a private copy, verified before; it is to be thrown away where this fails.
        revision: the last one that stays.
        leases: is given those that live keys name and the file lacks, each with a revision that
            put a key with it; answers the TTLs that it knows of them, in seconds.

    Raises:
        errors.ArchiveError: the snapshot lacks the revision, or is not understood.
        OSError: the file cannot be read or written.
    """
    with _translated(path):
        with bbolt_writer.opened(path) as change:
            newest = _check(change.file, revision)
            if revision > newest:
                raise errors.ArchiveError(
                    f"the snapshot ends at revision {newest}, before {revision}"
                )
            change.edge(b"key", before=ROW.pack(revision + 1, b"_", 0))
        with bbolt.File(path) as file:
            leased = _attached(file)
        _complete(path, leased, leases)


def roll_forward(
    path: pathlib.Path,
    segments: Sequence[pathlib.Path],
    revision: int,
    cluster_id: int,
    *,
    leases: Leases = lambda _: {},
) -> None:
    """Turn a snapshot into that of a later revision, in place, with changes from the archive.

    Memory is that of the largest write, not of the file.

    Args:
        path: see `cut`.
        segments: that hold all revisions up to `revision`, in their order.
        revision: the last one to be told.
        cluster_id: whose snapshot it is.
        leases: see `cut`.

    Raises:
        errors.GapError: the segments do not hold all revisions.
        errors.ArchiveError: a segment or the snapshot cannot be used.
        OSError: a file cannot be read or written.
    """
    with _translated(path):
        with bbolt_writer.opened(path) as change:
            newest = _check(change.file, revision)
            if revision < newest:
                raise errors.ArchiveError(
                    f"the snapshot is at revision {newest} already, behind {revision}"
                )
            leased, rows = _attached(change.file), change.edge(b"key")
            last, number = 0, 0
            for told in segment.follow(segments, cluster_id, newest, revision):
                number = number + 1 if told.revision == last else 0
                last = told.revision
                key = ROW.pack(last, b"_", number)
                rows.append(key + b"t" if told.deleted else key, told.row)
                _attach(leased, key, told.row)
        _complete(path, leased, leases)


def _check(file: bbolt.File, revision: int) -> int:
    """Refuse a file that is not understood, or was compacted behind a revision; its newest one."""
    buckets = {name for name, _ in file.items(file.page(file.meta.root))}
    meta = dict(file.items(file.bucket(b"meta")))
    storage = meta.get(b"storageVersion", b"3.6.0")
    unknown = sorted((buckets ^ bbolt.ETCD_BUCKETS) | (meta.keys() - _META))
    if unknown or not _STORAGE.fullmatch(storage):
        what = (unknown[0] if unknown else storage).decode(errors="replace")
        raise errors.ArchiveError(
            f"the snapshot is of an etcd that is not known here ({what}): restore it as it is"
        )
    if revision < (compacted := bbolt.compacted(file)):
        raise errors.ArchiveError(
            f"the snapshot lacks revision {revision}: etcd had compacted all before {compacted}"
        )
    return bbolt.revision(file)


def _complete(path: pathlib.Path, leased: Leased, leases: Leases) -> None:
    """Make what has no revisions fit the rows, look at the file's form, and seal it.

    A key whose lease has no record would stay for ever: those that live keys name get one.
    """
    with bbolt_writer.opened(path) as change:
        granted = {
            int.from_bytes(key, "big"): protowire.number(value, 2)
            for key, value in change.file.items(change.file.bucket(b"lease"))
        }
        lacking = {
            lease: int.from_bytes(put[:8], "big")
            for lease, put in leased.values()
            if lease not in granted
        }
        if lacking:
            known = leases(lacking)
            granted |= {lease: known.get(lease, UNKNOWN_TTL) for lease in lacking}
        records = (
            (i.to_bytes(8, "big"), protowire.fields(i, granted[i])) for i in sorted(granted)
        )
        change.replace(b"lease", records)
        change.replace(b"alarm", ())
    bbolt_writer.check(path)
    bbolt_writer.seal(path)


def _attached(file: bbolt.File) -> Leased:
    """The live keys that were put with a lease: its ID, and the key of their row."""
    leased: Leased = {}
    for page in file.leaves(file.bucket(b"key")):
        for _, key, row in bbolt.read_leaf(page):
            _attach(leased, key, row)
    return leased


def _attach(leased: Leased, key: bytes, row: bytes) -> None:
    """Follow one more change."""
    lease = events.lease_of(row)
    if lease:
        leased[events.key_of(row)] = lease, key
    elif leased:
        leased.pop(events.key_of(row), None)


@contextlib.contextmanager
def _translated(path: pathlib.Path) -> Generator[None]:
    try:
        yield
    except (FormatError, ValueError) as error:
        raise errors.ArchiveError(f"{path.name} is damaged: {error}") from error
