"""Choose the source of an automatic recovery after all disks were lost."""

from __future__ import annotations

import itertools
import pathlib
import sys
import tempfile
from typing import TYPE_CHECKING

from msgspec import structs

from backup.catalog.listing import Listing
from backup.catalog.signing import Keys
from backup.pitr import archive, auth_history, recovery_points, segment_list
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from cluster.analysis import recovery_source
from cluster.model.generation import Generation, RemoteBackup

if TYPE_CHECKING:
    from collections.abc import Sequence


def with_changes(
    detail: RemoteBackup,
    recorded: Sequence[archive.Segment],
    keys: Keys,
) -> RemoteBackup:
    """Return a restore source that replays the later archived changes onto a backup.

    The changes end at the first gap or the first segment that this application did not sign. If
    there are no such changes, return `detail` unchanged. `recorded` holds the segments of the
    backup's cluster.
    """
    found = recovery_points.segment_chain(recorded, detail.revision, sys.maxsize)
    segments = tuple(itertools.takewhile(lambda segment: segment.is_authentic(keys), found))
    if not segments:
        return detail
    last = segments[-1].last
    return detail.to_point_in_time(
        revision=last,
        segments=archive.chain_digest(segments),
        segment_list=segment_list.encode(segments, recorded),
        first_revision=max(detail.first_revision, last),
    )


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


def auth_last_enabled(
    listing: Listing, recorded: archive.Archive, restored: Generation | None
) -> bool:
    """Return whether the newest backup or segment shows authentication enabled.

    Unverified backups and segments after a gap count too, although recovery does not use them.
    Backups from before the last restore, `restored`, are ignored, because the operator may have
    disabled authentication with that restore.

    Raises:
        RemoteError: the archive cannot be read.
        errors.ArchiveError: a segment cannot be parsed.
    """
    ours = recovery_source.taken_since(listing.signed, restored)
    if not ours:
        return False
    cluster_id = ours[0].cluster_id
    newest = sorted(recorded.list_segments(cluster_id), key=lambda s: (s.last, s.ended))[-2:]
    with tempfile.TemporaryDirectory() as folder:
        headers = auth_history.read_headers(recorded, newest, pathlib.Path(folder))
    return auth_history.last_enabled((m for m in ours if m.cluster_id == cluster_id), headers)


def with_authentication(detail: RemoteBackup) -> RemoteBackup:
    """Return a copy of a restore source that will be restored with authentication enabled."""
    if auth_history.AUTHENTICATION in detail.extra_state:
        return detail
    extra_state = auth_history.with_authentication(detail.extra_state)
    return detail.to_point_in_time(extra_state=extra_state)


def check_no_newer_backup(listing: Listing, revision: int) -> None:
    """Reject a recovery to `revision` if a newer backup exists but has an unreadable manifest.

    Raises:
        RemoteError: there is such a backup.
    """
    newer = [each for each in listing.unreadable if int(each.split("-")[2][1:]) > revision]
    if newer:
        raise RemoteError(
            error_map.Kind.OTHER,
            f"a newer backup exists, {max(newer)}, but its manifest cannot be read",
        )
