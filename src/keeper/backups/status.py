"""Derives the keeper's next status from its last one, and from what happened. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import structs

from backup.continuity import summary
from backup.keeper_status import Losses, PruningStatus
from keeper.backups import policy

if TYPE_CHECKING:
    from backup.continuity.assessment import Assessment
    from backup.keeper_files import Storage, UnitIdentity
    from backup.keeper_status import CopyStatus, SchedulerStatus, Status
    from keeper.backups.policy import BackupView

CLOSED = "backups are paused until the restored cluster is confirmed to be working"
DIVERGED = (
    "this unit's data differs from that of the other members, so another unit takes the backups"
)
OUTAGE = "backups are paused until this unit's etcd responds and the cluster has quorum"
NO_KEYS = "backups are paused until the Juju leader has shared the keys that sign them"
PAUSES = (CLOSED, DIVERGED, OUTAGE, NO_KEYS)
_KEYS_WAIT = 600.0  # seconds after which an unsigned backup is better than none


def awaits_keys(identity: UnitIdentity, storage: Storage, uptime: float) -> bool:
    """Return whether a keeper that has run for `uptime` seconds should wait for signing keys.

    A single unit is the Juju leader, which creates the keys before it starts its keeper.
    """
    return identity.units > 1 and not storage.keys and uptime < _KEYS_WAIT


def switch_off(status: Status) -> Status:
    """Return the status of a keeper that takes no scheduled backups."""
    return structs.replace(
        status,
        scheduler=structs.replace(succeed(status.scheduler), role="off", interval=0.0),
        folder=structs.replace(status.folder, write_denial="", mismatch=""),
        verification=structs.replace(status.verification, verification_error=""),
        archive=structs.replace(status.archive, archive_since=0.0),
        losses=Losses(vanished_at=status.losses.vanished_at),
    )


def follow_generation(status: Status, generation: int, now: float) -> Status:
    """Forget the errors of the previous generation after a restore or a recovery."""
    if status.generation in (0, generation):
        return structs.replace(status, generation=generation)
    return structs.replace(
        status,
        generation=generation,
        scheduler=structs.replace(succeed(status.scheduler), paused_at=now),
        folder=structs.replace(status.folder, write_denial="", mismatch=""),
        backups=structs.replace(status.backups, doubted=""),
        verification=status.verification.without_errors(),
        archive=structs.replace(status.archive, checked_at=0.0, hole_end=0),
    )


def pause(status: SchedulerStatus, reason: str, now: float) -> SchedulerStatus:
    """Return the status of a keeper that cannot attempt a backup. See `PAUSES`."""
    return structs.replace(status, role="blind", error=reason, failures=0, paused_at=now)


def fail(status: SchedulerStatus, message: str) -> SchedulerStatus:
    """Return the status after an error. Only the elected unit counts its failures."""
    if status.role == "holder":
        return structs.replace(status, error=message, failures=status.failures + 1)
    failures = max(status.failures, 1)
    return structs.replace(status, role="blind", error=message, failures=failures)


def succeed(status: SchedulerStatus) -> SchedulerStatus:
    """Return the status without any earlier failure."""
    return structs.replace(status, error="", failures=0)


def describe_poll(view: BackupView, folder: Assessment, copies: CopyStatus) -> Status:
    """Return the status after a successful poll of etcd and of the background work."""
    status = view.status
    poll = view.poll
    scheduler = structs.replace(
        status.scheduler,
        role="holder" if poll.elected else "candidate",
        elected_member=poll.elected_member,
        interval=view.config.backups.interval,
        revision=poll.revision,
        writes_blocked=poll.writes_blocked,
        error="" if status.scheduler.error in PAUSES else status.scheduler.error,
    )
    archive = structs.replace(
        status.archive,
        window_since=view.archive.restorable_since if view.archiver else 0.0,
        checked_at=view.check.at if view.archiver and view.check.holds_for(folder) else 0.0,
        hole_end=policy.find_hole_end(view),
    )
    verification = status.verification
    pruning = status.pruning
    if not poll.elected:  # Only the elected unit reports these.
        verification = verification.without_errors()
        pruning = structs.replace(pruning, delete_error="", overdue=0, overdue_at=0.0)
    elif folder.current and (damage := folder.current[0].damage):
        verification = structs.replace(verification, verification_error=damage)
    return structs.replace(
        status,
        scheduler=scheduler,
        verification=verification,
        archive=archive,
        pruning=pruning,
        secondary=copies,
    )


def describe_folder(view: BackupView, folder: Assessment) -> Status:
    """Return the status after the folder was listed or changed."""
    status = summary.summarise(view.status, folder, view.now)
    # Verifying the archive needs two backups with different revisions.
    verifiable = len({each.revision for each in folder.current}) > 1
    since = (status.archive.archive_since or view.now) if verifiable else view.now
    archives = view.config.backups.archive_interval
    # Only the elected unit knows which expired backups the archive still needs.
    overdue = len(policy.find_expired(view, folder)) if view.poll.elected else 0
    return structs.replace(
        status,
        archive=structs.replace(status.archive, archive_since=since if archives else 0.0),
        pruning=_follow_backlog(status.pruning, overdue, view.now),
    )


def _follow_backlog(before: PruningStatus, overdue: int, now: float) -> PruningStatus:
    # A backlog is a problem only if it stays above its lowest value for long.
    new_low = not before.least_overdue or overdue < before.least_overdue
    return PruningStatus(
        overdue=overdue,
        least_overdue=overdue if new_low else before.least_overdue,
        overdue_at=(now if new_low else before.overdue_at or now) if overdue else 0.0,
        delete_error=before.delete_error if overdue else "",
    )
