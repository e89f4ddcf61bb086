"""Tells when a revision was written, which etcd itself does not record.

Both sources are timed readings of the cluster's revision. The archiver takes a reading every
second, and stores it in the header of a segment. The keeper takes one every minute, which is
enough to tell deletions apart that are minutes apart on a cluster without an archive.
"""

from __future__ import annotations

import bisect
import math
import time
from typing import TYPE_CHECKING

import errors
from backup import create
from backup.admin.undelete.grouping import Period
from etcd.changelog import segment
from etcd.usage import trend

if TYPE_CHECKING:
    import pathlib

    from backup.admin.undelete.past import ClusterHistory
    from backup.pitr.archive import Segment


class RevisionClock:
    """The times of the running cluster's revisions.

    The archive is read only when it is needed. If it cannot be read, the times are less precise.
    """

    def __init__(self, past: ClusterHistory, trend_file: pathlib.Path) -> None:
        self._past = past
        self._readings = trend.read_revisions(past.cluster_id, time.time(), trend_file)
        self._unread: list[Segment] = []  # in the order of their last revisions
        self._listed_until: float = 0  # the revision up to which `_unread` is complete

    def locate(self, revision: int) -> Period:
        """Return when a revision was written."""
        self._read_archive(revision)
        index = bisect.bisect_left(self._readings, (revision, -math.inf))
        return Period(
            self._readings[index - 1][1] if index else -math.inf,
            self._readings[index][1] if index < len(self._readings) else math.inf,
        )

    def _read_archive(self, revision: int) -> None:
        """Add the readings of the segment that has a revision, unless they were added before."""
        try:
            if revision > self._listed_until:
                listed = (
                    each for each in self._past.list_segments(revision) if each.first <= each.last
                )
                self._unread = sorted(listed, key=lambda each: each.last)
                self._listed_until = revision
            index = bisect.bisect_left(self._unread, revision, key=lambda each: each.last)
            if index < len(self._unread) and self._unread[index].first <= revision:
                self._read_segment(self._unread.pop(index))
        except errors.Error:  # Wait for a failing remote only once.
            self._unread = []
            self._listed_until = math.inf

    def _read_segment(self, held: Segment) -> None:
        backups = self._past.open_backups()
        with create.work_directory(backups.workdir) as folder:
            (path,) = backups.archive().download([held], folder)
            polls = segment.read_header_at(path).revision_readings
        self._readings += [(held.first - 1, held.began), (held.last, held.ended)]
        self._readings += [(poll.revision, poll.ended / 1e9) for poll in polls]
        self._readings.sort()
