"""Notices that the two remotes hold different histories of a cluster. There is no I/O here.

That happens if the primary remote is lost and the cluster goes back in time, because the keeper
then finds nothing to compare the cluster with. In one history, revisions never fall. So the
evidence is a backup on the primary remote that is later than the end of the copy, but has a lower
revision. The stores' clocks count as well as the units', because a revert often sets those back.
Two backups of one revision with different last writes are evidence too.

Only data that the primary remote lacks counts as the end of the copy. So clocks that differ a
little do no harm while the primary is intact. A backup that both remotes have shows that they
share its cluster's history.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.pitr.archive import Place, Segment


class _End(NamedTuple):
    """The highest revision that the copy has of a cluster, and the Unix time of its upload."""

    revision: int
    stored_at: float


def find(listing: Listing, segments: Iterable[Segment]) -> frozenset[int]:
    """Return the IDs of the clusters whose data on the copy is not of the primary's history.

    `listing` and `segments` are those of both remotes together.
    """
    if listing.copied is None:
        return frozenset()
    shared = list_shared(listing)
    unshared = [m for m in listing.manifests if m.cluster_id not in shared]
    signed = {m.cluster_id for m in listing.signed}
    ends = _find_ends(listing, segments)
    on_copy = [m for m in unshared if m.id in listing.secondary_only]
    forked: set[int] = set()
    for backup in (m for m in unshared if m.id not in listing.secondary_only):
        if any(_contradict(backup, each) for each in on_copy):
            forked.add(backup.cluster_id)
        uploaded_at = listing.written_at.get(backup.file, 0.0)
        began = max(uploaded_at - backup.duration, listing.time_of(backup))
        for cluster_id, end in ends.items():
            # Another of this application's clusters is ahead after a revert to before a restore.
            related = cluster_id == backup.cluster_id or {cluster_id, backup.cluster_id} <= signed
            marked = cluster_id == backup.cluster_id and cluster_id in listing.reverted
            behind = backup.revision < end.revision or marked
            if related and behind and began > end.stored_at:
                forked |= {cluster_id, backup.cluster_id}
    return frozenset(forked)


def list_shared(listing: Listing) -> set[int]:
    """Return the IDs of the clusters that have a backup on both remotes."""
    on_both = (listing.copied or frozenset()) - listing.secondary_only
    return {m.cluster_id for m in listing.manifests if m.id in on_both}


def _contradict(one: Manifest, other: Manifest) -> bool:
    """Return whether two backups hold different data for the same revision of a cluster."""
    if (one.cluster_id, one.revision) != (other.cluster_id, other.revision):
        return False
    return one.contradicts(other.last_write) and other.contradicts(one.last_write)


def _find_ends(listing: Listing, segments: Iterable[Segment]) -> dict[int, _End]:
    """Return the end of the copy for each cluster that has no backup on both remotes."""
    found = [
        (m.cluster_id, _End(m.revision, listing.written_at.get(m.file) or m.taken_at))
        for m in listing.manifests
        if m.id in listing.secondary_only
    ]
    found += (
        (each.cluster_id, _End(each.last, each.stored or each.ended))
        for each in segments
        if each.place is Place.COPY
    )
    shared = list_shared(listing)
    return {cluster_id: end for cluster_id, end in sorted(found) if cluster_id not in shared}
