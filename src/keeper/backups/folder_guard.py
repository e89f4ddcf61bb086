"""Compares each listing of the backup folder with the cluster. See `backup.continuity`."""

from __future__ import annotations

import dataclasses
import logging
import time
from typing import TYPE_CHECKING

from backup import worker
from backup.continuity import missing, reverted
from backup.continuity.missing import FolderMemory
from backup.pitr.archive import Archive
from backup.remote.error_map import RemoteError

if TYPE_CHECKING:
    import pathlib

    from backup import keeper_files
    from backup.catalog.listing import Listing
    from backup.remote import rclone
    from etcd.client.api import Client

log = logging.getLogger("etcd-keeper")

_CLOCK_STEP = 10.0  # seconds; the clock of a machine that resumes from a snapshot jumps further


class FolderGuard:
    """Decides whether the scheduler may use the backup folder.

    Attributes:
        emptied_at: the Unix time at which a folder that stays in use had lost its backups, or 0.
    """

    def __init__(self, directory: pathlib.Path) -> None:
        """Create the guard. `directory` holds the files of `FolderMemory`."""
        self._directory = directory
        self.emptied_at = 0.0
        self._revision = 0
        self._clock_offset = time.time() - time.monotonic()
        # Each of these two is a folder's `FolderMemory.name` and a cluster ID.
        self._archive_checked = ("", 0)
        self._unrecorded = ("", 0)  # found to be reverted, but the remote does not say so yet

    def suspects_revert(self, revision: int) -> bool:
        """Return whether the cluster's revision fell, or the clock jumped, since the last call.

        An archive can take long to list. So `inspect` lists it once, and again after such a sign.
        """
        offset = time.time() - time.monotonic()
        suspect = revision < self._revision or offset - self._clock_offset > _CLOCK_STEP
        self._revision, self._clock_offset = revision, offset
        if suspect:
            self._archive_checked = ("", 0)
        return suspect

    def inspect(
        self,
        config: keeper_files.Config,
        remote: rclone.Remote,
        listing: Listing,
        client: Client,
        cluster_id: int,
    ) -> Listing:
        """Return a new listing of the folder, with the cluster in `reverted` if it is behind.

        Raises:
            errors.EtcdError: the cluster does not respond.
        """
        if cluster_id in listing.reverted or _is_foreign(config, listing, cluster_id):
            return listing
        memory = FolderMemory(self._directory, remote.settings, config.folder)
        if memory.is_lost(listing):
            return listing
        subject = memory.name, cluster_id
        if subject != self._unrecorded:
            stored, checked = reverted.backed_up_revision(listing, cluster_id), subject
            if stored and config.archive_interval and self._archive_checked != subject:
                archive, keys = Archive(remote, config.folder), config.signing_keys()
                try:
                    end = reverted.archived_revision(archive, cluster_id, keys, client.revision())
                    stored = max(stored, end)
                except RemoteError as error:  # A broken archive must not stop the backups.
                    log.warning("Cannot compare the archive with the cluster: %s", error)
                    checked = self._archive_checked
            if not reverted.is_behind(client, worker.cluster_from_config(config), stored):
                self._archive_checked = checked
                return listing
            log.warning("The cluster went back in time: the remote has its revision %d", stored)
        self._archive_checked = self._unrecorded = ("", 0)
        try:
            config.catalog(remote).mark_reverted(cluster_id)
        except RemoteError as error:
            log.warning("Cannot record on the remote that the cluster went back: %s", error)
            self._unrecorded = subject
        return dataclasses.replace(listing, reverted=listing.reverted | {cluster_id})

    def judge(
        self, config: keeper_files.Config, remote: rclone.Remote, listing: Listing, cluster_id: int
    ) -> tuple[str, str]:
        """Return `Status.mismatch` and `Status.write_denial`. Remember a folder that is intact."""
        if denial := config.claimant.denial_reason(listing, config.folder, cluster_id):
            return "", denial
        memory = FolderMemory(self._directory, remote.settings, config.folder)
        if memory.is_lost(listing):
            return missing.CAUSE, missing.describe(remote.location, config.application)
        if memory.lacks_backups(listing):
            log.warning("The earlier backups are missing from %s", remote.location)
            self.emptied_at = time.time()
        memory.remember(listing)
        if cluster_id in listing.reverted:
            return reverted.CAUSE, reverted.describe(config.application)
        return "", ""


def _is_foreign(config: keeper_files.Config, listing: Listing, cluster_id: int) -> bool:
    return bool(config.claimant.denial_reason(listing, config.folder, cluster_id))
