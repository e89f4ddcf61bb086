"""Decides what the archiver does after each response of its watch. There is no I/O here.

The archiver performs `next_step(view)` until the step is `Read` or `EndWatch`. Durations are in
seconds. `start` decides where a watch begins.
"""

from __future__ import annotations

import msgspec

from etcd.changelog.auth import AuthState
from keeper.archiver.start import MAX_LAG_REVISIONS

QUEUED_REVISIONS = 128  # etcd queues this many for a slow watch, and must load the rest again
IDLE_INTERVAL = 60.0  # without changes, after which an empty segment records that fact
_QUIET_AFTER = 3600.0  # without changes, after which `QUIET_INTERVAL` applies instead
QUIET_INTERVAL = 300.0
_LAG_CHECK = 1.0  # between two checks of the watch's lag
_BACKLOG_CHECK = 5.0  # between two measurements of what a slow watch has missed
_SEGMENT_SIZE = 16 << 20  # uncompressed bytes at which a segment is finished
_BACKLOG_INTERVAL = 60.0  # of changes in each segment while uploads are behind
_LEASE_DELAY = 20.0  # that a segment stays open longer while many of its TTLs are unread


class Progress(msgspec.Struct, frozen=True):
    """The archiver's state.

    Attributes:
        auth: the state of authentication that the last backup or request for one has.
        last: the last revision that is uploaded or in the spool.
        until: the Unix time up to which the changes are.
        previous: the SHA-256 of the previous segment, or "" after a gap.
        header_due: a header has news, so the next segment is written even without changes.
        head: the cluster's revision when the watch started.
        caught_up: the watch has delivered `head`, and etcd compacted none of that meanwhile.
        abandoned: the last watch fell too far behind, so the next starts at the newest revision.
        catching_up_from: the revision from which the watch is catching up, or 0.
        excused_until: the Unix time, in nanoseconds, before which the watch's lag does not count.
        opened_at: when the open segment was started, on the monotonic clock.
        changed_at: likewise, when the archiver started or last finished a segment with changes.
        checked_at: likewise, the last `CheckLag`. `measured_at` is the last with `measure`.
        final: the cluster's revision when the archiver noticed the request to stop, or 0.
    """

    auth: AuthState
    last: int = 0
    until: float = 0.0
    previous: str = ""
    header_due: bool = False
    head: int = 0
    caught_up: bool = False
    abandoned: bool = False
    catching_up_from: int = 0
    excused_until: int = 0
    opened_at: float = 0.0
    changed_at: float = 0.0
    checked_at: float = 0.0
    measured_at: float = 0.0
    final: int = 0


class WatchView(msgspec.Struct, frozen=True):
    """Everything that the next step depends on.

    Attributes:
        uptime: the monotonic clock.
        interval: the configured time between segments.
        has_standby: a standby may follow the archive. It takes silence for a fault.
        received: the last revision that the watch has delivered.
        size: the uncompressed bytes in the open segment.
        polled: the cluster's revision at the last poll.
        uploading: earlier segments are still in the spool.
        leases_behind: many TTLs are unread. `leases_full` means that a header holds no more.
        stopping: the keeper has asked the archiver to exit.
        requested: the revision up to which a command has asked for an upload, or 0.
    """

    uptime: float
    interval: float
    has_standby: bool
    progress: Progress
    received: int
    size: int
    polled: int
    uploading: bool
    leases_behind: bool
    leases_full: bool
    stopping: bool
    requested: int = 0


class ConfirmCaughtUp(msgspec.Struct, frozen=True):
    """Check that etcd has compacted none of the changes so far, and set `caught_up`."""


class CheckLag(msgspec.Struct, frozen=True):
    """Abandon the watch if it is stuck or, with `measure`, has missed too many bytes."""

    measure: bool


class Abandon(msgspec.Struct, frozen=True):
    """End the watch, because it is so far behind that a snapshot costs etcd less."""


class ReadFinal(msgspec.Struct, frozen=True):
    """Read the revision up to which the archiver must write before it stops."""


class FinishSegment(msgspec.Struct, frozen=True):
    """Move the open segment to the spool, and open another."""


class Read(msgspec.Struct, frozen=True):
    """Wait for the next response."""


class EndWatch(msgspec.Struct, frozen=True):
    """End the watch, because every change up to the request to stop is in the spool."""


type Step = ConfirmCaughtUp | CheckLag | Abandon | ReadFinal | FinishSegment | Read | EndWatch


def next_step(view: WatchView) -> Step:
    """Return what the archiver does next."""
    progress = view.progress
    if not progress.caught_up and view.received >= progress.head:
        return ConfirmCaughtUp()
    if view.uptime - progress.checked_at >= _LAG_CHECK:
        behind = view.polled - view.received
        stale = view.uptime - progress.measured_at > _BACKLOG_CHECK
        too_far = behind > MAX_LAG_REVISIONS
        return Abandon() if too_far else CheckLag(measure=behind > QUEUED_REVISIONS and stale)
    if view.stopping and progress.caught_up:
        if not progress.final:
            return ReadFinal()
        if view.received >= progress.final:
            return FinishSegment() if view.received > progress.last else EndWatch()
    full = view.size >= _SEGMENT_SIZE or (view.size > 0 and view.leases_full)
    return FinishSegment() if full or (progress.caught_up and _is_due(view)) else Read()


def needs_backup(before: AuthState, now: AuthState) -> bool:
    """Return whether users or authentication have changed, which only a backup can hold."""
    known = before.revision and now.revision
    return bool(known and before.revision != now.revision) or before.enabled != now.enabled


def _is_due(view: WatchView) -> bool:
    """Return whether the open segment is old enough. A slow remote gets fewer, larger ones."""
    progress = view.progress
    if progress.last < view.requested <= view.received and not view.uploading:
        return True
    age = view.uptime - progress.opened_at
    if view.received == progress.last and not progress.header_due:
        quiet = view.uptime - progress.changed_at > _QUIET_AFTER and not view.has_standby
        return age >= max(QUIET_INTERVAL if quiet else IDLE_INTERVAL, view.interval)
    interval = view.interval + (_LEASE_DELAY if view.leases_behind else 0.0)
    return age >= (max(_BACKLOG_INTERVAL, interval) if view.uploading else interval)
