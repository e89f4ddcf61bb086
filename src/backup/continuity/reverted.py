"""Notices that a cluster is behind its own backups, as after a revert to a VM snapshot.

Such a cluster keeps its ID, and uses revision numbers again for other writes. Its backups would
count as the oldest, and the archive would mix two histories. Its revision soon passes that of the
backups, which hides the evidence. So the finding is stored in the folder (`Listing.reverted`),
where every unit and a standby see it. A restore ends the state, because it changes the cluster ID.

No clock is involved: the remote is listed first, and the cluster's revision is read afterwards.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import errors
from backup.pitr.archive import Segment
from etcd.client.api import Client
from values import juju_run

if TYPE_CHECKING:
    from backup import worker
    from backup.catalog.listing import Listing
    from backup.catalog.signing import Keys
    from backup.pitr.archive import Archive
    from backup.remote import lsjson

CAUSE = "reverted"
_MEMBER_TIMEOUT = 3.0  # seconds


def backed_up_revision(listing: Listing, cluster_id: int) -> int:
    """Return the highest revision in the signed backups of a cluster and of its successors.

    A cluster has a successor if it was reverted, together with Juju, to before a restore.
    """
    own = [m for m in listing.signed if m.cluster_id == cluster_id]
    generation = max((m.generation for m in own), default=0)
    later = [m for m in listing.signed if 0 < generation < m.generation]
    return max((m.revision for m in (*own, *later)), default=0)


def archived_revision(archive: Archive, cluster_id: int, keys: Keys, above: int) -> int:
    """Return the highest revision in a cluster's signed segments, or 0 unless it exceeds `above`.

    Raises:
        RemoteError: the archive cannot be listed.
    """
    highest = 0

    def consider(entry: lsjson.Entry) -> None:
        nonlocal highest
        segment = Segment.parse(f"{cluster_id:x}/{entry.name}")
        if segment and segment.last > max(highest, above) and segment.is_authentic(keys):
            highest = segment.last

    archive.remote.scan(f"{cluster_id:x}", consider)
    return highest


def is_behind(client: Client, cluster: worker.Cluster, stored: int) -> bool:
    """Return whether the cluster lacks the revision `stored`, which is already on the remote.

    A single member that has lost writes is another fault, so every member is asked.

    Raises:
        errors.EtcdError: the cluster does not respond.
    """
    if client.revision() >= stored:
        return False
    for url in cluster.endpoints if len(cluster.endpoints) > 1 else ():
        member = Client((url,), cluster.tls, _MEMBER_TIMEOUT)
        with contextlib.suppress(errors.EtcdError), member:
            if member.revision() >= stored:
                return False
    return True


def describe(application: str) -> str:
    """Return the cause and the two ways out. Neither command discards any data."""
    preview = juju_run.quoted(application, "restore time=latest dry-run=true")
    return (
        "the cluster went back in time, and its backups have writes that it lacks. To keep its "
        f"current data, run `juju config {application} cluster-name=NEW-FOLDER`. To return to the "
        f"backed-up data, start with {preview}"
    )
