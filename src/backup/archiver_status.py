"""The archiver's status file, and which writes are lost if every machine is lost now."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

import msgspec

from backup import schedule
from backup.catalog import listing
from machine import codec, state_file
from machine.state_file import Durability, StateFile
from values import plurals

if TYPE_CHECKING:
    from backup.keeper_status import Status

_STALE_AFTER = 60.0  # seconds after which a status is out of date
_MAX_LAG = 300.0  # seconds of unarchived changes that count as a fault


class ArchiverStatus(msgspec.Struct, frozen=True):
    """The archiver's progress. Times are in seconds since the epoch, with 0 for never.

    Attributes:
        at: when this status was written.
        cluster_id: the cluster that is archived.
        interval: the configured seconds between segments.
        head: the cluster's newest revision.
        received: the newest revision that this unit has received.
        stored: the newest revision on the remote.
        waiting_since: when the oldest change that is not uploaded yet arrived, or 0.
        stored_until: every write that was acknowledged before this time is in `stored`, or 0.
        pending: the number of segments waiting for upload.
        gap: a message about the most recent gap in the archive, or "".
        gap_at: when that gap occurred.
        gap_end: the revision that a backup must have to close that gap, or 0.
        wanted: when the archiver last asked for a new backup, or 0. It asks after a change to
            users or roles, which only a backup can hold. Before release 1.3, it also asked after
            a gap.
        error: why archiving is stuck, or "".
    """

    at: float = 0.0
    cluster_id: int = 0
    interval: float = 0.0
    head: int = 0
    received: int = 0
    stored: int = 0
    waiting_since: float = 0.0
    stored_until: float = 0.0
    pending: int = 0
    gap: str = ""
    gap_at: float = 0.0
    wanted: float = 0.0
    error: str = ""
    gap_end: int = 0

    def to_json(self) -> str:
        """Return the content of the status file."""
        return _STATUS.to_json(self, indent=1)

    def is_active(self, now: float) -> bool:
        """Return whether the archiver is running on this unit."""
        return bool(self.at) and abs(now - self.at) < _STALE_AFTER

    def awaits_backup(self, revision: int, taken_at: float) -> bool:
        """Return whether the archive needs a later backup than one of this revision and time."""
        return self.gap_end > revision or self.wanted > taken_at

    def lag(self, now: float) -> float:
        """Return for how many seconds the oldest change that is not uploaded has waited, or 0."""
        return max(now - self.waiting_since, 0.0) if self.waiting_since else 0.0

    def problem_message(self, now: float) -> str:
        """Return the message for `juju status`, or "" if the archive is keeping up."""
        if not self.is_active(now) or self.lag(now) < _MAX_LAG + 2 * self.interval:
            return ""
        why = f": {self.error}" if self.error else ""
        return f"The archive of changes is {listing.format_duration(self.lag(now))} behind{why}"

    def summary(self, now: float, status: Status) -> str:
        """Return the summary of the archive for `health`, or "" if this unit does not archive.

        `status` is the keeper's status.
        """
        if not self.is_active(now):
            return ""
        behind = self.head - self.stored
        text = "the archive is not advancing" if self.error else "the archive has every change"
        since = status.archive.window_since
        verified = status.verification.archive_verified_at
        if (
            self.gap_end > status.backups.newest_revision
            or status.has_hole
            or not status.backups.newest
        ):
            text = "the archive's newest changes cannot be restored until the next backup"
            since = 0.0
        elif behind > 0:
            text = f"the archive is {plurals.count(behind, 'revision')} behind"
        if self.error:
            text += f" ({self.error})"
        lines = [text]
        if self.pending:
            lines.append(f"segments waiting for upload: {self.pending}")
        if since:
            span = listing.format_duration(max(now - since, 0))
            lines.append(f"it covers the last {span} without a gap")
        if verified:
            age = listing.format_duration(max(now - verified, 0))
            lines.append(f"it is verified up to {age} ago")
        if self.gap:
            lines.append(f"{self.gap}, {listing.format_duration(max(now - self.gap_at, 0))} ago")
        return "\n".join(lines)


def is_whole(status: Status, archiver: ArchiverStatus) -> bool:
    """Return whether the keeper has checked the archive, and no hole is known in it."""
    has_gap = archiver.gap_end > status.backups.newest_revision
    return bool(status.archive.checked_at) and not (status.has_hole or has_gap)


def seconds_at_risk(status: Status, archiver: ArchiverStatus, now: float) -> float:
    """Return the seconds of recent writes that the remote may lack, or infinity for all writes.

    This is the promise (`backup.continuity.promise`) as of the keeper's last check. If that found
    no hole, the segments that the store has accepted since count too. Only the unit that runs the
    archiver checks the archive, so the other units count only the backups.
    """
    if not status.backups.newest:
        return math.inf
    times = [status.backups.covered_at(now)]
    if is_whole(status, archiver) and archiver.is_active(now):
        times.append(archiver.stored_until)
    if status.verification.verification_error:
        times = [status.verification.verified_at]
    covered = schedule.latest_past_time(times, now)
    return max(now - covered, 0.0) if covered else math.inf


_STATUS = codec.Codec(ArchiverStatus, dict.fromkeys(("gap", "error"), codec.Form(sanitize=True)))
FILE = StateFile(
    state_file.KEEPER_DIR / "archive.json",
    state_file.json_text(_STATUS.read_json, ArchiverStatus.to_json),
    default=ArchiverStatus(),
    durability=Durability.ATOMIC,
    folder_mode=0o755,
)
