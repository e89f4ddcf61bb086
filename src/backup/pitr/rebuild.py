"""A snapshot of one revision, made of a backup and the archive, without an etcd."""

from __future__ import annotations

import bisect
import functools
import shutil
from typing import TYPE_CHECKING

import errors
from backup.catalog.manifest import Manifest
from backup.catalog.signing import Keys
from backup.pitr import archive, recovery_points
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from etcd.changelog import auth, kv_hash, replay, segment
from etcd.client import responses

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Mapping


_MARGIN = 64 << 20  # bytes to leave free on the disk


def rebuild(
    path: pathlib.Path,
    base: Manifest,
    revision: int,
    digest: str,
    recorded: archive.Archive,
    keys: Keys | None = None,
    *,
    enable_auth: bool = False,
) -> None:
    """Cut a backup back to a revision, or roll it forward to one, in place.

    Args:
        path: the backup, unpacked and verified, in a folder that nobody else can enter.
        base: its manifest.
        revision: the last one that stays.
        digest: of the segments to roll it forward through (`archive.digest`), "" for a cut.
        recorded: where they are, read without keys.
        keys: the application's, by which they were chosen.
        enable_auth: enable authentication in the result, even if the backup has it disabled.

    Raises:
        rclone_errors.RemoteError: that cannot be done, in one sentence; `path` is of no use then.
    """
    place = path.with_name("segments")
    try:
        if revision < base.revision:
            known = functools.partial(_granted, recorded, keys, base.cluster_id, place)
            replay.cut(path, revision, leases=known)
        elif revision > base.revision:
            every = recorded.read(base.cluster_id)
            found = _chosen(every, keys, base.revision, revision, digest)
            _refuse_full(path.parent, sum(each.size for each in found))  # etcd writes there, too
            place.mkdir(mode=0o700, exist_ok=True)
            files = recorded.get(found, place)
            told = _headers(files)
            _refuse_full(path.parent, sum(header.size for header in told))
            replay.roll_forward(
                path, files, revision, base.cluster_id, leases=lambda _: _ttls(told)
            )
            _compare(path, base, revision, [hashed for each in told for hashed in each.hashes])
        if enable_auth:
            _enable_auth(path)
    except errors.ArchiveError as error:
        raise RemoteError(error_map.Kind.CORRUPT, str(error)) from error
    finally:
        shutil.rmtree(place, ignore_errors=True)


def _enable_auth(path: pathlib.Path) -> None:
    try:
        auth.enable(path)
    except ValueError as error:
        raise errors.ArchiveError(f"{path.name} is damaged: {error}") from error


def _chosen(
    every: tuple[archive.Segment, ...],
    keys: Keys | None,
    after: int,
    until: int,
    digest: str,
) -> tuple[archive.Segment, ...]:
    """The segments that were chosen: by who knew the application's, or had no keys yet."""
    for counted in (archive.believed(every, keys), every):
        found = recovery_points.chain(counted, after, until)
        if archive.digest(found) == digest:
            return found
    raise RemoteError(
        error_map.Kind.CORRUPT,
        f"the archive is not what it was when revision {until} was chosen",
    )


def _granted(
    recorded: archive.Archive,
    keys: Keys | None,
    cluster_id: int,
    place: pathlib.Path,
    puts: Mapping[int, int],
) -> dict[int, int]:
    """Times to live of leases that had ended by the backup, as far as the archive has them.

    The segment that put a key with one tells of it, or the next where many came at once.
    """
    revisions = sorted(puts.values())
    every = archive.believed(recorded.read(cluster_id), keys)
    wanted: dict[archive.Segment, None] = {}
    for at, each in enumerate(every):
        if bisect.bisect_left(revisions, each.first) < bisect.bisect_right(revisions, each.last):
            wanted |= dict.fromkeys(every[at : at + 2])
    if not wanted:
        return {}
    _refuse_full(place.parent, sum(each.size for each in wanted))
    place.mkdir(mode=0o700, exist_ok=True)
    return _ttls(_headers([place / each.file for each in recorded.get_sound([*wanted], place)]))


def _ttls(headers: list[segment.Header]) -> dict[int, int]:
    return {int(lease, 16): ttl for each in headers for lease, ttl in each.leases.items()}


def _headers(paths: list[pathlib.Path]) -> list[segment.Header]:
    found: list[segment.Header] = []
    for path in paths:
        with path.open("rb") as file:
            found.append(segment.read_header(file))
    return found


def _refuse_full(folder: pathlib.Path, size: int) -> None:
    """Refuse changes that there is no room for."""
    needed, free = _MARGIN + size, shutil.disk_usage(folder).free
    if free < needed:
        raise RemoteError(
            error_map.Kind.FULL,
            f"{folder} has {free >> 20} MiB free, but the changes of that time need "
            f"{needed >> 20} MiB: make room and try again",
        )


def _compare(
    path: pathlib.Path,
    base: Manifest,
    revision: int,
    hashes: list[responses.HashKV],
) -> None:
    """Refuse a store whose hash is not what a member said that it was, as far as that is known.

    The hash of a store counts what a compaction left: a backup that was compacted since then
    cannot tell.
    """
    known = (h for h in hashes if base.revision < h.revision <= revision)
    known = [h for h in known if max(h.compact_revision, 1) >= base.first]
    if not known:
        return
    nearest = max(known, key=lambda hashed: hashed.revision)
    if not kv_hash.agrees(path, nearest.revision, nearest.compact_revision, nearest.hash):
        raise errors.ArchiveError(
            f"the archive is not what the cluster held at revision {nearest.revision}: restore a "
            "backup, or a moment before"
        )
