"""A copy of the backups on a second remote, and both remotes seen as one folder."""

from __future__ import annotations

import dataclasses
import itertools
import time
from typing import NamedTuple

from backup import schedule
from backup.catalog import listing
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.pitr import archive
from backup.pitr.recovery_points import Moments
from backup.remote import rclone
from backup.remote.error_map import RemoteError

_AT_ONCE = 200  # segments of one cluster that are brought over at once
_MOST = 64 << 20  # bytes of those, but for one that is larger


class Changes(NamedTuple):
    """What is to be done for the copy of an archive.

    Attributes:
        needed: ids of the copied backups from which it begins: they stay.
        missing: what it lacks, by cluster and revision.
        old: what it has and need not have any more.
    """

    needed: frozenset[str]
    missing: tuple[archive.Segment, ...]
    old: tuple[archive.Segment, ...]

    @property
    def next(self) -> tuple[tuple[archive.Segment, ...], ...]:
        """The first ones that are missing of each cluster: none waits for another one's."""
        found: list[tuple[archive.Segment, ...]] = []
        for _, own in itertools.groupby(self.missing, key=lambda segment: segment.cluster_id):
            some = tuple(itertools.islice(own, _AT_ONCE))
            sizes = itertools.accumulate(segment.size for segment in some)
            count = sum(size <= _MOST for size in sizes)
            found.append(some[: max(count, 1)])
        return tuple(found)


def read(first: Catalog, copy: Catalog | None) -> Listing:
    """What there is on either remote; where one of them cannot be read, what the other one has.

    Args:
        first: where backups go.
        copy: where their copies go, None for nowhere.

    Raises:
        rclone_errors.RemoteError: neither can be read.
    """
    if copy is None:
        return first.read()
    try:
        found = first.read()
    except RemoteError as error:
        try:
            there = copy.read()
        except RemoteError:
            raise error from None
        told = f"only copies are listed: {error}"
        problems = (told, *there.problems)
        return dataclasses.replace(
            joined(Listing(()), there), problems=problems, unseen=str(error)
        )
    try:
        return joined(found, copy.read())
    except RemoteError as error:
        told = f"which backups have a copy is not known: {error}"
        return dataclasses.replace(found, problems=(*found.problems, told))


def refuse_unseen(found: Listing, first: rclone.Remote, copy: rclone.Remote | None) -> None:
    """Refuse a remote that shows no backup because it is another one than was meant.

    Raises:
        rclone_errors.RemoteError: what is wrong, in one sentence.
    """
    if len(found.alone) == len(found.manifests):
        first.refuse_unseen()
    if copy and not found.manifests:
        copy.refuse_unseen()


def joined(first: Listing, copy: Listing) -> Listing:
    """The backups of both; what else there is to say of a folder, the first one says."""
    known = {manifest.id for manifest in first.manifests}
    alone = tuple(manifest for manifest in copy.manifests if manifest.id not in known)
    times = {m.id: each.at(m) for each in (copy, first) for m in each.manifests}
    return dataclasses.replace(
        first,
        manifests=listing.ordered((*first.manifests, *alone), times, time.time()),
        times=times,
        authentic=first.authentic | copy.authentic,
        pins={**copy.pins, **first.pins},
        copied=frozenset(manifest.id for manifest in copy.manifests),
        alone=frozenset(manifest.id for manifest in alone),
        unread=first.unread | copy.unread,
    )


def missing(
    first: Listing,
    copy: Listing,
    retention: schedule.Retention,
    now: float,
    sealed: bool,
) -> tuple[Manifest, ...]:
    """The proven backups that the copy lacks and would keep, newest first.

    Args:
        first: what is where backups go.
        copy: what is where their copies go.
        retention: which ones stay, on either.
        now: seconds since the epoch.
        sealed: the application has keys for manifests: only what it wrote itself is copied, as a
            copy is sealed anew.
    """
    mine = first.authentic if sealed else {manifest.id for manifest in first.manifests}
    proven = {m.id for m in first.manifests if m.proven_at is not None and m.id in mine}
    have = {manifest.id for manifest in copy.manifests}
    both = joined(first, copy)
    would = both.without({m.id for m in both.manifests} - have - proven)
    wanted = proven - have - would.doomed(retention, now)
    return tuple(manifest for manifest in first.manifests if manifest.id in wanted)


def changes(
    first: tuple[archive.Segment, ...],
    copy: tuple[archive.Segment, ...],
    copied: Listing,
    since: float,
) -> Changes:
    """What the copy of an archive lacks, and what is too old for it.

    What the first has lost stays in the copy as long as it would have there.

    Args:
        first: the segments where backups go.
        copy: those where their copies go.
        copied: the backups there.
        since: every moment after this is kept, seconds since the epoch.
    """
    both = dict.fromkeys((*first, *copy))
    needed, old = Moments(copied, tuple(both)).needed(since)
    gone, sizes = set(old), {segment: segment.size for segment in copy}

    def lacks(segment: archive.Segment) -> bool:
        """Whether it is not there, or a part of it that a unit left which died."""
        size = sizes.get(segment)
        return size is None or (size != segment.size and -1 not in (size, segment.size))

    missing = (segment for segment in first if segment not in gone and lacks(segment))
    return Changes(
        needed,
        tuple(sorted(missing, key=lambda segment: segment.name)),
        tuple(segment for segment in copy if segment in gone),
    )
