"""What must hold in every history. Each check compares the charm's claims with the world."""

from __future__ import annotations

import contextlib
import json
import time
from typing import TYPE_CHECKING

from backup import archiver_status
from backup.admin import current_status, latest
from backup.remote.error_map import RemoteError
from errors import BackupError
from simulation.backups import seams
from simulation.backups.world import Violation

if TYPE_CHECKING:
    from collections.abc import Iterator

    from backup.admin.restore_target import RestoreTarget
    from backup.pitr.recovery_points import RebuildPlan
    from simulation.backups.world import Bucket, Snapshot, State, World


def rebuild(world: World, plan: RebuildPlan) -> State:
    """Return the data that a plan restores, if the cluster ever had it and it is not damaged."""
    if plan.base.id in world.known_damaged:
        raise Violation(f"a backup that is known to be damaged is chosen: {plan.base.id}")
    state = world.snapshots[plan.base.id].state
    for segment in plan.segments:
        later = world.segments[segment.file]
        if later.at(state.revision) is not state:
            raise Violation(f"a restore mixes two histories: {plan.base.id} and {segment.name}")
        state = later
    found = state.at(plan.revision)
    if found is None:
        raise Violation(f"a plan does not reach its revision: {plan}")
    return found


def choose_latest() -> RestoreTarget | None:
    """Return what `restore time=latest` would restore, or None if it is refused."""
    with contextlib.suppress(BackupError, RemoteError):
        return latest.choose(seams.build_operations())
    return None


def check_restores(world: World, *, faultless: bool) -> None:
    """Check that `latest` is the newest sound state, and that every recovery point is real."""
    target = choose_latest()
    if target is None:
        return
    state, listing = rebuild(world, target.plan), target.found.listing
    for window in target.found.windows:
        for revision in {window.last, world.random.randint(window.first, window.last)}:
            rebuild(world, target.found.plan_rebuild(revision, window.cluster_id))
    with contextlib.suppress(BackupError):
        plain = seams.build_operations().find("latest")[1] if world.known_damaged else None
        if plain and plain.id in world.known_damaged:
            raise Violation(f"a backup that is known to be damaged is chosen: {plain.id}")
    for each in listing.signed if not world.reverted else ():
        other = world.snapshots[each.id]
        if other.state.number > state.number and not (other.damaged or each.differing_members):
            raise Violation(f"latest is not the newest sound state: {each.id}")
    if target.warnings:
        expected = ("before the last restore", "in no archive", "snapshot with later data")
        if faultless and not all(any(e in each for e in expected) for each in target.warnings):
            raise Violation(f"a guard fires without a fault: {target.warnings}")
        return
    chosen = world.snapshots[target.plan.base.id]
    for each in listing.manifests:
        other = world.snapshots[each.id]
        if other.deployment not in {*world.app.heir_of, chosen.deployment}:
            raise Violation(f"latest silently passes over another cluster's backup: {each.id}")
        if other.state.number > state.number and not other.damaged:
            raise Violation(f"latest silently passes over newer data: {each.id}")


def check_change(world: World, verb: str, name: str, bucket: Bucket) -> None:
    """Check that an application writes and deletes only where it has the right to."""
    world.log(f"{verb} {bucket.settings.path} {name[:80]}")
    folder, _, file = name.partition("/snapshots/")
    backup_id, heir_of = file.removesuffix(".json"), world.app.heir_of
    snapshot = world.snapshots.get(backup_id)
    if verb == "delete" and snapshot:
        if snapshot.deployment not in heir_of:
            raise Violation(f"retention deletes another cluster's backup: {backup_id}")
        others = {each for each, _ in _stored(world, bucket, folder)} - {backup_id}
        sound = not snapshot.damaged and backup_id not in world.tied
        if sound and others <= world.known_damaged:
            raise Violation(f"retention deletes the last sound backup: {backup_id}")
    elif verb == "put" and file == "owner.json" and name in bucket.objects:
        deployments = {each.deployment for _, each in _stored(world, bucket, folder)}
        owner = world.deployments[json.loads(bucket.objects[name][0])["token"]]
        if deployments and not {owner, *deployments} & heir_of:
            raise Violation(f"a cluster takes another cluster's folder: {folder}")


def _stored(world: World, bucket: Bucket, folder: str) -> Iterator[tuple[str, Snapshot]]:
    for name in bucket.objects:
        backup_id = name.removeprefix(f"{folder}/snapshots/").removesuffix(".json")
        if backup_id in world.snapshots:
            yield backup_id, world.snapshots[backup_id]


def check_health(world: World) -> None:
    """Check what `health` says on the running machine, whose keeper has just polled."""
    disk, head = world.machine.disk, world.app.cluster.head
    config, status = disk["config"], world.machine.keeper.status
    current = current_status.read(config, status, world.app.cluster.id, with_archive=True)
    status = current.status
    if config.off or status.write_denial or status.error or not status.newest:
        return
    if status.newest in world.known_damaged:
        raise Violation(f"health counts a damaged backup: {status.newest}")
    newest = world.snapshots[status.newest]
    if newest.deployment != world.app.deployment:
        raise Violation(f"health counts another cluster's backup: {status.newest}")
    # A compaction can remove the evidence of a revert, but then the backup is behind in any case.
    readable = newest.state.revision >= world.app.cluster.compacted
    if readable and head.at(newest.state.revision) is not newest.state:
        raise Violation(f"health counts a backup of another history: {status.newest}")
    if status.listed_at == time.time():
        stored = dict(_stored(world, world.buckets["primary"], config.folder))
        if status.newest not in stored:
            raise Violation(f"health counts a backup that is gone: {status.newest}")


def check_archive_claim(world: World) -> None:
    """Check that an archive that claims to have every change restores the cluster's data."""
    machine = world.machine
    archived = machine.disk.get(archiver_status.FILE.path.name)
    if machine.archiver is None or archived is None or archived.error:
        return
    if "has every change" in archived.summary(time.time(), machine.keeper.status):
        target = choose_latest()
        if target and target.plan.revision < archived.head:
            raise Violation(f"health says that the archive has every change: {target.plan}")
