"""Decides the backup scheduler's next step. There is no I/O here.

In each poll the scheduler builds a `BackupView`, performs `next_step(view)`, and repeats until the
step is `Wait`. Every duty follows from stored facts (`backup.continuity.assessment`) and from the
cluster, so a newly elected unit continues where another one stopped. The `Timers` only limit how
often something is tried, and can be lost at any time.

Times are Unix times, and durations are in seconds.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from backup import schedule
from backup.catalog import listing, pins, write_access
from backup.continuity import expiry, missing
from backup.pitr import journal
from cluster.model import versions
from machine.waiting import Backoff

if TYPE_CHECKING:
    from backup import archiver_status
    from backup.catalog.manifest import Manifest
    from backup.continuity.assessment import Assessment
    from backup.keeper_files import Config
    from backup.keeper_status import Status

POLL_INTERVAL = 5.0
RECENT = 2 * POLL_INTERVAL
"""The age up to which a listing is good enough to start work as the elected unit."""
_MIN_LISTING_INTERVAL = 60.0
_MAX_LISTING_INTERVAL = 300.0
_ELECTED_LISTING_INTERVAL = 120.0  # this unit raises the alarm if backups vanish
_PRUNING_INTERVAL = 3600.0  # for the archive, and for the files of interrupted uploads
_MIN_BACKUP_GAP = 60.0  # between a backup and an extra one that the archive needs
# Between a replacement that is unsound too and the next one: the first delay, and the longest.
_REPLACEMENT_DELAY = (60.0, 3600.0)
_RENEWAL_AGE = 12 * 3600.0  # the shortest expiry rule of a store is a day
_RENEWAL_RETRY = 3600.0
_COMPARISON_AGE = 3600.0  # up to which an on-demand backup is verified before a newer one
_ALWAYS_COMPARED = 3600.0  # the interval from which every backup is compared with the members


class Timers(msgspec.Struct, frozen=True):
    """When this keeper process last did or tried something, with 0 for never.

    Attributes:
        elected_at: when this unit was elected, or 0 if it is not.
        heartbeat_period: the seconds after which the last heartbeat promised the next.
        recorded_at: when it last failed to update the owner file.
        backup_failed_at: when a backup failed, unless none is due any more.
        uncompared_at: when the newest backup was taken without a comparison with the members.
        checked_at: when it last tried to check the archive.
        probed_at: when it last tried to probe the archive.
        full_at: when a backup failed for lack of space, unless one has succeeded since.
        replacements: how many backups in a row it took because the one before was unsound.
    """

    listed_at: float = 0.0
    elected_at: float = 0.0
    heartbeat_at: float = 0.0
    heartbeat_period: float = 0.0
    renewed_at: float = 0.0
    recorded_at: float = 0.0
    pruned_at: float = 0.0
    swept_at: float = 0.0
    backup_failed_at: float = 0.0
    uncompared_at: float = 0.0
    checked_at: float = 0.0
    probed_at: float = 0.0
    full_at: float = 0.0
    replacements: int = 0


class Poll(msgspec.Struct, frozen=True):
    """What etcd and the election said at the start of this poll.

    Attributes:
        version: the etcd version of this unit's member.
        elected: this unit may take backups. During an alarm that holds for every voter.
        rank: this unit's place among those, 0 for the first. See `BackupElection.rank`.
        writes_blocked: an alarm prevents the election.
        elected_member: the member that holds the election key, or "".
        check_requested: `health` has found a hole in the archive.
    """

    cluster_id: int
    revision: int
    version: str
    elected: bool = False
    rank: int = 0
    writes_blocked: bool = False
    elected_member: str = ""
    check_requested: bool = False


class Verifying(msgspec.Struct, frozen=True):
    """The state of this unit's verifier.

    Attributes:
        in_use: the IDs of the backups that a verification is reading, or empty if none runs.
        attempted_id: the backup whose verification was last started, and is not to be repeated.
        failed_id: the last backup that failed. The store may have failed to record that.
        not_before: the end of the delay after a verification that could not finish.
    """

    in_use: frozenset[str] = frozenset()
    attempted_id: str = ""
    failed_id: str = ""
    not_before: float = 0.0


class ArchiveSummary(msgspec.Struct, frozen=True):
    """What the last listing of the archive showed.

    Attributes:
        bases: the IDs of the backups onto which a point-in-time restore replays the archive.
        restorable_since: the time from which every point can be restored, or 0.
        outdated: the last attempt to list the archive failed, so it may need other backups.
    """

    bases: frozenset[str] = frozenset()
    restorable_since: float = 0.0
    outdated: bool = False


class ArchiveCheck(msgspec.Struct, frozen=True):
    """What the last check of the archive found. See `backup.continuity.promise`.

    Attributes:
        at: when it began, or 0 if there was none.
        after: the revision of the newest sound backup then. It says nothing of earlier holes.
        hole_end: see `Promise.hole_end`.
        count: the number of segments.
    """

    at: float = 0.0
    after: int = 0
    hole_end: int = 0
    count: int = 0

    def holds_for(self, folder: Assessment) -> bool:
        """Return whether the check covers all that follows the newest sound backup."""
        return bool(self.at and folder.newest and folder.newest.revision >= self.after)


class ListFolder(msgspec.Struct, frozen=True):
    """List the folder, compare it with the cluster, and assess it."""


class Supervise(msgspec.Struct, frozen=True):
    """Start or stop the work that runs in the background.

    Attributes:
        archives: this unit runs the archiver.
        verifies: a running verification may continue.
        copies: this unit copies to the secondary remote, rather than only listing it.
        uploads: segments that an earlier archiver left on this unit may be uploaded.
    """

    archives: bool
    verifies: bool
    copies: bool
    uploads: bool


class Claim(msgspec.Struct, frozen=True):
    """Write the owner file. If that is `required`, a backup waits for it."""

    required: bool


class Renew(msgspec.Struct, frozen=True):
    """Write these pins again, and the revert marker if `marker` is set.

    A store's expiry rule deletes them like any other object. They cannot be written again once
    they are gone, because the operator may have deleted them on purpose.
    """

    backup_ids: tuple[str, ...]
    marker: bool


class SendHeartbeat(msgspec.Struct, frozen=True):
    """Signal to other applications that the folder's owner is running. See `write_access`."""

    period: float


class CheckAuth(msgspec.Struct, frozen=True):
    """Ask etcd whether users or authentication have changed since a backup."""

    since: Manifest


class Skip(msgspec.Struct, frozen=True):
    """Record that the newest backup still has every write."""


class BackUp(msgspec.Struct, frozen=True):
    """Take a backup.

    Attributes:
        compare: compare it with the members.
        urgent: writes are unprotected until it is stored, so it may run faster.
        replaces: the last backup is unsound.
    """

    compare: bool
    urgent: bool = False
    replaces: bool = False


class CheckArchive(msgspec.Struct, frozen=True):
    """Check for a hole in the archive. See `keeper.backups.archive_watch`.

    Attributes:
        thorough: download the segments that a restore of the newest data needs.
        probe: do nothing more if a probe succeeds.
    """

    thorough: bool = False
    probe: bool = False


class PruneArchive(msgspec.Struct, frozen=True):
    """List the archive, delete its expired segments, and find the backups that it needs."""


class DeleteBackups(msgspec.Struct, frozen=True):
    """Delete these backups, and the files of interrupted uploads."""

    ids: frozenset[str]


class Verify(msgspec.Struct, frozen=True):
    """Start verifying a backup in the background."""

    backup: Manifest


class Wait(msgspec.Struct, frozen=True):
    """End this poll."""

    seconds: float = POLL_INTERVAL


Step = (
    ListFolder | Supervise | Claim | Renew | SendHeartbeat | CheckAuth | Skip | BackUp
    | CheckArchive | PruneArchive | DeleteBackups | Verify | Wait
)  # fmt: skip


class BackupView(msgspec.Struct, frozen=True):
    """Everything that the next step depends on.

    Attributes:
        folder: the assessment of the last listing, or None if there is none for this folder and
            this cluster.
        status: what the keeper last reported.
        archiver: the status of this unit's archiver, or None if it runs none.
        archive: what this unit last found when it pruned the archive.
        check: what it last found when it checked the archive.
        first_data_at: see `schedule.ScheduleProgress`.
        restoring: a restore is being prepared, so units may still download any backup.
        auth_changed: the result of `CheckAuth` in this poll.
        done: the steps that this poll has performed, in order.
    """

    now: float
    config: Config
    poll: Poll
    folder: Assessment | None
    status: Status
    timers: Timers = Timers()
    archiver: archiver_status.ArchiverStatus | None = None
    archive: ArchiveSummary = ArchiveSummary()
    check: ArchiveCheck = ArchiveCheck()
    verifying: Verifying = Verifying()
    first_data_at: float = 0.0
    restoring: bool = False
    auth_changed: bool = False
    done: tuple[type[Step], ...] = ()

    @property
    def is_fresh(self) -> bool:
        """Whether this poll has listed the folder, and has done nothing slow since."""
        slow = (ListFolder, BackUp, CheckArchive, PruneArchive, DeleteBackups)
        return [each for each in self.done if each in slow][-1:] == [ListFolder]


def may_campaign(folder: Assessment | None) -> bool:
    """Return False if the folder is missing here, because another unit may have it mounted."""
    return folder is None or folder.mismatch != missing.CAUSE


def next_step(view: BackupView) -> Step:
    """Return what the scheduler does next."""
    folder = view.folder
    if folder is None or (ListFolder not in view.done and _is_listing_due(view, folder)):
        return ListFolder()
    if not view.done or view.done[-1] in (ListFolder, Claim, CheckArchive):
        return _supervise(view, folder)
    if not view.poll.elected:
        return _follow(view, folder)
    if step := _maintain_records(view, folder):
        return step
    if folder.denial:
        return Wait()
    duties = (_back_up, _prune, _verify, _check_archive)
    if view.timers.full_at:  # Expired backups must make room for the next one.
        duties = (_prune, _back_up, _verify, _check_archive)
    return next(filter(None, (duty(view, folder) for duty in duties)), None) or _wait(view, folder)


def next_backup_at(view: BackupView, folder: Assessment) -> float:
    """Return when the next backup is due.

    A damaged backup counts here. Otherwise a lasting fault would cause one backup after another.
    """
    config = view.config
    newest = next(iter(folder.current), None)
    progress = schedule.ScheduleProgress(
        taken_at=folder.taken_at(newest, config.identity.unit, view.now) if newest else 0.0,
        unchanged_at=view.status.backups.unchanged_at,
        first_data_at=view.first_data_at,
        requested=_is_backup_requested(view, folder),
        failed_at=view.timers.backup_failed_at,
        failures=view.status.scheduler.failures,
    )
    wanted = schedule.Schedule(config.backups.interval, config.backups.cron)
    due = wanted.due_at(progress, f"{view.poll.cluster_id:x}", view.now)
    return due + view.poll.rank * max(_MIN_LISTING_INTERVAL, config.backups.interval / 2)


def find_hole_end(view: BackupView) -> int:
    """Return the revision that a backup must have to close the archive's last hole, or 0.

    No backup can close a hole after the cluster's revision. `backup.continuity.reverted` reports
    such an archive.
    """
    if view.archiver is None:
        return 0
    is_running = view.archiver.cluster_id == view.poll.cluster_id
    checked = view.check.hole_end if view.check.hole_end <= view.poll.revision else 0
    return max(checked, view.archiver.gap_end if is_running else 0)


def find_expired(view: BackupView, folder: Assessment) -> frozenset[str]:
    """Return the IDs of the backups that retention deletes, and that nothing else needs."""
    if folder.denial:
        return frozenset()
    expired = expiry.find_backups(folder, view.now)
    return expired - view.archive.bases - view.verifying.in_use


def _is_listing_due(view: BackupView, folder: Assessment) -> bool:
    status = view.status
    interval = view.config.backups.interval
    wait = min(max(interval, _MIN_LISTING_INTERVAL), _MAX_LISTING_INTERVAL)
    # List more often while the folder is expected to change: a denial can end at any time, and
    # another unit is about to store or verify the first backup.
    if folder.denial:
        wait = _MIN_LISTING_INTERVAL
    elif view.poll.elected:
        if view.timers.listed_at < view.timers.elected_at - RECENT:
            return True
        wait = min(wait, _ELECTED_LISTING_INTERVAL)
    elif not status.backups.newest:
        wait = _MIN_LISTING_INTERVAL / 4
    elif (
        not status.verification.verified_id
        or view.now - status.backups.covered_at(view.now) >= 2 * interval
    ):
        # In the second case, the status is about to call the backup late.
        wait = _MIN_LISTING_INTERVAL
    return view.now - view.timers.listed_at >= wait


def _supervise(view: BackupView, folder: Assessment) -> Supervise:
    writes = view.poll.elected and not folder.denial
    first = writes and not view.poll.rank
    # The archiver starts before the first backup, as soon as the folder names this cluster.
    archives = first and (folder.newest is not None or folder.is_claimed)
    return Supervise(archives=archives, verifies=writes, copies=first, uploads=not folder.denial)


def _follow(view: BackupView, folder: Assessment) -> Step:
    """Return the step of a unit that is not elected.

    The elected unit does not report that it has skipped a backup, so this unit works that out.
    """
    due = view.now - view.status.backups.covered_at(view.now) >= view.config.backups.interval
    return Skip() if due and Skip not in view.done and _is_unchanged(view, folder) else Wait()


def _maintain_records(view: BackupView, folder: Assessment) -> Step | None:
    """Keep the folder's small objects from expiring. A reverted cluster still owns its folder."""
    if not folder.is_owner or folder.mismatch == missing.CAUSE:
        return None
    if view.is_fresh and (renewal := _renew(view, folder)):
        return renewal
    contents = folder.listing
    now = view.now
    owner_file_gone = contents.manifests and not contents.has_owner_file and not folder.is_claimed
    # A store may refuse every write, so a new retention is not tried on every listing.
    outdated = folder.is_claimed and not folder.is_recorded
    outdated = outdated and not 0 <= now - view.timers.recorded_at < _RENEWAL_RETRY
    if (owner_file_gone or outdated) and view.is_fresh and Claim not in view.done:
        return Claim(required=False)
    named = contents.owner is not None and folder.claimant.has_name_of(contents.owner)
    due = now - view.timers.heartbeat_at >= view.timers.heartbeat_period
    if named and due and SendHeartbeat not in view.done:
        return SendHeartbeat(min(view.config.backups.interval, write_access.HEARTBEAT))
    return None


def _renew(view: BackupView, folder: Assessment) -> Renew | None:
    contents = folder.listing
    now = view.now
    # If the store reports no times, every object looks old, and only the timer limits the writes.
    if now - view.timers.renewed_at < (_RENEWAL_RETRY if contents.store_time else _RENEWAL_AGE):
        return None

    def is_old(name: str) -> bool:
        return contents.written_at.get(name, now) < now - _RENEWAL_AGE

    pinned = (each for each, pin in contents.pins.items() if pin.label)
    ids = tuple(i for i in pinned if i in contents.stored_ids and is_old(i + pins.SUFFIX))
    marker = is_old(listing.REVERTED.format(folder.cluster_id))
    return Renew(ids, marker) if ids or marker else None


def _back_up(view: BackupView, folder: Assessment) -> Step | None:
    """Return the next step towards a backup that is due, or None."""
    if BackUp in view.done or Skip in view.done or view.now < next_backup_at(view, folder):
        return None
    # While an alarm prevents the election, a unit of an earlier rank may just have taken it.
    if view.poll.writes_blocked and not view.is_fresh:
        return ListFolder()
    newest = folder.newest
    requested = _is_backup_requested(view, folder)
    if newest and _is_unchanged(view, folder) and not requested:
        # Enabling authentication creates no revision.
        if CheckAuth not in view.done:
            return CheckAuth(newest)
        if newest.has_same_minor(view.poll.version) and not view.auth_changed:
            return Skip()
    # The folder or the cluster may have gone back in time since the last listing.
    if not view.is_fresh:
        return ListFolder()
    if not folder.is_claimed:
        return Claim(required=True)
    # If backups come faster than they are verified, comparing them all would only load the
    # cluster. The next verification then waits for a compared backup, unless none follows.
    # An extra backup is always compared: the secondary remote gets it only once it is verified.
    interval = view.config.backups.interval
    busy = view.verifying.in_use or view.verifying.not_before > view.now + interval
    last = next(iter(folder.current), None)
    replaces = last is not None and _is_suspect(last)
    urgent = replaces or (last is not None and last.revision < find_hole_end(view))
    compare = urgent or requested or not busy or interval >= _ALWAYS_COMPARED
    return BackUp(compare, urgent, replaces)


def _is_suspect(backup: Manifest) -> bool:
    """Return whether a backup is in doubt, or has missed the comparison that it was left."""
    return bool(backup.doubt or (backup.source_member and backup.compared is False))


def _is_unchanged(view: BackupView, folder: Assessment) -> bool:
    """Return whether the last backup is sound, and still has the cluster's revision."""
    newest = folder.newest
    if newest is None or newest is not folder.current[0]:
        return False
    if newest.id == view.verifying.failed_id and newest.verified_at is None:
        return False
    before = newest.cluster_id, newest.revision
    here = view.poll.cluster_id, view.poll.revision
    taken = folder.taken_at(newest, view.config.identity.unit, view.now)
    return schedule.can_skip_backup(before, here, taken, view.now)


def _is_backup_requested(view: BackupView, folder: Assessment) -> bool:
    """Return whether an extra backup is needed.

    That is so after an unsound backup, a hole in the archive, a downgrade, a new passphrase, or a
    change to the users.
    """
    if not folder.current:
        return False
    last = folder.current[0]
    taken = folder.taken_at(last, view.config.identity.unit, view.now)
    if last.id in folder.listing.encryption:  # The new passphrase alone must restore the data.
        return True
    running = versions.minor_of(view.poll.version)
    if view.poll.version and running < versions.minor_of(last.storage_version):
        return True  # This etcd cannot read it, so nothing newer could be restored.
    count = view.timers.replacements
    delay = Backoff(*_REPLACEMENT_DELAY).delay_after(count) if count else 0.0
    if _is_suspect(last) and view.now - taken >= delay:
        return True
    if view.archiver is None:
        return False
    needed = last.revision < find_hole_end(view) or view.archiver.wanted > taken
    return needed and view.now - taken >= _MIN_BACKUP_GAP


def _check_archive(view: BackupView, folder: Assessment) -> Step | None:
    if view.archiver is None or folder.newest is None or CheckArchive in view.done:
        return None
    if view.poll.check_requested:
        return CheckArchive(thorough=True)
    is_idle = folder.newest.revision == view.poll.revision  # `latest` then needs no segment.
    interval = journal.check_interval(view.check.count) * (2 if is_idle else 1)
    if view.timers.checked_at != view.check.at:  # The last attempt failed.
        interval = journal.CHECK_INTERVAL
    elif not view.check.holds_for(folder):
        return CheckArchive()
    if view.now - view.timers.checked_at >= interval:
        return CheckArchive()
    since = view.now - max(view.timers.checked_at, view.timers.probed_at)
    probes = journal.is_large(view.check.count) and not is_idle
    due = probes and since >= journal.PROBE_INTERVAL
    return CheckArchive(thorough=True, probe=True) if due else None


def _prune(view: BackupView, folder: Assessment) -> Step | None:
    """Prune the archive and then the backups, because the archive decides which it still needs."""
    if view.restoring or DeleteBackups in view.done:
        return None
    if PruneArchive not in view.done:
        # Expired backups remain if the policy has changed, or if pruning ran out of time.
        left_over = Skip in view.done and view.status.pruning.overdue
        archiving = view.archiver and folder.newest
        hourly = archiving and view.now - view.timers.pruned_at > _PRUNING_INTERVAL
        full = view.timers.pruned_at < view.timers.full_at
        return PruneArchive() if BackUp in view.done or left_over or hourly or full else None
    expired = find_expired(view, folder)
    sweep = view.now - view.timers.swept_at > _PRUNING_INTERVAL
    if view.archive.outdated or not (expired or sweep):
        return None
    # Another unit or an operator may have changed the folder.
    return DeleteBackups(expired) if view.is_fresh else ListFolder()


def _verify(view: BackupView, folder: Assessment) -> Step | None:
    verifying = view.verifying
    config = view.config
    if verifying.in_use or view.now < verifying.not_before or Verify in view.done:
        return None
    waiting = [each for each in folder.current if _may_verify(view, each)]
    # A backup that awaits its comparison comes first, before a compaction makes that impossible.
    for each in waiting:
        age = view.now - folder.taken_at(each, config.identity.unit, view.now)
        if each.awaits_comparison and age < _COMPARISON_AGE:
            return Verify(each)
    if not waiting or waiting[0] is not folder.current[0]:
        return None
    if view.now < view.timers.uncompared_at + 2 * config.backups.interval:
        return None
    # Count all backups since the last verified one, whichever unit or operator took them.
    verified = (n for n, each in enumerate(folder.current) if each.verified_at is not None)
    since = next(verified, len(folder.current))
    any_verified = bool(view.status.verification.verified_id)
    due = schedule.is_verification_due(config.backups.verify_every, since, any_verified)
    return Verify(waiting[0]) if due else None


def _may_verify(view: BackupView, backup: Manifest) -> bool:
    if backup.verified_at is not None or backup.damage or backup.id == view.verifying.attempted_id:
        return False
    if view.poll.rank and backup.taken_by != view.config.identity.unit:
        return False  # The unit that took the backup verifies it.
    # A backup from another minor etcd version could fail verification although it is good.
    return backup.has_same_minor(view.poll.version)


def _wait(view: BackupView, folder: Assessment) -> Wait:
    return Wait(min(max(next_backup_at(view, folder) - view.now, 0.1), POLL_INTERVAL))
