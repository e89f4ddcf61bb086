"""Decide whether an application may write to a folder on the remote.

Only the folder's owner writes and prunes backups; other applications may read. Otherwise two
applications with the same `cluster-name` would prune each other's backups.
"""

from __future__ import annotations

import dataclasses

from backup.catalog import owner as catalog_owner
from backup.catalog.listing import Listing


@dataclasses.dataclass(frozen=True)
class Claimant:
    """An application that wants to write to a folder.

    Attributes:
        application: its Juju name. If this is "" (unknown), ownership is not checked or recorded.
        model: the model's name.
        model_uuid: the model's UUID.
        token: the `--initial-cluster-token` of the application's cluster.
        continues: if the application was bootstrapped from a backup, the hexadecimal ID of the
            cluster that the backup was taken from. Otherwise "".
    """

    application: str = ""
    model: str = ""
    model_uuid: str = ""
    token: str = ""
    continues: str = ""

    def to_owner(self, cluster_id: int) -> catalog_owner.Owner:
        """Return the owner record for this application, whose cluster has the given ID."""
        return catalog_owner.Owner(
            self.application, self.model, self.model_uuid, f"{cluster_id:x}", self.token
        )

    def denial_reason(self, listing: Listing, folder: str, cluster_id: int) -> str:
        """Return why this application may not write to the folder, or "" if it may.

        Args:
            listing: the folder's contents.
            folder: the folder's name on the remote.
            cluster_id: the ID of this application's cluster, or 0 if it has none.
        """
        if not self.application or self._owns(listing, folder, {f"{cluster_id:x}"} - {"0"}):
            return ""
        whose = listing.owner.description if listing.owner else "another cluster"
        return (
            f"the folder {folder} on the remote belongs to {whose}, so this application does not "
            "write or delete backups there. To use another folder, set the cluster-name option. "
            f"If the owner is permanently gone, run `juju run {self.application}/leader "
            "create-backup take-over=true`"
        )

    def _owns(self, listing: Listing, folder: str, own_ids: set[str]) -> bool:
        clusters = {*own_ids, self.continues} - {""}
        owner = listing.owner
        if owner is not None:
            same = (owner.model_uuid, owner.application) == (self.model_uuid, self.application)
            return same or owner.cluster_id in clusters
        if listing.has_owner_file:  # owner.json exists, but cannot be read
            return False
        # There is no owner.json, which earlier charm revisions did not write. Use the newest
        # backup to decide whether the folder belongs to this application.
        newest = listing.newest
        default_folder = f"{self.model}-{self.model_uuid[:8]}/{self.application}"
        return (
            newest is None
            or folder == default_folder
            or newest.id in listing.authentic
            or newest.token == self.token
            or f"{newest.cluster_id:x}" in clusters
        )
