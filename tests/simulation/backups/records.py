"""Checks that the charm's statuses, messages and owner files are true."""

from __future__ import annotations

import contextlib
import datetime
import re
from typing import TYPE_CHECKING, Any

from backup.catalog.manifest import Manifest
from backup.catalog.owner import EarlierCluster, FolderOwner, RetentionOptions
from simulation.backups import promises
from simulation.backups.world import HOUR, WEEK, require

if TYPE_CHECKING:
    from backup.keeper_status import Status
    from simulation.backups.store import Bucket
    from simulation.backups.world import Application, Snapshot, World

_SLACK = 120.0  # seconds that can pass between a listing and its use


def read_folder(world: World, place: str) -> promises.Folder:
    """Return the running application's folder, from a cache that only `World.is_calm` allows."""
    bucket, name = world.buckets[place], world.machine.app.options["folder"]
    known, folder = world.folders.get(place, (None, None))
    if known != (name, bucket.objects):
        folder = promises.read_folder(world, bucket, name)
        world.folders[place] = (name, dict(bucket.objects)), folder
    return folder


def read_owner(world: World, bucket: Bucket) -> FolderOwner | None:
    """Return the owner file of the running application's folder, unless it is damaged or gone."""
    stem = f"{world.machine.app.options['folder']}/snapshots/owner"
    with contextlib.suppress(ValueError):
        return FolderOwner.from_json((promises.read_document(bucket, stem) or b"").decode())
    return None


def find_owner(world: World, bucket: Bucket) -> Application | None:
    record = read_owner(world, bucket)
    return record and world.deployments[record.token]


def check_status(world: World) -> None:
    """Check the status of a keeper that has just listed its folder."""
    app, status = world.machine.app, world.machine.keeper.status
    check_denial(world, status.folder.write_denial)
    if not world.is_calm:
        return
    bucket = world.buckets["primary"]
    folder = read_folder(world, "primary")
    current = [n for n, each in folder.backups.items() if each.cluster_id == app.cluster.id]
    require(
        status.backups.newest == "".join(current[:1]), "the status has the wrong backup", current
    )
    denied = status.folder.write_denial and find_owner(world, bucket) is app
    require(not denied, "the owner is denied its folder", status.folder.write_denial)
    if not current or status.folder.write_denial:
        return
    newest, interval = folder.backups[current[0]], app.options["interval"]
    require(abs(status.backups.newest_at - newest.taken_at) < 1, "the status has the wrong time")
    if status.scheduler.role == "holder":
        check_owner_is_current(world, bucket)
        for each in () if bucket.locked_for else folder.pinned & folder.backups.keys():
            _, at = bucket.objects[f"{app.options['folder']}/snapshots/{each}.pin.json"]
            require(world.now < at + 14 * HOUR, "a pin is left to the store's expiry rule", each)
        require(
            status.scheduler.next_at <= world.now + interval, "the next backup is planned too late"
        )
    elif newest.state is app.cluster.head and world.now < newest.taken_at + 23 * HOUR:
        age = world.now - status.backups.covered_at(world.now)
        require(age < interval + _SLACK, "an idle cluster's backup is called late", age)
    if status.backups.unchanged_at:
        later = app.cluster.head.since(newest.state.revision)[:1]
        missed = later and later[0].written_at < status.backups.unchanged_at - _SLACK
        require(not missed, "the status calls a changed cluster unchanged")


def check_owner_is_current(world: World, bucket: Bucket) -> None:
    app, owner = world.machine.app, read_owner(world, bucket)
    options = RetentionOptions(app.options["retention"], app.options["archive_retention"])
    recorded = owner and (owner.cluster_id, owner.retention)
    require(recorded == (f"{app.cluster.id:x}", options), "the owner file is outdated", owner)


def check_copy_status(status: Any, copies: promises.Folder) -> None:
    """Check the result of a round of copying."""
    taken_at = next((each.taken_at for each in copies.backups.values()), 0.0)
    true = status.copies == len(copies.backups) and abs(status.copied_at - taken_at) < 1
    require(true, "the status has the wrong copies", status)


def check_refusal(world: World, message: str) -> None:
    app = world.machine.app
    if "there is no backup on the remote" in message and app.options["remote"]:
        stored = promises.read_folder(world, world.buckets["primary"], app.options["folder"])
        require(not stored.backups or world.corrupted, "a refusal hides backups", message)


def check_alarm(world: World, before: Status) -> None:
    """Check that a loss is reported until it is a week old, is accepted, or is undone."""
    status, objects = world.machine.keeper.status, world.buckets["primary"].objects
    accepted = any("/deleted." in name for name in objects)
    if (
        accepted
        or world.skewed
        or status.scheduler.role == "off"
        or world.now > before.losses.vanished_at + WEEK
    ):
        return
    for each in {*before.losses.vanished} - {*status.losses.vanished}:
        is_back = f"{world.machine.config.storage.folder}/snapshots/{each}.db" in objects
        require(is_back, "the alarm about a vanished backup ends early", each)


def check_copy_error(message: str) -> None:
    require("time=latest" not in message, "a fault of the copies calls for a restore", message)


def check_denial(world: World, message: str) -> None:
    """Check the reason for which an application may not write, or may not take a folder over."""
    app, bucket = world.machine.app, world.buckets["primary"]
    if not message or world.skewed or world.tampered_at:
        return
    off = not app.options["interval"]
    require(off or "backups are off" not in message, "a denial gives a false reason", message)
    require(not off or "take-over=" not in message, "a drill is advised to take over", message)
    if "cluster-name=" in message and "juju config" in message and not world.commanding:
        command = f"cluster-name={app.options['folder']}-{app.cluster.id:x}`"
        require(command in message, "the advised folder is not the cluster's own", message)
    owner = find_owner(world, bucket)
    if owner is None or "belongs to" not in message:
        return
    require(f"({owner.model})" in message, "a denial names the wrong owner", message)
    running = "may still be running" in message
    require(not running or owner.model != app.model, "a namesake is called running", message)
    place = f"{app.options['folder']}/snapshots/"
    times = {name: at for name, (_, at) in bucket.objects.items() if name.startswith(place)}
    beats = [at for name, at in times.items() if "/heartbeat" in name]
    silence = world.now - max(times.values())
    period = HOUR if bucket.locked_for or not beats else 120.0
    for text in re.findall(r"(?:over at|again after) (\S+)Z", message) if beats else ():
        at = datetime.datetime.fromisoformat(f"{text}+00:00").timestamp()
        fair = max(beats) + 240 <= at < max(times.values()) + 2 * period + _SLACK
        require(fair, "an heir is given the wrong time", message)
    # An owner learns only from its second heartbeat that the store forbids overwriting.
    slow = [at for name, at in times.items() if "/heartbeat-" in name]
    promised = period if slow and max(slow) == max(beats) else 120.0
    if silence > 2 * period + _SLACK:
        require(not running, "a lost owner blocks its folder", message)
        require(off or "take-over=" in message, "no way to a lost owner's folder", message)
    elif beats and world.now < max(beats) + 2 * promised and owner.model != app.model:
        require("take-over=" not in message, "a running owner is called gone", message)


def check_warnings(world: World, text: str, found: Snapshot) -> None:
    """Check that `time=latest`, which has `found` its data, warns of exactly what is so."""
    app, bucket = world.machine.app, world.buckets["primary"]
    if "went back in time" in text:
        require(world.reverted or world.skewed, "a warning invents a revert", text)
    if "before the last restore" in text:
        require(found.cluster_id != app.cluster.id, "current data is called replaced", text)
    if "data is from another cluster" in text:
        require(found.deployment != app.deployment, "own data is called foreign", text)
    elif found.cluster_id != app.cluster.id:
        require("before the last restore" in text, "data of another cluster has no warning", text)
    if "backups of another cluster" in text and not (world.reverted or world.tampered_at):
        deployments = {each.deployment for each in world.snapshots.values()}
        require(deployments - {found.deployment}, "a warning invents another cluster", text)
    excused = world.reverted or world.skewed or world.corrupted or bucket.down
    if app.options["remote"] and not excused:
        _check_left_out(world, text, found)


def _check_left_out(world: World, text: str, found: Snapshot) -> None:
    """Check the warnings about the backups and the segments that a restore cannot use."""
    app, bucket = world.machine.app, world.buckets["primary"]
    folder = promises.read_folder(world, bucket, app.options["folder"])
    damaged = any(each.damaged for each in world.snapshots.values())
    if "is not used" in text and not (damaged or world.tied or world.tampered_at):
        require(len(app.heir_of) > 1 or world.other, "a sound backup is called unusable", text)
    own = [name for name, each in world.snapshots.items() if each.cluster_id == found.cluster_id]
    stem = f"{app.options['folder']}/snapshots/"
    last = next((name for name in own[::-1] if f"{stem}{name}.db" in bucket.objects), "")
    if content := promises.read_document(bucket, stem + last) if last else None:
        doubt = Manifest.from_json(content.decode()).doubt
        require(not doubt or "is not used" in text, "no warning names an unsound backup", last)
    headers = (each.header for each in folder.segments.values())
    end = max((each.last for each in headers if each.cluster_id == found.cluster_id), default=0)
    lost = f"revisions {found.state.revision + 1} to {end} cannot be restored"
    if end > found.state.revision:
        require(lost in text, "no warning names the revisions after a gap", text)
    elif "cannot be restored" in text:
        copies = promises.read_folder(world, world.buckets["copy"], app.options["folder"])
        later = (each.header.last > found.state.revision for each in copies.segments.values())
        require(any(later), "a warning invents a gap", text)


def check_new_owner_file(world: World, bucket: Bucket, content: bytes) -> None:
    """Check that an owner file names the application's clusters, and carries their terms over."""
    app, old = world.machine.app, read_owner(world, bucket)
    new = FolderOwner.from_json(content.decode())
    if old is None or new.retention is None or bucket is not world.buckets["primary"]:
        return
    if world.skewed or world.reverted or world.tampered_at:
        return
    before = world.deployments[old.token]
    backups = promises.read_folder(world, bucket, app.options["folder"]).backups.values()
    stored = {f"{each.cluster_id:x}": each.deployment for each in backups}
    stored.pop(new.cluster_id, None)
    wanted = {name for name, deployment in stored.items() if deployment == app.deployment}
    # Restoring a predecessor's predecessor leaves the backups between them foreign.
    source = app.restored and world.snapshots.get(app.restored.detail.id)
    passed_over = source and source.deployment < before.deployment != app.deployment
    if before.deployment in app.heir_of and not passed_over:
        wanted |= {old.cluster_id, *old.clusters} & stored.keys()
    require(wanted <= {*new.clusters}, "the owner file forgets a cluster", wanted)
    known = {each.id: each for each in old.earlier}
    for each in new.earlier:
        was = known.get(each.id, EarlierCluster(each.id, world.now))
        slack = 0 if each.id in known else 3 * _SLACK
        require(abs(each.replaced_at - was.replaced_at) <= slack, "a cluster's week moves", each)
        for option in ("backups", "archive"):
            inherited = getattr(was, option)
            previous = getattr(old.retention or RetentionOptions(), option)
            if before is not app:
                inherited = previous if inherited is None else inherited
            elif old.retention and previous != getattr(new.retention, option):
                inherited = None  # The operator has set the option.
            require(getattr(each, option) == inherited, "the wrong retention is inherited", each)
