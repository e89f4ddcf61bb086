"""One random history: a deployment, a series of events, and the recovery from all of them."""

from __future__ import annotations

import random
import shutil
from typing import TYPE_CHECKING

from backup.catalog import write_access
from simulation.backups import duties, heir, invariants, juju, leftovers, promises, seams, store
from simulation.backups.events import CALM, FAULTS, ORDINARY, Events
from simulation.backups.world import CLOCK, DAY, HOUR, Violation, World

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Sequence

    from simulation.backups.world import Snapshot

# How some of the histories begin, by seed modulo 8. Chance alone seldom gets that far.
_OPENINGS = {
    1: ("toggle_remote", "wait_hours"),
    2: ("wait_hours", "inherit", "wait_days"),
}

_BREAKS_PROMISES = ("corrupt", "expire", "miss_comparison")

SHORT_RUN = range(200)
"""The seeds that `make test` plays."""


def draw_script(seed: int) -> list[str]:
    """Return the events of a seed, which do not depend on what the charm does.

    Each history draws from only a few kinds of event, so that rare combinations and repetitions
    of those are likely.
    """
    r = random.Random(f"events {seed}")
    kinds = ["wait", *r.sample(ORDINARY, 3), *r.sample(ORDINARY if seed % 8 == 0 else FAULTS, 3)]
    opening = _OPENINGS.get(seed % 8, ())
    kinds += ["wait_hours", "set_retention"] if opening else []
    return [*opening, *(r.choice(kinds) for _ in range(r.randrange(2, 8)))]


class History(Events):
    """Plays one history. `run` raises `Violation` if an invariant does not hold."""

    def __init__(self, root: pathlib.Path, seed: int, script: Sequence[str] = ()) -> None:
        self.script = script or draw_script(seed)
        CLOCK.world = world = World(seed, root / "world")
        super().__init__(world, faultless=set(self.script) <= set(ORDINARY))
        world.on_change = lambda *change: invariants.check_change(world, *change)
        primary = store.SHARE if self.random.random() < 0.25 else store.BUCKET
        world.buckets = {
            "primary": store.Bucket(primary),
            "copy": store.Bucket(store.SECOND_BUCKET),
        }
        for bucket in world.buckets.values():
            if not bucket.settings.local_folders:
                bucket.locked_for = self.random.choice((0, 0, 0, 0, 0, HOUR, 2 * DAY, 400 * DAY))

    def run(self) -> None:
        self.world.root.mkdir()
        try:
            self._play()
        finally:
            shutil.rmtree(self.world.root)

    def _play(self) -> None:
        world, r = self.world, self.random
        world.app = self.deploy("01234567", self.draw_options())
        locks = [each.locked_for for each in world.buckets.values()]
        world.log(f"{world.app.options}, {self.script}, locked for {locks}")
        self.poll_all(r.choice((1, 2, 2)))
        if r.random() < 0.1:
            self.use_release_1_2()
        for position, event in enumerate(self.script):
            goes_back = not {"revert", "resume"}.isdisjoint(self.script[position:])
            if goes_back and (self.saved is None or r.random() < 0.2):
                self.save_machines()
            world.machine = r.choice(world.app.machines)
            world.log(f"EVENT {event}")
            world.disturbed |= event not in CALM
            getattr(self, f"on_{event}")()
            self.is_undisturbed &= event in ORDINARY and event in CALM
            world.write(r.choice((0, 0, 1, 3)))
            for _ in range(r.choice((0, 0, 1, 3))):
                self.poll(r.choice(world.running))
            world.on_request, world.machine = None, r.choice(world.app.machines)
            if (draw := r.random()) < 0.25 or event in ("corrupt", "resume"):
                invariants.check_latest(world, faultless=self.faultless)
            elif draw < 0.35:
                invariants.check_recovery_point(world)
            elif draw < 0.45:
                invariants.check_named_backup(world)
            if event in _BREAKS_PROMISES or draw > 0.9:
                heir.check_promise(world)
            if event == "corrupt":
                invariants.check_damage_is_contained(world)
        if r.random() < 0.3 or (world.is_calm and len(world.app.heir_of) > 1):
            self.converge()
            self.settle()
        else:
            self.poll_all(1, world.app.options["interval"])

    def converge(self) -> None:
        """End all faults, follow any advice, and check that everything is backed up again."""
        world = self.world
        world.log("EVENT the faults end")
        shared = any(event in self.script for event in ("drill", "twin"))
        self.on_remove_other()
        world.machine = world.app.machines[0]
        self.on_heal()
        self.on_repair()
        self.configure(remote=True)
        # `verify_every=2` stands in for slow verification, and no hook sets it. It counts stored
        # backups, so it may never come due if retention keeps no two in a row.
        if world.app.options["retention"] in ("last=1", "hourly=2 weekly=2"):
            self.configure(verify_every=1)
        for machine in world.app.machines:
            machine.skew = 0.0
        if world.app.options["archive_interval"] and not (world.skewed or world.tampered_at):
            self.check_archive_resumes()
        pause = max(world.app.options["interval"], write_access.HEARTBEAT * 3, HOUR)
        for _ in range(8 if shared else 6):
            world.write()
            self.poll_all(1, pause)
            self.poll_all(1)
            if not (problem := self.find_problem()):
                return
            world.log(f"problem: {problem}")
            self.follow_advice(problem)
        raise Violation(f"backups do not resume: {problem}")

    def settle(self) -> None:
        """Check that the keepers do all their duties again, while more than a week passes."""
        world = self.world
        world.disturbed = False
        if not world.is_calm:
            return
        world.log("EVENT a week passes")
        interval = world.app.options["interval"]
        for pause, writes in ((interval, 0), (8 * DAY, 1), (max(interval, 2 * HOUR), 1)):
            world.write(writes)
            self.poll_all(1, pause)
            self.poll_all(1)
        self.poll_all(1, 600.0)
        duties.check_caught_up(world)
        if not self.has_old_release:
            duties.check_pruned(world)

    def check_archive_resumes(self) -> None:
        """Check that the newest changes can be restored within minutes, whatever the interval."""
        world = self.world
        # A disputed or damaged backup is replaced within an hour.
        unsound = world.tied or any(each.damaged for each in world.snapshots.values())
        for _ in range(6):
            self.poll_all(1, 1200.0 if unsound else 300.0)
            statuses = [each.keeper.status for each in world.app.machines]
            if any(each.folder.write_denial or each.secondary.copy_error for each in statuses):
                return
            if self._is_current(invariants.prepare(world, juju.choose_latest())):
                return
        raise Violation("the archive does not resume")

    def _is_current(self, data: Snapshot | None) -> bool:
        cluster = self.world.app.cluster
        # Users have no effect while authentication is off.
        same_users = data and (data.auth == cluster.auth or not cluster.auth.enabled)
        return bool(same_users) and data.state is cluster.head

    def _passes_over_owner(self) -> bool:
        """Return whether the last restore went back to a predecessor of the folder's owner.

        That gives no right to the owner's own backups, so the operator must take the folder over.
        """
        world = self.world
        source = world.snapshots.get(world.app.restored.detail.id)
        stored = invariants.read_folder(world).backups.values()
        later = {each.deployment for each in stored} - {world.app.deployment}
        return source is not None and source.deployment < max(later, default=0)

    def find_problem(self) -> str:
        """Return what any unit reports, or else what the backups lack."""
        world, app = self.world, self.world.app
        for machine in world.visit():
            status = machine.keeper.status
            only_redeployed = set(self.script) <= {*ORDINARY, "redeploy", "inherit"}
            # Heartbeats are rare on a store that keeps them all, so an heir waits for hours.
            waits = (
                world.buckets["primary"].locked_for
                and "may still be" in status.folder.write_denial
            )
            denied = (
                status.folder.write_denial and machine.config.lineage.restored_from and not waits
            )
            if only_redeployed and denied and not self._passes_over_owner():
                raise Violation(
                    f"a restored cluster does not inherit: {status.folder.write_denial}"
                )
            if problem := status.problem_message(world.now) or status.secondary.copy_error:
                return problem
        if not self._is_current(invariants.prepare(world, juju.choose_latest())):
            return "latest lacks the newest data"
        copies = promises.read_folder(world, world.buckets["copy"], app.options["folder"])
        if app.options["copy"] and status.verification.verified_id not in copies.backups:
            return "" if world.corrupted else "the newest verified backup has no copy"
        if app.options["copy"] and (name := leftovers.find_truncated_copy(world)):
            return f"the copy of {name} is cut off"
        follows = self.standby and self.standby.config.storage.folder == app.options["folder"]
        follows = follows and not (world.reverted or world.corrupted)
        if follows and not self._is_current(self.poll_standby()):
            return f"the standby lacks the newest data: {self.standby.keeper.status}"
        return ""


def play(
    root: pathlib.Path, seed: int, script: Sequence[str] = (), trace: list[str] | None = None
) -> str:
    """Play one history within `seams.installed`, and return its violation, or ""."""
    try:
        played = History(root, seed, script)
        played.world.trace = trace
        played.run()
    except Violation as violation:
        return str(violation)
    except Exception as error:
        return f"the code crashes: {error!r}"
    return ""


def play_block(seeds: range) -> list[tuple[int, str]]:
    """Play the histories of some seeds in a worker process, and return each violation."""
    with seams.installed() as root:
        return [(seed, why) for seed in seeds if (why := play(root, seed))]
