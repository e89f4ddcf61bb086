"""The port through which the keeper, hooks and commands open a remote. See `backup.host`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from backup.remote import rclone

if TYPE_CHECKING:
    from backup.keeper_files import Storage
    from backup.remote.daemon import Uploader
    from backup.remote.settings import RemoteSettings


class StoreAccess:
    """The remotes. Opening one raises `RemoteError` if its settings cannot be read."""

    def connect(self, settings: RemoteSettings) -> rclone.Remote:
        """Return the root of the remote with these settings."""
        return rclone.Remote(settings)

    def primary(self, storage: Storage) -> rclone.Remote:
        """Return the root of the keeper's primary remote."""
        return storage.root()

    def secondary(self, storage: Storage) -> rclone.Remote | None:
        """Return the root of the keeper's secondary remote, or None if there is none."""
        return storage.copy_root()

    def uploader(self, folder: rclone.Remote) -> Uploader:
        """Return a fast way to upload many small files to a folder."""
        from backup.remote import daemon  # Only the archiver loads this.

        return daemon.Uploader(folder)


STORES = StoreAccess()
