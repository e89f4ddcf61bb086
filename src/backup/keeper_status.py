"""The keeper's status file, and what `juju status` and `health` say about it.

`Status` has one part for each duty of the keeper. The file has the fields of all parts in one JSON
object. Times are in seconds since the epoch, with 0 for never.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec
from msgspec import structs

from backup import schedule
from backup.catalog import listing
from machine import codec, state_file
from machine.state_file import Durability, StateFile
from values import plurals

_VERIFICATION_OVERDUE = 2 * 86400.0  # seconds after which the daily verification counts as overdue
# Seconds after a backup by which the expired backups should have been deleted.
_OVERDUE = 600.0
_OUTDATED = 30.0  # seconds after which a status or a listing no longer counts as current
_CATCH_UP = 120.0  # seconds after a pause before late backups count as a problem
# Seconds for which a warning is shown after an etcd client has written to the key that elects the
# backup unit.
_TAKEOVER_REPORTED = 86400.0


class SchedulerStatus(msgspec.Struct, frozen=True):
    """The result of the scheduler's last poll of etcd, and of its last attempt at a backup.

    Attributes:
        role: `off`; `holder` on the elected backup unit; `candidate` on the other units; or
            `blind` if etcd or the remote did not respond.
        elected_member: the member that is elected to take backups, or "".
        interval: the configured seconds between backups.
        revision: the cluster's current revision.
        next_at: when the next backup is due.
        failures: the number of consecutive failed attempts.
        error: why the last attempt failed, or "".
        paused_at: the last time at which the state of the cluster prevented backups on this unit,
            for example during a restore or without quorum.
        writes_blocked: etcd rejects writes, so backups are taken without an election.
        forged_value: the value, in quotes, that another etcd client wrote to the key that elects
            the backup unit.
        forged_at: when the keeper noticed that value and took the key back.
    """

    role: str = "off"
    elected_member: str = ""
    interval: float = 0.0
    revision: int = 0
    next_at: float = 0.0
    failures: int = 0
    error: str = ""
    paused_at: float = 0.0
    writes_blocked: bool = False
    forged_value: str = ""
    forged_at: float = 0.0


class FolderStatus(msgspec.Struct, frozen=True):
    """What the last listing showed of the whole folder. See `backup.continuity.summary`.

    Attributes:
        listed_at: when the running keeper last listed the remote and compared it with the cluster.
        count: the number of backups on the remote.
        unsigned: the number of backups without this application's signature.
        clear_text: the number of backups that are not encrypted, although new ones are.
        problems: a message for each problem on the remote.
        write_denial: why this application may not write to the folder, or "".
        mismatch: `missing` or `reverted` if `write_denial` comes from `backup.continuity`, or "".
    """

    listed_at: float = 0.0
    count: int = 0
    unsigned: int = 0
    clear_text: int = 0
    problems: tuple[str, ...] = ()
    write_denial: str = ""
    mismatch: str = ""


class BackupStatus(msgspec.Struct, frozen=True):
    """Which writes this cluster's backups have.

    Attributes:
        newest: the ID of this cluster's newest sound backup.
        newest_at: when that backup was taken.
        newest_revision: that backup's revision.
        newest_seconds: the seconds needed to take and upload that backup.
        unchanged_at: when a backup was last skipped because nothing had changed.
        doubted: the ID of this cluster's last backup if it is damaged or in doubt, or "".
    """

    newest: str = ""
    newest_at: float = 0.0
    newest_revision: int = 0
    newest_seconds: float = 0.0
    unchanged_at: float = 0.0
    doubted: str = ""

    def covered_at(self, now: float) -> float:
        """Return the Unix time up to which all writes are backed up, or 0 if it is unknown."""
        return schedule.latest_past_time((self.newest_at, self.unchanged_at), now) or 0.0


class VerificationStatus(msgspec.Struct, frozen=True):
    """What any unit has verified, and how this unit's last verification ended.

    Attributes:
        verified_id: the ID of the newest verified backup.
        verified_at: when that backup was taken.
        uncompared: that backup was restored, but not compared with the cluster.
        archive_verified_at: the time up to which the archive is verified.
        verification_error: why the last verification failed, or "".
        inconclusive_error: why the last verification could not finish, or "".
    """

    verified_id: str = ""
    verified_at: float = 0.0
    uncompared: bool = False
    archive_verified_at: float = 0.0
    verification_error: str = ""
    inconclusive_error: str = ""

    def without_errors(self) -> VerificationStatus:
        """Return this status without the outcome of this unit's last verification."""
        return structs.replace(self, verification_error="", inconclusive_error="")


class ArchiveStatus(msgspec.Struct, frozen=True):
    """What the scheduler knows of the stored archive. The archiver has a status file of its own.

    Attributes:
        window_since: the start of the period in which any point in time can be restored. Set only
            on the unit that archives.
        archive_since: the last time at which the archive needed no verification, because there was
            no backup to compare it with. 0 if there is no archive.
        checked_at: when this unit, which archives, last checked the archive on the remote.
        hole_end: the revision that a backup must have to close the archive's last hole, or 0. See
            `backup.continuity.promise`.
    """

    window_since: float = 0.0
    archive_since: float = 0.0
    checked_at: float = 0.0
    hole_end: int = 0


class PruningStatus(msgspec.Struct, frozen=True):
    """The expired backups that are not deleted yet. Only the elected unit reports them.

    Attributes:
        overdue: the number of expired backups that still exist.
        overdue_at: when `overdue` last rose above zero, or fell below `least_overdue`.
        least_overdue: the lowest value of `overdue` since it was last zero.
        delete_error: why the store does not delete expired backups, or "".
    """

    overdue: int = 0
    overdue_at: float = 0.0
    least_overdue: int = 0
    delete_error: str = ""


class CopyStatus(msgspec.Struct, frozen=True):
    """The result of the last round of copying to the secondary remote.

    Attributes:
        copies: the number of backups on the secondary remote.
        copied_at: when the newest of those was taken.
        uncopied: the number of verified backups that still need a copy.
        changes_copied_at: the time up to which the secondary remote has the change archive. Set
            only on the unit that copies it.
        copy_error: why the last attempt to copy failed, or "".
    """

    copies: int = 0
    copied_at: float = 0.0
    uncopied: int = 0
    changes_copied_at: float = 0.0
    copy_error: str = ""


class Losses(msgspec.Struct, frozen=True):
    """The objects that went before their retention ended. See `backup.continuity.vanished`.

    Attributes:
        vanished: the IDs of the backups.
        vanished_copies: the number of backups on the secondary remote.
        vanished_segments: the number of segments.
        vanished_at: when this unit last noticed a loss.
    """

    vanished: tuple[str, ...] = ()
    vanished_copies: int = 0
    vanished_segments: int = 0
    vanished_at: float = 0.0

    @property
    def vanished_count(self) -> int:
        """The number of backups, copies and segments together."""
        return len(self.vanished) + self.vanished_copies + self.vanished_segments


class LocalStatus(msgspec.Struct, frozen=True):
    """The result of the last attempt at a local snapshot.

    Attributes:
        local_error: why it failed, or "".
        local_stuck: that failure is lasting, so it shows in the unit's status.
    """

    local_error: str = ""
    local_stuck: bool = False


class Status(msgspec.Struct, frozen=True):
    """The keeper's status, and the conclusions that need several of its parts.

    Attributes:
        at: when this status was written.
        unit: the unit that wrote it.
        generation: the generation that this status describes, or 0 if an earlier charm revision
            wrote it.
    """

    at: float = 0.0
    unit: str = ""
    generation: int = 0
    scheduler: SchedulerStatus = SchedulerStatus()
    folder: FolderStatus = FolderStatus()
    backups: BackupStatus = BackupStatus()
    verification: VerificationStatus = VerificationStatus()
    archive: ArchiveStatus = ArchiveStatus()
    pruning: PruningStatus = PruningStatus()
    secondary: CopyStatus = CopyStatus()
    losses: Losses = Losses()
    snapshots: LocalStatus = LocalStatus()

    def to_json(self) -> str:
        """Return the content of the status file."""
        return _STATUS.to_json(self, indent=1)

    @property
    def has_hole(self) -> bool:
        """Whether the archive's newest changes cannot be restored until the next backup."""
        return self.archive.hole_end > self.backups.newest_revision

    @property
    def backup_reason(self) -> str:
        """Why a backup is needed at once, or "" if it is not."""
        if self.scheduler.role == "off" or self.folder.write_denial:
            return ""
        if self.has_hole:
            return "the archive has a hole, so the newest writes cannot be restored"
        return "the last backup is in doubt" if self.backups.doubted else ""

    def has_compared_archive(self, now: float) -> bool:
        """Return whether a running keeper has found that the cluster continues the archive."""
        running = self.scheduler.role in ("holder", "candidate") and abs(now - self.at) < _OUTDATED
        stopped = self.scheduler.error or self.folder.write_denial
        return running and bool(self.folder.listed_at) and not stopped

    @property
    def worst_case(self) -> float:
        """The longest period of recent writes, in seconds, that is lost if every unit is lost.

        This is the backup interval plus the time that one backup takes.
        """
        return self.scheduler.interval + self.backups.newest_seconds

    def problem_message(self, now: float, archive_problem: str = "") -> str:
        """Return the message for `juju status`, or "" if backups and the archive are healthy.

        Backups and the archive are expected to be late after a pause, until they have had time to
        catch up. The unit's status has already shown the cause of the pause.
        """
        scheduler = self.scheduler
        backups = self.backups
        verification = self.verification
        if scheduler.role == "off" or not scheduler.interval:
            return archive_problem
        if self.folder.write_denial:
            return f"Backups are not taken: {self.folder.write_denial}"
        if backups.newest_at > now + schedule.MAX_CLOCK_SKEW:
            return (
                f"The newest backup is dated {listing.format_duration(backups.newest_at - now)} "
                "in the future. Fix the clock of this unit, or of the unit that took "
                f"{backups.newest}"
            )
        catching_up = abs(now - scheduler.paused_at) < _CATCH_UP + 2 * backups.newest_seconds
        late = self._is_late(now) and not catching_up
        if scheduler.error and (late or scheduler.failures >= 3):
            return f"Backups are failing: {scheduler.error}"
        if verification.verification_error:
            return f"The newest backup failed verification: {verification.verification_error}"
        if backups.covered_at(now) and late:
            return (
                f"The newest backup is {_age(now, backups.newest_at)} old, so the next one is "
                "overdue. Run the `health` action for the cause"
            )
        verified_at = verification.verified_at
        if verified_at and now - verified_at > 2 * scheduler.interval + _VERIFICATION_OVERDUE:
            why = f": {verification.inconclusive_error}" if verification.inconclusive_error else ""
            return f"The newest verified backup is {_age(now, verified_at)} old{why}"
        if self.pruning.delete_error:
            return f"Expired backups cannot be deleted: {self.pruning.delete_error}"
        return "" if catching_up else archive_problem

    def summary(self, now: float) -> str:
        """Return the lines on backups for `health`. See also `backup.archiver_status`."""
        scheduler = self.scheduler
        backups = self.backups
        verification = self.verification
        if scheduler.role == "off":
            return "Backups are off"
        if self.folder.write_denial:
            return f"Backups are not taken: {self.folder.write_denial}"
        referral = ""  # Only the elected unit knows the errors of backups and of the archive.
        if scheduler.role == "candidate" and (elected := scheduler.elected_member):
            referral = f"\n{elected} takes the backups. Run health there for details"
        if not backups.newest and referral:
            return f"This unit has not seen a backup on the remote yet{referral}"
        if not backups.newest:
            return "No backup yet" + (f": {scheduler.error}" if scheduler.error else "")
        text = f"Newest backup {_age(now, backups.newest_at)} old"
        lag = scheduler.revision - backups.newest_revision
        if scheduler.revision and lag >= 0 and scheduler.role != "blind":  # otherwise it is stale
            text += f", {plurals.count(lag, 'revision')} behind" if lag else ", no writes since"
        verified = f"{_age(now, verification.verified_at)} old"
        text += f"; newest verified backup: {verified if verification.verified_id else 'none'}"
        if verification.uncompared:
            text += " (only restored, not compared with the cluster)"
        return "\n".join([text, *self._remarks(now)]) + referral

    def _is_late(self, now: float) -> bool:
        allowed = 2 * self.scheduler.interval + max(2 * self.backups.newest_seconds, 60.0)
        return now - self.backups.covered_at(now) > allowed

    def _remarks(self, now: float) -> Iterator[str]:
        """Yield further warnings for `summary`."""
        scheduler = self.scheduler
        folder = self.folder
        if error := self.verification.verification_error:
            yield f"the newest backup failed verification: {error}"
        if scheduler.error:
            yield f"last error: {scheduler.error}"
        elif self._is_late(now):
            yield "the next backup is late"
        if folder.listed_at and now - folder.listed_at > _OUTDATED:
            yield f"this unit last listed the remote {_age(now, folder.listed_at)} ago"
        if scheduler.writes_blocked:
            yield (
                "an alarm blocks writes to etcd, so no unit can be elected to take backups. "
                "Backups continue without an election"
            )
        if error := self.verification.inconclusive_error:
            yield f"the last backup verification could not finish: {error}"
        yield from _remark_on_pruning(self.pruning, scheduler.interval, now)
        yield from _remark_on_copies(self.secondary, now)
        if folder.unsigned:
            yield (
                f"backups that are not signed by this application: {folder.unsigned} of "
                f"{folder.count}. recover-total-loss does not use them"
            )
        if scheduler.forged_value and now - scheduler.forged_at < _TAKEOVER_REPORTED:
            ago = _age(now, scheduler.forged_at)
            yield (
                f"an etcd client wrote {scheduler.forged_value} to the key that the charm uses to "
                f"elect its backup unit. The charm reclaimed the key {ago} ago"
            )


def _remark_on_pruning(pruning: PruningStatus, interval: float, now: float) -> Iterator[str]:
    is_stuck = pruning.overdue and now - pruning.overdue_at > interval + _OVERDUE
    if pruning.delete_error or is_stuck:
        why = pruning.delete_error or (
            "the storage service has either locked them or denied permission to delete them"
        )
        yield (
            f"the remote still has {plurals.count(pruning.overdue, 'backup')} older than "
            f"backup-retention allows: {why}"
        )


def _remark_on_copies(secondary: CopyStatus, now: float) -> Iterator[str]:
    if secondary.copy_error:
        newest = f"{_age(now, secondary.copied_at)} old" if secondary.copied_at else "none"
        yield (
            f"backups are not being copied to the secondary remote (newest copy: {newest}): "
            f"{secondary.copy_error}"
        )


def _age(now: float, at: float) -> str:
    """Format the time since `at`, for a message in which "old" or "ago" comes next.

    If `at` is in the future, the text says that a clock is wrong. It then ends in "not", so that
    the message still reads correctly with the word that comes next.
    """
    if at > now + schedule.MAX_CLOCK_SKEW:
        return f"{listing.format_duration(at - now)} in the future (a clock is wrong), not"
    return listing.format_duration(max(now - at, 0.0))


# The limits for fields that hold messages. `max_items` is high because the list of problems may
# have one message for every object on a remote.
_MESSAGE = codec.Form(sanitize=True, max_items=100_000)
# The keys on disk of the fields that have another name in the code.
_STATUS_KEYS = {
    "verification_error": "proof_error",
    "archive_verified_at": "archive_proven_at",
    "verified_at": "proven_at",
    "verified_id": "proven",
    "vanished_at": "emptied_at",
    "writes_blocked": "full",
    "elected_member": "holder",
    "forged_value": "usurper",
    "write_denial": "foreign",
    "delete_error": "stays",
    "forged_at": "usurped_at",
    "unsigned": "unsealed",
    "inconclusive_error": "hindered",
}
_ERRORS = ("error", "verification_error", "inconclusive_error", "delete_error", "copy_error")
_STATUS = codec.Codec(
    Status,
    dict.fromkeys((*_ERRORS, "problems", "write_denial", "local_error"), _MESSAGE),
    names=_STATUS_KEYS,
    flat=True,
)
FILE = StateFile(
    state_file.KEEPER_DIR / "status.json",
    state_file.json_text(_STATUS.read_json, Status.to_json),
    default=Status(),
    durability=Durability.ATOMIC,
    folder_mode=0o755,
)
