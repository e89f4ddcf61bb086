"""Says what a plan for the newest data passes over. There is no I/O here."""

from __future__ import annotations

from typing import TYPE_CHECKING

from backup.catalog import write_access

if TYPE_CHECKING:
    from collections.abc import Iterator

    from backup.catalog.manifest import Manifest
    from backup.continuity.assessment import Assessment


def list_passed_over(found: Assessment, base: Manifest, revision: int) -> Iterator[str]:
    """Yield a warning for each kind of data that is stored, but that `latest` does not use.

    `base` is the backup that the charm chose, and `revision` the one that it restores.
    """
    listing = found.listing
    newer = listing.manifests[: listing.manifests.index(base)]
    if unsound := next((m for m in newer if listing.doubt(m)), None):
        yield f"WARNING: the newer backup {unsound.id} is not used: {listing.doubt(unsound)}"
    if (unreadable := max(listing.unreadable, default="")) > base.id:
        yield f"WARNING: the newer backup {unreadable} is not used: its manifest cannot be read"
    unsigned = (m for m in newer if m.id not in listing.authentic and m in listing.own)
    if base.id in listing.authentic and (first := next(unsigned, None)):
        yield f"WARNING: the newer backup {first.id} is not used: this application did not sign it"
    if other := _find_other_cluster(found, base, revision):
        yield (
            "WARNING: the folder also has backups of another cluster. To restore its newest one "
            f"instead, give backup-id={other.id}"
        )
    if base.cluster_id in listing.reverted:
        yield "WARNING: the cluster went back in time, and its writes since then are left out"
    if base.cluster_id in found.forked:
        yield (
            "WARNING: the cluster went back in time, and the secondary remote has its earlier "
            "history, which is not used. list-backups shows those backups"
        )
    yield from _compare_with_cluster(found, base, revision)


def _find_other_cluster(found: Assessment, base: Manifest, revision: int) -> Manifest | None:
    """Return the newest backup of a cluster that did not lead to `base`, or None."""
    listing = found.listing
    family = write_access.find_family(listing, base.cluster_id)
    if base.cluster_id not in listing.foreign:
        family = found.own_clusters
    related = {base.cluster_id, *(m.cluster_id for m in listing.signed)}
    for each in listing.manifests:
        # A restore starts above all earlier revisions. So a higher revision under another key is
        # from a folder that was taken over rather than inherited.
        other_key = listing.signer_of(each) != listing.signer_of(base)
        taken_over = other_key and each.revision > revision and each.cluster_id not in related
        if taken_over or each.cluster_id not in family:
            return each
    return None


def _compare_with_cluster(found: Assessment, base: Manifest, revision: int) -> Iterator[str]:
    """Yield a warning if the application has, or had, other data than the stored history."""
    token = found.claimant.token
    local = found.stored.local
    if base.cluster_id in found.listing.foreign and not found.claimant.continues:
        if token:
            yield "WARNING: this data is from another cluster, and replaces this cluster's own"
        return
    if token and base.token and base.token != token:
        yield "WARNING: this data is from before the last restore or recovery"
    snapshot = max(local.sound, key=lambda each: each.revision, default=None)
    if snapshot and snapshot.revision > revision:
        yield (
            f"WARNING: {local.local[snapshot.id].unit} has a snapshot with later data. To use it, "
            f"give backup-id={snapshot.id} instead"
        )
