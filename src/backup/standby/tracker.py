"""Finds the primary's new segments through the archive's index, or else by listing the archive."""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING

from backup.pitr import index
from backup.standby import mirror

if TYPE_CHECKING:
    from backup.catalog.manifest import Manifest
    from backup.catalog.signing import Keys
    from backup.pitr.archive import Archive, Segment
    from backup.standby.credentials import Primary

QUIET_PERIOD = 90.0
"""Seconds, plus two archive intervals, without news in the index before the archive is listed.

Even an idle primary of a standby uploads a segment every minute.
"""
_DOUBT_INTERVAL = 60.0  # seconds between listings while the mirror is incomplete


class SegmentTracker:
    """Remembers the segments between polls. Its first poll always lists the archive."""

    def __init__(self) -> None:
        self._known: set[Segment] = set()
        self._listed_at = -math.inf
        self._news_at = -math.inf  # the last listing, or the last new segment in the index

    def doubt(self) -> None:
        """Ask for a listing, because the index omits a segment that another unit uploads late."""
        if time.monotonic() - self._listed_at >= _DOUBT_INTERVAL:
            self._known = set()

    def poll(
        self, archive: Archive, primary: Primary, cluster_id: int, base: Manifest | None
    ) -> tuple[Segment, ...]:
        """Return a cluster's segments, except those that the mirror's backup `base` covers.

        Raises:
            RemoteError: the archive cannot be listed.
        """
        indexed: set[Segment] = set()
        if self._known and not self._is_quiet(primary):
            name = index.file_name(max(self._known, key=_position))
            entries = index.read(archive, name, primary.keys)
            indexed = {each for each in entries if each.cluster_id == cluster_id}

        if self._is_continued_by(indexed, primary.keys):
            self._add_from_index(indexed)
        else:
            self._list_archive(archive, cluster_id)

        if base is not None and base.cluster_id == cluster_id:
            self._known = {each for each in self._known if mirror.is_needed(each, base)}
        return tuple(sorted(self._known, key=lambda each: each.sort_key))

    def _is_quiet(self, primary: Primary) -> bool:
        """Return whether the index has had no news for so long that it may have stopped."""
        return time.monotonic() - self._news_at > QUIET_PERIOD + 2 * primary.interval

    def _is_continued_by(self, indexed: set[Segment], keys: Keys) -> bool:
        """Return whether an index overlaps the known segments, and is not behind them."""
        if indexed.isdisjoint(self._known):
            return False
        end = _end(indexed)
        beyond = (each for each in self._known if _position(each) > end)
        return not any(each.is_authentic(keys) for each in beyond)

    def _add_from_index(self, indexed: set[Segment]) -> None:
        """Add the segments of an index that overlaps the known ones, if its newest is new."""
        overlap = indexed & self._known
        if _end(indexed) > _end(overlap):
            self._known = indexed | self._known
            self._news_at = time.monotonic()

    def _list_archive(self, archive: Archive, cluster_id: int) -> None:
        self._known = set(archive.list_segments(cluster_id))
        self._listed_at = time.monotonic()
        self._news_at = self._listed_at


def _position(segment: Segment) -> tuple[int, float]:
    """Return the segment's last revision and end time. An idle cluster advances only the time."""
    return segment.last, segment.ended


def _end(segments: set[Segment]) -> tuple[int, float]:
    """Return the position of the newest segment."""
    return max(map(_position, segments))
