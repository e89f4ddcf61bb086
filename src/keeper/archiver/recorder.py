"""Records the archiver's uploads in the journal and, for a standby, in the index."""

from __future__ import annotations

import collections
import logging
import time
from typing import TYPE_CHECKING

from backup.pitr import index, journal
from backup.pitr.archive import Segment
from backup.remote.error_map import RemoteError

if TYPE_CHECKING:
    import pathlib

    from backup.catalog.signing import Keys
    from backup.remote.daemon import Uploader

log = logging.getLogger("etcd-archiver")

_RETRY = 600.0  # seconds without an index after a failure, so that segments do not wait for it


class RecordingUploader:
    """Uploads segments. It writes the index only if it has `index_keys` to sign it with."""

    def __init__(self, uploader: Uploader, path: pathlib.Path, index_keys: Keys | None) -> None:
        self._uploader = uploader
        self._journal = path
        self._keys = index_keys
        self._newest = collections.deque[Segment](maxlen=index.LENGTH)
        self._retry_at = 0.0

    def put(self, local: pathlib.Path, name: str) -> None:
        """Upload a segment, and record that.

        Raises:
            RemoteError: the segment was not uploaded.
        """
        self._uploader.put(local, name)
        if segment := Segment.parse(name, local.stat().st_size):
            journal.append(self._journal, segment)
            self._newest.append(segment)
        if not self._keys or time.monotonic() < self._retry_at:
            return
        path = local.with_name("index.json")  # The uploader is fast only within one folder.
        try:
            path.write_bytes(index.render(self._newest, self._keys))
            for each in index.list_file_names(self._newest):
                self._uploader.put(path, each)
        except (RemoteError, OSError) as error:
            log.warning("Cannot write the archive's index, so standbys list instead: %s", error)
            self._retry_at = time.monotonic() + _RETRY
        finally:
            path.unlink(missing_ok=True)
