"""Decides when the secondary remote is brought up to date, and how. There is no I/O here.

A round copies at most one backup, or one batch of segments for each cluster, and the next one
follows at once if more is left. `copies` is the assessment of the secondary remote. Times are Unix
times, and durations are in seconds.
"""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec import structs

from backup import secondary
from backup.continuity import expiry, forks, missing, reverted
from backup.continuity.assessment import Assessment, assess
from backup.keeper_status import CopyStatus
from backup.pitr import archive, choice
from backup.pitr.recovery_points import RecoveryPoints

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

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
        secrets = (
            f"{self.config.storage.remote} {self.config.storage.copy} {self.config.storage.keys}"
        )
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


def pause_after(job: CopyJob, rest: float) -> float:
    """Return the seconds between a round that left nothing to copy, and the next.

    `rest` is the pause that keeps slow rounds to half of the time (`machine.waiting.DutyCycle`).
    """
    if job.config.standby.export_fingerprint and job.elected:  # A standby may follow the copy.
        return min(LIST_INTERVAL, max(job.config.backups.archive_interval, rest))
    return LIST_INTERVAL


class Archives(NamedTuple):
    """The segments on the primary remote and on the secondary one."""

    primary: tuple[Segment, ...]
    copy: tuple[Segment, ...]


def find_refusal(job: CopyJob, copies: Assessment) -> str:
    """Return why the round must not continue, or "". Only listing needs no right to write."""
    # The primary remote has started over, so only the copies are from before the revert. Their
    # denial would advise a restore, which would not use them.
    if job.elected and copies.mismatch == reverted.CAUSE:
        return copies.fork_message
    return copies.denial if job.elected or copies.mismatch == missing.CAUSE else ""


def lacks_revert_marker(job: CopyJob, copies: Assessment) -> bool:
    """Return whether a standby cannot see in the copies that the cluster went back in time."""
    unmarked = job.primary.listing.reverted - copies.listing.reverted
    return job.primary.cluster_id in unmarked and bool(copies.listing.authentic)


def shares_every_history(job: CopyJob, copies: Assessment) -> bool:
    """Return whether the backups alone show that no cluster is forked, without the archives."""
    both = secondary.merge_listings(job.primary.listing, copies.listing)
    return job.primary.listing.cluster_ids <= forks.list_shared(both)


def assess_both(job: CopyJob, copies: Assessment, archives: Archives) -> Assessment:
    """Return the assessment of both remotes together, which names the forked clusters."""
    primary = job.primary
    both = secondary.merge_listings(primary.listing, copies.listing)
    segments = archive.merge_segments(*archives)
    stored = structs.replace(primary.stored, listing=both, segments=segments)
    return assess(stored, primary.claimant, primary.cluster_id)


def diff_pins(job: CopyJob, copies: Assessment) -> dict[str, BackupPin | None]:
    """Return the pins to write, by backup ID, with None for those to delete."""
    primary = job.primary.listing
    shared = {m.id for m in copies.listing.manifests} & {m.id for m in primary.manifests}
    wanted = {each: primary.pins.get(each) for each in sorted(shared)}
    return {each: pin for each, pin in wanted.items() if copies.listing.pins.get(each) != pin}


def find_expired(job: CopyJob, copies: Assessment, pruning: Pruning, now: float) -> frozenset[str]:
    """Return the IDs of the copies that retention deletes, and that nothing else needs."""
    return expiry.find_backups(copies, now) - pruning.bases - job.needed


def select_damaged(failures: Mapping[str, tuple[float, str]], now: float) -> dict[str, str]:
    """Return the errors of the backups that are not to be tried again yet, by ID.

    `failures` has the time and the error of each backup that could not be copied. The error is ""
    if retention has deleted the backup meanwhile.
    """
    return {each: error for each, (at, error) in failures.items() if at > now - _DAMAGED_RETRY}


def describe(
    copies: Assessment, lacking: Sequence[Manifest], damaged: Mapping[str, str], reached: float
) -> CopyStatus:
    """Return the result of a round. `reached` is `CopyStatus.changes_copied_at`."""
    listing = copies.listing
    newest = choice.find(copies.points, choice.Newest(replay=False))
    copied_at = listing.time_of(newest.base) if newest else 0.0
    # The operator cannot replace a damaged copy that is locked, perhaps for years. Its error would
    # hide later ones, so it ends when a newer backup has a copy.
    reported = (m for m in lacking if m.id not in listing.stored_ids or m.taken_at >= copied_at)
    return CopyStatus(
        copies=len(listing.manifests),
        copied_at=copied_at,
        uncopied=len(lacking),
        changes_copied_at=reached,
        copy_error=next(filter(None, (damaged.get(each.id) for each in reported)), ""),
    )


def list_lacking(
    job: CopyJob, copies: Assessment, forked: frozenset[int], now: float
) -> list[Manifest]:
    """Return the verified backups that the secondary remote lacks, newest first.

    Backups that would expire right after copying are left out, and those that only a lock keeps on
    the primary remote. So are unsigned ones if the application has keys, because copying would
    give them a valid signature. Nothing of the `forked` clusters is copied.
    """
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
    expired = expiry.find_backups(_with_contents(copies, after), now)
    # The secondary remote forgets when a cluster was replaced once it has none of its backups.
    expired |= expiry.find_backups(job.primary, now)
    return [each for each in lacking if each.id not in expired or each.id in job.needed]


def diff_archives(
    copies: Assessment, archives: Archives, now: float, forked: frozenset[int] = frozenset()
) -> tuple[Pruning, list[Segment]]:
    """Return how to prune the secondary remote's archive, and the segments to copy there.

    A segment that the primary remote has lost stays on the secondary until it expires.
    """
    primary = [each for each in archives.primary if each.cluster_id not in forked]
    both = dict.fromkeys((*archives.copy, *primary))
    pruning = expiry.plan_archive(_with_contents(copies, copies.listing, both), now)
    gone = set(pruning.old)
    sizes = {each: each.size for each in archives.copy}

    def is_absent(segment: Segment) -> bool:
        """Return whether a segment's copy is missing, or incomplete after a failed upload."""
        size = sizes.get(segment)
        return size is None or (size != segment.size and -1 not in (size, segment.size))

    absent = (each for each in primary if each not in gone and is_absent(each))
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
