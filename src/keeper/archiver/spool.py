"""Segments of the archive on the local disk, and their way to the remote."""

from __future__ import annotations

import contextlib
import logging
import os
import threading
import time
from typing import TYPE_CHECKING

from backup.catalog import compression
from backup.pitr import archive
from backup.remote import rclone
from backup.remote.daemon import Uploader
from backup.remote.error_map import RemoteError

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator


log = logging.getLogger("etcd-archiver")

_MOST = 256 << 20  # bytes that may wait for the remote
_FREE = 1 << 30  # bytes of the disk that stay free
_RETRY = (1.0, 30.0)  # seconds until the next try, at first and at most


class Spool:
    """What waits for the remote: bounded, so that it never fills the disk.

    Attributes:
        folder: where it waits.
        stored: the newest revision that went up, 0 before the first.
        error: why none goes up, "" while they do.
    """

    def __init__(self, folder: pathlib.Path, remote: Uploader | rclone.Remote) -> None:
        """Take over what a predecessor left.

        Args:
            folder: made where it is not.
            remote: the archive's folder there.
        """
        self.folder = folder
        self.stored = 0
        self.error = ""
        self._remote = remote
        self._news = threading.Event()
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        for path in folder.iterdir():
            if path.is_file():
                path.unlink()  # it was not finished
        self._waiting = {segment.name: segment for segment in self._whole()}

    def _whole(self) -> Iterator[archive.Segment]:
        """What is here as it was written, up to the first that a power failure has damaged.

        That one is removed, with those that follow it: their changes are archived again.
        """
        damaged: set[int] = set()
        names = sorted(str(path.relative_to(self.folder)) for path in self.folder.glob("*/*.seg"))
        for segment in filter(None, map(archive.Segment.read, names)):
            path = self.folder / segment.name
            if not compression.digest(path).sha256.startswith(segment.digest):
                damaged.add(segment.cluster_id)
            if segment.cluster_id in damaged:
                log.warning("%s waited for the remote, and is damaged or behind one", path)
                path.unlink()
            else:
                yield segment

    @property
    def idle(self) -> bool:
        """Whether nothing waits for the remote."""
        return not self._waiting

    def waiting(self) -> tuple[archive.Segment, ...]:
        """What is not on the remote yet, by cluster and revision."""
        return tuple(segment for _, segment in sorted(self._waiting.copy().items()))

    def add(self, segment: archive.Segment, file: pathlib.Path) -> None:
        """Take a finished file."""
        target = self.folder / segment.name
        target.parent.mkdir(mode=0o700, exist_ok=True)
        file.replace(target)
        self._waiting[segment.name] = segment
        self._news.set()

    def full(self) -> bool:
        """Whether no more may come before the remote has taken some."""
        disk, size = os.statvfs(self.folder), 0
        for path in self.folder.glob("*/*"):
            with contextlib.suppress(FileNotFoundError):  # it went up meanwhile
                size += path.stat().st_size
        return disk.f_bavail * disk.f_frsize < _FREE or size > _MOST

    def run(self) -> None:
        """Send what is there and what comes, for ever."""
        wait = _RETRY[0]
        while True:
            self._news.clear()
            try:
                self.send()
            except (RemoteError, OSError) as error:
                self.error = str(error)
                log.warning("%s", error)
                time.sleep(wait)
                wait = min(2 * wait, _RETRY[1])
            else:
                self.error, wait = "", _RETRY[0]
                self._news.wait()

    def send(self) -> None:
        """Send what waits, in its order.

        Raises:
            rclone_errors.RemoteError: the remote does not take it; it waits on.
            OSError: it cannot be read.
        """
        for segment in self.waiting():
            path = self.folder / segment.name
            if path.exists():  # else somebody made room
                self._remote.put(path, segment.name)
                self.stored = segment.last
                path.unlink()
            del self._waiting[segment.name]
