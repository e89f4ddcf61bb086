"""Builds a snapshot of one revision from a backup and the archive, without running etcd."""

from __future__ import annotations

import bisect
import collections
import pathlib
import shutil
from collections.abc import Sequence

import errors
import progress
from backup.catalog.manifest import Manifest
from backup.catalog.signing import Keys
from backup.pitr import archive, auth_history, recovery_points, segment_list
from backup.pitr.archive import DamagedError
from backup.pitr.recovery_points import RebuildPlan
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from backup.snapshot_files import SNAPSHOTS, SnapshotFiles
from cluster.model.generation import PointInTime
from etcd.changelog import segment
from etcd.changelog.leases import ArchivedLeases, LeasedKeys
from etcd.client import responses
from machine import files

DOWNLOADS = "segments"
"""The folder next to the snapshot to which segments are downloaded. Files in it are reused."""


def rebuild(
    path: pathlib.Path,
    base: Manifest,
    point: PointInTime,
    source: archive.Archive,
    keys: Keys | None = None,
    listed: tuple[archive.Segment, ...] = (),
    snapshots: SnapshotFiles = SNAPSHOTS,
) -> str:
    """Truncate a backup to a revision, or roll it forward to that revision, in place.

    Args:
        path: the backup, decompressed and checked, in a private directory.
        base: its manifest.
        point: the revision, the segments to read, and whether to enable authentication.
        source: the archive, opened without keys so that it lists every segment.
        keys: the signing keys that were used to select the segments.
        listed: the segments to replay, if the caller knows them. That saves a listing.
        snapshots: changes the file.

    Returns:
        A warning about the keys whose TTL was guessed, or "".

    Raises:
        DamagedError: the segments that it names cannot be used.
        RemoteError: the rebuild failed for another reason. In both cases, `path` is unusable.
    """
    downloads = path.with_name(DOWNLOADS)
    revision, chosen = point.revision, point.segment_list
    warning = ""

    def find_leases(missing: LeasedKeys) -> ArchivedLeases:
        trusted = archive.trusted_segments(source.list_segments(base.cluster_id), keys)
        return read_leases(source, trusted, missing, downloads, chosen)[0]

    try:
        if revision < base.revision:
            with progress.phase("Removing later revisions"):
                warning = snapshots.truncate(path, revision, find_leases)
        elif revision > base.revision:
            every = listed or source.list_segments(base.cluster_id)
            found = _planned_segments(every, keys, base.revision, revision, point.segments, chosen)
            plan = RebuildPlan(revision, base, found)
            warning = roll_forward(path, plan, download(source, found, downloads), snapshots)
        if auth_history.AUTHENTICATION in point.extra_state:
            _enable_auth(path, snapshots)
    except errors.ArchiveError as error:
        raise RemoteError(error_map.Kind.CORRUPT, str(error)) from error
    finally:
        shutil.rmtree(downloads, ignore_errors=True)
    return warning


def download(
    source: archive.Archive, segments: Sequence[archive.Segment], folder: pathlib.Path
) -> list[pathlib.Path]:
    """Call `Archive.download` if the disk has room, and report the progress."""
    total = sum(each.size for each in segments)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    _check_space(folder, max(total - _size(folder), 0))  # etcd shares this disk
    with progress.phase("Downloading the archive", total, measure=lambda: _size(folder)):
        return source.download(segments, folder)


def roll_forward(
    path: pathlib.Path,
    plan: RebuildPlan,
    paths: list[pathlib.Path],
    snapshots: SnapshotFiles = SNAPSHOTS,
) -> str:
    """Replay a plan's segments, whose checked files are in `paths`, onto the backup at `path`.

    Return the same warning as `rebuild`.

    Raises:
        DamagedError: a segment is malformed, or the result has the wrong hash.
        RemoteError: the disk has too little space.
    """
    try:
        headers = [segment.read_header_at(each) for each in paths]
        _check_space(path.parent, sum(header.size for header in headers))
        with progress.phase("Replaying the archived changes"):
            warning = snapshots.roll_forward(
                path,
                paths,
                plan.revision,
                plan.base.cluster_id,
                lambda _: ArchivedLeases.from_headers(headers),
            )
    except errors.ArchiveError as error:
        pairs = zip(plan.segments, paths, strict=True)
        culprit = next((each for each, file in pairs if _is_malformed(file)), plan.segments[0])
        raise DamagedError(str(error), [culprit.name]) from error
    _check_hash(path, plan, [hashed for each in headers for hashed in each.hashes], snapshots)
    return warning


def _is_malformed(path: pathlib.Path) -> bool:
    try:
        collections.deque(segment.read(path), maxlen=0)
    except errors.ArchiveError:
        return True
    return False


def _size(folder: pathlib.Path) -> int:
    return sum(each.lstat().st_size for each in folder.iterdir())


def _enable_auth(path: pathlib.Path, snapshots: SnapshotFiles) -> None:
    try:
        snapshots.enable_auth(path)
    except ValueError as error:
        raise errors.ArchiveError(
            f"cannot enable authentication, because {path.name} is damaged: {error}"
        ) from error


def _planned_segments(
    every: tuple[archive.Segment, ...],
    keys: Keys | None,
    after: int,
    until: int,
    digest: str,
    chosen: str = "",
) -> tuple[archive.Segment, ...]:
    """Return the same consecutive segments that were chosen when the restore was planned.

    `digest` is the fingerprint of those segments, and `chosen` finds them among later uploads. If
    a plan has no such list, the choice is repeated: from the trusted segments only, and from all.
    """
    planned = segment_list.decode(chosen, every) or ()
    for candidates in (planned, archive.trusted_segments(every, keys), every):
        found = recovery_points.segment_chain(candidates, after, until)
        if archive.chain_digest(found) == digest:
            return found
    raise RemoteError(
        error_map.Kind.CORRUPT,
        f"the archive has changed since the restore to revision {until} was planned",
    )


def read_leases(
    source: archive.Archive,
    listed: Sequence[archive.Segment],
    missing: LeasedKeys,
    folder: pathlib.Path,
    chosen: str = "",
) -> tuple[ArchivedLeases, tuple[archive.Segment, ...]]:
    """Return the archive's record of the leases of some keys, and the segments that were read.

    A TTL is normally in the segment that wrote the key. If it was read late, it may be in the
    following segment. Damaged segments are skipped, unless `chosen` names the segments to read.

    Raises:
        RemoteError: a segment cannot be downloaded.
        errors.ArchiveError: a segment is malformed, or one that `chosen` names is gone.
    """
    puts = {put.revision for put in missing.values()}
    holding = set(_holding(listed, puts))
    ends = {(each.last + 1, each.ended) for each in holding}
    holding.update(_holding(listed, {first for first, _ in ends}))
    # Earlier charm revisions also put late TTLs into the next segment if that was empty.
    wanted = [each for each in listed if each in holding or (each.first, each.began) in ends]
    if chosen:
        if (planned := segment_list.decode(chosen, listed)) is None:
            raise errors.ArchiveError("the archive has changed since the restore was planned")
        used = tuple(filter(set(planned).__contains__, wanted))
        download(source, used, folder)
    else:
        _check_space(folder.parent, sum(each.size for each in wanted))
        folder.mkdir(mode=0o700, exist_ok=True)
        used = source.download_intact(wanted, folder)
    headers = (segment.read_header_at(folder / each.file) for each in used)
    return ArchivedLeases.from_headers(headers), used


def _holding(segments: Sequence[archive.Segment], revisions: set[int]) -> list[archive.Segment]:
    """Return the segments that hold any of these revisions."""
    ordered = sorted(revisions)
    return [
        each
        for each in segments
        if bisect.bisect_left(ordered, each.first) < bisect.bisect_right(ordered, each.last)
    ]


def _check_space(folder: pathlib.Path, size: int) -> None:
    """Raise an error if the disk has no space for `size` more bytes."""
    if problem := files.space_problem(folder, size):
        raise RemoteError(
            error_map.Kind.FULL,
            f"{problem} for the archived changes. Free some space and try again",
        )


def _check_hash(
    path: pathlib.Path, plan: RebuildPlan, hashes: list[responses.HashKV], snapshots: SnapshotFiles
) -> None:
    """Compare the rebuilt data with the newest usable HashKV result in the archive, if any.

    HashKV covers the history since the last compaction. So a hash is unusable if the backup was
    compacted further than the member was when it computed the hash.

    Raises:
        DamagedError: the hashes differ. It names the first segment after the last hash that fits.
    """
    base = plan.base
    usable = (h for h in hashes if max(h.compact_revision, 1) >= base.oldest_revision)
    known = [h for h in usable if base.revision < h.revision <= plan.revision]
    known.sort(key=lambda hashed: hashed.revision, reverse=True)
    fitting = (
        h for h in known if snapshots.matches_hash(path, h.revision, h.compact_revision, h.hash)
    )
    sound = next((each.revision for each in fitting), base.revision)
    if known and sound < known[0].revision:
        raise DamagedError(
            "the data rebuilt from the archive does not match the hash that the cluster had at "
            f"revision {known[0].revision}",
            [next(each.name for each in plan.segments if each.last > sound)],
        )
