"""Compare the primary and the secondary remote, and list the backups of both as one folder."""

from __future__ import annotations

import itertools
import time
from typing import NamedTuple

from msgspec import structs

from backup import schedule
from backup.catalog import listing
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.pitr import archive
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote import rclone
from backup.remote.error_map import RemoteError

_BATCH_SEGMENTS = 200  # segments of one cluster in a batch
_BATCH_BYTES = 64 << 20  # bytes in a batch, unless a single segment is larger


class ArchiveDiff(NamedTuple):
    """The work that brings the archive on the secondary remote up to date.

    Attributes:
        needed: IDs of the backups that the secondary remote must keep, because the changes in its
            archive can only be replayed starting from them.
        missing: the segments to copy, sorted by cluster and revision.
        old: the expired segments to delete from the secondary remote.
    """

    needed: frozenset[str]
    missing: tuple[archive.Segment, ...]
    old: tuple[archive.Segment, ...]

    @property
    def next_batches(self) -> tuple[tuple[archive.Segment, ...], ...]:
        """The next batch of missing segments for each cluster.

        Every cluster gets a batch, so that a large backlog in one cluster does not delay the
        others.
        """
        found: list[tuple[archive.Segment, ...]] = []
        for _, segments in itertools.groupby(self.missing, key=lambda segment: segment.cluster_id):
            batch = tuple(itertools.islice(segments, _BATCH_SEGMENTS))
            sizes = itertools.accumulate(segment.size for segment in batch)
            count = sum(size <= _BATCH_BYTES for size in sizes)
            found.append(batch[: max(count, 1)])
        return tuple(found)


def read(primary: Catalog, copy: Catalog | None) -> Listing:
    """List the backups on both remotes, or on only one if the other cannot be read.

    `copy` is None if there is no secondary remote.

    Raises:
        RemoteError: neither remote can be read.
    """
    if copy is None:
        return primary.read()
    try:
        found = primary.read()
    except RemoteError as error:
        try:
            copied = copy.read()
        except RemoteError:
            raise error from None
        problem = (
            "the primary remote cannot be read, so only copies on the secondary remote are "
            f"listed: {error}"
        )
        problems = (problem, *copied.problems)
        return structs.replace(
            merge_listings(Listing(()), copied), problems=problems, primary_error=str(error)
        )
    try:
        return merge_listings(found, copy.read())
    except RemoteError as error:
        problem = f"cannot tell which backups have a copy on the secondary remote: {error}"
        return structs.replace(found, problems=(*found.problems, problem))


def check_visible(found: Listing, primary: rclone.Remote, copy: rclone.Remote | None) -> None:
    """Check that a remote that lists no backups is really empty. See `Remote.check_visible`.

    Raises:
        RemoteError: a remote may hold backups that cannot be seen.
    """
    if len(found.secondary_only) == len(found.manifests):
        primary.check_visible()
    if copy and not found.manifests:
        copy.check_visible()


def merge_listings(primary: Listing, copy: Listing) -> Listing:
    """Merge the backups of both remotes. The owner and the problems are those of the primary."""
    known = {manifest.id for manifest in primary.manifests}
    alone = tuple(manifest for manifest in copy.manifests if manifest.id not in known)
    times = {m.id: each.time_of(m) for each in (copy, primary) for m in each.manifests}
    signers = {**copy.signers, **primary.signers}
    both = (*primary.manifests, *alone)
    return structs.replace(
        primary,
        manifests=listing.sort_newest_first(both, times, time.time(), signers),
        signers=signers,
        written_at={**copy.written_at, **primary.written_at},
        reverted=primary.reverted | copy.reverted,
        times=times,
        authentic=primary.authentic | copy.authentic,
        pins={**copy.pins, **primary.pins},
        copied=frozenset(manifest.id for manifest in copy.manifests),
        secondary_only=frozenset(manifest.id for manifest in alone),
        encryption={**copy.encryption, **primary.encryption},
        unreadable=primary.unreadable | copy.unreadable,
    )


def backups_to_copy(
    primary: Listing, copy: Listing, retention: schedule.Retention, now: float, signed: bool
) -> tuple[Manifest, ...]:
    """Return the verified backups that the secondary remote lacks, newest first.

    Backups that the retention policy would delete right after copying are left out. `now` is a
    Unix time. If the application has signing keys (`signed`), only signed backups are copied,
    because copying would give an unsigned backup a valid signature.
    """
    trusted = primary.authentic if signed else {manifest.id for manifest in primary.manifests}
    verified = {m.id for m in primary.sound if m.verified_at is not None and m.id in trusted}
    have = {manifest.id for manifest in copy.manifests}
    both = merge_listings(primary, copy)
    both = structs.replace(both, foreign=primary.foreign | copy.foreign)
    after_copying = both.without({m.id for m in both.manifests} - have - verified)
    wanted = verified - have - after_copying.expired_ids(retention, now)
    return tuple(manifest for manifest in primary.manifests if manifest.id in wanted)


def diff_archives(
    primary: tuple[archive.Segment, ...],
    copy: tuple[archive.Segment, ...],
    copied: Listing,
    since: float,
) -> ArchiveDiff:
    """Return the segments to copy to the secondary remote, and those to delete from it.

    A segment that the primary remote has lost stays on the secondary until it expires.

    `copy` and `copied` are the segments and the backups on the secondary remote. Every recovery
    point after the Unix time `since` is kept.
    """
    both = dict.fromkeys((*primary, *copy))
    needed, old = RecoveryPoints(copied, tuple(both)).plan_pruning(since)
    gone = set(old)
    sizes = {segment: segment.size for segment in copy}

    def lacks(segment: archive.Segment) -> bool:
        """Return whether a segment's copy is missing, or incomplete after a failed upload."""
        size = sizes.get(segment)
        return size is None or (size != segment.size and -1 not in (size, segment.size))

    missing = (segment for segment in primary if segment not in gone and lacks(segment))
    return ArchiveDiff(
        needed,
        tuple(sorted(missing, key=lambda segment: segment.name)),
        tuple(segment for segment in copy if segment in gone),
    )
