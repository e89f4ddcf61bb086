"""Drives the processes of a world: keepers, archivers, the standby and commands."""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING

from backup import keeper_files
from backup.local import policy as local_policy
from backup.local.store import LocalStore
from backup.standby import credentials
from backup.standby.mirror import Mirror
from cluster.analysis import revision_bump
from cluster.model.generation import Generation, Source, SourceDetail, Survivor
from keeper.backups.scheduler import BackupScheduler
from keeper.local_snapshots import LocalSnapshots
from keeper.standby.tasks import StandbyTasks
from simulation.backups import duties, etcd, heir, invariants, juju, records
from simulation.backups.pace import Pace
from simulation.backups.world import (
    DAY,
    FOLDER,
    HOUR,
    Application,
    Killed,
    Machine,
    Violation,
    require,
)
from support.any_record import replace

if TYPE_CHECKING:
    from collections.abc import Generator

    from backup.keeper_status import Status
    from simulation.backups.world import Snapshot, World

_COMMAND = re.compile(r"`?juju (?:run \S+|(config) \S+) ([^`;]+?)(?: --wait=\w+)?(?:`|;|$)")
# Why a command may be refused although there is no fault.
_FAIR_REFUSAL = "there is no backup|no backup has|juju run|is under a retention policy"


class Runner:
    """The means by which events act on a world.

    Attributes:
        faultless: the history has only ordinary events, so no guard may fire.
        standby: the machine of a standby, whose `keeper` has its tasks, or None.
        was_away: the application has been without its remote, so another may own its folder.
    """

    def __init__(self, world: World, *, faultless: bool) -> None:
        self.world, self.random, self.faultless = world, world.random, faultless
        self.standby: Machine | None = None
        self.was_away = False
        self._tried: list[str] = []  # the advised commands that the operator has run
        self._highest = 0  # the highest first revision of any generation

    # Keepers

    def poll(self, machine: Machine, *, eager: bool = False) -> None:
        """Run one step of a keeper, and perhaps of its archiver and its background tasks."""
        world, r = self.world, self.random
        world.machine = machine
        world.now += 5
        with self.surviving():
            if machine.keeper is None:
                self._start_keeper(machine)
            before = duties.find_last_backup(world)
            machine.pace.begin()
            wait = machine.keeper.step()
            status = machine.keeper.status
            error = status.folder.write_denial or status.scheduler.error
            world.log(f"polled: {status.scheduler.role} {error}")
            problem = error or status.secondary.copy_error
            if self.faultless and problem and not machine.app.cluster.blocked:
                raise Violation(f"a guard fires without a fault: {problem}")
            if status.losses.vanished_count:
                self._check_loss(status)
            if world.is_calm:
                duties.check_poll(world, before)
            machine.pace.end(wait)
            local = (
                status.folder.write_denial
                or not machine.config.storage.remote
                or machine.has_snapshots
            )
            if local or r.random() < 0.05:
                self._poll_local_snapshots(machine)
            if world.on_request is None and r.random() < 0.07:
                r.choice((invariants.check_health, heir.check_promise))(world)
            if machine.archiver and (eager or r.random() < 0.8):
                machine.archiver.step()
                if world.is_calm and machine.archiver:
                    duties.check_archiver_step(world)
                settled = world.now - world.tampered_at > 2 * HOUR or not world.tampered_at
                if settled and world.on_request is None and r.random() < 0.05:
                    invariants.check_archive_claim(world)
            for task in list(machine.tasks):
                if eager or r.random() < 0.7:
                    machine.tasks.pop(task)()

    def _check_loss(self, status: Status) -> None:
        world = self.world
        if self.was_away and status.folder.write_denial:
            world.tampered_at = world.now  # The new owner's retention has deleted them.
        if not (world.tampered_at or world.skewed or world.reverted):
            raise Violation(f"a deletion by the charm raises an alarm: {status.losses.vanished}")

    def _start_keeper(self, machine: Machine) -> None:
        status = machine.status_file
        paths = (keeper_files.INPUTS.path, status, status.with_name("manifests"))
        machine.keeper = BackupScheduler(lambda: None, *paths, etcd.HOST)
        machine.local_snapshots = LocalSnapshots(lambda: None, host=etcd.HOST)
        machine.pace = Pace(self.world)

    def _poll_local_snapshots(self, machine: Machine) -> None:
        """Poll in the machine's time slot, and check that it has snapshots if it needs them."""
        world, app, store = self.world, machine.app, LocalStore(machine.data_root)
        place = app.machines.index(machine), len(app.machines)
        while not local_policy.may_start(*place, etcd.HOST.clock.time()):
            if self.random.random() < 0.1:
                before = store.read()
                machine.local_snapshots.poll(keeper_files.INPUTS.read())
                if any(each.id not in {s.id for s in before} for each in store.read()):
                    raise Violation("a local snapshot is taken in another member's time slot")
            world.now += 5
        before = store.read_sound()
        machine.local_snapshots.poll(keeper_files.INPUTS.read())
        kept = store.read_sound()
        machine.has_snapshots = bool(kept)
        if kept != before:
            world.log(f"local snapshots: {[each.id for each in kept]}")
        if world.is_calm:
            duties.check_local_poll(world, before, kept)
        needed = machine.keeper.status.folder.write_denial or not app.options["remote"]
        if not needed or app.restoring or app.cluster.blocked:
            return
        if not kept or kept[0].manifest.cluster_id != app.cluster.id:
            raise Violation("nothing protects the data while the remote gets no backups")
        if len(kept) < min(len(before), local_policy.COUNT):
            raise Violation("retention deletes a local snapshot that it keeps")

    def poll_all(self, rounds: int, pause: float = 60.0) -> None:
        for _ in range(rounds):
            self.wait(pause)
            for machine in self.world.running:
                self.poll(machine, eager=True)

    def wait(self, seconds: float) -> None:
        """Let the background tasks finish, and then let time pass."""
        world = self.world
        for machine in world.visit(world.running):
            with self.surviving():
                while machine.tasks:
                    machine.tasks.popitem()[1]()
        world.now += seconds

    def kill(self) -> None:
        """End the processes of the running machine, and let their leases expire."""
        machine, cluster = self.world.machine, self.world.machine.app.cluster
        machine.keeper = machine.archiver = None
        machine.tasks.clear()
        for lease in [each for each, member in cluster.leases.items() if member == machine.member]:
            self.world.end_lease(cluster, lease)

    @contextlib.contextmanager
    def surviving(self) -> Generator[None]:
        try:
            yield
        except Killed:
            self.world.log("is killed")
            self.kill()

    # The standby

    def start_standby(self) -> None:
        primary = self.world.app
        app = self.deploy("5a5a5a5a", primary.options | {"interval": 0.0, "copy": False}, units=1)
        self.standby = app.machines[0]
        (self.standby.data_root / "backup").mkdir()
        credentials.write(credentials.Primary(app.options["folder"], primary.keys, 10.0))
        self.standby.keeper = StandbyTasks(lambda: None, host=etcd.HOST)

    def poll_standby(self) -> Snapshot | None:
        """Let the standby catch up. Return its data, unless it reports a problem."""
        world, before = self.world, self.world.machine
        world.machine = machine = self.standby
        world.now += 60
        for step in ("follow_archive", "follow_backups", "follow_archive"):
            getattr(machine.keeper, step)(keeper_files.INPUTS.read())
        status, found = machine.keeper.status, None
        if status.backup:
            with etcd.work_directory() as folder:
                Mirror(machine.data_root / "backup", etcd.SNAPSHOTS).build(folder / "built")
            found = etcd.read(folder / "built")
            if found.mixed:
                raise Violation(f"a standby mixes two histories: {status}")
        problem = status.remote_error or status.shortfall or status.backup_error
        world.log(f"standby: {status.revision} {problem}")
        world.machine = before
        return None if problem else found

    # Juju

    def deploy(self, model: str, options: dict, units: int = 0) -> Application:
        world = self.world
        number = world.next_number()
        generation = Generation(1, f"token-{number}", Source.NEW, (), confirmed=True)
        cluster = world.start_cluster(1)
        app = Application(number, model, cluster, options, generation, frozenset({number}))
        self.add_machines(app, units)
        return app

    def add_machines(self, app: Application, units: int = 0) -> None:
        """Replace all of an application's machines."""
        world = self.world
        numbers = [
            world.next_number() for _ in range(units or self.random.choice((1, 1, 1, 2, 3)))
        ]
        app.machines = [Machine(f"etcd/{n}", app, world.root / str(n)) for n in numbers]
        app.cluster.leader, app.cluster.key, app.cluster.leases = 0, None, {}
        for machine in app.machines:
            machine.root.mkdir()
            machine.data_root.mkdir()
        world.machine = app.machines[0]
        self.configure()

    def configure(self, **changes: object) -> None:
        """Change the options of the running machine's application, and run its hooks."""
        world, before = self.world, self.world.machine
        app = before.app
        app.options = app.options | changes
        world.deployments[app.generation.token] = app
        for name, value in app.options.items():
            world.options_used.setdefault(app.deployment, {}).setdefault(name, set()).add(value)
        for _ in world.visit(app.machines):
            juju.configure_keeper()
        world.machine = before

    def start_generation(self, source: SourceDetail | None = None) -> None:
        """Replace the cluster with one restored from `source`, or recovered from a survivor."""
        world, app = self.world, self.world.machine.app
        self._highest += revision_bump.MARGIN
        kind = Source.BACKUP if source else Source.SURVIVOR
        detail = replace(source or Survivor(), first_revision=self._highest)
        token = f"token-{world.next_number()}"
        app.generation = Generation(
            app.generation.number + 1, token, kind, (), detail, confirmed=True
        )
        if source:
            app.restored = app.generation
            world.replaced_at.setdefault(app.cluster.id, world.now)
        auth = app.cluster.auth
        app.cluster = world.start_cluster(self._highest)
        app.cluster.auth, app.restoring = auth, False
        self.configure()

    def finish_restore(self, source: SourceDetail, data: Snapshot) -> None:
        world, app = self.world, self.world.machine.app
        world.log(f"restores {source.id} at {source.revision}")
        if not source.id.startswith("local-"):
            origin = next(a for a in world.deployments.values() if a.deployment == data.deployment)
            app.heir_of |= origin.heir_of
            if origin not in (world.app, world.other):
                world.replaced_at.setdefault(data.cluster_id, world.now)
        self.start_generation(source)
        app.cluster.auth = data.auth

    # The operator

    @contextlib.contextmanager
    def command(self) -> Generator[None]:
        """Run an operator's command, which may be refused."""
        world, app = self.world, self.world.machine.app
        world.commanding, app.message = True, ""
        try:
            with self.surviving():
                yield
        except juju.REFUSALS as error:
            world.log(f"refused: {error}")
            app.message = str(error)
            records.check_refusal(world, app.message)
            if self.faultless and not re.search(_FAIR_REFUSAL, app.message):
                raise Violation(f"a guard fires without a fault: {error}") from error
        finally:
            world.commanding = False

    def restore(self, *, slow: bool = False, dry_run: bool = False, **params: object) -> None:
        """Run the action. While a `slow` restore is prepared and confirmed, the keepers poll."""
        world, machine, chosen = self.world, self.world.machine, None
        app, head = machine.app, machine.app.cluster.head
        with self.command():
            chosen = juju.choose_source(**params, dry_run=dry_run)
            app.message = chosen.message
        if chosen is None or dry_run:
            return
        if slow:
            app.restoring = True
            self.configure()
            world.write(2)
            self.poll_all(2, max(app.options["interval"], 60.0))
            world.machine = machine
        try:
            data = juju.prepare(chosen.source)
        except juju.REFUSALS as error:
            down = any(each.down for each in world.buckets.values())
            if not (world.corrupted or down or world.other):
                raise Violation(f"the chosen data cannot be restored: {error}") from error
            app.restoring = False
            self.configure()
            return
        if params.get("time") and data.deployment == app.deployment and not world.reverted:
            is_short = data.state.revision < head.revision
            require(not is_short, "latest replaces a running cluster with less", chosen.source)
        self.finish_restore(chosen.source, data)
        if slow:
            app.cluster.blocked = True
            self.poll_all(1)
            app.cluster.blocked = False
            world.machine = machine

    def follow_advice(self, message: str) -> None:
        """Type one of the commands in a message, preferably one that was not tried yet."""
        world, app = self.world, self.world.machine.app
        commands = [f"{config} {rest}".strip() for config, rest in _COMMAND.findall(message)]
        if not commands:
            return
        command = self.random.choice([c for c in commands if c not in self._tried] or commands)
        self._tried.append(command)
        world.log(f"ADVICE {command}")
        action, *words = command.split()
        given = {name.replace("-", "_"): v for name, _, v in (w.partition("=") for w in words)}
        given = {k: v == "true" or (int(v) if v.isdecimal() else v) for k, v in given.items()}
        if action == "config" and "cluster_name" in given:
            self.configure(folder=given["cluster_name"])
        elif action == "restore":
            self.restore(**given)
            if given.pop("dry_run", False) and self.random.random() < 0.7:
                self.restore(**given)
        elif action == "create-backup":
            self.back_up(**given)
        elif action == "verify-backup":
            with self.command():
                juju.verify(given["backup_id"])
        elif action not in ("list-backups", "snapshot"):
            raise Violation(f"the advice is not known: {command} for {app.options}")

    def back_up(self, **params: object) -> None:
        world, app = self.world, self.world.machine.app
        if params.get("take_over"):
            app.heir_of |= {each.deployment for each in world.deployments.values()}
        with self.command():
            juju.build_operations().create(lambda _: None, **params)
        if params.get("take_over"):
            records.check_denial(world, app.message)

    def draw_options(self) -> dict:
        """Return random options for a deployment."""
        r = self.random
        options = {
            "interval": r.choice((600.0, HOUR, 24 * HOUR)),
            "archive_interval": r.choice((0.0, 10.0)),
            "copy": r.random() < 0.3,
            "remote": True,
            "folder": FOLDER,
            **self.draw_retention(),
        }
        if options["interval"] == 600 and options["retention"] != "last=1":
            options["verify_every"] = r.choice((1, 2))  # Verification may not keep up.
        return options

    def draw_retention(self) -> dict:
        rules = ("last=1", "last=2", "last=4", "last=2 daily=2", "hourly=2 weekly=2", "age=2d")
        return {
            "retention": self.random.choice(rules),
            "archive_retention": self.random.choice((HOUR, HOUR, 72 * HOUR, 30 * DAY)),
        }
