"""Maintains the backup folder's small objects: the owner, its heartbeat, pins and a revert marker.

A store's expiry rule deletes them like any other object. The owner file is written again when it
is gone. A pin or a marker cannot be, because the operator may have deleted it on purpose. So those
are rewritten while they exist, which makes them outlive the backups that they refer to.
"""

from __future__ import annotations

import dataclasses
import logging
import time
from typing import TYPE_CHECKING

from backup.catalog import write_access
from backup.catalog.owner import Heartbeat
from backup.remote.error_map import RemoteError

if TYPE_CHECKING:
    from backup.catalog.listing import Listing
    from backup.catalog.repository import Catalog
    from backup.keeper_files import Config

log = logging.getLogger("etcd-keeper")

_RENEWAL = 12 * 3600.0  # seconds; the shortest expiry rule is a day


def claim(config: Config, catalog: Catalog, listing: Listing, cluster_id: int) -> Listing:
    """Record this application as the folder's owner unless it is, and return the new listing."""
    owner = config.claimant.to_owner(cluster_id)
    if not config.application or listing.owner == owner:
        return listing
    catalog.write_owner(owner)
    return dataclasses.replace(listing, owner=owner, has_owner_file=True)


class FolderRecords:
    """The periodic writes of the elected unit. They may fail, as some stores never overwrite."""

    def __init__(self) -> None:
        self._heartbeat_at = 0.0
        self._renewed_at = time.time()

    def send_heartbeat(self, config: Config, catalog: Catalog, listing: Listing) -> None:
        """Signal to other applications that the folder's owner is running. See `write_access`."""
        now, period = time.time(), min(config.interval, write_access.HEARTBEAT)
        due = abs(now - self._heartbeat_at) >= period
        if not (due and listing.owner and config.claimant.is_recorded_as(listing.owner)):
            return
        self._heartbeat_at = now
        try:
            catalog.write_heartbeat(Heartbeat(float(int(now)), period))
        except RemoteError as error:
            log.debug("Cannot write the heartbeat to the backup folder: %s", error)

    def renew(
        self, config: Config, catalog: Catalog, listing: Listing, cluster_id: int
    ) -> Listing:
        """Keep the records from expiring, and return the new listing.

        `listing` must have just been read, from a folder that this application owns.
        """
        try:
            if listing.manifests and not listing.has_owner_file:
                listing = claim(config, catalog, listing, cluster_id)
            if abs(time.time() - self._renewed_at) >= _RENEWAL:
                self._renewed_at = time.time()
                if cluster_id in listing.reverted:
                    catalog.mark_reverted(cluster_id)
                for backup_id, pin in listing.pins.items():
                    if pin.label and backup_id in listing.stored_ids:
                        catalog.pin(backup_id, pin)
        except RemoteError as error:
            log.info("Cannot renew the records in the backup folder: %s", error)
        return listing
