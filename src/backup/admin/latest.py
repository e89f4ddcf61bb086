"""Finds everything that can be recovered from a folder: the best backup, plus the archive."""

from __future__ import annotations

import dataclasses
import logging
import math
import sys
from typing import TYPE_CHECKING

from backup import create
from backup.admin import operations, restore_target
from backup.admin.operations import BackupError
from backup.admin.restore_target import RestoreTarget
from backup.catalog import manifest
from backup.pitr import auth_history, recovery_points
from backup.pitr.recovery_points import RebuildPlan, RecoveryPoints
from backup.remote.error_map import RemoteError

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator

    from backup.catalog.listing import Listing
    from backup.catalog.manifest import Manifest
    from backup.pitr.archive import Archive, Segment

log = logging.getLogger(__name__)


def is_named(time_text: object) -> bool:
    """Return whether the `time` parameter of a restore asks for the newest data."""
    return str(time_text).strip().lower() == "latest"


def choose(backups: operations.Operations, cluster_name: str = "") -> RestoreTarget:
    """Return the newest state in this cluster's folder, or in the folder `cluster_name`.

    Unsigned backups count only if this application has signed none. If no remote is configured,
    the result is this unit's newest local snapshot.

    Raises:
        BackupError: there is no backup, or the primary remote cannot be read.
        errors.ArchiveError: a segment cannot be parsed.
        RemoteError: the remote cannot be read.
    """
    if backups.is_local_only and not cluster_name:
        listing, newest = backups.find("latest")
        found = RecoveryPoints(listing)
        later = restore_target.newest_revision(backups, found, newest.cluster_id) - newest.revision
        return RestoreTarget(RebuildPlan(newest.revision, newest), found, later)
    with backups.suggesting_snapshots(cluster_name):
        return _choose_remote(backups, cluster_name)


def _choose_remote(backups: operations.Operations, cluster_name: str) -> RestoreTarget:
    found = backups.recovery_points(cluster_name)
    listing, archive = found.listing, backups.archive(cluster_name)
    if listing.primary_error:
        raise BackupError(
            f"cannot tell which data is the newest: {listing.primary_error}. Nothing was changed. "
            f"To use the secondary remote, give its last revision as revision=: {found.summary}"
        )
    if not listing.manifests:
        raise BackupError(f"{backups.describe_empty(cluster_name)}. Nothing was changed")
    newest = (listing.signed or listing.manifests)[0]
    trusted = found.trusted_backups(newest.cluster_id)
    segments = found.timelines.get(newest.cluster_id, [])
    with create.work_directory(backups.workdir) as folder:
        revision = _last_intact_revision(archive, segments, newest, folder)
        last_two = sorted(segments, key=lambda each: (each.last, each.ended))[-2:]
        headers = auth_history.read_headers(archive, last_two, folder)
    auth = auth_history.target_at(revision, math.inf, trusted, headers)
    plan = _plan(newest, trusted, segments, revision)
    later = max(restore_target.newest_revision(backups, found, newest.cluster_id) - revision, 0)
    return RestoreTarget(plan, found, later, auth=auth)


def _last_intact_revision(
    archive: Archive, segments: list[Segment], base: Manifest, folder: pathlib.Path
) -> int:
    """Return how far the archive continues a backup. A dying unit may have cut its last upload."""
    chain = recovery_points.segment_chain(segments, base.revision, sys.maxsize)
    intact = (each for each in reversed(chain) if archive.download_intact([each], folder))
    return next((each.last for each in intact), base.revision)


def _plan(
    newest: Manifest, backups: list[Manifest], segments: list[Segment], revision: int
) -> RebuildPlan:
    """Start from the last verified backup if that gives the same data, or else from `newest`."""
    verified = [m for m in backups if m.verified_at and m.revision <= revision]
    if verified and newest.verified_at is None:
        base = verified[-1]
        chain = recovery_points.segment_chain(segments, base.revision, revision)
        # If the archive ends at `newest` or earlier, its last segment has not been checked.
        complete = chain[-1].last >= revision > newest.revision if chain else False
        same_users = auth_history.state_of(base) == auth_history.state_of(newest)
        if same_users and (complete or base.revision == revision):
            return RebuildPlan(revision, base, chain)
    chain = recovery_points.segment_chain(segments, newest.revision, revision)
    return RebuildPlan(revision, newest, chain)


def describe(target: RestoreTarget) -> str:
    """Describe the result of `choose` for the operator."""
    plan = target.plan
    own = target.found.timelines.get(plan.base.cluster_id, ())
    ends = (each.ended for each in own if each.last == plan.revision)
    until = manifest.format_time(max((target.found.listing.time_of(plan.base), *ends)))
    # A lost cluster may have had unknown later writes, and a reverted one has reused revisions.
    counted = target.later_revisions and plan.base.cluster_id not in target.found.listing.reverted
    later = f"{target.later_revisions} later revisions" if counted else "any later writes"
    place = "this unit" if target.found.listing.local else "the remote"
    return "; ".join(
        (
            f"revision {plan.revision}, the newest on {place}, with every write up to {until}",
            f"{later} are left out",
            f"built from backup {plan.description}",
            *target.auth.remarks(plan.base),
        )
    )


def doubts(target: RestoreTarget) -> Iterator[str]:
    """Yield a warning for each sign of newer data than the result of `choose`."""
    plan, listing = target.plan, target.found.listing
    own = target.found.timelines.get(plan.base.cluster_id, ())
    if (archived := max((each.last for each in own), default=0)) > plan.revision:
        yield (
            f"WARNING: revisions {plan.revision + 1} to {archived} cannot be restored, because a "
            "segment of the archive is missing or damaged"
        )
    if (unreadable := max(listing.unreadable, default="")) > plan.base.id:
        yield f"WARNING: the newer backup {unreadable} is not used: its manifest cannot be read"
    if listing.authentic and listing.newest and listing.newest.id not in listing.authentic:
        yield (
            f"WARNING: the newer backup {listing.newest.id} is not used: this application did not "
            "sign it"
        )
    if plan.base.cluster_id in listing.reverted:
        yield "WARNING: the cluster went back in time, and its writes since then are left out"
    if target.later_revisions and (listing.local or not own):
        yield (
            f"WARNING: this restore discards {target.later_revisions} later revisions, which are "
            "in no archive"
        )


def describe_newer_snapshot(backups: operations.Operations, target: RestoreTarget) -> str:
    """Return a warning if a local snapshot has later data than the result of `choose`, or ""."""
    listing, plan = backups.local.read(), target.plan
    newest = max(listing.manifests, key=lambda each: each.revision, default=None)
    if newest is None or newest.revision <= plan.revision:
        return ""
    return (
        f"WARNING: {listing.local[newest.id].unit} has a snapshot with later data. To use it, "
        f"give backup-id={newest.id} instead"
    )


@dataclasses.dataclass(frozen=True)
class LeftOut:
    """How many later revisions of the same cluster a plain backup lacks.

    Attributes:
        known: those on the remote or in the running cluster.
        restorable: those that can be restored from the remote.
    """

    known: int
    restorable: int


def count_left_out(
    backups: operations.Operations, listing: Listing, backup: Manifest, cluster_name: str = ""
) -> LeftOut | None:
    """Return what a backup leaves out, or None if the archive cannot be listed."""
    segments = ()
    try:
        if not listing.local:
            archive = backups.archive(cluster_name, bool(listing.primary_error))
            segments = archive.list_segments(backup.cluster_id)
    except RemoteError as error:  # The backup itself can still be restored.
        log.warning("Cannot list the archive: %s", error)
        return None
    found = RecoveryPoints(listing, segments)
    restorable = max(w.last for w in found.windows if w.cluster_id == backup.cluster_id)
    known = restore_target.newest_revision(backups, found, backup.cluster_id)
    return LeftOut(known - backup.revision, restorable - backup.revision)
