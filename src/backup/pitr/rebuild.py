"""Builds a snapshot of one revision from a backup and the archive, without running etcd."""

from __future__ import annotations

import bisect
import functools
import itertools
import shutil
from typing import TYPE_CHECKING

import errors
import progress
from backup.catalog.manifest import Manifest
from backup.catalog.signing import Keys
from backup.pitr import archive, auth_history, recovery_points
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from etcd.changelog import auth, kv_hash, replay, segment
from etcd.client import responses
from machine.files import SPACE_MARGIN

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Mapping


def rebuild(
    path: pathlib.Path,
    base: Manifest,
    revision: int,
    digest: str,
    source: archive.Archive,
    keys: Keys | None = None,
    *,
    enable_auth: bool = False,
    listed: tuple[archive.Segment, ...] = (),
) -> None:
    """Truncate a backup to a revision, or roll it forward to that revision, in place.

    Args:
        path: the backup, decompressed and checked, in a private directory.
        base: its manifest.
        revision: the last revision of the result.
        digest: the `archive.chain_digest` of the segments to replay, or "" for none.
        source: the archive, opened without keys so that it lists every segment.
        keys: the signing keys that were used to select the segments.
        enable_auth: enable authentication in the result, even if the backup has it disabled.
        listed: the segments to replay, if the caller knows them. That saves a listing.

    Raises:
        RemoteError: the rebuild failed. The file at `path` is then unusable.
    """
    downloads = path.with_name("segments")
    try:
        if revision < base.revision:
            known = functools.partial(_archived_ttls, source, keys, base.cluster_id, downloads)
            with progress.phase("Removing later revisions"):
                replay.truncate(path, revision, leases=known)
        elif revision > base.revision:
            every = listed or source.list_segments(base.cluster_id)
            found = _planned_segments(every, keys, base.revision, revision, digest)
            total, written = sum(each.size for each in found), functools.partial(_size, downloads)
            _check_space(path.parent, total)  # etcd shares this disk
            downloads.mkdir(mode=0o700, exist_ok=True)
            with progress.phase("Downloading the archive", total, measure=written):
                files = source.download(found, downloads)
            roll_forward(path, base, revision, files)
        if enable_auth:
            _enable_auth(path)
    except errors.ArchiveError as error:
        raise RemoteError(error_map.Kind.CORRUPT, str(error)) from error
    finally:
        shutil.rmtree(downloads, ignore_errors=True)


def roll_forward(
    path: pathlib.Path, base: Manifest, revision: int, segments: list[pathlib.Path]
) -> None:
    """Replay checked segment files onto the backup at `path`, up to a revision.

    Raises:
        errors.ArchiveError: a segment is malformed, or the result has the wrong hash.
        RemoteError: the disk has too little space.
    """
    headers = [segment.read_header_at(each) for each in segments]
    _check_space(path.parent, sum(header.size for header in headers))
    with progress.phase("Replaying the archived changes"):
        replay.roll_forward(
            path, segments, revision, base.cluster_id, leases=lambda _: _ttls(headers)
        )
    _check_hash(path, base, revision, [hashed for each in headers for hashed in each.hashes])


def _size(folder: pathlib.Path) -> int:
    return sum(each.lstat().st_size for each in folder.iterdir())


def _enable_auth(path: pathlib.Path) -> None:
    try:
        auth.enable(path)
    except ValueError as error:
        raise errors.ArchiveError(
            f"cannot enable authentication, because {path.name} is damaged: {error}"
        ) from error


def _planned_segments(
    every: tuple[archive.Segment, ...], keys: Keys | None, after: int, until: int, digest: str
) -> tuple[archive.Segment, ...]:
    """Return the same consecutive segments that were chosen when the restore was planned.

    `digest` is the fingerprint of those segments. They were chosen either from the trusted
    segments only, from all segments, or without those of a reverted cluster's second history. This
    tries each, and returns the chain that matches `digest`.
    """
    trusted = archive.trusted_segments(every, keys)
    unforked = (archive.without_fork(trusted, each.cluster_id) for each in trusted[:1])
    for candidates in itertools.chain((trusted, every), unforked):
        found = recovery_points.segment_chain(candidates, after, until)
        if archive.chain_digest(found) == digest:
            return found
    raise RemoteError(
        error_map.Kind.CORRUPT,
        f"the archive has changed since the restore to revision {until} was planned",
    )


def _archived_ttls(
    source: archive.Archive,
    keys: Keys | None,
    cluster_id: int,
    downloads: pathlib.Path,
    puts: Mapping[int, int],
) -> dict[int, int]:
    """Return the archived TTLs of leases that no longer existed when the backup was taken.

    A lease's TTL is normally in the header of the segment that wrote a key with that lease. If
    many leases appeared at once, the TTL may be in the following segment, so that segment is read
    too.
    """
    revisions = sorted(puts.values())
    every = archive.trusted_segments(source.list_segments(cluster_id), keys)
    wanted: dict[archive.Segment, None] = {}
    for at, each in enumerate(every):
        if bisect.bisect_left(revisions, each.first) < bisect.bisect_right(revisions, each.last):
            wanted |= dict.fromkeys(every[at : at + 2])
    if not wanted:
        return {}
    _check_space(downloads.parent, sum(each.size for each in wanted))
    downloads.mkdir(mode=0o700, exist_ok=True)
    return _ttls(auth_history.read_headers(source, [*wanted], downloads))


def _ttls(headers: list[segment.Header]) -> dict[int, int]:
    return {int(lease, 16): ttl for each in headers for lease, ttl in each.leases.items()}


def _check_space(folder: pathlib.Path, size: int) -> None:
    """Raise an error if the disk has no space for `size` more bytes."""
    needed, free = SPACE_MARGIN + size, shutil.disk_usage(folder).free
    if free < needed:
        raise RemoteError(
            error_map.Kind.FULL,
            f"{folder} has {free >> 20} MiB free, but the archived changes need "
            f"{needed >> 20} MiB. Free some space and try again",
        )


def _check_hash(
    path: pathlib.Path, base: Manifest, revision: int, hashes: list[responses.HashKV]
) -> None:
    """Compare the rebuilt data with the newest usable HashKV result in the archive, if any.

    HashKV covers the history since the last compaction. So a hash is unusable if the backup was
    compacted further than the member was when it computed the hash.

    Raises:
        errors.ArchiveError: the hashes differ.
    """
    known = (h for h in hashes if base.revision < h.revision <= revision)
    known = [h for h in known if max(h.compact_revision, 1) >= base.oldest_revision]
    if not known:
        return
    nearest = max(known, key=lambda hashed: hashed.revision)
    if not kv_hash.matches_hash(path, nearest.revision, nearest.compact_revision, nearest.hash):
        raise errors.ArchiveError(
            "the data rebuilt from the archive does not match the hash that the cluster had at "
            f"revision {nearest.revision}. Restore a plain backup or an earlier point in time "
            "instead"
        )
