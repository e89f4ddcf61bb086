"""Everything that can happen in a history. An event acts on the running machine, of production."""

from __future__ import annotations

import contextlib
import copy
import json
import math
import re
import shutil
import threading
from typing import TYPE_CHECKING, Any

import msgspec

from backup import keeper_files
from backup.catalog import manifest as backup_manifest
from backup.continuity.missing import FolderMemory
from backup.local.store import LocalStore
from etcd.changelog.auth import AuthState
from simulation.backups import heir, invariants, juju
from simulation.backups.pace import Pace
from simulation.backups.runner import Runner
from simulation.backups.world import DAY, FOLDER, HOUR, Killed, Violation, keys_of

if TYPE_CHECKING:
    from simulation.backups.store import Bucket

ORDINARY = (
    *("write", "wait", "wait", "wait", "wait_days", "back_up", "verify", "pin", "unpin"),
    *("restore", "restore_by_id", "restore_slowly", "recover", "lose_disks", "replace_units"),
    *("restart", "lose_election", "move_leader", "toggle_copy", "set_retention", "change_auth"),
    *("wait_hours", "standby", "change_passphrase", "delete"),
)
"""The events that must never make a guard fire."""
FAULTS = (
    *("compact", "compact", "interrupt", "interrupt", "revert", "resume", "jump_clock"),
    *("redeploy", "inherit", "inherit", "drill", "twin", "remove_other", "stop_production"),
    *("advice", "advice", "take_over", "toggle_remote", "damage", "repair", "alarm"),
    *("store_down", "store_read_only", "empty_store", "expire", "corrupt", "corrupt", "heal"),
    *("steal_key", "decay", "lose_segment", "miss_comparison", "fill_store"),
)
CALM = {*ORDINARY, "redeploy", "inherit", "toggle_remote", "decay", "heal", "repair"} - {"delete"}
"""The events that excuse no keeper from its duties."""
# The fields of stored records that release 1.2 did not know.
_NEW_FIELDS = (
    *("last_write", "source_confirmed", "damage", "on_demand"),
    *("clusters", "retention", "earlier"),
)
_NEW_OBJECT = re.compile(r"\.\d+-\w{6}\.json$|/heartbeat-")
_PROCESS_MODULES = ("keeper.", "etcd.client.election", "backup.pitr.journal", "machine.waiting")


class Events(Runner):
    """Has a method `on_NAME` for each event."""

    saved: Any = None  # a snapshot of the machines
    has_old_release = False
    is_undisturbed = True  # every earlier event was ordinary

    # Ordinary events

    def on_write(self) -> None:
        self.world.write(self.random.randrange(1, 9))

    def on_wait(self) -> None:
        self.world.write(2)
        self.poll_all(2, self.random.choice((60.0, *[self.world.app.options["interval"]] * 2)))

    def on_wait_hours(self) -> None:
        for _ in range(4):
            self.world.write(self.random.choice((0, 1, 1)))
            self.poll_all(1, HOUR)

    def on_wait_days(self) -> None:
        self.world.write(2)
        self.poll_all(1, self.random.choice((1, 2, 4, 6.9, 7.1)) * DAY)

    def on_back_up(self) -> None:
        if self.world.app.options["remote"]:
            self.back_up()

    def on_verify(self) -> None:
        with self.command():
            juju.verify("latest")

    def on_pin(self) -> None:
        if wanted := self._draw_backup():
            with self.command():
                juju.build_operations().pin(wanted, "for the audit", "etcd/0")

    def on_unpin(self) -> None:
        folder = invariants.read_folder(self.world)
        for wanted in sorted(folder.pinned)[:1]:
            with self.command():
                juju.build_operations().unpin(wanted)

    def on_delete(self) -> None:
        """Run `delete-backup`, which ends every promise about that backup."""
        world, wanted = self.world, self._draw_backup()
        if wanted and world.app.options["remote"]:
            world.unwanted.add(wanted)
            with self.surviving(), contextlib.suppress(*juju.REFUSALS):
                juju.build_operations().delete(wanted)

    def on_change_passphrase(self) -> None:
        """Set a new passphrase, or none, on every application. The old one becomes `previous`."""
        world, before = self.world, self.world.machine
        text = self.random.choice(("off", *[f"passphrase {world.next_number():08x}"] * 3))
        previous = "\n".join(
            each for _, each in world.buckets["primary"].settings.passphrases.texts
        )
        world.secret = {"passphrase": text, "previous": previous}
        for bucket in world.buckets.values():
            bucket.settings = juju.add_passphrases(bucket.settings, world.secret)
        for app in filter(None, (world.app, world.other, self.standby and self.standby.app)):
            world.machine = app.machines[0]
            self.configure()
        world.machine = before
        heir.check_promise(world)
        if world.is_calm and self.random.random() < 0.5:
            self.poll_all(2)
            heir.check_promise(world, alone=True)

    def on_restore(self) -> None:
        self.restore(time="latest")

    def on_restore_by_id(self, *, slow: bool = False) -> None:
        if wanted := self._draw_backup():
            self.restore(backup_id=wanted, slow=slow)

    def on_restore_slowly(self) -> None:
        self.on_restore_by_id(slow=True)

    def _draw_backup(self) -> str:
        return self.random.choice(list(invariants.read_folder(self.world).backups) or [""])

    def on_recover(self) -> None:
        self.start_generation()

    def on_lose_disks(self) -> None:
        """Lose every machine, and recover automatically."""
        if self.world.app.options["remote"] and (recovered := juju.recover()):
            self._replace_machines()
            self.finish_restore(*recovered)

    def on_replace_units(self) -> None:
        """Remove the last unit, add new ones, and restore."""
        if not self.world.app.options["remote"]:
            return
        with self.surviving():
            juju.take_last_backup()
        chosen = juju.choose_latest()
        if data := invariants.prepare(self.world, chosen):
            self._replace_machines()
            self.finish_restore(chosen.source, data)

    def _replace_machines(self) -> None:
        """Give the application new machines, with which Juju shares the folder's memory."""
        world, self.saved = self.world, None
        self.add_machines(world.app)
        for _ in world.visit():
            settings, folder = world.buckets["primary"].settings, world.app.options["folder"]
            FolderMemory(keeper_files.FOLDERS, settings, folder).expect()

    def on_restart(self) -> None:
        self.kill()

    def on_lose_election(self) -> None:
        """Let the elected unit's lease expire, as after a long stall."""
        cluster = self.world.machine.app.cluster
        if cluster.key:
            self.world.end_lease(cluster, cluster.key.lease)

    def on_move_leader(self) -> None:
        self.world.app.cluster.leader = self.random.randrange(len(self.world.app.machines))

    def on_toggle_copy(self) -> None:
        self.configure(copy=not self.world.app.options["copy"])

    def on_set_retention(self) -> None:
        world, before = self.world, self.world.app.options
        self.wait(0)
        is_owner = world.is_calm and world.app.wrote_at > 0 and before["remote"]
        recorded = is_owner and self.random.random() < 0.7
        self.poll_all(recorded)
        self.configure(**self.draw_retention())
        for each in world.app.heir_of & world.promised.keys():
            backups, archive = world.promised[each]
            same = {name: world.app.options[name] == value for name, value in before.items()}
            world.promised[each] = (
                backups if same["retention"] else "",
                archive if same["archive_retention"] else 0.0,
            )
        self.poll_all(recorded)
        for name in before if recorded else ():
            for each in world.app.heir_of if before[name] != world.app.options[name] else ():
                world.options_used[each][name] = {world.app.options[name]}

    def on_change_auth(self) -> None:
        cluster = self.world.app.cluster
        cluster.auth = AuthState(cluster.auth.revision + 1, self.random.random() < 0.7)
        cluster.auth_changed_at = self.world.now

    def on_standby(self) -> None:
        if self.standby is None and self.world.app.options["remote"]:
            self.start_standby()
        if self.standby:
            heir.check_standby(self.world, self.standby, self.poll_standby)

    # Other applications

    def on_redeploy(self) -> None:
        """Remove the application without notice, and deploy another with the same name."""
        world = self.world
        self.saved = self.standby = None
        world.app = self.deploy(world.app.model, world.app.options | {"remote": True})
        world.write(self.random.choice((0, 0, 20)))

    def on_inherit(self) -> None:
        """Follow the guide to total loss, with other options, and perhaps in another model."""
        world, before = self.world, self.world.app
        self.saved = self.standby = None
        model = self.random.choice((before.model, f"{world.next_number():08x}"))
        world.app = self.deploy(model, self.draw_options() | {"folder": before.options["folder"]})
        self.restore(time="latest")

    def on_drill(self, interval: float = 0.0) -> None:
        """Restore production's data into a second application, whose backups are off."""
        world = self.world
        options = world.app.options | {"interval": interval, "remote": True}
        self.poll_all(1)
        world.other = self.deploy(f"{world.next_number():08x}", options, units=1)
        self.restore(time="latest", dry_run=True)
        if self.random.random() < 0.3:
            self.follow_advice(world.other.message)
        self.restore(time="latest")
        world.write(2, world.other.cluster)

    def on_twin(self) -> None:
        """Do a drill, but forget to turn the backups off."""
        self.on_drill(self.world.app.options["interval"])

    def on_remove_other(self) -> None:
        world = self.world
        if world.other:
            world.machine = world.other.machines[0]
            with self.surviving():
                juju.take_last_backup()
            world.other = None

    def on_stop_production(self) -> None:
        """Switch production off, perhaps for longer than the store keeps objects."""
        world = self.world
        for _ in world.visit():
            self.kill()
        world.app.down = True
        self.poll_all(2, self.random.choice((600.0, 2 * DAY)))
        if self.random.random() < 0.5:
            world.buckets["primary"].objects.pop(f"{FOLDER}/snapshots/owner.json", None)
            world.tampered_at = world.now
        if self.random.random() < 0.5:
            self.on_remove_other()
        world.app.down = False

    def on_advice(self) -> None:
        """Type a command that an application's status or last action advises."""
        world = self.world
        self.poll_all(1)
        world.machine = machine = self.random.choice(world.running)
        status = machine.keeper.status.problem_message(world.now) if machine.keeper else ""
        self.follow_advice(f"{status}; {machine.app.message}")

    def on_take_over(self) -> None:
        if self.world.other is None:
            self.back_up(take_over=True)

    # Faults of the cluster and its machines

    def on_compact(self) -> None:
        cluster = self.world.app.cluster
        self.world.write(3)
        oldest = cluster.head.revision - self.random.randrange(3)
        cluster.compacted = max(cluster.compacted, oldest)

    def on_interrupt(self) -> None:
        """At one of the next requests, kill a process, move the election or stop a store."""
        world, left = self.world, [self.random.randrange(12)]
        effect = self.random.choice((_die, _die, self.on_lose_election, self.on_store_down))

        def count() -> None:
            left[0] -= 1
            if left[0] < 0:
                world.on_request = None
                effect()

        world.write(2)
        self.wait(self.random.choice((60.0, world.app.options["interval"])))
        world.on_request = count
        for machine in world.running:
            self.poll(machine, eager=True)

    def save_machines(self) -> None:
        """Take a snapshot of production's machines, with their memory, and of Juju."""
        world = self.world
        self.wait(0)
        machines = []
        for each in world.app.machines:
            image = shutil.copytree(each.root, world.root / f"image-{world.next_number()}")
            memory = _clone((each.keeper, each.local_snapshots, each.archiver), {})
            machines.append((image, dict(each.disk), memory, world.now - each.suspended))
        self.saved = _clone(world.app.cluster, {}, force=True), copy.copy(world.app), machines

    def on_revert(self, *, with_memory: bool = False) -> None:
        """Go back to the snapshot. Clients may write before a keeper polls."""
        world, app = self.world, self.world.app
        cluster, juju_state, machines = self.saved
        world.reverted = True
        world.now += 35
        app.cluster = _clone(cluster, {}, force=True)
        app.options, app.generation = juju_state.options, juju_state.generation
        app.restored = juju_state.restored
        for machine, (image, disk, memory, uptime) in zip(world.visit(), machines, strict=True):
            shutil.rmtree(machine.root)
            shutil.copytree(image, machine.root)
            machine.disk, machine.tasks, machine.pace = dict(disk), {}, Pace(world)
            machine.keeper, machine.local_snapshots, machine.archiver = _clone(memory, {})
            machine.suspended = world.now - uptime
            if not with_memory:
                self.kill()
        self.configure()
        world.write(self.random.choice((0, 2, 30)))

    def on_resume(self) -> None:
        """Resume from the snapshot's memory. An archiver may run before its keeper notices."""
        self.on_revert(with_memory=True)
        for machine in self.world.visit():
            if machine.archiver and self.random.random() < 0.7:
                machine.archiver.step()

    def on_jump_clock(self) -> None:
        self.world.skewed = True
        self.world.machine.skew = self.random.choice((-3 * DAY, -3600, -30, 30, 3600, 3 * DAY))

    def on_damage(self) -> None:
        """Damage one member. With two members, that is a tie."""
        world = self.world
        if len(world.app.machines) > 1:
            world.app.cluster.damaged = frozenset({world.machine.member})
            world.machine = self.random.choice(world.app.machines)
            self.on_write()
            self.on_back_up()

    def on_miss_comparison(self) -> None:
        """Back a damaged member up on demand, and compact before a keeper can compare that."""
        world, app = self.world, self.world.app
        if len(app.machines) < 3 or not app.options["remote"]:
            return
        self.poll_all(2)
        was_sound = not (world.tied or world.known_damaged or app.cluster.damaged)
        world.machine = self.random.choice(app.machines)
        app.cluster.damaged = frozenset({world.machine.member})
        self.on_write()
        self.back_up()
        self.on_write()
        for machine in world.visit():
            if machine.archiver:
                with self.surviving():
                    machine.archiver.step()
        app.cluster.compacted = app.cluster.head.revision
        self.on_repair()
        for _ in range(3 * was_sound):
            invariants.check_compared_data_wins(world)
            self.poll_all(1, 150.0)

    def on_repair(self) -> None:
        self.world.app.cluster.damaged = frozenset()

    def on_decay(self) -> None:
        """Damage the newest local snapshot. Within its interval, another must replace it."""
        world, machine = self.world, self.world.machine
        store = LocalStore(machine.data_root)
        for each in store.read_sound()[:1] if world.is_calm else ():
            intact = each.path.read_bytes()
            each.path.write_bytes(b"?" + intact[1:])
            world.disturbed = True
            self.poll_all(1, HOUR)
            needed = not world.app.options["remote"] or machine.keeper.status.folder.write_denial
            if needed and not store.read_sound()[0].is_intact():
                raise Violation(f"a damaged local snapshot is not replaced: {each.id}")
            with contextlib.suppress(FileNotFoundError):
                each.path.write_bytes(intact)
            world.disturbed = False

    def on_alarm(self) -> None:
        self.on_lose_election()
        self.world.app.cluster.alarm = True

    # Faults of the stores

    def _draw_bucket(self) -> Bucket:
        second = self.world.app.options["copy"] and self.random.random() < 0.4
        return self.world.buckets["copy" if second else "primary"]

    def on_store_down(self) -> None:
        self._draw_bucket().down = True

    def on_store_read_only(self) -> None:
        self._draw_bucket().read_only = True

    def on_empty_store(self) -> None:
        """Lose a bucket, or unmount a share."""
        bucket = self._draw_bucket()
        if (
            bucket.settings.local_folders
            and bucket.unmounted is None
            and self.random.random() < 0.7
        ):
            bucket.unmounted = bucket.objects
        bucket.objects, self.world.tampered_at = {}, self.world.now

    def on_expire(self) -> None:
        """Delete the objects that are older than some object, as an expiry rule does."""
        bucket = self._draw_bucket()
        limit = self.random.choice([at for _, at in bucket.objects.values()] or [0.0])
        bucket.objects = {name: each for name, each in bucket.objects.items() if each[1] >= limit}
        self.world.tampered_at = self.world.now

    def on_steal_key(self) -> None:
        """Delete the newest backup, or all. The elected unit must report that within minutes."""
        world, app, bucket = self.world, self.world.app, self.world.buckets["primary"]
        self.poll_all(2, 150.0)
        statuses = [each.keeper.status for each in app.machines if each.keeper]
        elected = [
            each
            for each in statuses
            if each.scheduler.role == "holder" and not each.scheduler.error
        ]
        newest = next(
            (each.backups.newest for each in elected if not each.folder.write_denial), ""
        )
        if not newest or bucket.settings.local_folders or bucket.down or app.cluster.alarm:
            return
        if world.tied and newest not in list(invariants.read_folder(world).backups)[:1]:
            return  # A verification has just cleared a later backup, so this one may expire.
        part = self.random.choice((newest, ""))
        bucket.objects = {name: each for name, each in bucket.objects.items() if part not in name}
        world.tampered_at = world.now
        self.poll_all(1, 150.0)
        if not any(each.keeper and each.keeper.status.losses.vanished for each in app.machines):
            raise Violation(f"a backup vanishes unnoticed: {newest}")

    def on_lose_segment(self) -> None:
        """Delete a segment that the newest data needs. A backup must close the hole in minutes."""
        world, app, bucket = self.world, self.world.app, self.world.buckets["primary"]
        self.poll_all(2, 150.0)
        before = set(bucket.objects)
        for _ in range(2):
            self.on_write()
            self.poll_all(1, 0.0)
        new = [name for name in bucket.objects if name not in before]
        segments = [name for name in new if name.endswith(".seg")]
        if not segments or any(name.endswith(".db") for name in new):
            return
        is_watched = self.is_undisturbed and not bucket.locked_for
        del bucket.objects[self.random.choice(segments)]
        world.tampered_at = world.now
        heir.check_promise(world)
        self.poll_all(2, 150.0)
        if is_watched:
            chosen = juju.choose_latest()
            if not chosen or chosen.source.revision < app.cluster.head.revision:
                raise Violation(f"a hole is not closed: {chosen}")

    def on_fill_store(self) -> None:
        """Let the store fill up, and lower the retention. Expired backups must make room."""
        world, app, bucket = self.world, self.world.app, self.world.buckets["primary"]
        for _ in range(3):
            self.on_wait()
        is_watched = self.is_undisturbed and not bucket.locked_for
        folder = invariants.read_folder(world)
        # Pins, the archive, earlier clusters and backups on demand may each keep them all.
        plain = [b for b in folder.backups.values() if b.cluster_id == app.cluster.id]
        plain = [each for each in plain if not each.on_demand]
        is_watched = is_watched and len(plain) > 2 and not (folder.pinned or folder.segments)
        bucket.max_backups = bucket.count_backups()
        self.on_write()
        self.poll_all(1, app.options["interval"])
        if is_watched and len(app.heir_of) == 1:
            world.machine = app.machines[0]
            self.configure(retention="last=1")
            world.promised.pop(app.deployment, None)
            self.poll_all(2, 0.0)
            if invariants.read_folder(world).backups.keys() <= folder.backups.keys():
                raise Violation("a full store keeps its expired backups")
        bucket.max_backups = math.inf

    def on_corrupt(self) -> None:
        """Damage or cut off a segment, a snapshot or a manifest, most often the newest."""
        world, r, bucket = self.world, self.random, self._draw_bucket()
        self.on_write()
        self.poll_all(1)
        suffix = r.choice((".seg", ".seg", ".db", ".json"))
        names = [n for n in bucket.objects if n.endswith(suffix) and n.rpartition("/")[2] < "a"]
        if names:
            name = r.choice((names[-1], r.choice(names)))
            content, at = bucket.objects[name]
            bucket.originals.setdefault(name, content)
            bucket.objects[name] = r.choice((content[:5], b"?" + content[1:])), at
            world.corrupted, world.tampered_at = True, world.now
            world.log(f"damages {bucket.settings.path} {name}")

    def on_toggle_remote(self) -> None:
        self.was_away = True
        self.configure(remote=not self.world.app.options["remote"])

    def on_heal(self) -> None:
        world = self.world
        world.app.cluster.alarm = False
        for bucket in world.buckets.values():
            bucket.down = bucket.read_only = False
            # A known limit: a cluster that was reverted to before it knew its share can archive
            # under the mount point, and then into the share until the keeper's next listing.
            archived = any("/archive/" in name for name in bucket.objects)
            if world.reverted and (archived or any(each.archiver for each in world.running)):
                bucket.unmounted = None
            if bucket.unmounted is not None:
                bucket.objects, bucket.unmounted = bucket.unmounted, None
                world.tampered_at = world.now

    def use_release_1_2(self) -> None:
        """Rewrite the folder as release 1.2 left it, perhaps after a namesake has taken it."""
        world = self.world
        world.log("EVENT release 1.2 wrote the folder")
        world.disturbed = self.has_old_release = True
        # That release could not take a folder over without overwriting its owner file.
        locked = world.buckets["primary"].locked_for
        if not self.faultless and self.random.random() < 0.5 and not locked:
            earlier = world.app.cluster.id
            self.on_redeploy()
            # Only their times order two applications' backups, and no deployment is instant.
            if any(each.taken_at == world.now for each in world.snapshots.values()):
                world.now += 1
            check, world.on_change = world.on_change, lambda *_: None
            with contextlib.suppress(*juju.REFUSALS):
                juju.build_operations().create(lambda _: None, take_over=True)
                world.replaced_at.setdefault(earlier, world.now)
            world.on_change = check
        for bucket in world.buckets.values():
            objects = bucket.objects
            # That release had only the plain objects.
            for name in [name for name in objects if _NEW_OBJECT.search(name)]:
                del objects[name]
            for name in [name for name in objects if name.endswith(".json")]:
                stored = json.loads(objects[name][0])
                stored = {key: value for key, value in stored.items() if key not in _NEW_FIELDS}
                if snapshot := world.snapshots.get(stored.get("id")):
                    del stored["hmac_sha256"]
                    stored = keys_of(snapshot.deployment).sign(backup_manifest.KIND, stored, 1e9)
                objects[name] = json.dumps(stored).encode(), objects[name][1]
        for _ in world.visit():
            self.kill()


def _die() -> None:
    raise Killed


def _clone(value: Any, seen: dict[int, Any], *, force: bool = False) -> Any:
    """Return a copy of a process's memory, which shares all that is immutable or outside it."""
    if id(value) in seen:
        return seen[id(value)]
    kind = type(value)
    if kind in (list, tuple):
        return kind(_clone(each, seen) for each in value)
    if kind in (dict, set):
        return value.copy()
    if kind is threading.Event:
        return threading.Event()
    own = kind.__module__.startswith((*_PROCESS_MODULES, "simulation.backups.archiver"))
    if not (force or own) or isinstance(value, (msgspec.Struct, tuple)):
        return value
    made = seen[id(value)] = copy.copy(value)
    vars(made).update({name: _clone(each, seen) for name, each in vars(value).items()})
    return made
