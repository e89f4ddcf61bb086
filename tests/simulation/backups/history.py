"""One random history: a deployment, a series of events, and the recovery from all of them."""

from __future__ import annotations

import contextlib
import json
import re
from typing import TYPE_CHECKING

import errors
from backup import keeper_files
from backup.catalog import manifest as backup_manifest
from backup.catalog import write_access
from backup.continuity.missing import FolderMemory
from backup.pitr.recovery_points import RebuildPlan
from backup.remote.error_map import RemoteError
from simulation.backups import invariants, seams
from simulation.backups.world import SHARE, Application, Killed, Machine, Violation, World, keys_of
from support.any_record import replace

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence

ORDINARY = (
    *("write", "write", "wait", "wait", "back_up", "verify", "restore", "restore_by_id"),
    *("recover", "restart", "lose_election", "replace_units", "toggle_copy"),
)
"""The events that must never make a guard fire."""
FAULTS = (
    *("compact", "compact", "interrupt", "interrupt", "redeploy", "redeploy", "take_over"),
    *("revert", "revert", "jump_clock", "damage", "damage", "repair", "alarm"),
    *("store_down", "store_read_only", "empty_store", "expire", "heal", "toggle_remote"),
)
FOLDER = "prod-01234567/etcd"
_MARGIN = 10**6  # revisions between two generations
_NEW_FIELDS = ("last_write", "source_confirmed", "damage", "clusters")  # unknown to release 1.2


class History:
    """Plays one history. `run` raises `Violation` if an invariant does not hold."""

    def __init__(self, seed: int, script: Sequence[str] = (), *, trace: bool = False) -> None:
        self.world = seams.world = world = World(seed)
        self.random = r = world.random
        world.trace = [] if trace else None
        world.on_change = lambda *change: invariants.check_change(world, *change)
        events = ORDINARY if seed % 8 == 0 else ORDINARY + FAULTS
        self.script = script or [r.choice(events) for _ in range(r.randrange(3, 10))]
        self.faultless = set(self.script) <= set(ORDINARY)
        if r.random() < 0.25:
            world.buckets["primary"].settings = SHARE
        self._options = {
            "interval": r.choice((600.0, 3600.0, 86400.0)),
            "retention": r.choice(("last=1", "last=2", "last=2 daily=2")),
            "archive_interval": r.choice((0.0, 10.0, 10.0)),
            "archive_retention": r.choice((3600.0, 7 * 86400.0)),
            "copy": r.choice(("", "copy")),
        }
        if self._options["interval"] == 600 and self._options["retention"] != "last=1":
            self._options["verify_every"] = r.choice((1, 2))  # Verification may not keep up.
        self._tried: list[str] = []  # the advised commands that the operator has run
        self._highest = 0  # the highest first revision of any generation
        self._saved: tuple | None = None  # a snapshot of the machines
        self._tampered_at = 0.0  # when something last took objects from a store
        self._heirs: dict[int, frozenset[int]] = {}  # `heir_of` of each earlier deployment

    def run(self) -> None:
        world, r = self.world, self.random
        self.deploy()
        self.poll_all(r.choice((1, 2, 2)))
        if r.random() < 0.2:
            self.use_release_1_2()
        for event in self.script:
            if self._saved is None or r.random() < 0.2:
                self.save_machines()
            world.machine = r.choice(world.machines)
            world.log(f"EVENT {event}")
            getattr(self, f"on_{event}")()
            world.write(r.choice((0, 0, 1, 3)))
            for _ in range(r.choice((0, 1, 2, 4))):
                self.poll(r.choice(world.machines))
            world.on_request = None
            invariants.check_restores(world, faultless=self.faultless)
        self.converge()

    # Processes

    def poll(self, machine: Machine, *, eager: bool = False) -> None:
        """Run one step of a keeper, and perhaps of its archiver and its background tasks."""
        world, r = self.world, self.random
        world.machine = machine
        world.now += 5
        with self.surviving():
            machine.keeper = machine.keeper or seams.start_keeper()
            machine.keeper.step()
            status = machine.keeper.status
            world.log(f"polled: {status.role} {status.write_denial or status.error}")
            if self.faultless and (status.write_denial or status.error or status.copy_error):
                raise Violation(f"a guard fires without a fault: {status}")
            self.take_local_snapshot(status)
            if world.on_request is None and r.random() < 0.15:
                invariants.check_health(world)
            if machine.archiver and (eager or r.random() < 0.8):
                machine.archiver.run()
                settled = world.now - self._tampered_at > 2 * 3600 or not self._tampered_at
                if settled and world.on_request is None and r.random() < 0.3:
                    invariants.check_archive_claim(world)
            for task in list(machine.tasks):
                if eager or r.random() < 0.7:
                    machine.tasks.pop(task)()

    def poll_all(self, rounds: int, pause: float = 60.0) -> None:
        for _ in range(rounds):
            self.wait(pause)
            for machine in self.world.machines:
                self.poll(machine, eager=True)

    def wait(self, seconds: float) -> None:
        """Let the background tasks finish, and then let time pass."""
        world = self.world
        for _ in world.visit():
            with self.surviving():
                while world.machine.tasks:
                    world.machine.tasks.popitem()[1]()
        world.now += seconds

    @contextlib.contextmanager
    def surviving(self) -> Generator[None]:
        try:
            yield
        except Killed:
            self.world.log("is killed")
            self.on_restart()

    @contextlib.contextmanager
    def command(self) -> Generator[None]:
        """Run an operator's command, which may be refused."""
        try:
            with self.surviving():
                yield
        except (errors.Error, RemoteError) as error:
            self.world.log(f"refused: {error}")
            if self.faultless and "no backup" not in str(error):
                raise Violation(f"a guard fires without a fault: {error}") from error

    def take_local_snapshot(self, status: keeper_files.Status) -> None:
        disk, head = self.world.machine.disk, self.world.app.cluster.head
        kept = disk.get("snapshots", ())
        changed = not kept or self.world.snapshots[kept[0].id].state is not head
        if changed and disk["config"].takes_local_snapshots(status):
            disk["snapshots"] = (seams.take_snapshot("local-"), *kept[:1])
        elif status.write_denial and not kept:
            raise Violation("nothing protects the data while backups are denied")

    # Juju

    def deploy(self) -> None:
        world = self.world
        number = world.next_number()
        options = self._options | {"remote": "primary", "folder": FOLDER, "generation": 1}
        options |= {"token": f"token-{number}", "keys": str(number)}
        world.app = Application(number, world.start_cluster(1), options, frozenset({number}))
        self.add_machines()

    def add_machines(self) -> None:
        world = self.world
        count = self.random.choice((1, 1, 2, 3))
        world.machines = [Machine(f"etcd/{world.next_number()}") for _ in range(count)]
        world.machine, self._saved = world.machines[0], None
        self.configure()

    def configure(self, **changes: object) -> None:
        """Change the options, and write each keeper's configuration, as a hook does."""
        app = self.world.app
        app.options = app.options | changes
        self.world.deployments[app.options["token"]] = app.deployment
        for machine in self.world.machines:
            machine.disk["config"] = keeper_files.Config(
                machine.name, machine.member, ("here",), "here", "", "", "",
                application="etcd", model="prod", model_uuid="01234567-89ab",
                local_snapshot_interval=3600.0, remote_fingerprint=app.options["copy"],
                **app.options,
            )  # fmt: skip

    def start_generation(self, **changes: object) -> None:
        app = self.world.app
        self._highest += _MARGIN
        app.cluster = self.world.start_cluster(self._highest)
        token = f"token-{self.world.next_number()}"
        generation = app.options["generation"] + 1
        self.configure(
            generation=generation, token=token, highest_revision=self._highest, **changes
        )

    def restore(self, plan: RebuildPlan, last_written: int) -> None:
        world, source = self.world, self.world.snapshots[plan.base.id].deployment
        world.log(f"restores {plan.base.id} at {plan.revision}")
        if plan.base.id.startswith("local-"):
            self.start_generation(restored_from="", owner_wrote_at=0)
            return
        world.app.heir_of |= self._heirs.get(source, {source})
        self.start_generation(
            restored_from=f"{plan.base.cluster_id:x}", owner_wrote_at=last_written
        )

    def save_machines(self) -> None:
        app, machines = self.world.app, self.world.machines
        disks = [dict(each.disk) for each in machines]
        self._saved = replace(app.cluster, holder=""), app.options, disks

    def use_release_1_2(self) -> None:
        """Rewrite the folder as release 1.2 left it, perhaps after a namesake has taken it."""
        world = self.world
        world.log("EVENT release 1.2 wrote the folder")
        if not self.faultless and self.random.random() < 0.5:
            self.on_redeploy()
            world.on_change = lambda *_: None
            with self.command():
                seams.build_operations().create(lambda _: None, take_over=True)
            world.on_change = lambda *change: invariants.check_change(world, *change)
        for bucket in world.buckets.values():
            objects = bucket.objects
            for name in [name for name in objects if name.endswith(".json")]:
                stored = json.loads(objects[name][0])
                stored = {key: value for key, value in stored.items() if key not in _NEW_FIELDS}
                if snapshot := world.snapshots.get(stored.get("id")):
                    del stored["hmac_sha256"]
                    stored = keys_of(snapshot.deployment).sign(backup_manifest.KIND, stored, 1e9)
                objects[name] = json.dumps(stored).encode(), objects[name][1]
        for _ in world.visit():
            self.on_restart()

    # Ordinary events

    def on_write(self) -> None:
        self.world.write(self.random.randrange(1, 9))

    def on_wait(self) -> None:
        self.world.write(2)
        self.poll_all(2, self.random.choice((60.0, self._options["interval"])))

    def on_back_up(self) -> None:
        with self.command():
            seams.build_operations().create(lambda _: None)

    def on_verify(self) -> None:
        if self.world.app.options["remote"]:
            with self.command():
                seams.build_operations().verify("latest")

    def on_restore(self) -> None:
        if target := invariants.choose_latest():
            invariants.rebuild(self.world, target.plan)
            self.restore(target.plan, target.found.listing.last_written)

    def on_restore_by_id(self) -> None:
        if target := invariants.choose_latest():
            listing = target.found.listing
            backup = self.random.choice(listing.manifests)
            self.restore(RebuildPlan(backup.revision, backup), listing.last_written)

    def on_recover(self) -> None:
        self.start_generation()

    def on_restart(self) -> None:
        machine, cluster = self.world.machine, self.world.app.cluster
        machine.keeper = machine.archiver = None
        machine.tasks.clear()
        if cluster.holder == machine.member:
            cluster.holder = ""

    def on_lose_election(self) -> None:
        self.world.app.cluster.holder = self.random.choice(self.world.machines).member

    def on_replace_units(self) -> None:
        """Remove the last unit, add new ones, and restore. Juju shares the folder's memory."""
        world = self.world
        self.on_back_up()
        target = invariants.choose_latest()
        if target is None or target.found.listing.local:
            return
        self.add_machines()
        config = world.machine.disk["config"]
        for _ in world.visit():
            FolderMemory(keeper_files.FOLDERS, config.root().settings, config.folder).expect()
        self.restore(target.plan, target.found.listing.last_written)

    def on_toggle_copy(self) -> None:
        self.configure(copy="" if self.world.app.options["copy"] else "copy")

    # Faults

    def on_compact(self) -> None:
        cluster = self.world.app.cluster
        self.world.write(3)
        cluster.compacted = max(
            cluster.compacted, cluster.head.revision - self.random.randrange(3)
        )

    def on_interrupt(self) -> None:
        """At one of the next requests, kill a process, move the election or stop a store."""
        world, left = self.world, [self.random.randrange(12)]
        effect = self.random.choice(
            (self._kill, self._kill, self.on_lose_election, self.on_store_down)
        )

        def count() -> None:
            left[0] -= 1
            if left[0] < 0:
                world.on_request = None
                effect()

        world.write(2)
        self.wait(self.random.choice((60.0, self._options["interval"])))
        world.on_request = count
        for machine in world.machines:
            self.poll(machine, eager=True)

    def _kill(self) -> None:
        raise Killed

    def on_redeploy(self) -> None:
        self._heirs[self.world.app.deployment] = self.world.app.heir_of
        self.deploy()
        self.world.write(self.random.choice((0, 0, 20)))

    def on_take_over(self) -> None:
        app = self.world.app
        app.heir_of |= self._heirs.keys()
        with self.command():
            seams.build_operations().create(lambda _: None, take_over=True)

    def on_revert(self) -> None:
        """Revert all machines and Juju to a snapshot. Clients may write before a keeper polls."""
        world = self.world
        cluster, options, disks = self._saved
        world.reverted = True
        world.now += 35
        world.app.cluster, world.app.options = replace(cluster), options
        for machine, disk in zip(world.visit(), disks, strict=True):
            machine.disk = dict(disk)
            self.on_restart()
        world.write(self.random.choice((0, 2, 30)))

    def on_jump_clock(self) -> None:
        self.world.machine.skew = self.random.choice((-3 * 86400, -3600, -30, 30, 3600, 3 * 86400))

    def on_damage(self) -> None:
        """Damage one member. With two members, that is a tie."""
        world = self.world
        if len(world.machines) > 1:
            world.app.cluster.damaged = frozenset({world.machine.member})
            world.machine = self.random.choice(world.machines)
            self.on_write()
            self.on_back_up()

    def on_repair(self) -> None:
        self.world.app.cluster.damaged = frozenset()

    def on_alarm(self) -> None:
        self.world.app.cluster.alarm, self.world.app.cluster.holder = True, ""

    def on_store_down(self) -> None:
        self.world.buckets[self.random.choice(("primary", "primary", "copy"))].down = True

    def on_store_read_only(self) -> None:
        self.world.buckets[self.random.choice(("primary", "primary", "copy"))].read_only = True

    def on_empty_store(self) -> None:
        """Lose a bucket, or unmount a share."""
        bucket = self.world.buckets[self.random.choice(("primary", "primary", "copy"))]
        if bucket.settings is SHARE and bucket.unmounted is None and self.random.random() < 0.7:
            bucket.unmounted = bucket.objects
        bucket.objects, self._tampered_at = {}, self.world.now

    def on_expire(self) -> None:
        """Delete the objects that are older than some object, as an expiry rule does."""
        bucket = self.world.buckets[self.random.choice(("primary", "primary", "copy"))]
        limit = self.random.choice([at for _, at in bucket.objects.values()] or [0.0])
        bucket.objects = {name: each for name, each in bucket.objects.items() if each[1] >= limit}
        self._tampered_at = self.world.now

    def on_toggle_remote(self) -> None:
        self.configure(remote="" if self.world.app.options["remote"] else "primary")

    def on_heal(self) -> None:
        world = self.world
        world.app.cluster.alarm = False
        for bucket in world.buckets.values():
            bucket.down = bucket.read_only = False
            # A known limit: a cluster that was reverted to before it knew its share can archive
            # under the mount point, and then into the share until the keeper's next listing.
            archived = any("/archive/" in name for name in bucket.objects)
            if world.reverted and (archived or any(each.archiver for each in world.machines)):
                bucket.unmounted = None
            if bucket.unmounted is not None:
                bucket.objects, bucket.unmounted = bucket.unmounted, None
                self._tampered_at = world.now

    # The end

    def converge(self) -> None:
        """End all faults, follow any advice, and check that everything is backed up again."""
        world = self.world
        world.log("EVENT the faults end")
        self.on_heal()
        self.on_repair()
        self.configure(remote="primary")
        skewed = any(each.skew for each in world.machines) or "jump_clock" in self.script
        for machine in world.machines:
            machine.skew = 0.0
        if self._options["archive_interval"] and not skewed and not self._tampered_at:
            self.check_archive_resumes()
        interval = self._options["interval"]
        for _ in range(5):
            world.write()
            self.poll_all(1, max(interval, write_access.HEARTBEAT * 3, 3600.0))
            self.poll_all(2)
            if not (problem := self.find_problem()):
                return
            self.follow_advice(problem)
        raise Violation(f"backups do not resume: {problem}")

    def check_archive_resumes(self) -> None:
        """Check that the newest changes can be restored within minutes, whatever the interval."""
        world = self.world
        unsound = world.known_damaged or world.tied  # Such a backup is replaced within an hour.
        for _ in range(6):
            self.poll_all(1, 1200.0 if unsound else 300.0)
            statuses = [each.keeper.status for each in world.machines]
            if any(each.write_denial or each.copy_error for each in statuses):
                return
            target = invariants.choose_latest()
            if target and invariants.rebuild(world, target.plan) is world.app.cluster.head:
                return
        raise Violation(f"the archive does not resume: {target and target.plan}")

    def find_problem(self) -> str:
        """Return what any unit reports, or else what the backups lack."""
        world = self.world
        for _ in world.visit():
            status = world.machine.keeper.status
            only_redeployed = set(self.script) <= {*ORDINARY, "redeploy"}
            if only_redeployed and status.write_denial and world.app.options.get("restored_from"):
                raise Violation(f"a restored cluster does not inherit: {status.write_denial}")
            if problem := status.problem_message(world.now) or status.copy_error:
                return problem
        target = invariants.choose_latest()
        if target is None or invariants.rebuild(world, target.plan) is not world.app.cluster.head:
            return "latest lacks the newest data"
        listing = target.found.listing
        if world.app.options["copy"] and listing.protected_backup.id not in listing.copied:
            return "the newest verified backup has no copy"
        source = int(world.app.options.get("restored_from") or "0", 16)
        if source in listing.foreign:
            raise Violation(f"a restored cluster does not inherit its source: {source:x}")
        return ""

    def follow_advice(self, message: str) -> None:
        world = self.world
        world.log(f"problem: {message}")
        if not (commands := re.findall(r"`(juju [^`]+)`", message)):
            return
        command = self.random.choice([c for c in commands if c not in self._tried] or commands)
        self._tried.append(command)
        world.log(f"EVENT {command}")
        if folder := re.search(r"cluster-name=(\S+)", command):
            self.configure(folder=folder[1])
        elif "restore time=latest" in command:
            self.on_restore()
        elif "take-over=true" in command:
            self.on_take_over()
        elif "start-over=true" in command:
            with self.command():
                seams.build_operations().create(lambda _: None, start_over=True)
        else:
            raise Violation(f"the advice is not known: {command}")


def play(seed: int, script: Sequence[str] = ()) -> str:
    """Play one history within `seams.installed`, and return its violation, or ""."""
    try:
        History(seed, script).run()
    except Violation as violation:
        return str(violation)
    except Exception as error:
        return f"the code crashes: {error!r}"
    return ""
