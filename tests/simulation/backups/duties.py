"""What the keepers must do, and must not do, while no fault excuses them.

`invariants` and `promises` say that nothing is lost. A keeper that did nothing, or did everything
in each poll, would keep most of those. These checks apply only while `World.is_calm`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from backup import archiver_status
from backup.catalog import write_access
from backup.catalog.manifest import Manifest
from backup.local import policy as local_policy
from simulation.backups import promises, records
from simulation.backups.world import DAY, HOUR, WEEK, require

if TYPE_CHECKING:
    from backup.local.store import LocalSnapshot
    from etcd.changelog.segment import Header
    from simulation.backups.store import Bucket
    from simulation.backups.world import Snapshot, World

_SLACK = 120.0  # seconds that pass within a round of polls


# After each poll


def find_last_backup(world: World) -> Snapshot | None:
    """Return the last backup of the running machine's cluster that its folder has."""
    app, objects = world.machine.app, world.buckets["primary"].objects
    for name, each in reversed(world.snapshots.items()):
        stored = f"{app.options['folder']}/snapshots/{name}.json" in objects
        if stored and each.cluster_id == app.cluster.id:
            return each
    return None


def check_poll(world: World, before: Snapshot | None) -> None:
    """Check a step of the scheduler. `before` was the last backup when that began."""
    machine, app = world.machine, world.machine.app
    status, taken = machine.keeper.status, find_last_backup(world) is not before
    if status.folder.write_denial and app.heir_of == {app.deployment} and world.snapshots:
        advised = (
            "restore time=latest" in status.folder.write_denial
            or app.model not in machine.config.storage.folder
        )
        require(advised, "a namesake is not offered the backups", status.folder.write_denial)
    if status.scheduler.role != "holder" or status.folder.write_denial:
        require(not taken, "a unit that is not elected takes a backup")
        require(status.scheduler.role == "blind" or not machine.archiver, "a second archiver runs")
        return
    _check_schedule(world, before, app.options["interval"], "backup", taken=taken)
    require(bool(machine.archiver) == bool(app.options["archive_interval"]), "no archiver runs")
    bucket = world.buckets["primary"]
    if before and not bucket.locked_for:
        _, at = bucket.objects.get(
            f"{machine.config.storage.folder}/snapshots/heartbeat.json", (b"", 0.0)
        )
        require(world.now < at + write_access.HEARTBEAT + _SLACK, "the owner sends no heartbeat")


def _check_schedule(
    world: World, last: Snapshot | None, interval: float, what: str, *, taken: bool
) -> None:
    """Check that a backup is taken in each interval with a change, once a day, and no oftener."""
    cluster = world.machine.app.cluster
    if last is None:
        require(taken, f"the first {what} is not taken")
        return
    changes = [each.written_at for each in cluster.head.since(last.state.revision)[:1]]
    # Users have no effect while authentication is off, so they wait for the daily backup.
    if cluster.auth != last.auth and (cluster.auth.enabled or last.auth.enabled):
        changes.append(cluster.auth_changed_at)
    due = min([last.taken_at + DAY, *changes])
    # `archiver.Process` checks that the archiver asks for a backup exactly when it should.
    asked = what == "backup" and world.machine.archiver
    asked = asked and archiver_status.FILE.read().wanted > last.taken_at
    if what == "backup" and _has_other_passphrase(world, last):
        require(taken, "a new passphrase gets no backup")
    elif not taken:
        limit = last.taken_at + 60 if asked else due + interval
        require(world.now < limit + _SLACK, f"a {what} is overdue")
    elif asked:
        require(world.now >= last.taken_at + 60, "extra backups are too frequent")
    else:
        early = world.now < max(due, last.taken_at + 0.9 * interval)
        require(not early, f"a {what} is taken for no reason")


def _has_other_passphrase(world: World, backup: Snapshot) -> bool:
    bucket = world.buckets["primary"]
    names = (name for name, each in world.snapshots.items() if each is backup)
    stored = f"{world.machine.config.storage.folder}/snapshots/{next(names, '')}.db"
    current = bucket.settings.passphrases.current
    return bucket.keys.get(stored, current) != current


def check_local_poll(world: World, before: list[LocalSnapshot], now: list[LocalSnapshot]) -> None:
    """Check a poll for local snapshots, given the intact ones before it and after it."""
    machine, app = world.machine, world.machine.app
    status = machine.keeper.status
    taken, deleted = ([s for s in a if s not in b] for a, b in ((now, before), (before, now)))
    if app.restoring:
        require(not taken and not deleted, "local snapshots change during a restore")
    elif app.options["remote"] and not status.folder.write_denial:
        old = [
            s
            for s in before
            if status.verification.verified_id and world.now > s.manifest.taken_at + WEEK
        ]
        require(not taken and deleted == old, "local snapshots ignore the remote's backups")
    elif not app.cluster.blocked:
        last = next((world.snapshots[each.id] for each in before), None)
        last = last if last and last.cluster_id == app.cluster.id else None
        _check_schedule(world, last, HOUR, "local snapshot", taken=bool(taken))
        # The first snapshot after a restore replaces none.
        kept = [*taken, *before][: local_policy.COUNT if taken and last else None]
        require(now == kept, "the wrong local snapshots are kept")


def check_archiver_start(world: World) -> None:
    """Check, even after faults, that the folder knows the cluster of a new archiver."""
    if "listing" in world.requests and not find_last_backup(world):
        owner = records.read_owner(world, world.buckets["primary"])
        named = owner and int(owner.cluster_id, 16) == world.machine.app.cluster.id
        require(named, "an archiver starts before the folder is claimed")


def check_archiver_step(world: World) -> None:
    """Check that the archiver has stored every change."""
    app = world.machine.app
    place, objects = f"{app.options['folder']}/archive/", world.buckets["primary"].objects
    segments = (world.files[each] for name, (each, _) in objects.items() if _is_in(place, name))
    backup = find_last_backup(world)
    stored = [backup and backup.state, *(each.state for each in segments)]
    require(app.cluster.head in stored, "the archive lacks a change", app.cluster.head)


def check_new_segment(world: World, header: Header, after: int, seconds: float) -> None:
    """Check a segment that was open for `seconds`. Its archiver had reached `after`, or 0."""
    app, cluster = world.machine.app, world.machine.app.cluster
    is_compacted = cluster.head.at(cluster.compacted - 1) is not None
    if not world.is_calm or is_compacted:
        return
    if not after:
        stored = promises.read_folder(world, world.buckets["primary"], app.options["folder"])
        headers = [s.header for s in stored.segments.values() if s.header.cluster_id == cluster.id]
        # The election may have moved away and back between two steps of this archiver.
        overlaps = any(
            h.first == header.first and h.member_id != header.member_id for h in headers
        )
        after = 0 if overlaps else max((each.last for each in headers), default=0)
    require(after in (0, header.first - 1), "a segment does not continue the archive", header)
    require(not archiver_status.FILE.read().gap, "the archiver reports a gap without a cause")
    has_news = header.size or cluster.auth_changed_at or cluster.auth.revision > 1
    require(has_news or seconds >= 60, "empty segments are too frequent")


def _is_in(place: str, name: str) -> bool:
    return name.startswith(place) and name.endswith(".seg")


def check_put(world: World, name: str, data: bytes, bucket: Bucket) -> None:
    """Check that an object is written for a reason."""
    content, at = bucket.objects.get(name, (None, 0.0))
    if bucket.keys.get(name, "") != bucket.settings.passphrases.current:
        content = None
    if content == data and not world.commanding:
        renewed = name.endswith(".pin.json") and world.now < at + 11 * HOUR
        require(not (renewed or name.endswith("owner.json")), "an object is written again", name)
    require(content is None or not name.endswith((".seg", ".db")), "data is stored again", name)
    snapshot = world.snapshots.get(name.rpartition("/")[2].removesuffix(".json"))
    if snapshot and bucket is world.buckets["copy"]:
        verified = Manifest.from_json(data.decode()).verified_at
        require(verified and not content, "a copy is unverified or needless", name)


# Once the keepers have had time


def check_caught_up(world: World) -> None:
    """Check that the newest backups are verified, and that the secondary remote has it all."""
    app = world.app
    folder, copies = (_read(world, each) for each in ("primary", "copy"))
    newest = list(folder.backups)[: app.options.get("verify_every", 1)]
    require(folder.verified.intersection(newest), "backups are not verified", newest)
    objects = world.buckets["primary"].objects
    for each in () if world.buckets["primary"].locked_for else folder.pinned & {*folder.backups}:
        _, at = objects[f"{app.options['folder']}/snapshots/{each}.pin.json"]
        require(world.now < at + DAY, "a pin is left to the store's expiry rule", each)
    if not app.options["copy"]:
        return
    wanted = {name for name, each in folder.backups.items() if each.deployment == app.deployment}
    wanted &= folder.verified & {*newest, *folder.pinned}
    require(wanted <= copies.backups.keys(), "a backup has no copy", wanted)
    unequal = (folder.pinned ^ copies.pinned) & folder.backups.keys() & copies.backups.keys()
    require(not unequal or world.buckets["copy"].locked_for, "a copy has another pin", unequal)
    states = promises.find_restorable(copies.backups.values(), copies.segments.values())
    archived = app.cluster.head in states or not app.options["archive_interval"]
    require(archived, "the archive has no copy")
    verified = (folder.backups[each] for each in folder.verified)
    lacking = promises.find_restorable(verified, folder.segments.values()) - states
    since = world.now - app.options["archive_retention"] + _SLACK
    lacking = [s for s in lacking if s.written_at > since and app.cluster.head.at(s.revision) is s]
    if world.buckets["primary"].locked_for:  # It keeps expired backups, which need no copy.
        headers = [each.header for each in folder.segments.values()]
        lacking = [s for s in lacking if any(h.first <= s.revision <= h.last for h in headers)]
    require(not lacking or not app.options["archive_interval"], "a point has no copy", lacking)
    status = next(
        m.keeper.status for m in app.machines if m.keeper.status.scheduler.role == "holder"
    )
    require(status.secondary.copies, "the status lacks the copies")


def check_pruned(world: World) -> None:
    """Check that nothing outlasts its retention, over a week after the last restore."""
    app = world.app
    inherited = [world.options_used[each] for each in app.heir_of - {app.deployment}]
    if inherited[1:]:
        return  # Restoring a predecessor's predecessor leaves the backups between them foreign.
    rules, periods = (
        {app.options[name]}.union(*(each[name] for each in inherited))
        for name in ("retention", "archive_retention")
    )
    for place in ("primary", "copy")[: 1 + (app.options["copy"] and not inherited)]:
        folder = _read(world, place)
        if world.buckets[place].locked_for or (folder.segments and max(periods) > WEEK):
            continue
        ours = {n: b for n, b in folder.backups.items() if b.deployment in app.heir_of}
        backups = {name: each for name, each in ours.items() if name not in folder.pinned}
        # Pruning comes before the verification of the backup that it follows.
        kept = set([each for each in backups if each in folder.verified][:2])
        kept.update(*(promises.select_kept(each, backups, world.now) for each in rules))
        left = [each for name, each in backups.items() if name not in kept]
        # The archive needs a backup from before its period, which may just have advanced.
        bases = [b for b in left if folder.segments and b.cluster_id == app.cluster.id][:2]
        require(left == bases, "an expired backup stays", left)
        old = [s for s in folder.segments.values() if s.header.cluster_id != app.cluster.id]
        old = [each for each in old if each.deployment in app.heir_of]
        require(not old, "an expired segment stays", old)


def _read(world: World, place: str) -> promises.Folder:
    return promises.read_folder(world, world.buckets[place], world.app.options["folder"])
