"""What must hold in every history. Each check compares the charm's claims with the world."""

from __future__ import annotations

import contextlib
import json
import re
from typing import TYPE_CHECKING

from backup import archiver_status
from backup.admin import current_status
from backup.catalog import write_access
from backup.local.store import LocalStore
from cluster.analysis import revision_bump
from simulation.backups import juju, promises, records
from simulation.backups.store import Store
from simulation.backups.world import CLOCK, Violation, require

if TYPE_CHECKING:
    from collections.abc import Iterator

    from simulation.backups.store import Bucket
    from simulation.backups.world import Application, Changes, Snapshot, World

# The backup that a unit takes at its removal cannot be compared.
_ORDINARY_WARNINGS = ("before the last restore", "never compared")


def prepare(world: World, chosen: juju.Chosen | None) -> Snapshot | None:
    """Return the data of a source that the charm chose, or None if a store's fault prevents it."""
    if chosen is None:
        return None
    if chosen.source.id in world.known_damaged:
        raise Violation(f"a backup that is known to be damaged is chosen: {chosen.source.id}")
    try:
        return juju.prepare(chosen.source)
    except juju.REFUSALS as error:
        if world.corrupted or any(each.down for each in world.buckets.values()):
            return None
        raise Violation(f"the chosen data cannot be restored: {error}") from error


def read_folder(world: World) -> promises.Folder:
    """Return what the primary remote has in the running application's folder."""
    folder = world.machine.app.options["folder"]
    return promises.read_folder(world, world.buckets["primary"], folder)


# Restores


def check_latest(world: World, *, faultless: bool) -> None:
    """Check that `time=latest` is the newest sound state, and compare other choices with it."""
    chosen = juju.choose_latest()
    if (found := prepare(world, chosen)) is None:
        return
    app = world.machine.app
    if faultless and not all(any(e in w for e in _ORDINARY_WARNINGS) for w in chosen.warnings):
        raise Violation(f"a guard fires without a fault: {chosen.warnings}")
    records.check_warnings(world, " ".join(chosen.warnings), found)
    is_final = found.deployment == app.deployment and "first saves" not in chosen.message
    # A restore may pass over a reverted cluster's local snapshots if it warns of that.
    is_forked = world.reverted and any("writes since then are left" in w for w in chosen.warnings)
    for machine in app.machines if is_final and not is_forked else ():
        for each in LocalStore(machine.data_root).read_sound():
            newer = each.manifest.revision > found.state.revision
            require(not newer, "latest passes over a local snapshot", each.id)
    if app.options["remote"]:
        _check_newest_on_remote(world, chosen, found)
        _check_base(world, chosen, found)
        world.random.choice((_check_recovery, _check_plain_backup))(world, chosen, found)


def _check_newest_on_remote(world: World, chosen: juju.Chosen, found: Snapshot) -> None:
    app = world.machine.app
    for name, each in read_folder(world).backups.items():
        newer = each.state.number > found.state.number and not each.damaged
        newer = newer and not world.corrupted
        if newer and each.deployment == app.deployment and not world.reverted:
            raise Violation(f"latest is not the newest sound state: {name}")
        if chosen.warnings:
            continue
        if each.deployment not in {*app.heir_of, *_heirs(world, found.deployment)}:
            raise Violation(f"latest silently passes over another cluster's backup: {name}")
        if newer:
            raise Violation(f"latest silently passes over newer data: {name}")


def _check_base(world: World, chosen: juju.Chosen, found: Snapshot) -> None:
    """Check that the newest data is built from the last verified backup, if that can give it.

    One that was also compared with the members comes first.
    """
    folder = read_folder(world)
    backups = {n: b for n, b in folder.backups.items() if b.cluster_id == found.cluster_id}
    if not world.is_calm or chosen.source.id not in backups:
        return
    newest = next(iter(backups))
    verified = [name for name in backups if name in folder.verified]
    compared = [name for name in verified if name not in folder.uncompared]
    copied = (
        records.read_folder(world, "copy").segments if world.machine.config.storage.copy else {}
    )
    segments = (copied | folder.segments).values()
    usable = (
        name
        for name in (*compared[:1], *verified[:1])
        if backups[name].auth == backups[newest].auth
        and found.state in promises.find_restorable([backups[name]], segments)
    )
    wanted = next(usable, newest)
    require(chosen.source.id == wanted, "latest is built from the wrong backup", wanted)


def check_compared_data_wins(world: World) -> None:
    """Check that `time=latest` has a damaged member's data only if nothing else will do."""
    chosen = juju.choose_latest()
    found = prepare(world, chosen)
    if found and found.damaged:
        folder = read_folder(world)
        intact = (b for n, b in folder.backups.items() if n in folder.verified and not b.damaged)
        intact = (each for each in intact if each.auth == found.auth)
        avoidable = found.state in promises.find_restorable(intact, folder.segments.values())
        excused = world.corrupted or world.reverted or found.deployment != world.app.deployment
        require(excused or not avoidable, "latest prefers an uncompared backup", chosen.source.id)


def _heirs(world: World, deployment: int) -> frozenset[int]:
    return next(a.heir_of for a in world.deployments.values() if a.deployment == deployment)


def _check_plain_backup(world: World, _: juju.Chosen, newest: Snapshot) -> None:
    """Check that `backup-id=latest` stops instead of dropping data that can be restored."""
    with contextlib.suppress(*juju.REFUSALS):
        found = prepare(world, juju.choose_source(backup_id="latest"))
        same = found and found.cluster_id == newest.cluster_id
        if same and found.state.revision < newest.state.revision:
            raise Violation(f"a restore drops newer data: {newest.state.revision}")


def _check_recovery(world: World, chosen: juju.Chosen, newest: Snapshot) -> None:
    """Check that an automatic recovery reaches what `time=latest` does, among signed data."""
    # Data from before the last restore is what the operator wanted to be rid of.
    replaced = newest.state.revision < revision_bump.highest_known(world.machine.app.restored)
    if replaced or chosen.source.authentic != "yes" or not (recovered := juju.recover()):
        return
    source, found = recovered
    if source.id in world.known_damaged:
        raise Violation(f"a backup that is known to be damaged is chosen: {source.id}")
    if found.state.revision < newest.state.revision:
        what = "drops the archive" if chosen.source.id == source.id else "stops at an older backup"
        raise Violation(f"an automatic recovery {what}: {found.state} for {newest.state}")
    if newest.auth.enabled and not found.auth.enabled:
        raise Violation("an automatic recovery turns authentication off")


def check_recovery_point(world: World) -> None:
    """Check that a revision that the folder holds, chosen at random, is restored exactly."""
    app, folder = world.machine.app, read_folder(world)
    backups = [each for each in folder.backups.values() if each.deployment == app.deployment]
    states = promises.find_restorable(backups, folder.segments.values())
    if not states or not app.options["remote"] or world.buckets["primary"].down:
        return
    wanted = world.random.choice(sorted(states, key=lambda each: each.number))
    excused = world.corrupted or world.reverted
    try:
        found = prepare(world, juju.choose_source(revision=wanted.revision))
    except juju.REFUSALS as error:
        if excused:
            return
        raise Violation(f"a stored revision cannot be restored: {error}") from error
    if found and found.state is not wanted and not excused:
        raise Violation(f"a revision is restored with other data: {wanted}")


def check_named_backup(world: World) -> None:
    """Check that each way to name a backup restores that one."""
    app, folder = world.machine.app, read_folder(world)
    own = [name for name, each in folder.backups.items() if each.deployment == app.deployment]
    if not (own and world.is_calm and app.options["remote"]):
        return
    wanted = world.random.choice(own)
    for name in (wanted, wanted[-6:]):
        try:
            found = juju.choose_source(backup_id=name).source.id
        except juju.REFUSALS as error:
            found = str(error)
        if found != wanted:
            raise Violation(f"a name does not select its backup: {name}, {found}")
    newest_verified = {}
    for name, each in folder.backups.items():
        if name in folder.verified:
            newest_verified.setdefault(each.deployment, name)
    # Of several earlier deployments, the one that the data came from need not be the last.
    mine = newest_verified.get(app.deployment)
    proven = [mine] if mine else list(newest_verified.values())
    for alias, names in (("latest", own[:1]), ("proven", proven), ("19700101", [])):
        try:
            found = juju.choose_source(backup_id=alias).source.id
        except juju.REFUSALS as error:  # If there is newer data, the message offers the backup.
            found = "".join(re.findall(r"anyway, .* backup-id=(\S+)", str(error)))
            helpful = names or re.search("list-backups|verify-backup", str(error))
            require(helpful, "a refusal does not say how to find a backup", error)
        require(found in (names or [""]), "a name selects the wrong backup", (alias, found))


def _list_usable(folder: promises.Folder, bucket: Bucket) -> list[Changes]:
    """Return the intact segments, except those that only another archiver's leads to.

    If a segment's own predecessor is damaged, nothing shows that such a twin has the same history.
    """
    intact = {n: each for n, each in folder.segments.items() if n not in bucket.originals}
    ends = {n: s.header.last for n, s in folder.segments.items() if s.state}
    covered = {last for name, last in ends.items() if name in intact}
    lost = [name for name, last in ends.items() if name not in intact and last in covered]
    usable = []
    for name, each in intact.items():
        previous = each.header.previous[:32]
        if not previous or not any(previous in other for other in lost):
            usable.append(each)
        elif name not in ends:  # An empty segment is no predecessor.
            lost.append(name)
    return usable


def check_damage_is_contained(world: World) -> None:
    """Check that an automatic recovery reaches the newest state that intact objects hold."""
    app, bucket, folder = world.machine.app, world.buckets["primary"], read_folder(world)
    if world.reverted or world.tied or bucket.down or not app.options["remote"]:
        return
    damaged = {name.rpartition("/")[2].partition(".")[0] for name in bucket.originals}
    backups = {
        name: each
        for name, each in folder.backups.items()
        if name not in damaged and each.cluster_id == app.cluster.id
    }
    states = promises.find_restorable(backups.values(), _list_usable(folder, bucket))
    intact = max((each.revision for each in states), default=0)
    # It waits for the operator without a verified backup, or if a manifest is unreadable.
    may_wait = folder.verified.isdisjoint(backups) or any(".json" in n for n in bucket.originals)
    # It also waits for a secondary remote that may have a damaged object's intact copy.
    copy = world.buckets["copy"]
    unread = {n.rpartition("/")[2].partition(".")[0] for n in copy.originals if ".json" in n}
    may_wait = may_wait or (damaged and app.options["copy"] and (copy.down or damaged & unread))
    if intact and (recovered := juju.recover()):
        if recovered[1].state.revision < intact:
            raise Violation(f"damage costs intact data: {recovered[1].state} for {intact}")
    elif not may_wait:
        raise Violation("damage prevents an automatic recovery")


# Changes to a store


def check_change(world: World, verb: str, name: str, bucket: Bucket) -> None:
    """Check that an application writes and deletes only where it has the right to."""
    world.log(f"{verb} {bucket.settings.path} {name[:110]}")
    app = world.machine.app
    if not app.options["interval"]:
        raise Violation(f"an application whose backups are off changes the folder: {name}")
    folder, _, file = name.partition("/snapshots/")
    backup_id = file.removesuffix(".json")
    snapshot = world.snapshots.get(backup_id)
    if verb == "delete" and backup_id in world.unwanted:
        return
    if verb == "delete" and snapshot:
        if snapshot.deployment not in app.heir_of:
            raise Violation(f"retention deletes another cluster's backup: {backup_id}")
        others = {each for each, _ in _stored(world, bucket, folder)} - {backup_id}
        sound = not snapshot.damaged and backup_id not in world.tied
        if sound and others <= world.known_damaged:
            raise Violation(f"retention deletes the last sound backup: {backup_id}")
    if verb == "delete" and (snapshot or name.endswith(".seg")):
        promises.check_deletion(world, name, bucket)
    elif verb == "put" and file.startswith("owner."):
        _check_new_owner(world, bucket, folder)
    elif verb == "put" and file.startswith("heartbeat") and "listing" in world.requests:
        owner = records.find_owner(world, bucket)
        require(not owner or owner.model == app.model, "a heartbeat keeps another owner alive")
    if verb == "put" and bucket is world.buckets["primary"] and file:
        reverted = f"{folder}/snapshots/reverted-{app.cluster.id:x}" in bucket.objects
        if reverted and file.endswith(".db"):
            raise Violation(f"a cluster that went back in time stores a backup: {file}")
        app.wrote_at = world.now
        if snapshot and not world.commanding:
            options = app.options
            world.promised[app.deployment] = options["retention"], options["archive_retention"]


def _check_new_owner(world: World, bucket: Bucket, folder: str) -> None:
    app = world.machine.app
    record = promises.read_document(bucket, f"{folder}/snapshots/owner")
    if record is None:
        return
    owner = world.deployments[json.loads(record)["token"]]
    deployments = {each.deployment for _, each in _stored(world, bucket, folder)}
    if deployments and not {owner.deployment, *deployments} & app.heir_of:
        raise Violation(f"a cluster takes another cluster's folder: {folder}")
    living = owner in (world.app, world.other) and not owner.down and not world.skewed
    living = living and owner.options["folder"] == folder and owner.options["remote"]
    if living and owner is not app and world.now - owner.wrote_at < write_access.HEARTBEAT:
        who = "an advised command" if world.commanding else "a keeper"
        if bucket is world.buckets["primary"] and not world.tampered_at:
            raise Violation(f"{who} stops a living owner: {folder}")
    if world.commanding and bucket is world.buckets["primary"]:
        _note_take_over(world, owner)


def _note_take_over(world: World, owner: Application) -> None:
    """Start the week of a removed owner's cluster. Restoring its data later starts no other."""
    if owner not in (world.app, world.other):
        world.replaced_at.setdefault(owner.cluster.id, world.now)


def _stored(world: World, bucket: Bucket, folder: str) -> Iterator[tuple[str, Snapshot]]:
    for name in bucket.objects:
        backup_id = name.removeprefix(f"{folder}/snapshots/").removesuffix(".json")
        if backup_id in world.snapshots:
            yield backup_id, world.snapshots[backup_id]


# Claims


def check_health(world: World) -> None:
    """Check what `health` says on the running machine, whose keeper has just polled."""
    machine, app = world.machine, world.machine.app
    config, cluster = machine.config, app.cluster
    if config.off:
        return
    status = current_status.read(config, machine.keeper.status, cluster.id, store=Store()).status
    if status.folder.write_denial or status.scheduler.error or not status.backups.newest:
        return
    if status.backups.newest in world.known_damaged:
        raise Violation(f"health counts a damaged backup: {status.backups.newest}")
    newest = world.snapshots[status.backups.newest]
    if newest.deployment != app.deployment:
        raise Violation(f"health counts another cluster's backup: {status.backups.newest}")
    # A compaction can remove the evidence of a revert, but then the backup is behind in any case.
    readable = newest.state.revision >= cluster.compacted
    if readable and cluster.head.at(newest.state.revision) is not newest.state:
        raise Violation(f"health counts a backup of another history: {status.backups.newest}")
    if status.folder.listed_at == CLOCK.time():
        stored = dict(_stored(world, world.buckets["primary"], config.storage.folder))
        if status.backups.newest not in stored:
            raise Violation(f"health counts a backup that is gone: {status.backups.newest}")


def check_archive_claim(world: World) -> None:
    """Check that an archive that claims to have every change restores the cluster's data."""
    machine = world.machine
    archived = archiver_status.FILE.read()
    if machine.archiver is None or archived.error or world.corrupted:
        return
    if "has every change" in archived.summary(CLOCK.time(), machine.keeper.status):
        chosen = juju.choose_latest()
        if chosen and chosen.source.revision < archived.head:
            raise Violation(f"health says that the archive has every change: {chosen.source}")
