"""Derives the keeper's next status from its last one, and from what happened. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

from backup.continuity import summary
from keeper.backups import policy

if TYPE_CHECKING:
    from backup.continuity.assessment import Assessment
    from backup.keeper_files import Config
    from backup.keeper_status import Status
    from keeper.backups.policy import BackupView

CLOSED = "backups are paused until the restored cluster is confirmed to be working"
DIVERGED = (
    "this unit's data differs from that of the other members, so another unit takes the backups"
)
OUTAGE = "backups are paused until this unit's etcd responds and the cluster has quorum"
NO_KEYS = "backups are paused until the Juju leader has shared the keys that sign them"
PAUSES = (CLOSED, DIVERGED, OUTAGE, NO_KEYS)
_KEYS_WAIT = 600.0  # seconds after which an unsigned backup is better than none


def awaits_keys(config: Config, uptime: float) -> bool:
    """Return whether a keeper that has run for `uptime` seconds should wait for signing keys.

    A single unit is the Juju leader, which creates the keys before it starts its keeper.
    """
    return config.units > 1 and not config.keys and uptime < _KEYS_WAIT


class CopyStatus(msgspec.Struct, frozen=True):
    """The fields of `Status` about the secondary remote."""

    copies: int = 0
    copied_at: float = 0.0
    uncopied: int = 0
    changes_copied_at: float = 0.0
    copy_error: str = ""


def switch_off(status: Status) -> Status:
    """Return the status of a keeper that takes no scheduled backups."""
    return structs.replace(
        succeed(status),
        role="off",
        interval=0.0,
        verification_error="",
        archive_since=0.0,
        write_denial="",
        mismatch="",
        vanished=(),
        vanished_copies=0,
        vanished_segments=0,
    )


def follow_generation(status: Status, generation: int, now: float) -> Status:
    """Forget the errors of the previous generation after a restore or a recovery."""
    if status.generation in (0, generation):
        return structs.replace(status, generation=generation)
    return structs.replace(
        succeed(status),
        generation=generation,
        verification_error="",
        inconclusive_error="",
        write_denial="",
        mismatch="",
        paused_at=now,
        doubted="",
        checked_at=0.0,
        hole_end=0,
    )


def pause(status: Status, reason: str, now: float) -> Status:
    """Return the status of a keeper that cannot attempt a backup. See `pauses`."""
    return structs.replace(status, role="blind", error=reason, failures=0, paused_at=now)


def fail(status: Status, message: str) -> Status:
    """Return the status after an error. Only the elected unit counts its failures."""
    if status.role == "holder":
        return structs.replace(status, error=message, failures=status.failures + 1)
    failures = max(status.failures, 1)
    return structs.replace(status, role="blind", error=message, failures=failures)


def succeed(status: Status) -> Status:
    """Return the status without any earlier failure."""
    return structs.replace(status, error="", failures=0)


def describe_poll(view: BackupView, folder: Assessment, copies: CopyStatus) -> Status:
    """Return the status after a successful poll of etcd and of the background work."""
    status = view.status
    poll = view.poll
    status = structs.replace(
        status,
        role="holder" if poll.elected else "candidate",
        elected_member=poll.elected_member,
        interval=view.config.interval,
        revision=poll.revision,
        writes_blocked=poll.writes_blocked,
        error="" if status.error in PAUSES else status.error,
        window_since=view.archive.restorable_since if view.archiver else 0.0,
        checked_at=view.check.at if view.archiver and view.check.holds_for(folder) else 0.0,
        hole_end=policy.find_hole_end(view),
        **structs.asdict(copies),
    )
    if not poll.elected:  # Only the elected unit reports these.
        return structs.replace(
            status,
            verification_error="",
            inconclusive_error="",
            delete_error="",
            overdue=0,
            overdue_at=0.0,
        )
    damage = folder.current[0].damage if folder.current else ""
    return structs.replace(status, verification_error=damage) if damage else status


def describe_folder(view: BackupView, folder: Assessment) -> Status:
    """Return the status after the folder was listed or changed."""
    status = summary.summarise(view.status, folder, view.now)
    now = view.now
    # Verifying the archive needs two backups with different revisions.
    verifiable = len({each.revision for each in folder.current}) > 1
    archive_since = (status.archive_since or now) if verifiable else now
    # Only the elected unit knows which expired backups the archive still needs.
    overdue = len(policy.find_expired(view, folder)) if view.poll.elected else 0
    # A backlog is a problem only if it stays above its lowest value for long.
    new_low = not status.least_overdue or overdue < status.least_overdue
    return structs.replace(
        status,
        archive_since=archive_since if view.config.archive_interval else 0.0,
        overdue=overdue,
        least_overdue=overdue if new_low else status.least_overdue,
        overdue_at=(now if new_low else status.overdue_at or now) if overdue else 0.0,
        delete_error=status.delete_error if overdue else "",
    )
