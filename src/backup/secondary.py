"""List the backups of the primary and the secondary remote as one folder."""

from __future__ import annotations

import time

from msgspec import structs

from backup.catalog import listing
from backup.catalog.listing import Listing
from backup.catalog.repository import Catalog
from backup.remote import rclone
from backup.remote.encryption import Encryption
from backup.remote.error_map import Kind, RemoteError


def read(primary: Catalog, copy: Catalog | None, *, partly: bool = False) -> Listing:
    """List the backups on both remotes, or on only one if the other cannot be read.

    `copy` is None if there is no secondary remote. With `partly`, the backups that can be
    decrypted are listed even if newer data cannot. `Listing.primary_error` then says so, and they
    can be chosen only by their IDs.

    Raises:
        RemoteError: neither remote can be read, or the newest data needs another passphrase.
    """
    try:
        found = _read_both(primary, copy)
        newest = max((*found.unreadable, *(each.id for each in found.manifests)), default="")
        if found.encryption.get(newest) is Encryption.UNKNOWN and newest in found.unreadable:
            raise primary.remote.passphrase_error()
    except RemoteError as error:
        if error.kind is not Kind.PASSPHRASE or not partly:
            raise
        found = primary.read_partly()
        if not found.manifests:
            raise
        problem = f"newer data cannot be read, because {error}"
        return structs.replace(found, problems=(problem, *found.problems), primary_error=problem)
    return found


def _read_both(primary: Catalog, copy: Catalog | None) -> Listing:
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
        unreadable=(primary.unreadable | copy.unreadable) - {manifest.id for manifest in both},
        move=primary.move if primary.manifests else primary.move or copy.move,
    )
