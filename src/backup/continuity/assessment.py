"""Says what the stored backups mean for one application. There is no I/O here.

`assess` takes everything that is stored: the listings of both remotes, their archives, the local
snapshots, and what this unit remembers of the folder. Its result answers these questions:

- Whose is each backup, and may this application write here? See `backup.catalog.write_access`.
- Which backups are sound? One that is damaged or in doubt is restored only by its ID.
- Was the folder left? Then its backups are not the newest ones. See `Listing.move`.
- What continues what? Segments of another history are left out of the recovery points.

The right to write, retention, `latest`, `list-backups` and `health` all use that result.
"""

from __future__ import annotations

import functools
from collections.abc import Collection, Sequence

import msgspec
from msgspec import structs

from backup import schedule
from backup.catalog import write_access
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.owner import EarlierCluster, FolderOwner
from backup.catalog.write_access import Claimant
from backup.continuity import forks, missing, reverted
from backup.continuity.missing import Remembered
from backup.pitr import archive, choice
from backup.pitr.archive import Place, Segment
from backup.pitr.recovery_points import RebuildPlan, RecoveryPoints


class Stored(msgspec.Struct, frozen=True):
    """Everything that is stored for one backup folder.

    Attributes:
        folder: the folder's name.
        listing: its backups. With two remotes, this is the result of `secondary.merge_listings`.
        segments: its archive, as far as the caller has listed it.
        local: the units' local snapshots.
        memory: what this unit has seen in the folder before.
        has_keys: the application has signing keys, so an unsigned backup may be forged.
        secondary: `listing` is of the secondary remote alone.
        replaced: then, the earlier clusters as the primary remote has recorded them. A backup that
            is copied late must not start its cluster's `expiry.GRACE` again.
    """

    folder: str
    listing: Listing
    segments: Sequence[Segment] = ()
    local: Listing = msgspec.field(default_factory=lambda: Listing(()))
    memory: Remembered = msgspec.field(default_factory=Remembered)
    has_keys: bool = True
    secondary: bool = False
    replaced: Sequence[EarlierCluster] = ()


class Assessment(msgspec.Struct, frozen=True, dict=True):
    """What the stored backups mean for one application.

    Attributes:
        cluster_id: the ID of the application's running cluster, or 0 if it is unknown.
        points: what can be restored. Its listing marks foreign and forked backups.
        own_clusters: the IDs of the clusters whose backups are this application's.
        denial: why the application may not write or delete in the folder, or "" if it may.
        mismatch: `missing.CAUSE` or `reverted.CAUSE` if that is the reason, or "". The application
            then still owns the folder.
        forked: the IDs of the clusters of which the two remotes hold different histories.
        is_successor: see `write_access.FolderAccess`.
    """

    stored: Stored
    claimant: Claimant
    cluster_id: int
    points: RecoveryPoints
    own_clusters: frozenset[int]
    denial: str = ""
    mismatch: str = ""
    forked: frozenset[int] = frozenset()
    is_successor: bool = False

    @property
    def listing(self) -> Listing:
        """The backups, with those of other clusters and other histories marked."""
        return self.points.listing

    @property
    def is_owner(self) -> bool:
        """Whether the folder is this application's, even if it does not match the cluster."""
        return not self.denial or bool(self.mismatch)

    @property
    def may_record_move(self) -> bool:
        """Whether the application, when it leaves the folder, may say there where it went.

        One that leaves another application's folder does not continue those backups.
        """
        used = self.listing.has_owner_file or bool(self.listing.manifests)
        ours = self.is_owner or (self.is_successor and not self.claimant.backups_off)
        return used and ours and self.mismatch != missing.CAUSE

    def take_over(self, *, stop_owner: bool) -> Assessment:
        """Return the assessment with the folder and all its backups as the application's.

        It has a `denial` if that is not allowed. See `write_access.refuse_take_over`.
        """
        listing = self.stored.listing
        claimant = self.claimant
        if not self.is_owner and (
            refusal := write_access.refuse_take_over(
                claimant, listing, self.stored.folder, self.cluster_id, stop_owner=stop_owner
            )
        ):
            return structs.replace(self, denial=refusal)
        known = {*listing.cluster_ids, self.cluster_id}
        owned = structs.replace(listing, owner=claimant.to_owner(self.cluster_id, known, listing))
        return assess(
            structs.replace(self.stored, listing=owned), claimant, self.cluster_id, known
        )

    @property
    def is_emptied(self) -> bool:
        """Whether the folder has lost its backups, but is certainly the right place."""
        return not self.denial and self.stored.memory.lacks_backups(self.listing)

    @functools.cached_property
    def current(self) -> tuple[Manifest, ...]:
        """The backups that this application took of the running cluster, newest first.

        Unsigned backups do not count, because anyone with write access to the remote can upload a
        valid snapshot. No backup counts while the folder does not match the cluster.
        """
        found = self.listing.signed if self.stored.has_keys else self.listing.manifests
        return () if self.mismatch else tuple(m for m in found if m.cluster_id == self.cluster_id)

    @functools.cached_property
    def newest(self) -> Manifest | None:
        """The newest sound backup among `current`."""
        plan = self.plan_newest(replay=False)
        return plan.base if plan else None

    @property
    def verified(self) -> Manifest | None:
        """The backup that `proven` names, unless it may be forged or is of another history."""
        plan = choice.find(self.points, choice.Named("proven"))
        if plan is None or self.mismatch:
            return None
        is_trusted = plan.base.id in self.listing.authentic or not self.stored.has_keys
        return plan.base if is_trusted else None

    @property
    def archive_verified(self) -> Manifest | None:
        """The newest backup that replaying the archive onto the previous backup has reproduced."""
        trusted = self.listing.signed if self.stored.has_keys else self.listing.manifests
        return next((m for m in trusted if m.archive_verified_at is not None), None)

    def plan_newest(
        self, *, replay: bool = True, damaged: Collection[str] = ()
    ) -> RebuildPlan | None:
        """Return the plan for the running cluster's newest data. See `current` and `choose`."""
        wanted = choice.Newest(self.cluster_id, signed=self.stored.has_keys, replay=replay)
        return None if self.mismatch else choice.find(self.points, wanted, damaged)

    def with_segments(self, segments: Sequence[Segment]) -> Assessment:
        """Return the assessment of the same listing together with its archive."""
        stored = structs.replace(self.stored, segments=segments)
        return assess(stored, self.claimant, self.cluster_id)

    def taken_at(self, backup: Manifest, unit: str, now: float) -> float:
        """Return the Unix time at which a backup was taken, as the unit `unit` should count it.

        A unit's schedule follows its own clock, even if the store's clock differs.
        """
        if backup.taken_by == unit and backup.taken_at <= now + schedule.MAX_CLOCK_SKEW:
            return backup.taken_at
        return self.listing.time_of(backup)

    @functools.cached_property
    def owner_record(self) -> FolderOwner:
        """The owner record that names this application and its clusters."""
        clusters = self.own_clusters & self.listing.cluster_ids
        return self.claimant.to_owner(
            self.cluster_id, clusters, self.listing, self.stored.replaced
        )

    @property
    def is_claimed(self) -> bool:
        """Whether the owner file names the running cluster, or ownership is not recorded."""
        owner = self.listing.owner
        wanted = self.claimant.to_owner(self.cluster_id)
        same = owner is not None and owner.identity == wanted.identity
        return same or not self.claimant.application

    @property
    def is_recorded(self) -> bool:
        """Whether the owner file is claimed, and also has the present retention and encryption."""
        owner = self.listing.owner
        wanted = self.owner_record
        kept = owner and (owner.retention, owner.earlier) == (wanted.retention, wanted.earlier)
        kept = kept and not self.listing.owner_is_outdated
        return bool(self.is_claimed and kept) or not self.claimant.application

    @property
    def fork_message(self) -> str:
        """The cause and the way out, for two remotes that hold different histories."""
        name = self.claimant.application
        cluster_id = self.cluster_id
        command = write_access.name_new_folder(name, self.stored.folder, cluster_id)
        return (
            "the secondary remote has another history of this cluster, from before it went back "
            f"in time. To keep both, and resume the copies, run {command}"
        )


def assess(
    stored: Stored, claimant: Claimant, cluster_id: int = 0, known: Collection[int] = ()
) -> Assessment:
    """Return what the stored backups mean for an application. See `write_access.find_access`."""
    listing = stored.listing
    segments = tuple(stored.segments)
    if listing.move and listing.move.place == stored.memory.place:
        listing = structs.replace(listing, move=None)  # Only the store's address has changed.
    access = write_access.find_access(
        claimant, listing, stored.folder, cluster_id, known, secondary=stored.secondary
    )

    # The primary remote has the history that the cluster continues.
    forked = forks.find(listing, segments)
    on_copy = (m for m in listing.manifests if m.id in listing.secondary_only)
    listing = structs.replace(
        listing,
        foreign=listing.cluster_ids - access.clusters,
        forked=frozenset(m.id for m in on_copy if m.cluster_id in forked),
        reverted=listing.reverted - forked,
    )
    segments = tuple(s for s in segments if s.cluster_id not in forked or s.place != Place.COPY)
    for each in listing.reverted:
        segments = archive.without_fork(segments, each)

    denial = access.denial
    mismatch = ""
    if not denial and cluster_id in listing.reverted:
        mismatch = reverted.CAUSE
        denial = reverted.describe(claimant.application, stored.folder, cluster_id)
    elif not denial and not listing.primary_error and stored.memory.is_lost(listing):
        mismatch = missing.CAUSE
        denial = missing.describe(stored.memory.location, claimant.application)
    points = RecoveryPoints(listing, segments)
    return Assessment(
        stored,
        claimant,
        cluster_id,
        points,
        access.clusters,
        denial,
        mismatch,
        forked,
        access.is_successor,
    )
