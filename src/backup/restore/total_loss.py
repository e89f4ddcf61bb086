"""What a cluster is founded from whose disks are all lost, where nobody was asked."""

from __future__ import annotations

import dataclasses
import itertools
import pathlib
import sys
import tempfile
from typing import TYPE_CHECKING

from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.signing import Keys
from backup.pitr import archive, auth_history, recovery_points
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from cluster.model import generation
from cluster.model.generation import Detail, Generation

if TYPE_CHECKING:
    from collections.abc import Iterable


def with_changes(
    detail: Detail,
    recorded: Iterable[archive.Segment],
    keys: Keys,
) -> Detail:
    """A backup with the changes since, as far as this application archived all of them.

    Args:
        detail: what a record says of the backup.
        recorded: the archive of its cluster.
        keys: the application's.
    """
    found = recovery_points.chain(recorded, detail.revision, sys.maxsize)
    way = tuple(itertools.takewhile(lambda segment: segment.authentic(keys), found))
    if not way:
        return detail
    last = way[-1].last
    return dataclasses.replace(
        detail,
        source="moment",
        revision=last,
        segments=archive.digest(way),
        high=max(detail.high, last),
    )


def restored(
    record: Generation | None,
    listing: Listing,
    proven: Manifest,
    folder: str,
) -> Detail | None:
    """What the cluster was restored from last, where no backup was proven since.

    The newest proven one is what that restore had undone, also where a recovery came after it.

    Args:
        record: of the last restore, or the committed one.
        listing: the backups.
        proven: the newest proven one.
        folder: where they are.

    Raises:
        rclone_errors.RemoteError: that cannot be had any more.
    """
    if record is None or record.source is not generation.Source.BACKUP or not record.confirmed:
        return None
    if proven.token == record.token or proven.generation > record.number:
        return None
    detail, there = record.detail, {manifest.id for manifest in listing.manifests}
    if not detail.id or (detail.folder == folder and detail.id not in there):
        raise RemoteError(
            error_map.Kind.NOT_FOUND,
            f"{detail.id or 'the file'} that was restored last is gone, and {proven.id} is what "
            "that restore had undone",
        )
    refuse_older(listing, detail.high)
    high = max(detail.high, listing.high)
    return dataclasses.replace(detail, high=high, previous_token="", previous_number=0)


def auth_last_enabled(listing: Listing, recorded: archive.Archive, since: int) -> bool:
    """Return whether the newest backup or segment shows authentication enabled.

    Unverified backups and segments after a gap count too, although recovery does not use them.

    Args:
        listing: the backups.
        recorded: the archive.
        since: the generation of the last restore. Earlier generations are ignored, because the
            operator may have disabled authentication with that restore.

    Raises:
        rclone_errors.RemoteError: the archive cannot be read.
        errors.ArchiveError: a segment cannot be parsed.
    """
    ours = [m for m in listing.manifests if m.id in listing.authentic and m.generation >= since]
    if not ours:
        return False
    cluster_id = ours[0].cluster_id
    newest = sorted(recorded.read(cluster_id), key=lambda s: (s.last, s.ended))[-2:]
    with tempfile.TemporaryDirectory() as folder:
        headers = auth_history.read_headers(recorded, newest, pathlib.Path(folder))
    return auth_history.last_enabled((m for m in ours if m.cluster_id == cluster_id), headers)


def with_authentication(detail: Detail) -> Detail:
    """Return the same source, changed so that it is restored with authentication enabled."""
    if auth_history.AUTHENTICATION in detail.carries:
        return detail
    carries = auth_history.with_authentication(detail.carries)
    return dataclasses.replace(detail, source="moment", carries=carries)


def refuse_older(listing: Listing, revision: int) -> None:
    """Refuse to found from a revision where a backup above it may be there.

    Raises:
        rclone_errors.RemoteError: its manifest cannot be read.
    """
    newer = [each for each in listing.unread if int(each.split("-")[2][1:]) > revision]
    if newer:
        raise RemoteError(
            error_map.Kind.OTHER, f"the manifest of {max(newer)}, a newer one, cannot be read"
        )
