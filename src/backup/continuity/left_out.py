"""Says what a plan leaves out, if the charm chose it. There is no I/O here."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from backup.catalog import manifest, write_access
from backup.pitr import choice

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from backup.catalog.manifest import Manifest
    from backup.catalog.owner import Move
    from backup.continuity.assessment import Assessment
    from backup.pitr.recovery_points import RebuildPlan

_SEGMENT_LOST = "a segment of the archive is missing, damaged or of another history"


class Newer(NamedTuple):
    """Data that can be restored instead of a plan, and that has later writes.

    Attributes:
        snapshot_id: the ID of a local snapshot on `unit`, or "" for what `time=latest` restores.
        move: the data is in the folder that continues this one. Its revision is unknown.
    """

    revision: int
    snapshot_id: str = ""
    unit: str = ""
    move: Move | None = None


class Unusable(NamedTuple):
    """The newest data that the remote shows, if a plan cannot reach it.

    Attributes:
        backup_id: the backup in doubt that has it. It can be restored by this ID.
    """

    revision: int
    cause: str
    backup_id: str = ""


def find_unusable(
    found: Assessment, plan: RebuildPlan, damaged: Collection[str]
) -> Unusable | None:
    """Return the newest stored data of a plan's cluster, if that is later than the plan.

    A cluster that went back in time has stored two histories. A plan rightly leaves one out.
    """
    listing = found.listing
    cluster_id = plan.base.cluster_id
    if cluster_id in listing.reverted | found.forked:
        return None
    is_signed = plan.base.id in listing.authentic
    candidates = [
        Unusable(m.revision, f"backup {m.id} is not used, because {doubt}", m.id)
        for m in (listing.signed if is_signed else listing.manifests)
        if m.cluster_id == cluster_id and (doubt := listing.doubt(m))
    ]
    candidates += (
        Unusable(m.revision, f"backup {m.id} is damaged")
        for m in listing.manifests
        if m.cluster_id == cluster_id and m.id in damaged
    )
    candidates += (
        Unusable(manifest.parse_id(each).revision, f"the manifest of backup {each} cannot be read")
        for each in listing.unreadable
        if each > plan.base.id
    )
    archived = max((s.last for s in found.points.timelines.get(cluster_id, ())), default=0)
    candidates.append(Unusable(archived, _SEGMENT_LOST))
    newest = max(candidates, key=lambda each: each.revision)
    return newest if newest.revision > plan.revision else None


def list_newer(found: Assessment, plan: RebuildPlan, damaged: Collection[str]) -> Iterator[Newer]:
    """Yield the data that is later than a plan: in another folder, in this one, and on a unit."""
    if found.listing.move:
        yield Newer(0, move=found.listing.move)
        return
    newest = choice.find(found.points, choice.Newest(), damaged)
    if newest and newest.revision > plan.revision:
        yield Newer(newest.revision)
    if plan.base.cluster_id in found.listing.foreign:
        return  # The revisions of another application's cluster say nothing about ours.
    if plan.base.cluster_id in found.listing.reverted:
        # The cluster went back in time, and has saved local snapshots of its new history since.
        # They lack the remote's last writes, even if their revisions are higher.
        return
    local = found.stored.local
    snapshot = max(local.without(damaged).sound, key=lambda each: each.revision, default=None)
    if snapshot and snapshot.revision > (newest or plan).revision:
        yield Newer(snapshot.revision, snapshot.id, local.local[snapshot.id].unit)


def list_warnings(found: Assessment, plan: RebuildPlan, damaged: Collection[str]) -> Iterator[str]:
    """Yield a warning for each kind of stored data that a plan cannot use, or must not trust."""
    base = plan.base
    listing = found.listing
    reach = (choice.find(found.points, choice.Newest(base.cluster_id), damaged) or plan).revision
    archived = max((s.last for s in found.points.timelines.get(base.cluster_id, ())), default=0)
    if archived > reach:
        lost = f"revisions {reach + 1} to {archived}"
        yield f"WARNING: {lost} cannot be restored, because {_SEGMENT_LOST}"
    if base.compared is False and len(base.members) != 1 and choice.is_uncompared(base):
        yield (
            f"WARNING: backup {base.id} was never compared with the other members, so it has any "
            "damage that its member had"
        )
    newer = listing.manifests[: listing.manifests.index(base)]
    if unsound := next((m for m in newer if listing.doubt(m) or m.id in damaged), None):
        why = listing.doubt(unsound) or "it is damaged"
        yield f"WARNING: the newer backup {unsound.id} is not used: {why}"
    if (unreadable := max(listing.unreadable, default="")) > base.id:
        yield f"WARNING: the newer backup {unreadable} is not used: its manifest cannot be read"
    unsigned = (m for m in newer if m.id not in listing.authentic and m in listing.own)
    if base.id in listing.authentic and (first := next(unsigned, None)):
        yield f"WARNING: the newer backup {first.id} is not used: this application did not sign it"
    if other := _find_other_cluster(found, base, plan.revision):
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
    if token := found.claimant.token:
        if base.cluster_id in listing.foreign and not found.claimant.continues:
            yield "WARNING: this data is from another cluster, and replaces this cluster's own"
        elif base.token and base.token != token:
            yield "WARNING: this data is from before the last restore or recovery"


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
