"""What the archiver of changes tells of itself: a file for health, metrics and the keeper."""

from __future__ import annotations

import dataclasses
import pathlib

from backup.catalog import listing
from machine import codec

FILE = pathlib.Path("/var/lib/etcd-keeper/archive.json")
_SILENT = 60.0  # seconds after which what was told says nothing of now
_LATE = 300.0  # seconds of changes that are not stored, after which that is a fault


@dataclasses.dataclass(frozen=True)
class Status:
    """How far the archive is; times in seconds since the epoch, 0 for never.

    Attributes:
        at: when this was written.
        cluster_id: of what is archived.
        interval: seconds between two segments, as configured.
        head: the cluster's newest revision.
        received: the newest that this unit has.
        stored: the newest that the remote has.
        waiting_since: when the oldest change came that is not on the remote, 0 without any.
        pending: segments that wait for the remote.
        gap: the revisions that were not archived last, one sentence; "" where there are none.
        gap_at: when that was.
        wanted: a backup taken after this has to tell what the archive does not, 0 for none.
        error: why it does not go on, "" while it does.
    """

    at: float = 0.0
    cluster_id: int = 0
    interval: float = 0.0
    head: int = 0
    received: int = 0
    stored: int = 0
    waiting_since: float = 0.0
    pending: int = 0
    gap: str = ""
    gap_at: float = 0.0
    wanted: float = 0.0
    error: str = ""

    def to_json(self) -> str:
        """The file's text."""
        return _STATUS.to_json(self, indent=1)

    @classmethod
    def read(cls, path: pathlib.Path = FILE) -> Status:
        """What the archiver of this unit said last; an empty one when it said nothing."""
        return _STATUS.read_file(path)

    def works(self, now: float) -> bool:
        """Whether this unit archives."""
        return bool(self.at) and abs(now - self.at) < _SILENT

    def lag(self, now: float) -> float:
        """Seconds of changes that a loss of everything would cost now."""
        return max(now - self.waiting_since, 0.0) if self.waiting_since else 0.0

    def trouble(self, now: float) -> str:
        """The sentence for `juju status`, "" while the archive is as it should be."""
        if not self.works(now) or self.lag(now) < _LATE + 2 * self.interval:
            return ""
        why = f": {self.error}" if self.error else ""
        return f"The archive of changes is {listing.duration(self.lag(now))} behind{why}"

    def words(self, now: float, since: float = 0.0, proven: float = 0.0) -> str:
        """One sentence for `health`, "" where another unit archives, or none.

        Args:
            now: the time.
            since: from when on every moment can be restored.
            proven: the newest moment that was proven.
        """
        if not self.works(now):
            return ""
        behind = self.head - self.stored
        text = "the archive has every change"
        if behind > 0:
            text = f"the archive is {self.lag(now):.1f} s and {behind} revisions behind"
        if self.error:
            text += f" ({self.error})"
        if self.pending:
            text += f"; segments that wait for the remote: {self.pending}"
        if since:
            text += f"; it reaches {listing.duration(max(now - since, 0))} back without a gap"
        if proven:
            text += f"; its newest proven moment is {listing.duration(max(now - proven, 0))} old"
        if self.gap:
            text += f"; {self.gap}, {listing.duration(max(now - self.gap_at, 0))} ago"
        return text


_STATUS = codec.Codec(Status, dict.fromkeys(("gap", "error"), codec.Form(told=True)))
