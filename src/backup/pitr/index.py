"""The index: a small signed file that names the archive's newest segments.

rclone cannot list only the end of a folder, so a standby polls this file instead. It is only a
hint. A restore and a promotion always list the archive.

Each hour of the week has its own file. In a versioned bucket, a single file would get 8,640
versions a day, and MinIO rewrites all versions of an object with each upload.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence

import msgspec

from backup.catalog import manifest
from backup.catalog.signing import Keys
from backup.pitr.archive import Archive, Segment
from backup.remote.error_map import RemoteError

_HOURS = 7 * 24
LENGTH = 16
"""The number of segments in the index. A standby that has missed more lists the archive."""
_KIND = "index"


def file_name(segment: Segment) -> str:
    """Return the name of the file that a standby polls while this is its newest segment."""
    return f"index-{int(segment.ended // 3600) % _HOURS}.json"


def list_file_names(oldest_first: Sequence[Segment]) -> list[str]:
    """Return the names under which to write an index of these segments.

    The newest comes first, because a store may refuse to overwrite the others.
    """
    return list(dict.fromkeys(map(file_name, reversed(oldest_first))))


def render(segments: Iterable[Segment], keys: Keys) -> bytes:
    """Return an index of segments that are on the remote."""
    document = {"format": manifest.FORMAT, "segments": {s.name: s.size for s in segments}}
    return manifest.dump_document(keys.sign(_KIND, document, time.time())).encode()


def read(archive: Archive, name: str, keys: Keys) -> list[Segment]:
    """Return the segments in the index, or [] if it is missing, unreadable or not signed."""
    try:
        data = archive.remote.peek(name, manifest.MAX_BYTES)
        document = manifest.load_document(data.decode())
        if not keys.verify(_KIND, document):
            return []
        sizes = msgspec.convert(document.get("segments"), dict[str, int])
    except (RemoteError, ValueError, msgspec.ValidationError):
        return []
    return [each for item in sizes.items() if (each := Segment.parse(*item))]
