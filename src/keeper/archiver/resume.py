"""Finds where a new archiver continues the work of its predecessor."""

from __future__ import annotations

import contextlib
import logging
import shutil
from typing import TYPE_CHECKING

import errors
from etcd.changelog import last_write, leases
from keeper.archiver import start
from keeper.archiver.start import ArchivePosition, Base

if TYPE_CHECKING:
    import pathlib

    from backup.catalog.signing import Keys
    from backup.pitr import archive
    from etcd.client.api import Client
    from keeper.archiver.lease_tracker import LeaseTracker
    from keeper.archiver.spool import Spool

log = logging.getLogger("etcd-archiver")


class Predecessor:
    """The segments that earlier archivers have left on the remote and in the spool."""

    def __init__(
        self, stored: archive.Archive, keys: Keys, spool: Spool, client: Client, ttls: LeaseTracker
    ) -> None:
        self._archive = stored
        self._keys = keys
        self._spool = spool
        self._client = client
        self._leases = ttls

    def find_end(self, own: int, base: Base) -> ArchivePosition:
        """Return where the archive of the cluster `own` ends, including the spool.

        A unit that died during an upload may have left a truncated segment on a file-based remote.
        So the last segment is checked, and if it is damaged, it is deleted and archived again.
        Earlier segments are never deleted: if several segments looked damaged, a bad connection
        would be the likelier cause. A segment that is still in the spool is not checked, because
        its upload may be in progress.

        Segments that this application did not sign are ignored, because continuing after them
        could skip changes.
        """
        folder = self._spool.folder / "last"
        shutil.rmtree(folder, ignore_errors=True)  # a killed archiver may have left a download
        waiting = [each for each in self._spool.waiting() if each.cluster_id == own]
        stored = sorted(
            self._archive.list_segments(own), key=lambda s: (s.last, s.ended), reverse=True
        )
        ours = (s for s in stored if not self._keys or s.is_authentic(self._keys))
        # Checking a signature takes time, so stop at the newest backup, but keep a spare segment.
        found: list[archive.Segment] = []
        for each in (s for s in ours if s not in waiting):
            found.append(each)
            if len(found) > 1 and each.last <= base.revision:
                break
        folder.mkdir(mode=0o700, exist_ok=True)
        try:
            if found and self._archive.is_intact(found[0], folder / found[0].file):
                self._track_unrecorded(folder / found[0].file)
            elif found:
                log.warning(
                    "The archive's last segment, %s, is damaged. Deleting it, and archiving its "
                    "changes again",
                    found[0].name,
                )
                self._archive.delete([found.pop(0)])
            is_other_history = not waiting and self._is_other_history(found, folder)
        finally:
            shutil.rmtree(folder, ignore_errors=True)
        if is_other_history:
            log.warning("The archive ends with writes that the cluster lacks. Not continuing them")
            return ArchivePosition()
        for each in waiting[-1:]:
            self._track_unrecorded(self._spool.folder / each.name)
        return start.find_end([*found, *waiting], base)

    def _is_other_history(self, newest_first: list[archive.Segment], folder: pathlib.Path) -> bool:
        """Return whether the cluster has another write at the archive's last revision.

        A first segment records no predecessor, so a restore could not notice that joint.
        """
        last = next((each for each in newest_first if not each.is_empty), None)
        if last is None or last.last > self._client.revision():
            return False
        try:
            intact = self._archive.download_intact([last], folder)
            write = last_write.read_segment(folder / last.file) if intact else None
        except errors.ArchiveError:  # No restore can replay such a segment either.
            return False
        return write is not None and last_write.is_contradicted(self._client, last.last, write)

    def _track_unrecorded(self, path: pathlib.Path) -> None:
        """Fetch the TTLs that the previous archiver could not read for its last segment."""
        # The file may have been uploaded meanwhile. Archiving continues without those TTLs.
        with contextlib.suppress(errors.ArchiveError, FileNotFoundError):
            self._leases.track(leases.find_unrecorded(path))
