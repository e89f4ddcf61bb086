"""The rules that an automatic recovery from total loss adds to `choice.Newest`."""

from __future__ import annotations

from msgspec import structs

from backup.catalog import manifest
from backup.catalog.listing import Listing
from backup.pitr.choice import Newest
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from cluster.analysis import revision_bump
from cluster.model.generation import Generation, RemoteBackup


def wanted_since(restored: Generation | None) -> Newest:
    """Return what a recovery may use, given the last confirmed restore from a backup.

    That is signed data only, and no backup from before the restore, which holds the data that the
    operator replaced. A restore starts far above all earlier revisions, so a backup's revision
    shows that. The generation in its manifest does not: it can be the previous one.
    """
    return Newest(signed=True, not_before=revision_bump.highest_known(restored))


def last_restore_source(record: Generation, listing: Listing, folder: str) -> RemoteBackup:
    """Return the source of the last restore, for a cluster that took no backup after it.

    `record` is the generation that the restore created. `listing` describes `folder`.

    Raises:
        RemoteError: the source of the last restore is no longer available.
    """
    detail = record.detail
    present = {manifest.id for manifest in listing.manifests}
    if not isinstance(detail, RemoteBackup) or (
        detail.folder == folder and detail.id not in present
    ):
        name = detail.id if isinstance(detail, RemoteBackup) else "a file"
        raise RemoteError(
            error_map.Kind.NOT_FOUND,
            f"the source of the last restore ({name}) is no longer available. The backups are not "
            "used, because they hold the data that the restore replaced",
        )
    check_no_newer_backup(listing, detail.first_revision)
    high = max(detail.first_revision, listing.highest_revision)
    return structs.replace(detail, first_revision=high, previous_token="", previous_number=0)


def check_no_newer_backup(listing: Listing, revision: int) -> None:
    """Reject a recovery to `revision` if a newer backup exists but has an unreadable manifest.

    Raises:
        RemoteError: there is such a backup.
    """
    newer = [each for each in listing.unreadable if manifest.parse_id(each).revision > revision]
    if newer:
        raise RemoteError(
            error_map.Kind.OTHER,
            f"a newer backup exists, {max(newer)}, but its manifest cannot be read",
        )
