"""Archives the tail of a stopped cluster: the revisions that its archiver never uploaded.

During a restore or a removal the members stop one after another, and clients keep writing until
quorum is lost. No watch can be relied on to see those last writes. So each unit reads the missing
revisions from its own database, and stores them as ordinary segments (`hook.backups.last_writes`).

Only the database is read, and not the WAL. The WAL may end in entries that were never committed,
and other members may have used the same revision numbers for other writes. If the member was
killed, its last writes may be only in the WAL, and a warning says so.
"""

from __future__ import annotations

import itertools
import logging
import pathlib
import time
from collections.abc import Callable, Iterator

import msgspec
from msgspec import structs

import errors
from backup.catalog.signing import Keys
from backup.pitr import archive, choice
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from etcd import proto
from etcd.changelog import auth, events, leases, replay, segment
from etcd.changelog.events import Packer
from etcd.datadir.stamp import Stamp
from etcd.storage import bbolt, wal, wal_tail
from etcd.storage.bbolt import FormatError

log = logging.getLogger(__name__)

SEGMENTS = "segments"
"""The folder, inside the working folder, in which the new segments are written."""
# How many of the member's newest revisions to save if the last archived revision is unknown.
_BLIND = 20_000
_SEGMENT_SIZE = 16 << 20  # bytes of a segment, uncompressed
_SEGMENT_LEASES = 1000  # The header must have room for the leases of one more large response.
_TOTAL_SIZE = 1 << 30  # uncompressed bytes of all segments; limited because a hook does this work
_TOMBSTONE = b"t"


class _End(msgspec.Struct, frozen=True):
    """Where the restorable history of a cluster ends.

    Attributes:
        revision: the last restorable revision.
        at: the time up to which the cluster's history is known, in seconds since the epoch.
        rows: the key-value records that the archive holds for that revision. Empty if the revision
            is only in a backup.
        unrecorded: the leases whose TTL is missing from the archive's last segment.
    """

    revision: int
    at: float
    rows: tuple[bytes, ...] = ()
    unrecorded: frozenset[int] = frozenset()


def archive_missing_revisions(
    data_dir: pathlib.Path,
    stamp: Stamp,
    read_points: Callable[[int], RecoveryPoints],
    recorded: archive.Archive,
    keys: Keys,
    folder: pathlib.Path,
) -> int:
    """Add to the archive the revisions that a stopped member has and the archive lacks.

    `data_dir` is only read. `read_points` returns what the remote can restore of a cluster ID, as
    `backup.continuity.assessment` finds it. `folder` is an empty private folder to work in.

    Returns:
        The revision at which the archive ends, or 0 if the member has no data.

    Raises:
        RemoteError: the remote failed. The segments to upload are then in `folder / SEGMENTS`.
        errors.GapError: the data was compacted past the end of the archive.
        errors.ArchiveError: the data is damaged, or contradicts the archive.
        OSError: a file cannot be read or written.
    """
    database = data_dir / "member" / "snap" / "db"
    failure = None
    try:
        ids = wal.member_ids(data_dir)
        if ids is None:
            return 0
        member_id, cluster_id = ids
        stopped = min(database.lstat().st_mtime, time.time())
        with bbolt.File(database) as file:
            try:
                end = _find_end(read_points(cluster_id), recorded, cluster_id, folder)
            except RemoteError as error:
                after = max(bbolt.compacted_revision(file), bbolt.revision(file) - _BLIND)
                end = _End(after, stopped)
                failure = error
            written: list[archive.Segment] = []
            if end.revision < bbolt.revision(file):
                _check_continues(file, end)
                version = file.get(file.bucket(b"cluster"), b"clusterVersion") or b""
                header = segment.Header(
                    cluster_id, member_id, version.decode(), stamp.generation, stamp.token
                )
                written += _write(file, header, end, stopped, keys, folder / SEGMENTS)
    except (ValueError, IndexError) as error:
        raise errors.ArchiveError(f"{data_dir} is damaged: {error}") from error
    if failure:
        raise failure
    for each in written:
        recorded.remote.put(folder / SEGMENTS / each.name, each.name)
        (folder / SEGMENTS / each.name).unlink()
        log.info("Archived revisions %d to %d from %s", each.first, each.last, data_dir)
    return written[-1].last if written else end.revision


def warn_about_log(data_dir: pathlib.Path) -> None:
    """Log a warning if the WAL has writes that the database, and so any upload, may lack.

    Nothing is logged for unreadable data, because the upload reports that.
    """
    try:
        with bbolt.File(data_dir / "member" / "snap" / "db") as file:
            revision = bbolt.revision(file)
            tail = wal_tail.read(wal.log_files(data_dir), bbolt.applied_index(file))
    except (OSError, ValueError, IndexError):
        return
    if writes := sum(request.writes_keys for request in tail.requests):
        log.warning(
            "Up to %d writes after revision %d are only in this member's write-ahead log, and "
            "are not uploaded from it. To get them back, restore %s",
            writes,
            revision,
            data_dir,
        )


def _find_end(
    found: RecoveryPoints, recorded: archive.Archive, cluster_id: int, folder: pathlib.Path
) -> _End:
    """Return where a cluster's restorable history ends.

    Raises:
        RemoteError: the remote cannot be read, or has no backup of the cluster. An unmounted disk,
            for example, looks like an empty remote.
        errors.ArchiveError: the archive holds another history of the cluster.
    """
    listing = found.listing
    if cluster_id in listing.reverted:
        raise errors.ArchiveError("it went back in time, so it does not continue the archive")
    plan = choice.find(found, choice.Newest(cluster_id, signed=True))
    if plan is None:
        raise RemoteError(
            error_map.Kind.NOT_FOUND, f"the remote has no backup of cluster {cluster_id:x}"
        )
    # A segment that was being uploaded when its unit stopped may be incomplete.
    damaged = set[str]()
    while plan.segments and not recorded.download_intact(plan.segments[-1:], folder):
        damaged.add(plan.segments[-1].name)
        plan = choice.choose(found, choice.Newest(cluster_id, signed=True), damaged)
    at = plan.archived_until or listing.time_of(plan.base)
    if not plan.segments:
        return _End(plan.revision, at)
    path = folder / plan.segments[-1].file
    rows = (c.row for r in segment.read(path) for c in r.changes if c.revision == plan.revision)
    return _End(plan.revision, at, tuple(rows), frozenset(leases.find_unrecorded(path)))


def _check_continues(file: bbolt.File, end: _End) -> None:
    """Check that a member's database can extend the archive from its last revision, `end`.

    Raise `errors.GapError` if the database is compacted beyond that revision, and
    `errors.ArchiveError` if it holds different data at that revision.
    """
    compacted = bbolt.compacted_revision(file)
    if end.revision < compacted:
        raise errors.GapError(
            f"the archive ends at revision {end.revision}, but etcd has compacted its history up "
            f"to revision {compacted}, so the revisions in between cannot be archived"
        )
    if end.rows and end.revision > compacted:
        same = itertools.takewhile(lambda row: row[0] == end.revision, _rows(file, end.revision))
        if tuple(row for _, _, row in same) != end.rows:
            raise errors.ArchiveError(
                f"this member's data differs from the archive at revision {end.revision}"
            )


def _write(
    file: bbolt.File,
    header: segment.Header,
    end: _End,
    stopped: float,
    keys: Keys,
    folder: pathlib.Path,
) -> Iterator[archive.Segment]:
    """Write the revisions after `end` as segments, and yield each finished segment.

    The database does not record when a write happened. All revisions get the time at which the
    member stopped, so a restore to an earlier time never includes a later write.
    """
    (folder / f"{header.cluster_id:x}").mkdir(mode=0o700, parents=True)
    ttls = leases.read_ttls(file)
    unrecorded = sorted(end.unrecorded)
    state = auth.read_state(file)
    newest = bbolt.revision(file)
    at = int(stopped * 1e9)
    reading = segment.AuthReading(at, newest, *state, newest, at)
    header = structs.replace(header, auth_revision=state.revision, auth=(reading,))
    responses = _responses(file, header, end.revision)
    last = end.revision
    began = min(end.at, stopped)
    total = 0
    while last < newest:
        if total > _TOTAL_SIZE:
            log.warning(
                "Revisions %d to %d were not archived: the size limit for one attempt was reached",
                last + 1,
                newest,
            )
            return
        writer = segment.SegmentWriter(folder / "next", header.cluster_id, last)
        try:
            used = [*unrecorded, *_fill(writer, responses, at)]
            known = {lease: ttls.get(lease, 0) for lease in used[: segment.MAX_LEASES]}
            unrecorded = used[segment.MAX_LEASES :]
            done, sha256 = writer.finish(
                leases.add_to_header(header, known, more=bool(unrecorded))
            )
        finally:
            writer.discard()
        name = archive.Segment(done.cluster_id, done.first, done.last, began, stopped, sha256[:32])
        name = name.signed(keys, time.time())
        (folder / "next").replace(folder / name.name)
        yield name
        last = done.last
        began = stopped
        total = total + done.size


def _fill(writer: segment.SegmentWriter, responses: Iterator[bytes], at: int) -> list[int]:
    """Add watch responses to a segment until it is full.

    Return the IDs of the leases that the added keys are attached to.
    """
    used: set[int] = set()
    for response in responses:
        used.update(change.lease for change in writer.add(at, response))
        if writer.size >= _SEGMENT_SIZE or len(used) >= _SEGMENT_LEASES:
            break
    if not writer.size:
        raise errors.GapError(f"the database does not contain revision {writer.last + 1}")
    return sorted(used - {0})


def _responses(file: bbolt.File, header: segment.Header, after: int) -> Iterator[bytes]:
    """Yield the watch responses that etcd would send for the revisions above `after`."""
    ids = proto.ResponseHeader(
        cluster_id=header.cluster_id, member_id=header.member_id, revision=bbolt.revision(file)
    )
    packer = Packer(proto.WatchResponse(header=ids).SerializeToString())
    for revision, deleted, row in _rows(file, after + 1):
        if complete := packer.add(revision, events.event_of(revision, row, deleted=deleted)):
            yield complete
    yield packer.flush()


def _rows(file: bbolt.File, first: int) -> Iterator[tuple[int, bool, bytes]]:
    """Yield (revision, deleted, row) for each change from revision `first` on."""
    start = replay.ROW_KEY.pack(first, b"_", 0)
    bucket = file.bucket(b"key")
    if bucket is None:
        raise FormatError("the database has no bucket named key")
    for key, row in file.items(bucket, start):
        yield int.from_bytes(key[:8], "big"), key[replay.ROW_KEY.size :] == _TOMBSTONE, row
