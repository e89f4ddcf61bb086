"""Records in the owner file what retention must know about earlier clusters. There is no I/O here.

An application that takes a folder over may have other options than its predecessor, often just the
defaults. So each owner records its retention, and the next owner keeps the inherited backups by
it. That ends when the operator changes the option on the new owner.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import structs

from backup.catalog.owner import EarlierCluster, FolderOwner, RetentionOptions

if TYPE_CHECKING:
    from backup.catalog.listing import Listing


def add_retention(
    new: FolderOwner, options: RetentionOptions | None, listing: Listing
) -> FolderOwner:
    """Return the record `new`, with what it must carry over from the folder's present record.

    `options` are those of the new record's application, or None while they are refused.
    """
    old = listing.owner
    # Either clock may be behind, and the store's time is only that of its newest object.
    now = float(int(max(listing.listed_at, listing.store_time)))
    known = {each.id: each for each in old.earlier} if old else {}
    same = old is not None and _is_same_application(old, new, listing)
    before = old.retention if old else None
    signed = {f"{each.cluster_id:x}" for each in listing.signed}
    earlier: list[EarlierCluster] = []
    for name in new.clusters:
        cluster = known.get(name, EarlierCluster(name, now))
        if same:
            cluster = _forget_changed(cluster, before, options)
        elif old or name not in signed:
            # Without a record, nothing shows that any of the backups may expire.
            cluster = _inherit(cluster, before or RetentionOptions())
        earlier.append(structs.replace(cluster, replaced_at=min(cluster.replaced_at, now)))
    recorded = options or (before if same else None)
    return structs.replace(new, retention=recorded, earlier=tuple(earlier))


def _is_same_application(old: FolderOwner, new: FolderOwner, listing: Listing) -> bool:
    """Return whether two records are of one deployment. A namesake has signed no backup yet."""
    named = (old.model_uuid, old.application) == (new.model_uuid, new.application)
    return named and (old.token == new.token or bool(listing.signed))


def _inherit(cluster: EarlierCluster, options: RetentionOptions) -> EarlierCluster:
    """Return a cluster with its owner's options, unless that owner had inherited others."""
    return structs.replace(
        cluster,
        backups=options.backups if cluster.backups is None else cluster.backups,
        archive=options.archive if cluster.archive is None else cluster.archive,
    )


def _forget_changed(
    cluster: EarlierCluster, before: RetentionOptions | None, now: RetentionOptions | None
) -> EarlierCluster:
    """Return a cluster without the inherited value of each option that the operator has set."""
    if before is None or now is None:
        return cluster
    return structs.replace(
        cluster,
        backups=cluster.backups if now.backups == before.backups else None,
        archive=cluster.archive if now.archive == before.archive else None,
    )
