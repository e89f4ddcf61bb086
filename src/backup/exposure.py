"""Works out which recent writes are lost if every machine is lost now. There is no I/O here."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from backup import schedule

if TYPE_CHECKING:
    from backup.archiver_status import ArchiverStatus
    from backup.keeper_status import Status


def seconds_at_risk(
    status: Status, archiver: ArchiverStatus, now: float, archived_until: float = 0.0
) -> float:
    """Return the seconds of recent writes that the remote may lack, or infinity for all writes.

    Only one unit runs the archiver. On the others, the archive counts only if the caller has
    listed it: `archived_until` is the Unix time up to which it continues the newest backup.
    """
    if not status.newest:
        return math.inf
    times = [status.covered_at(now), archived_until]
    if archiver.gap_end <= status.newest_revision:
        times.append(archiver.stored_until(now))
    if status.verification_error:
        times = [status.verified_at]
    covered = schedule.latest_past_time(times, now)
    return max(now - covered, 0.0) if covered else math.inf
