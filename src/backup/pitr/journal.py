"""The journal: a local file with the segments that the running archiver has uploaded.

With it, the keeper's routine work seldom has to list a large archive. The file has one line with a
name and a size for each upload. It is deleted whenever it could be incomplete.
"""

from __future__ import annotations

import contextlib
import math
import pathlib
import time
from collections.abc import Callable, Collection, Sequence

import msgspec

from backup.pitr.archive import Archive, Segment
from machine import state_file
from machine.state_file import StateFile

FILE = StateFile(
    state_file.KEEPER_DIR / "uploads",
    state_file.TEXT,
    default="",
    mode=0o600,
)
_MAX_BYTES = 2 << 20  # about 13,000 lines; the older half is then dropped
_ONE_REQUEST = 1000  # objects in one page of an S3 listing
_SEGMENTS_PER_HOUR = 2500
_MAX_AGE = 86400.0
CHECK_INTERVAL = 150.0
"""Seconds between two checks of an archive that one request lists."""
PROBE_INTERVAL = 300.0
"""Seconds between two probes of a larger archive. Its checks are as far apart for each request."""


def append(path: pathlib.Path, segment: Segment) -> None:
    """Record an upload."""
    try:
        with path.open("a") as file:
            file.write(f"{segment.name} {segment.size}\n")
        if path.stat().st_size > _MAX_BYTES:
            whole = FILE.at(path)
            whole.write(whole.load()[_MAX_BYTES // 2 :].partition("\n")[2])
    except OSError:
        discard(path)


def discard(path: pathlib.Path) -> None:
    """Delete the journal, so that its readers list the archive."""
    with contextlib.suppress(OSError):
        FILE.at(path).remove()


def read(path: pathlib.Path) -> tuple[Segment, ...]:
    """Return the segments in the journal, oldest first."""
    return _parse(_lines(path))


def _lines(path: pathlib.Path) -> list[str]:
    return FILE.at(path).read().split("\n")[:-1]  # The last line may be unfinished.


def _parse(lines: Sequence[str]) -> tuple[Segment, ...]:
    parts = (line.partition(" ") for line in lines)
    found = (Segment.parse(name, int(size)) for name, _, size in parts if size.isdecimal())
    return tuple(filter(None, found))


class Reader:
    """Follows the journal as it grows."""

    def __init__(self, path: pathlib.Path) -> None:
        self._path = path
        self._last: str | None = None

    def take_new(self) -> tuple[Segment, ...] | None:
        """Return the uploads since the previous call, or None if some may have been missed."""
        lines = _lines(self._path)
        previous = self._last
        self._last = lines[-1] if lines else None
        if previous is None or previous not in lines:
            return None
        return _parse(lines[lines.index(previous) + 1 :])


def listing_lifetime(count: int) -> float:
    """Return the seconds for which a listing of `count` segments is reused.

    The time grows with the archive, so that the cost per hour does not.
    """
    return min(3600 * count / _SEGMENTS_PER_HOUR, _MAX_AGE) if is_large(count) else 0.0


def is_large(count: int) -> bool:
    """Return whether listing an archive of `count` segments takes several requests."""
    return count > _ONE_REQUEST


def check_interval(count: int) -> float:
    """Return the seconds between two checks that an archive of `count` segments is complete."""
    return PROBE_INTERVAL * math.ceil(count / _ONE_REQUEST) if is_large(count) else CHECK_INTERVAL


class CachedListing:
    """An archive's last listing, with this unit's uploads and deletions since.

    Changes by anyone else appear after at most `lifetime(count)` seconds. A small archive is
    listed every time.
    """

    def __init__(self, lifetime: Callable[[int], float] = listing_lifetime) -> None:
        self._lifetime = lifetime
        self._packed = b""  # A third of the size of the objects, which are seldom needed.
        self._added: list[Segment] = []
        self._deleted: set[Segment] = set()
        self._settings: object = None
        self._expires = 0.0

    def forget(self) -> None:
        """Make the next call of `segments` list the archive."""
        self._packed = b""

    def add(self, uploaded: Sequence[Segment] | None) -> None:
        """Record uploads. None means that they are unknown."""
        if uploaded is None:
            self.forget()
        else:
            self._added += uploaded

    def delete(self, archive: Archive, segments: Collection[Segment]) -> int:
        """Call `Archive.delete`, and record its result."""
        count = archive.delete(segments)
        self._deleted.update(sorted(segments, key=lambda each: each.ended)[:count])
        return count

    def segments(self, archive: Archive) -> tuple[Segment, ...]:
        """Return the segments, like `Archive.list_segments`."""
        settings = archive.remote.settings
        if self._packed and settings == self._settings and time.monotonic() < self._expires:
            known = msgspec.msgpack.decode(self._packed, type=list[Segment])
            # An upload comes first, because it replaces a truncated object of the same name.
            current = {*self._added, *known} - self._deleted
            found = tuple(sorted(current, key=lambda each: each.name))
        else:
            found = archive.list_segments()
            lifetime = self._lifetime(len(found)) if is_large(len(found)) else 0.0
            self._expires = time.monotonic() + lifetime
        self._packed = msgspec.msgpack.encode(found)
        self._settings = settings
        self._added = []
        self._deleted = set()
        return found
