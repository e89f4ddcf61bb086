"""Finds everything that can be recovered from a folder: the best backup, plus the archive."""

from __future__ import annotations

import logging
import math
from typing import TYPE_CHECKING

import msgspec

from backup import create
from backup.admin import operations, restore_target
from backup.admin.restore_target import RestoreTarget
from backup.catalog import manifest
from backup.continuity import newest
from backup.pitr import auth_history, choice
from backup.pitr.auth_history import AuthTarget
from backup.pitr.recovery_points import RebuildPlan
from backup.remote.error_map import RemoteError
from errors import BackupError

if TYPE_CHECKING:
    from backup.catalog.manifest import Manifest
    from backup.continuity.assessment import Assessment

log = logging.getLogger(__name__)


def is_named(time_text: object) -> bool:
    """Return whether the `time` parameter of a restore asks for the newest data."""
    return str(time_text).strip().lower() == "latest"


def choose(backups: operations.Operations, cluster_name: str = "") -> RestoreTarget:
    """Return the newest state in this cluster's folder, or in the folder `cluster_name`.

    If no remote is configured, the result is this unit's newest local snapshot.

    Raises:
        BackupError: there is no sound backup, or the primary remote cannot be read.
        errors.ArchiveError: a segment cannot be parsed.
        RemoteError: the remote cannot be read.
    """
    if backups.is_local_only and not cluster_name:
        found, base = backups.find("latest")
        return _build_target(backups, found, RebuildPlan(base.revision, base), AuthTarget())
    with backups.suggesting_snapshots(cluster_name):
        return _choose_remote(backups, cluster_name)


def _choose_remote(backups: operations.Operations, cluster_name: str) -> RestoreTarget:
    found = backups.assess(cluster_name, with_archive=True)
    listing = found.listing
    archive = backups.archive(cluster_name)
    if listing.primary_error:
        raise BackupError(
            f"cannot tell which data is the newest: {listing.primary_error}. Nothing was changed. "
            "To use the secondary remote, give its last revision as revision=: "
            f"{found.points.summary}"
        )
    if not listing.manifests:
        raise BackupError(f"{backups.describe_empty(cluster_name)}. Nothing was changed")
    with create.work_directory(backups.workdir) as folder:
        damaged = set[str]()
        while True:
            try:
                plan = choice.choose(found.points, choice.Newest(), damaged)
            except LookupError as error:
                raise BackupError(str(error)) from error
            if archive.download_intact(plan.segments[-1:], folder) == plan.segments[-1:]:
                break
            damaged.add(plan.segments[-1].name)
        segments = found.points.timelines.get(plan.base.cluster_id, [])
        last_two = sorted(segments, key=lambda each: (each.last, each.ended))[-2:]
        headers = auth_history.read_headers(archive, last_two, folder)
    trusted = found.points.trusted_backups(plan.base.cluster_id)
    auth = auth_history.target_at(plan.revision, math.inf, trusted, headers)
    return _build_target(backups, found, plan, auth)


def _build_target(
    backups: operations.Operations, found: Assessment, plan: RebuildPlan, auth: AuthTarget
) -> RestoreTarget:
    cluster_id = plan.base.cluster_id
    later = restore_target.newest_revision(backups, found.points, cluster_id) - plan.revision
    segments = found.points.timelines.get(cluster_id, ())
    warnings = list(newest.list_passed_over(found, plan.base, plan.revision))
    if (archived := max((each.last for each in segments), default=0)) > plan.revision:
        warnings.append(
            f"WARNING: revisions {plan.revision + 1} to {archived} cannot be restored, because a "
            "segment of the archive is missing or damaged"
        )
    if later > 0 and not segments:
        warnings.append(
            f"WARNING: this restore discards {later} later revisions, which are in no archive"
        )
    return RestoreTarget(plan, found.points, max(later, 0), auth=auth, warnings=tuple(warnings))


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


class LeftOut(msgspec.Struct, frozen=True):
    """What a restore of a plain backup leaves out.

    Attributes:
        revisions: the number of later revisions of the same cluster, on the remote or in the
            running cluster. None if the archive cannot be listed.
        warnings: a message for everything that the operator may not have meant to lose.
    """

    revisions: int | None
    warnings: tuple[str, ...]


def find_left_out(
    backups: operations.Operations,
    found: Assessment,
    backup: Manifest,
    cluster_name: str = "",
    *,
    explicit: bool,
) -> LeftOut:
    """Return what a backup leaves out. `explicit` is False if the charm chose it."""
    warnings = [] if explicit else list(newest.list_passed_over(found, backup, backup.revision))
    if doubt := found.listing.doubt(backup):
        warnings.append(f"WARNING: this backup may hold the wrong data, because {doubt}")
    try:
        points = backups.add_archive(found, cluster_name).points
    except RemoteError as error:  # The backup itself can still be restored.
        log.warning("Cannot list the archive: %s", error)
        warnings.append("WARNING: the archive cannot be listed, so it may have later revisions")
        return LeftOut(None, tuple(warnings))
    ends = (w.last for w in points.windows if w.cluster_id == backup.cluster_id)
    if not explicit and (restorable := max(ends, default=0) - backup.revision) > 0:
        warnings.append(
            f"WARNING: {restorable} later revisions than this backup can be restored. To include "
            "them, restore time=latest instead"
        )
    known = restore_target.newest_revision(backups, points, backup.cluster_id)
    return LeftOut(max(known - backup.revision, 0), tuple(warnings))
