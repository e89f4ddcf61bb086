"""The on-disk queue of finished segments that wait to be uploaded."""

from __future__ import annotations

import contextlib
import logging
import threading
import time
from typing import TYPE_CHECKING

from backup.pitr import archive
from backup.remote import rclone
from backup.remote.error_map import RemoteError
from etcd.storage import snapshot_hash
from machine import files
from machine.waiting import Backoff

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator

    from keeper.archiver.recorder import RecordingUploader


log = logging.getLogger("etcd-archiver")

_MAX_SIZE = 256 << 20  # bytes in the spool
_MIN_FREE = 1 << 30  # bytes to leave free on the disk
_RETRY = (1.0, 30.0)  # seconds between attempts: initial and maximum backoff


class Spool:
    """A queue of segment files on disk, which it uploads in order.

    The writer must check `is_full` before it adds more segments, so that the disk never fills up.

    Attributes:
        uploaded_revision: the last revision uploaded, or 0 before the first upload.
        error: why the last upload failed, or "" if it succeeded.
    """

    def __init__(self, folder: pathlib.Path, remote: RecordingUploader | rclone.Remote) -> None:
        """Open the spool, and queue the segments that an earlier process left in it.

        `folder` is created if it is missing. `remote` is the archive's folder on the remote.
        """
        self.folder = folder
        self.uploaded_revision = 0
        self.error = ""
        self._remote = remote
        self._added = threading.Event()
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        for path in folder.iterdir():
            if path.is_file():
                path.unlink()  # an unfinished segment
        self._waiting = {segment.name: segment for segment in self._recover()}

    def _recover(self) -> Iterator[archive.Segment]:
        """Yield the intact segments that an earlier archiver process left in the spool.

        A power failure can damage a segment. The damaged segment and all later segments of the
        same cluster are deleted, and their changes are archived again.
        """
        damaged: set[int] = set()
        names = sorted(str(path.relative_to(self.folder)) for path in self.folder.glob("*/*.seg"))
        for segment in filter(None, map(archive.Segment.parse, names)):
            path = self.folder / segment.name
            if not snapshot_hash.digest(path).sha256.startswith(segment.digest):
                damaged.add(segment.cluster_id)
            if segment.cluster_id in damaged:
                log.warning(
                    "Deleting the archive segment %s: it is damaged, or follows a damaged segment",
                    path,
                )
                path.unlink()
            else:
                yield segment

    @property
    def idle(self) -> bool:
        """Whether every segment has been uploaded."""
        return not self._waiting

    def waiting(self) -> tuple[archive.Segment, ...]:
        """Return the segments that are not uploaded yet, sorted by cluster and revision."""
        return tuple(segment for _, segment in sorted(self._waiting.copy().items()))

    def add(self, segment: archive.Segment, file: pathlib.Path) -> None:
        """Move a finished segment file into the spool."""
        target = self.folder / segment.name
        target.parent.mkdir(mode=0o700, exist_ok=True)
        file.replace(target)
        self._waiting[segment.name] = segment
        self._added.set()

    def is_full(self) -> bool:
        """Return whether the spool has reached its size limit or the disk is low on space."""
        size = 0
        for path in self.folder.glob("*/*"):
            with contextlib.suppress(FileNotFoundError):  # it has just been uploaded
                size += path.stat().st_size
        return size > _MAX_SIZE or self._lacks_space()

    def describe_full(self) -> str:
        """Return why the spool `is_full`."""
        if self._lacks_space():
            return "this unit has no disk space for more archive segments"
        return "the remote accepts the changes more slowly than clients write them"

    def _lacks_space(self) -> bool:
        return files.missing_bytes(self.folder, 0, margin=_MIN_FREE) > 0

    def run(self) -> None:
        """Upload segments as they arrive, forever. Retry failed uploads with backoff."""
        backoff = Backoff(*_RETRY)
        while True:
            self._added.clear()
            try:
                self.upload_waiting()
            except (RemoteError, OSError) as error:
                self.error = str(error)
                log.warning("Cannot upload an archive segment, and will retry: %s", error)
                time.sleep(backoff.next_delay())
            else:
                self.error = ""
                backoff.reset()
                self._added.wait()

    def upload_waiting(self) -> None:
        """Upload the waiting segments in order.

        Raises:
            RemoteError: an upload failed. The segment stays in the spool.
            OSError: a segment cannot be read.
        """
        for segment in self.waiting():
            path = self.folder / segment.name
            if path.exists():  # an operator may have deleted it to free space
                self._remote.put(path, segment.name)
                self.uploaded_revision = segment.last
                path.unlink()
            del self._waiting[segment.name]
