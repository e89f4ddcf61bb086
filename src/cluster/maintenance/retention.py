"""Work out which history `auto-compaction-retention` no longer protects.

etcd stores no time with a revision. For a retention that is a duration, the keeper therefore notes
the revision every few seconds. Any inaccuracy in these samples keeps more history, never less.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

if TYPE_CHECKING:
    from cluster.maintenance.model import Options

_PRECISION = 0.05  # the gap between two samples may be up to this fraction of their age


class RevisionSample(msgspec.Struct, frozen=True):
    """An observation: the cluster had reached `revision` when `Timeline.clock` was `at`."""

    at: float
    revision: int


class Timeline(msgspec.Struct, frozen=True):
    """When one cluster reached its revisions. The field names are storage keys.

    Attributes:
        cluster_id: the cluster. A restore creates another, whose revisions mean something else.
        clock: the seconds for which the keeper has watched this cluster. Unlike the wall clock,
            this count cannot jump ahead and make recent history look old.
        samples: the observed revisions, oldest first. Old samples are further apart, so a few
            hundred samples cover a year.
    """

    cluster_id: int = 0
    clock: float = 0.0
    samples: tuple[RevisionSample, ...] = ()

    def advance(self, seconds: float, cluster_id: int, revision: int) -> Timeline:
        """Return the timeline `seconds` later, with a new observation of `revision`."""
        if cluster_id != self.cluster_id:
            return Timeline(cluster_id, 0.0, (RevisionSample(0.0, revision),))
        clock = self.clock + seconds
        if self.samples and revision <= self.samples[-1].revision:
            return structs.replace(self, clock=clock)
        kept: list[RevisionSample] = []
        for sample in (*self.samples, RevisionSample(clock, revision)):
            if len(kept) > 1 and sample.at - kept[-2].at <= _PRECISION * (clock - sample.at):
                kept.pop()
            kept.append(sample)
        return Timeline(cluster_id, clock, tuple(kept))

    def revision_before(self, seconds: float) -> int:
        """Return the newest revision that is known to be at least `seconds` old, or 0."""
        return max((s.revision for s in self.samples if self.clock - s.at >= seconds), default=0)


def expired_revision(options: Options, revision: int, timeline: Timeline) -> int:
    """Return the highest revision to which the history may be compacted, or 0 for none.

    If `options` configure no retention, all history up to the current `revision` may be compacted.
    """
    if options.keep_seconds:
        return min(timeline.revision_before(options.keep_seconds), revision)
    return max(revision - options.keep_revisions, 0)
