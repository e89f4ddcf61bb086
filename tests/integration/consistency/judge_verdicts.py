"""The kinds of finding that the judge reports, and the time limits that it applies."""

import collections.abc
import dataclasses
import enum

from integration.consistency import records

Windows = collections.abc.Sequence[tuple[float, float]]
"""Periods, each as its start and end time in seconds."""


class Verdict(enum.Enum):
    """The kind of guarantee that was violated."""

    STALE = "stale"  # A response is older than a write acknowledged before the request.
    CONTENT = "content"  # A read differs from the state at its revision.
    LOST = "lost"  # An acknowledged write is missing, and its loss was not announced.
    INVENTED = "invented"  # No client requested this value or deletion, or etcd rejected it.
    COMPARE = "compare"  # A transaction took the wrong branch.
    SAME_REVISION = "same-revision"  # Two writes have the same revision.
    PREVIOUS = "previous"  # A write's prev_kv is wrong.
    WATCH_ORDER = "watch-order"  # Events are out of order, or precede the start revision.
    WATCH_UNIQUE = "watch-unique"  # An event was delivered twice.
    WATCH_LOST = "watch-lost"  # An event is missing.
    WATCH_TORN = "watch-torn"  # The events of one revision were not delivered together.
    WATCH_PREVIOUS = "watch-previous"  # An event's prev_kv is wrong.
    WATCH_BOOKMARK = "watch-bookmark"  # An event came after a progress report that covered it.
    DEAF = "deaf"  # A connected watcher never received the last write.
    FOOLED = "fooled"  # A watch continued on another cluster without an error.
    SPLIT = "split"  # Two clusters served at the same time.
    BASIS = "basis"  # A new cluster started with other data than was announced.
    REVISIONS = "revisions"  # A new cluster reused revisions that clients saw in an older one.
    UNCONFIRMED = "unconfirmed"  # Clients got responses from a cluster that was rolled back.
    ACCOUNT = "account"  # A user or role is missing, or is back after its removal.
    LEASE = "lease"  # A lease is missing, or is back after its removal.
    RECORDS = "records"  # A machine runs old data, or has an old generation record.
    ADVICE = "advice"  # A status or an error suggested a command that would lose data needlessly.


@dataclasses.dataclass(frozen=True)
class Finding:
    """One violated guarantee.

    Attributes:
        verdict: its kind.
        sentence: a description for the results table.
        at: the time when it first became visible, in seconds on the history's clock.
        evidence: lines that describe the records that prove it.
    """

    verdict: Verdict
    sentence: str
    at: float
    evidence: tuple[str, ...] = ()


@dataclasses.dataclass(frozen=True)
class Bounds:
    """The time limits of the judge, in seconds.

    Attributes:
        deaf: how long a watcher may wait for an event after its member is known to have the write.
        accepted: how long a resumed watch must last to count as accepted.
        before: how long writes must have succeeded before a status for the cluster to count as
            healthy. It is longer than the time for which a hook acts on one observation.
        after: the same, after a status.
        pause: the longest gap between two acknowledged writes of a healthy cluster.
        advice: how long destructive advice may stay in a status after the cluster has recovered.
        quiet: the final period in which all responding members must belong to one cluster.
        fence: how long machines of an older generation may keep serving once they are reachable
            again. They need this time to detect the newer one (docs/explanation/architecture.md).
    """

    deaf: float = 10.0
    accepted: float = 5.0
    before: float = 20.0
    after: float = 5.0
    pause: float = 3.0
    advice: float = 120.0
    quiet: float = 5.0
    fence: float = 15.0

    def fencing(self, history: records.History) -> Windows:
        """Return the periods in which machines of an older generation may still respond."""
        back = (a.at for a in history.announcements if a.action == records.BACK)
        return [(at, at + self.fence) for at in back]


MOST_EVIDENCE = 8
"""The maximum number of evidence lines in a finding. Further lines are only counted."""


def shorten(lines: collections.abc.Sequence[str]) -> tuple[str, ...]:
    """Return the first lines of evidence, and a line with the number of omitted ones."""
    if len(lines) <= MOST_EVIDENCE:
        return tuple(lines)
    return (*lines[:MOST_EVIDENCE], f"and {len(lines) - MOST_EVIDENCE} more")
