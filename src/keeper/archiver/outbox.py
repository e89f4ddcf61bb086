"""Uploads archive segments that are left on this unit with no archiver to upload them.

Such segments have two sources:

- An archiver leaves its spool behind when another unit takes over.
- After a restore, the charm puts the replaced cluster's last segments here if the remote is
  unreachable (`backup.pitr.tail`).

These segments may be the only copy of their revisions, so every keeper uploads its own.
"""

from __future__ import annotations

import logging
import math
import pathlib
import shutil

import background
from backup import keeper_files
from backup.pitr import archive
from backup.remote.error_map import RemoteError
from keeper.archiver import spool
from keeper.host import REAL, KeeperHost

log = logging.getLogger("etcd-keeper")

_RETRY = 30.0  # seconds between a failed upload and the next attempt
_SEGMENTS = "*/*.seg"


class Outbox:
    """A folder of finished segments, laid out like the archive."""

    def __init__(self, folder: pathlib.Path, host: KeeperHost = REAL) -> None:
        self._host = host
        self._folder = folder
        self._task = background.Task("archive-outbox")
        self._retry_at = -math.inf

    def take_all(self, source: pathlib.Path) -> None:
        """Move all finished segments here from a folder with the same layout.

        Raises:
            OSError: a segment cannot be moved. It stays where it was.
        """
        for path in sorted(source.glob(_SEGMENTS)):
            target = self._folder / path.relative_to(source)
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            target.parent.mkdir(mode=0o700, exist_ok=True)
            # Move the file under a temporary name first. A move between file systems is not
            # atomic, and an upload that starts meanwhile must not see a partial segment.
            part = target.with_suffix(".part")
            shutil.move(path, part)
            part.replace(target)

    def upload(self, storage: keeper_files.Storage) -> None:
        """Start uploading in the background, if there are segments and no upload is running."""
        if not any(self._folder.glob(_SEGMENTS)):
            self._task.stop(0)
        elif not self._task.running and self._host.clock.monotonic() >= self._retry_at:
            self._task.start(lambda: self._send(storage), on_error=lambda _: self._back_off())

    def _send(self, storage: keeper_files.Storage) -> None:
        try:
            remote = archive.Archive(self._host.store.primary(storage), storage.folder).remote
            spool.Spool(self._folder, remote).upload_waiting()
        except (RemoteError, OSError) as error:
            log.warning(
                "Cannot upload the archive segments in %s, and will retry: %s", self._folder, error
            )
            self._back_off()

    def _back_off(self) -> None:
        self._retry_at = self._host.clock.monotonic() + _RETRY
