"""Puts what an assessment says into the keeper's status, for the keeper and for `health`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import structs

from backup.keeper_status import BackupStatus, FolderStatus
from backup.remote.encryption import Encryption

if TYPE_CHECKING:
    from backup.catalog.manifest import Manifest
    from backup.continuity.assessment import Assessment
    from backup.keeper_status import Status


def summarise(status: Status, found: Assessment, now: float) -> Status:
    """Return `status`, with the parts that describe the stored backups taken from `found`."""
    listing = found.listing
    newest = found.newest
    last = next(iter(found.current), None)

    def taken_at(backup: Manifest | None) -> float:
        return found.taken_at(backup, status.unit, now) if backup else 0.0

    folder = FolderStatus(
        listed_at=listing.listed_at or now,
        count=len(listing.manifests),
        unsigned=len(listing.manifests) - len(listing.authentic),
        clear_text=len(listing.encrypted_as(Encryption.CLEAR)),
        problems=listing.problems,
        write_denial=found.denial,
        mismatch=found.mismatch,
    )
    same = newest is not None and newest.id == status.backups.newest
    backups = BackupStatus(
        newest=newest.id if newest else "",
        newest_at=taken_at(newest),
        newest_revision=newest.revision if newest else 0,
        newest_seconds=newest.duration if newest else 0.0,
        unchanged_at=status.backups.unchanged_at if same else 0.0,
        doubted=last.id if last and listing.doubt(last) else "",
    )
    verified = found.verified
    before = status.verification
    # A newer verified backup, from any unit, makes an earlier failure irrelevant.
    newer = verified is not None and verified.id != before.verified_id
    newer = newer and taken_at(verified) > before.verified_at
    verification = structs.replace(
        before.without_errors() if newer else before,
        verified_id=verified.id if verified else "",
        verified_at=taken_at(verified),
        uncompared=verified is not None and verified.compared is False,
        archive_verified_at=taken_at(found.archive_verified),
    )
    return structs.replace(status, folder=folder, backups=backups, verification=verification)
