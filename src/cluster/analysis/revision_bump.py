"""Chooses the first revision of a restored store, above every revision that clients have seen.

Clients remember revisions. A watcher that resumes at a revision of the old store must get a
"compacted" error. Otherwise it would wait for that revision, or receive events of another store.
"""

from __future__ import annotations

from collections.abc import Iterable

from cluster.model.generation import Generation
from cluster.model.unit_record import DiskFacts
from cluster.model.view import View

MARGIN = 10**9
"""How many revisions a lost store may have reached beyond the newest known one.

etcd recommends this number (op-guide/recovery, "Restoring with revision bump"). It covers a week
at 1500 writes per second, or 27 hours at 10,000. `LIMIT` leaves room for nine million restores.
"""

LIMIT = 2**53
"""Revisions stay below this, so JSON readers that use doubles keep them exact (RFC 8259, 6)."""


def first_revision(
    *,
    snapshot: int = 0,
    live: int = 0,
    disks: Iterable[DiskFacts | None] = (),
    record: Generation | None = None,
    backups: int = 0,
) -> int:
    """Return the revision at which a restored store starts and is marked as compacted.

    Args:
        snapshot: the revision of the restored data.
        live: the revision of the cluster being replaced, 0 if it does not respond.
        disks: the raft position and revision of each unit's data, where known.
        record: the record of the cluster's last start (its committed generation). It holds the
            first revision of earlier restores.
        backups: the highest revision in the backups' manifests.
    """
    on_disk = (facts.revision for facts in disks if facts is not None)
    return max(snapshot, live, highest_known(record), backups, *on_disk, 0) + MARGIN


def first_revision_from_view(view: View, *, backups: int = 0) -> int:
    """Return the revision at which a restored store starts, if the cluster does not respond.

    This calls `first_revision` with the revisions on the units' disks.
    """
    disks = (view.disk.facts, *(unit.disk.facts for unit in view.units))
    return first_revision(disks=disks, record=view.generation, backups=backups)


def highest_known(record: Generation | None) -> int:
    """Return the highest revision at which any restored store has started so far."""
    return record.detail.first_revision if record else 0
