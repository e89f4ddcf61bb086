"""Puts what an assessment says into the keeper's status, for the keeper and for `health`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import structs

from backup.remote.encryption import Encryption

if TYPE_CHECKING:
    from backup.catalog.manifest import Manifest
    from backup.continuity.assessment import Assessment
    from backup.keeper_status import Status


def summarise(status: Status, found: Assessment, now: float) -> Status:
    """Return `status`, with the fields that describe the stored backups taken from `found`."""
    listing = found.listing
    newest = found.newest
    last = next(iter(found.current), None)

    def taken_at(backup: Manifest | None) -> float:
        return found.taken_at(backup, status.unit, now) if backup else 0.0

    verified = found.verified
    # A newer verified backup, from any unit, makes an earlier failure irrelevant.
    newer = verified is not None and verified.id != status.verified_id
    newer = newer and taken_at(verified) > status.verified_at
    same = newest is not None and newest.id == status.newest
    return structs.replace(
        status,
        listed_at=listing.listed_at or now,
        count=len(listing.manifests),
        unsigned=len(listing.manifests) - len(listing.authentic),
        clear_text=len(listing.encrypted_as(Encryption.CLEAR)),
        problems=listing.problems,
        write_denial=found.denial,
        mismatch=found.mismatch,
        newest=newest.id if newest else "",
        doubted=last.id if last and listing.doubt(last) else "",
        newest_at=taken_at(newest),
        newest_revision=newest.revision if newest else 0,
        newest_seconds=newest.duration if newest else 0.0,
        unchanged_at=status.unchanged_at if same else 0.0,
        verified_id=verified.id if verified else "",
        verified_at=taken_at(verified),
        uncompared=verified is not None and verified.compared is False,
        verification_error="" if newer else status.verification_error,
        inconclusive_error="" if newer else status.inconclusive_error,
        archive_verified_at=taken_at(found.archive_verified),
    )
