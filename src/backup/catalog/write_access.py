"""Decide whether an application may write to a folder on the remote.

Only the folder's owner writes and prunes backups; other applications may read. Otherwise two
applications with the same `cluster-name` would prune each other's backups.

An application that restores one of the owner's backups inherits the folder, but only if the owner
is gone. The same restore may be a dry run next to a running cluster. An idle cluster takes no
backups, so its keeper also writes a heartbeat to the folder. The owner counts as gone if it has
written nothing since the restore, and has missed two heartbeats. Once it has written after the
restore, only the operator can move the folder: a later outage of the owner changes nothing.
"""

from __future__ import annotations

import dataclasses

from backup.catalog import manifest
from backup.catalog import owner as catalog_owner
from backup.catalog.listing import Listing
from values import juju_run

HEARTBEAT = 120.0  # seconds between two heartbeats, unless the backup interval is shorter
_MARGIN = 30.0  # seconds, for clocks that differ and for a new election of the backup unit
# The longest backup interval, in seconds, that is assumed for an owner without heartbeats.
_MAX_INTERVAL = 3600.0


@dataclasses.dataclass(frozen=True)
class Claimant:
    """An application that wants to write to a folder.

    Attributes:
        application: its Juju name. If this is "" (unknown), ownership is not checked or recorded.
        token: the `--initial-cluster-token` of the application's cluster.
        continues: if the application was bootstrapped from a backup, the hexadecimal ID of the
            cluster that the backup was taken from. Otherwise "".
        owner_wrote_at: the folder's `Listing.last_written` when that backup was chosen, or 0 if
            an earlier charm revision chose it.
    """

    application: str = ""
    model: str = ""
    model_uuid: str = ""
    token: str = ""
    continues: str = ""
    owner_wrote_at: int = 0

    def to_owner(self, cluster_id: int) -> catalog_owner.Owner:
        """Return the owner record for this application, whose cluster has the given ID."""
        return catalog_owner.Owner(
            self.application, self.model, self.model_uuid, f"{cluster_id:x}", self.token
        )

    def denial_reason(self, listing: Listing, folder: str, cluster_id: int) -> str:
        """Return why this application may not write to the folder, or "" if it may.

        `cluster_id` is the ID of this application's cluster, or 0 if it has none.
        """
        if not self.application or self._owns(listing, folder, cluster_id):
            return ""
        whose = listing.owner.description if listing.owner else "another cluster"
        confirm = "run " + juju_run.quoted(self.application, "create-backup take-over=true")
        advice = (
            "so this application does not write or delete backups there. To use another folder, "
            f"set the cluster-name option. If the owner is permanently gone, {confirm}"
        )
        if not self.continues or _owner_cluster(listing) != self.continues:
            return f"the folder {folder} on the remote belongs to {whose}, {advice}"
        if 0 < self.owner_wrote_at < listing.last_written:
            return (
                f"the folder {folder} on the remote belongs to {whose}, which has written there "
                f"since the restore, {advice}"
            )
        if listing.listed_at < (deadline := gone_at(listing)):
            return (
                f"the folder {folder} on the remote belongs to {whose}, which may still be "
                "running. If it writes nothing more, this application takes the folder over at "
                f"{manifest.format_time(deadline)}. To take it over now, {confirm}"
            )
        return ""

    def is_recorded_as(self, owner: catalog_owner.Owner) -> bool:
        """Return whether an owner record names this application."""
        return (owner.model_uuid, owner.application) == (self.model_uuid, self.application)

    def _owns(self, listing: Listing, folder: str, cluster_id: int) -> bool:
        if cluster_id and _owner_cluster(listing) == f"{cluster_id:x}":
            return True
        if listing.owner is not None:
            return self.is_recorded_as(listing.owner)
        if listing.has_owner_file:  # owner.json exists, but cannot be read
            return False
        # There is no owner.json: the store has expired it, or the first release wrote this folder.
        # Use the newest backup to decide. The folder's name counts only without a heartbeat, which
        # may be from an application that has taken the folder over.
        newest = listing.newest
        default_folder = f"{self.model}-{self.model_uuid[:8]}/{self.application}"
        return (
            newest is None
            or (folder == default_folder and not listing.heartbeat.at)
            or newest.id in listing.authentic
            or newest.token == self.token
        )


def _owner_cluster(listing: Listing) -> str:
    """Return the hexadecimal cluster ID of the folder's owner, or "" if it is unknown."""
    if listing.owner is not None:
        return listing.owner.cluster_id
    return (
        f"{listing.newest.cluster_id:x}" if listing.newest and not listing.has_owner_file else ""
    )


def gone_at(listing: Listing) -> float:
    """Return the Unix time by which a running owner has written to the folder again.

    An owner that sends no heartbeats is expected to keep the interval of its last two backups.
    """
    period = listing.heartbeat.period
    if not period and len(listing.manifests) > 1:
        newest, previous = map(listing.time_of, listing.manifests[:2])
        period = min(abs(newest - previous), _MAX_INTERVAL)
    backup = listing.newest.duration if listing.newest else 0.0  # a backup delays the heartbeat
    return min(listing.last_written + 2 * (period + backup) + _MARGIN, manifest.MAX_TIMESTAMP)
