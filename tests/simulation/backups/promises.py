"""What retention has promised, worked out from the truth and without the charm's own rules.

A promise ends when its time is over, or when the operator sets another retention. Each deletion
is judged against what the store holds at that time, so a fault of the store breaks no promise.
A keeper cannot tell whether its clock is fast, so only time that a listing has shown counts.
"""

from __future__ import annotations

import contextlib
import datetime
from typing import TYPE_CHECKING, NamedTuple

from backup.catalog.manifest import Manifest
from simulation.backups.world import DAY, HOUR, WEEK, Changes, Snapshot, State, Violation

if TYPE_CHECKING:
    from collections.abc import Iterable

    from simulation.backups.store import Bucket
    from simulation.backups.world import World

ON_DEMAND = 5  # backups that stay for a week
_PERIODS = {"hourly": "%j %H", "daily": "%j", "weekly": "%V", "monthly": "%m", "yearly": "%Y"}


class Folder(NamedTuple):
    """The truth about a folder. `backups` are the complete and sound ones, newest first."""

    backups: dict[str, Snapshot]
    pinned: set[str]
    segments: dict[str, Changes]
    verified: set[str]
    uncompared: set[str]  # The verification could not compare these with the members.


def read_document(bucket: Bucket, stem: str) -> bytes | None:
    """Return what was last written as `stem.json` or as an intact edition of it, or None."""
    names = [n for n in bucket.objects if n.startswith(f"{stem}.") and n.endswith(".json")]
    names = [n for n in names if n == f"{stem}.json" or n not in bucket.originals]
    found = [bucket.objects[name] for name in names if ".pin." not in name]
    return max(found[::-1], key=lambda each: each[1])[0] if found else None


def read_folder(world: World, bucket: Bucket, folder: str) -> Folder:
    """Return what a folder holds. Damage counts only where a listing shows it."""
    found, place = Folder({}, set(), {}, set(), set()), f"{folder}/snapshots/"
    for name, (content, _) in bucket.objects.items():
        backup_id = name.removeprefix(place).removesuffix(".json")
        if name.startswith(f"{folder}/archive/") and name.endswith(".seg"):
            found.segments[name] = world.files[bucket.originals.get(name, content)]
        elif backup_id.endswith(".pin"):
            found.pinned.add(backup_id.removesuffix(".pin"))
        elif backup_id in world.snapshots:
            with contextlib.suppress(ValueError, KeyError):
                manifest = Manifest.from_json(content.decode())
                if bucket.locked_for:
                    manifest = Manifest.from_json(
                        read_document(bucket, place + backup_id).decode()
                    )
                size = len(bucket.objects[place + manifest.file][0])
                if size == manifest.stored_size and not manifest.doubt:
                    found.backups[backup_id] = world.snapshots[backup_id]
                    found.verified.update([backup_id] if manifest.verified_at else ())
                    if manifest.compared is False and not manifest.source_confirmed:
                        found.uncompared.add(backup_id)
    order = sorted(found.backups.items(), key=lambda b: (b[1].state.number, b[1].taken_at, b[0]))
    # If two clusters took turns, all backups of the cluster that wrote last count as newer.
    last = {each.cluster_id: position for position, (_, each) in enumerate(order)}
    order.sort(key=lambda b: last[b[1].cluster_id])
    return found._replace(backups=dict(order[::-1]))


def select_kept(retention: str, backups: dict[str, Snapshot], now: float) -> set[str]:
    """Return the IDs of the backups, which are newest first, that a `backup-retention` keeps."""
    rules = dict(rule.split("=") for rule in retention.split())
    kept = set(list(backups)[: int(rules.get("last", 0))] if rules.keys() - {"age"} else backups)
    for rule in rules.keys() & _PERIODS:
        newest: dict[str, str] = {}
        for name, each in backups.items():
            at = datetime.datetime.fromtimestamp(each.taken_at, datetime.UTC)
            newest.setdefault(at.strftime(_PERIODS[rule]), name)
        kept.update(list(newest.values())[: int(rules[rule])])
    age = float(rules.get("age", "inf").removesuffix("d")) * DAY
    return {name for name in kept if now - backups[name].taken_at <= age} | {*list(backups)[:1]}


def find_restorable(backups: Iterable[Snapshot], segments: Iterable[Changes]) -> set[State]:
    """Return every state that can be rebuilt."""
    found: set[State] = set()
    changes = sorted((s for s in segments if s.state), key=lambda s: s.header.first)
    for backup in backups:
        state = backup.state
        for each in changes:
            if each.header.first <= state.revision + 1 and each.state.at(state.revision) is state:
                state = each.state
        found.update(state.since(backup.compacted - 1))
    return found


def find_promise(world: World, folder: Folder, backup_id: str, now: float) -> str:
    """Return which backup it is that must not expire yet, or "" if it may."""
    app, backup = world.machine.app, folder.backups[backup_id]
    if backup_id in folder.pinned:
        return "a pinned backup"
    if world.reverted or world.skewed:
        return ""  # The order and the ages of the backups are then a matter of opinion.
    ours = {name: b for name, b in folder.backups.items() if b.deployment in app.heir_of}
    counted = {name: each for name, each in ours.items() if name not in folder.pinned}
    retention = _find_options(world, backup.deployment)[0]
    if retention and backup_id in select_kept(retention, counted, now):
        own = backup.deployment == app.deployment
        return "a backup that it keeps" if own else "an inherited backup"
    if now < world.replaced_at.get(backup.cluster_id, -WEEK) + WEEK:
        return "a backup of the replaced cluster"
    on_demand = [name for name, each in ours.items() if each.on_demand][:ON_DEMAND]
    if backup_id in on_demand and now < backup.taken_at + WEEK:
        return "a backup that was taken on demand"
    return ""


def check_deletion(world: World, name: str, bucket: Bucket) -> None:
    """Check that the deletion of a manifest or a segment breaks no promise."""
    content, _ = bucket.objects[name]
    if name.endswith(".seg") and content != bucket.originals.get(name, content):
        return  # Nothing can be restored from it. A new archiver archives its changes again.
    place, _, file = name.partition("/archive/" if name.endswith(".seg") else "/snapshots/")
    folder = read_folder(world, bucket, place)
    backup_id = file.removesuffix(".json")
    promise = backup_id in folder.backups and find_promise(
        world, folder, backup_id, bucket.listed_at
    )
    if promise:
        raise Violation(f"retention deletes {promise}: {backup_id}")
    if world.reverted or world.skewed or not folder.segments:
        return
    backups = (each for key, each in folder.backups.items() if key != backup_id)
    segments = (each for key, each in folder.segments.items() if key != name)
    before = find_restorable(folder.backups.values(), folder.segments.values())
    lost = before - find_restorable(backups, segments)
    newest = max(before, key=lambda each: each.number) if lost else None
    if newest in lost and world.machine.app.cluster.head.at(newest.revision) is newest:
        raise Violation(f"retention deletes the newest data: {name}")
    now = max(each.listed_at for each in world.buckets.values())
    for each in folder.segments.values() if lost else ():
        period = _find_options(world, each.deployment)[1]
        within = now < each.ended + period - HOUR / 60
        if within and each.state and lost.intersection(each.state.since(each.header.first - 1)):
            own = each.deployment == world.machine.app.deployment
            raise Violation(f"retention deletes {'a' if own else 'an inherited'} change: {name}")


def _find_options(world: World, deployment: int) -> tuple[str, float]:
    """Return the `backup-retention` and the `archive-retention` that hold for a deployment."""
    app = world.machine.app
    if deployment == app.deployment:
        return app.options["retention"], app.options["archive_retention"]
    return world.promised.get(deployment, ("", 0.0))
