"""Notices that a cluster lacks writes that are stored, as after a revert to a VM snapshot.

Such a cluster keeps its ID, and uses revision numbers again for other writes. Its backups would
count as the oldest, and the archive would mix two histories. So the cluster is asked for the last
write of the newest backup and of the last segment. A compaction removes that evidence, so the
finding is stored in the folder (`Listing.reverted`), where every unit and a standby see it. A
restore ends the state, because it changes the cluster ID.

No clock is involved: the remote is listed first, and the cluster is read afterwards.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, NamedTuple

import errors
from backup.catalog import write_access
from backup.pitr.archive import Segment
from etcd.changelog import last_write
from etcd.client.api import Client
from etcd.client.responses import LastWrite
from values import juju_run

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable

    from backup import worker
    from backup.catalog.listing import Listing
    from backup.catalog.signing import Keys
    from backup.pitr.archive import Archive
    from backup.remote import lsjson

CAUSE = "reverted"
_MEMBER_TIMEOUT = 3.0  # seconds


class Tip(NamedTuple):
    """The end of a stored history: a revision, and its last write if that is known."""

    revision: int
    write: LastWrite | None = None


def find_backup_tips(listing: Listing, cluster_id: int) -> list[Tip]:
    """Return the end of a cluster's signed backups, and of those of its successors.

    A cluster has a successor if it was reverted, together with Juju, to before a restore.
    """
    own = [m for m in listing.signed if m.cluster_id == cluster_id]
    generation = max((m.generation for m in own), default=0)
    later = [m for m in listing.signed if 0 < generation < m.generation]
    sound = [m for m in own if not m.doubt]
    return [
        Tip(max((m.revision for m in (*own, *later)), default=0)),
        *(Tip(m.revision, m.last_write) for m in sound[:1]),
    ]


def read_archive_tips(
    archive: Archive, cluster_id: int, keys: Keys, folder: pathlib.Path
) -> list[Tip]:
    """Return the end of a cluster's signed segments. One is downloaded to the private `folder`.

    Raises:
        RemoteError: the archive cannot be read.
    """
    reached = 0
    newest = list[Segment]()

    def consider(entry: lsjson.RemoteObject) -> None:
        nonlocal reached
        segment = Segment.parse(f"{cluster_id:x}/{entry.name}", entry.size)
        known = newest[0].last if newest else 0
        if segment and segment.last > known and segment.is_authentic(keys):
            reached = max(reached, segment.last)
            if segment.first <= segment.last:
                newest[:] = [segment]

    archive.remote.scan(f"{cluster_id:x}", consider)
    tips = [Tip(reached)]
    for each in archive.download_intact(newest, folder):
        with contextlib.suppress(errors.ArchiveError):
            tips.append(Tip(each.last, last_write.read_segment(folder / each.file)))
    return tips


def is_reverted(client: Client, cluster: worker.Cluster, tips: Iterable[Tip]) -> bool:
    """Return whether the cluster lacks any of `tips`, which are already on the remote.

    A single member that has lost writes is another fault, so every member is asked.

    Raises:
        errors.EtcdError: the cluster does not respond.
    """
    lacking = [tip for tip in tips if not _has(client, tip)]
    for url in cluster.endpoints if lacking and len(cluster.endpoints) > 1 else ():
        member = Client((url,), cluster.tls, _MEMBER_TIMEOUT)
        with contextlib.suppress(errors.EtcdError), member:
            if all(_has(member, tip) for tip in lacking):
                return False
    return bool(lacking)


def _has(client: Client, tip: Tip) -> bool:
    if tip.revision and client.revision() < tip.revision:
        return False
    return tip.write is None or not last_write.is_contradicted(client, tip.revision, tip.write)


def describe(application: str, folder: str, cluster_id: int) -> str:
    """Return the cause and the two ways out. Neither command discards any data."""
    preview = juju_run.quoted(application, "restore time=latest dry-run=true")
    return (
        "the cluster went back in time, and its backups have writes that it lacks. To keep its "
        f"current data, run {write_access.name_new_folder(application, folder, cluster_id)}. To "
        f"return to the backed-up data, start with {preview}"
    )
