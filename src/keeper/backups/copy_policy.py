"""Decides when the secondary remote is brought up to date, and how. There is no I/O here.

In a round, the replicator performs `next_step(view)` until the step is `EndRound`. A round copies
at most one backup, or one batch of segments for each cluster, and the next one follows at once if
more is left. Times are Unix times, and durations are in seconds.
"""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec import structs

from backup import secondary
from backup.continuity import expiry, forks, missing
from backup.continuity.assessment import Assessment, assess
from backup.pitr import archive
from backup.pitr.recovery_points import RecoveryPoints
from keeper.backups.status import CopyStatus

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from backup.catalog.listing import Listing
    from backup.catalog.manifest import Manifest
    from backup.catalog.pins import BackupPin
    from backup.keeper_files import Config
    from backup.pitr.archive import Segment
    from backup.pitr.pruning import Pruning

LIST_INTERVAL = 600.0
_DAMAGED_RETRY = 21600.0  # before a damaged backup is tried again
_BATCH_SEGMENTS = 200  # segments of one cluster in a batch
_BATCH_BYTES = 64 << 20  # bytes in a batch, unless a single segment is larger


class CopyJob(msgspec.Struct, frozen=True):
    """The input of one round.

    Attributes:
        primary: the assessment of the primary remote.
        elected: this unit copies. The other units only list the secondary remote.
        needed: the IDs of the backups to keep whatever `backup-retention` says.
    """

    config: Config
    primary: Assessment
    elected: bool
    needed: frozenset[str] = frozenset()

    @property
    def trigger(self) -> tuple[str, str, bool]:
        """The facts whose change calls for a round at once."""
        verified = self.primary.listing.protected_backup
        secrets = f"{self.config.remote} {self.config.copy} {self.config.keys}"
        return secrets, verified.id if verified else "", self.elected


class Rounds(msgspec.Struct, frozen=True):
    """What the earlier rounds leave for the next one.

    Attributes:
        trigger: that of the last round's job.
        listed_until: until this time, a round for a standby may copy only the archiver's uploads.
        failures: the number of consecutive rounds that failed.
    """

    trigger: tuple[str, str, bool] = ("", "", False)
    next_at: float = 0.0
    listed_until: float = 0.0
    failures: int = 0


def start_round(rounds: Rounds, job: CopyJob, now: float) -> Rounds | None:
    """Return the state with which a round starts now, or None if none is due."""
    trigger = job.trigger
    if trigger[0] != rounds.trigger[0]:  # The settings are new, so earlier failures say nothing.
        return Rounds(trigger)
    changed = trigger != rounds.trigger
    # A time too far ahead is from before the clock was set back.
    waiting = 0 < rounds.next_at - now < 2 * LIST_INTERVAL
    if waiting and (rounds.failures or not changed):
        return None
    listed = not changed and 0 < rounds.listed_until - now <= LIST_INTERVAL
    return Rounds(trigger, 0.0, rounds.listed_until if listed else 0.0, rounds.failures)


def pause_after(job: CopyJob, seconds: float) -> float:
    """Return the time between a round that took `seconds` and left nothing, and the next."""
    if job.config.export_fingerprint and job.elected:
        # A standby may follow the copy. Spend at most half of the time on keeping up.
        return min(LIST_INTERVAL, max(job.config.archive_interval, seconds))
    return LIST_INTERVAL


class Archives(NamedTuple):
    """The segments on the primary remote and on the secondary one."""

    primary: tuple[Segment, ...]
    copy: tuple[Segment, ...]


class ListCopies(msgspec.Struct, frozen=True):
    """List the backups on the secondary remote, and assess them."""


class ListArchives(msgspec.Struct, frozen=True):
    """List the segments on both remotes."""


class MarkReverted(msgspec.Struct, frozen=True):
    """Record on the secondary remote that the cluster went back in time, for a standby."""


class ClaimCopies(msgspec.Struct, frozen=True):
    """Write the owner file. If that is `required`, nothing is copied without it."""

    required: bool


class SetPins(msgspec.Struct, frozen=True):
    """Write these pins, by backup ID, and delete those that are None."""

    pins: Mapping[str, BackupPin | None]


class CopyBackup(msgspec.Struct, frozen=True):
    """Copy a backup byte for byte."""

    backup: Manifest


class CopySegments(msgspec.Struct, frozen=True):
    """Copy these batches, and write the index of the newest copies."""

    batches: tuple[tuple[Segment, ...], ...]


class PruneCopies(msgspec.Struct, frozen=True):
    """Delete these segments and backups, and the files of interrupted uploads."""

    segments: tuple[Segment, ...]
    backup_ids: frozenset[str]


class Refuse(msgspec.Struct, frozen=True):
    """Fail the round with this message."""

    message: str


class EndRound(msgspec.Struct, frozen=True):
    """End the round. With `more`, the next one follows at once."""

    status: CopyStatus
    more: bool = False


Step = (
    ListCopies | ListArchives | MarkReverted | ClaimCopies | SetPins | CopyBackup | CopySegments
    | PruneCopies | Refuse | EndRound
)  # fmt: skip


class CopyView(msgspec.Struct, frozen=True):
    """Everything that the next step of a round depends on.

    Attributes:
        copies: the assessment of the secondary remote, or None if it must be listed.
        archives: both archives as they were before this round copied, or None until listed.
        copied: the number of segments that this round has copied.
        reached: the time up to which the secondary remote has the changes, or 0.
        damaged: the time and the error, by ID, of the backups that could not be copied. The error
            is "" if retention has deleted the backup meanwhile.
        restoring: a restore is being prepared, so units may still download anything. Or one has
            replaced the cluster during this round, whose job does not know that.
        awaits_manifest: a copy's manifest is unreadable, and that backup may need old segments.
        done: the steps that this round has performed.
    """

    now: float
    job: CopyJob
    copies: Assessment | None = None
    archives: Archives | None = None
    copied: int = 0
    reached: float = 0.0
    damaged: Mapping[str, tuple[float, str]] = {}
    restoring: bool = False
    awaits_manifest: bool = False
    done: tuple[type[Step], ...] = ()


def next_step(view: CopyView) -> Step:
    """Return what the round does next."""
    job = view.job
    copies = view.copies
    if copies is None:
        return ListCopies()
    if copies.mismatch == missing.CAUSE or (job.elected and copies.denial):
        return Refuse(copies.denial)
    primary = job.primary
    unmarked = primary.cluster_id in primary.listing.reverted - copies.listing.reverted
    if unmarked and copies.listing.authentic and MarkReverted not in view.done:
        return MarkReverted()
    if not job.elected:
        return _finish(view, copies, _list_lacking(view, copies, frozenset()))

    both = secondary.merge_listings(primary.listing, copies.listing)
    if view.archives is None and not primary.listing.cluster_ids <= forks.list_shared(both):
        return ListArchives()  # They help to show whether the remotes share one history.
    segments = archive.merge_segments(*view.archives) if view.archives else ()
    stored = structs.replace(primary.stored, listing=both, segments=segments)
    merged = assess(stored, primary.claimant, primary.cluster_id)
    if primary.cluster_id in merged.forked:
        return Refuse(merged.fork_message)
    return _maintain_records(view, copies) or _copy(view, copies, merged.forked)


def _maintain_records(view: CopyView, copies: Assessment) -> Step | None:
    if not copies.is_recorded and ClaimCopies not in view.done:
        return ClaimCopies(required=not copies.is_claimed)
    primary = view.job.primary.listing
    shared = {m.id for m in copies.listing.manifests} & {m.id for m in primary.manifests}
    wanted = {each: primary.pins.get(each) for each in sorted(shared)}
    pins = {each: pin for each, pin in wanted.items() if copies.listing.pins.get(each) != pin}
    return SetPins(pins) if pins and SetPins not in view.done else None


def _copy(view: CopyView, copies: Assessment, forked: frozenset[int]) -> Step:
    """Return the next step that copies or prunes. Nothing of the `forked` clusters is copied."""
    lacking = _list_lacking(view, copies, forked)
    waiting = [each for each in lacking if _find_damage(view, each) is None]
    if waiting and CopyBackup not in view.done:
        return CopyBackup(waiting[0])
    if waiting:
        return _finish(view, copies, lacking, more=True)
    # The archive is handled even if archiving is off, so that old segments expire here too.
    if view.archives is None:
        return ListArchives()
    usable = tuple(each for each in view.archives.primary if each.cluster_id not in forked)
    pruning, absent = diff_archives(copies, Archives(usable, view.archives.copy), view.now)
    if CopySegments not in view.done:
        return CopySegments(split_batches(absent))
    if PruneCopies not in view.done and not view.restoring:
        expired = expiry.find_backups(copies, view.now) - pruning.bases - view.job.needed
        return PruneCopies(() if view.awaits_manifest else pruning.old, expired)
    return _finish(view, copies, lacking, more=0 < view.copied < len(absent))


def _finish(
    view: CopyView, copies: Assessment, lacking: list[Manifest], *, more: bool = False
) -> EndRound:
    listing = copies.listing
    copied_at = listing.time_of(listing.newest) if listing.newest else 0.0
    # The operator cannot replace a damaged copy that is locked, perhaps for years. Its error would
    # hide later ones, so it ends when a newer backup has a copy.
    reported = (m for m in lacking if m.id not in listing.stored_ids or m.taken_at >= copied_at)
    status = CopyStatus(
        copies=len(listing.manifests),
        copied_at=copied_at,
        uncopied=len(lacking),
        changes_copied_at=view.reached,
        copy_error=next(filter(None, (_find_damage(view, each) for each in reported)), ""),
    )
    return EndRound(status, more)


def _find_damage(view: CopyView, backup: Manifest) -> str | None:
    """Return the error of a backup that is not to be tried yet, or None if it may be."""
    at, error = view.damaged.get(backup.id, (0.0, ""))
    return error if at > view.now - _DAMAGED_RETRY else None


def _list_lacking(view: CopyView, copies: Assessment, forked: frozenset[int]) -> list[Manifest]:
    """Return the verified backups that the secondary remote lacks, newest first.

    Backups that would expire right after copying are left out, and those that only a lock keeps on
    the primary remote. So are unsigned ones if the application has keys, because copying would
    give them a valid signature.
    """
    job = view.job
    primary = job.primary.listing
    trusted = primary.signed if job.primary.stored.has_keys else primary.manifests
    have = {each.id for each in copies.listing.manifests}
    lacking = [
        each
        for each in trusted
        if each.verified_at is not None
        and not primary.doubt(each)
        and each.id not in have
        and each.cluster_id not in forked
    ]
    if not lacking:
        return []
    both = secondary.merge_listings(primary, copies.listing)
    both = both.without({m.id for m in both.manifests} - have - {m.id for m in lacking})
    foreign = primary.foreign | copies.listing.foreign
    after = structs.replace(both, foreign=foreign, owner=copies.listing.owner)
    expired = expiry.find_backups(_with_contents(copies, after), view.now)
    # The secondary remote forgets when a cluster was replaced once it has none of its backups.
    expired |= expiry.find_backups(job.primary, view.now)
    return [each for each in lacking if each.id not in expired or each.id in job.needed]


def diff_archives(
    copies: Assessment, archives: Archives, now: float
) -> tuple[Pruning, list[Segment]]:
    """Return how to prune the secondary remote's archive, and the segments to copy there.

    A segment that the primary remote has lost stays on the secondary until it expires.
    """
    both = dict.fromkeys((*archives.copy, *archives.primary))
    pruning = expiry.plan_archive(_with_contents(copies, copies.listing, both), now)
    gone = set(pruning.old)
    sizes = {each: each.size for each in archives.copy}

    def is_absent(segment: Segment) -> bool:
        """Return whether a segment's copy is missing, or incomplete after a failed upload."""
        size = sizes.get(segment)
        return size is None or (size != segment.size and -1 not in (size, segment.size))

    absent = (each for each in archives.primary if each not in gone and is_absent(each))
    old = tuple(each for each in archives.copy if each in gone)
    return pruning._replace(old=old), sorted(absent, key=lambda each: each.name)


def split_batches(segments: Iterable[Segment]) -> tuple[tuple[Segment, ...], ...]:
    """Return the next batch of each cluster, so that one cluster's backlog delays no other."""
    found: list[tuple[Segment, ...]] = []
    for _, own in itertools.groupby(segments, key=lambda segment: segment.cluster_id):
        batch = tuple(itertools.islice(own, _BATCH_SEGMENTS))
        sizes = itertools.accumulate(segment.size for segment in batch)
        count = sum(size <= _BATCH_BYTES for size in sizes)
        found.append(batch[: max(count, 1)])
    return tuple(found)


def _with_contents(
    copies: Assessment, listing: Listing, segments: Iterable[Segment] = ()
) -> Assessment:
    return structs.replace(copies, points=RecoveryPoints(listing, tuple(segments)))
