"""The index: a small signed file that names the archive's newest segments.

rclone cannot list only the end of a folder, so a standby polls this file instead. It is only a
hint. A restore and a promotion always list the archive.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import msgspec

from backup.catalog import manifest
from backup.pitr.archive import Segment
from backup.remote.error_map import RemoteError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from backup.catalog.signing import Keys
    from backup.pitr.archive import Archive

FILE = "index.json"
LENGTH = 16
"""The number of segments in the index. A standby that has missed more lists the archive."""
_KIND = "index"


def render(segments: Iterable[Segment], keys: Keys) -> bytes:
    """Return an index of segments that are on the remote."""
    document = {"format": manifest.FORMAT, "segments": {s.name: s.size for s in segments}}
    return manifest.dump_document(keys.sign(_KIND, document, time.time())).encode()


def read(archive: Archive, keys: Keys) -> list[Segment]:
    """Return the segments in the index, or [] if it is missing, unreadable or not signed."""
    try:
        data = archive.remote.peek(FILE, manifest.MAX_BYTES)
        document = manifest.load_document(data.decode())
        if not keys.verify(_KIND, document):
            return []
        sizes = msgspec.convert(document.get("segments"), dict[str, int])
    except (RemoteError, ValueError, msgspec.ValidationError):
        return []
    return [each for name, size in sizes.items() if (each := Segment.parse(name, size))]
