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

Even an idle primary uploads a segment every minute.
"""
_DOUBT_INTERVAL = 60.0  # seconds between listings while the mirror is incomplete


class SegmentTracker:
    """Remembers the segments between polls. Its first poll always lists the archive."""

    def __init__(self) -> None:
        self._known: set[Segment] = set()
        self._listed_at = self._news_at = -math.inf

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
        quiet = time.monotonic() - self._news_at > QUIET_PERIOD + 2 * primary.interval
        indexed = index.read(archive, primary.keys) if self._known and not quiet else []
        newest = {each for each in indexed if each.cluster_id == cluster_id}
        if not self._is_continued_by(newest, primary.keys):
            self._known = set(archive.list_segments(cluster_id))
            self._listed_at = self._news_at = time.monotonic()
        elif max(map(_position, newest)) > max(map(_position, newest & self._known)):
            self._known = newest | self._known
            self._news_at = time.monotonic()
        if base is not None and base.cluster_id == cluster_id:
            self._known = {each for each in self._known if mirror.is_needed(each, base)}
        return tuple(sorted(self._known, key=lambda each: each.sort_key))

    def _is_continued_by(self, indexed: set[Segment], keys: Keys) -> bool:
        """Return whether an index overlaps the known segments, and is not behind them."""
        if indexed.isdisjoint(self._known):
            return False
        end = max(map(_position, indexed))
        return not any(_position(each) > end and each.is_authentic(keys) for each in self._known)


def _position(segment: Segment) -> tuple[int, float]:
    return segment.last, segment.ended
