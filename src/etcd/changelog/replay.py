"""Point-in-time replay: edit a snapshot so that it ends at a chosen revision, without etcd.

etcd never updates a key in place. It appends each change as a row to the bucket `key`, ordered by
revision, and only a compaction removes rows. At start-up it rebuilds its index from these rows.
The state at revision R is therefore just the rows up to R, and there are two ways to get them.
`truncate` takes a later snapshot and drops the rows after R, which works unless that snapshot was
compacted beyond R. `roll_forward` takes an earlier snapshot and appends the changes from the
archive, which works if no revision is missing. A watch event carries the same bytes as the row
that etcd stored, so both ways reproduce the original revisions, versions and lease IDs, and
`kv_hash` can check the result against a hash that the live cluster reported.

The format of a row (`server/storage/mvcc/revision.go`):

- Its key is the revision (u64, big endian), `_`, and the index of the change within that revision
  (u64, big endian). A deletion has the suffix `t`.
- Its value is a `mvccpb.KeyValue`. For a deletion, that holds only the key.

The rest of the database has no revisions:

- Leases: a record is added for each lease that a live key refers to and the snapshot lacks.
- Alarms are cleared.
- Members and the raft index are kept. The restore replaces them.
- Compaction markers are kept. etcd finishes an interrupted compaction when it starts.
- Users and roles are kept. `backup.pitr` chooses a snapshot in which they were the same as at R.
"""

from __future__ import annotations

import contextlib
import re
import struct
from typing import TYPE_CHECKING

import errors
from etcd import proto
from etcd.changelog import segment
from etcd.changelog.leases import ArchivedLeases, LeasedKeys, read_ttls
from etcd.storage import bbolt, bbolt_writer

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Generator, Sequence

    Leases = Callable[[LeasedKeys], ArchivedLeases]

ROW_KEY = struct.Struct(">QcQ")
"""A row's key: the revision, `_`, and the index of the change within that revision."""
_META = {
    b"consistent_index", b"term", b"confState", b"scheduledCompactRev", b"finishedCompactRev",
    b"storageVersion",
}  # fmt: skip
_STORAGE = re.compile(rb"3\.[67]\.\d+")  # the storage versions that this module supports


def truncate(
    path: pathlib.Path, revision: int, *, leases: Leases = lambda _: ArchivedLeases()
) -> str:
    """Remove all changes after a revision from a snapshot, in place.

    Args:
        path: a private copy of a verified snapshot. Discard it if this function fails.
        revision: the last revision to keep.
        leases: looks up the TTLs for the live keys that are newer than the snapshot, or whose
            lease it lacks.

    Returns:
        A warning about the keys whose TTL was guessed, or "".

    Raises:
        errors.ArchiveError: the snapshot lacks the revision, or is damaged or unsupported.
        OSError: the file cannot be read or written.
    """
    with _translate_errors(path):
        with bbolt_writer.edit(path) as change:
            newest = _check(change.file, revision)
            if revision > newest:
                raise errors.ArchiveError(
                    f"the snapshot ends at revision {newest}, before revision {revision}"
                )
            change.open_right_edge(b"key", before=ROW_KEY.pack(revision + 1, b"_", 0))
        with bbolt.File(path) as file:
            leased = LeasedKeys.read(file)
        return _finalize(path, leased, leases, newest)


def roll_forward(
    path: pathlib.Path,
    segments: Sequence[pathlib.Path],
    revision: int,
    cluster_id: int,
    *,
    leases: Leases = lambda _: ArchivedLeases(),
) -> str:
    """Append archived changes to a snapshot, in place, up to a later revision.

    Memory use depends on the largest revision, not on the size of the file.

    Args:
        path: see `truncate`.
        segments: the segments that cover all revisions up to `revision`, in order.
        revision: the last revision to apply.
        cluster_id: the cluster that the snapshot was taken from.
        leases: see `truncate`.

    Returns:
        The same warning as `truncate`.

    Raises:
        errors.GapError: a revision is missing from the segments.
        errors.ArchiveError: a segment or the snapshot cannot be used.
        OSError: a file cannot be read or written.
    """
    with _translate_errors(path):
        with bbolt_writer.edit(path) as change:
            newest = _check(change.file, revision)
            if revision < newest:
                raise errors.ArchiveError(
                    f"the snapshot is already at revision {newest}, after revision {revision}"
                )
            leased = LeasedKeys.read(change.file)
            rows = change.open_right_edge(b"key")
            last = 0
            number = 0
            for archived in segment.iter_changes(segments, cluster_id, newest, revision):
                number = number + 1 if archived.revision == last else 0
                last = archived.revision
                key = ROW_KEY.pack(last, b"_", number)
                rows.append(key + b"t" if archived.deleted else key, archived.row)
                leased.apply(last, archived.row)
        return _finalize(path, leased, leases, newest)


def _check(file: bbolt.File, revision: int) -> int:
    """Check that a snapshot can be edited to end at `revision`; return its latest revision.

    Raises:
        errors.ArchiveError: the snapshot's format is unsupported, or the snapshot was compacted
            beyond `revision`.
    """
    meta = file.rows(b"meta")
    storage = meta.get(b"storageVersion", b"3.6.0")
    unknown = sorted((file.bucket_names() ^ bbolt.ETCD_BUCKETS) | (meta.keys() - _META))
    if unknown or not _STORAGE.fullmatch(storage):
        what = (unknown[0] if unknown else storage).decode(errors="replace")
        raise errors.ArchiveError(
            "the snapshot is from an etcd version whose format is not supported for point-in-time "
            f"recovery (found {what}). Restore the backup itself instead of a point in time"
        )
    if revision < (compacted := bbolt.compacted_revision(file)):
        raise errors.ArchiveError(
            f"revision {revision} is not in the snapshot, which was compacted at revision "
            f"{compacted}"
        )
    return bbolt.revision(file)


def _finalize(path: pathlib.Path, leased: LeasedKeys, leases: Leases, newest: int) -> str:
    """Add missing leases, clear the alarms, check the file's structure and append its hash.

    A key that was written after the snapshot's revision, `newest`, gets the archive's TTL, because
    its lease ID may have been granted again. Return the warning about guessed TTLs.
    """
    with bbolt_writer.edit(path) as change:
        granted = read_ttls(change.file)
        missing = leased.without(granted)
        later = LeasedKeys({key: put for key, put in leased.items() if put.revision > newest})
        wanted = LeasedKeys(missing | later)
        archived = leases(wanted) if wanted else ArchivedLeases()
        recorded = {put.lease for put in later.values()} & archived.ttls.keys()
        granted |= {lease: archived.ttls[lease] for lease in recorded}
        granted |= {put.lease: archived.choose_ttl(put.lease) for put in missing.values()}
        records = (_lease_row(lease, ttl) for lease, ttl in sorted(granted.items()))
        change.replace(b"lease", records)
        change.replace(b"alarm", ())
    bbolt_writer.check_branches(path)
    bbolt_writer.append_hash(path)
    return archived.describe_guesses(missing)


def _lease_row(lease: int, ttl: int) -> tuple[bytes, bytes]:
    """Return a key and a value for the `lease` bucket. `lease` is the ID as an unsigned number."""
    key = lease.to_bytes(8, "big")
    signed = int.from_bytes(key, "big", signed=True)
    return key, proto.Lease(ID=signed, TTL=ttl).SerializeToString()


@contextlib.contextmanager
def _translate_errors(path: pathlib.Path) -> Generator[None]:
    try:
        yield
    except ValueError as error:
        raise errors.ArchiveError(f"{path.name} is damaged: {error}") from error
