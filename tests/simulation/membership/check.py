"""A model checker that plays random histories of faults and operations, with interleaved hooks.

`make histories` runs it.
"""

from __future__ import annotations

import functools
import random
import re
import sys
from typing import TYPE_CHECKING

from cluster import plan as planner
from cluster.model import generation, rotation_record, versions
from cluster.model.generation import Generation, InitialMember
from cluster.model.upgrade_record import UpgradePhase
from cluster.model.view import Policy, Releases, View
from cluster.plan import Plan
from cluster.upgrade import preflight, rollout
from simulation import batches
from simulation.membership import simulator
from support.any_record import replace

if TYPE_CHECKING:
    from collections.abc import Callable

LASTING = 30
"""Rounds of 20 s within which a generation must be confirmed or rolled back despite faults."""
ROUNDS = 150
"""Rounds of one hook on each unit within which the cluster must heal after the last fault."""
ADVICE = {
    "recover": re.compile(r"`juju run \S+ recover\b"),
    "restore": re.compile(r"`juju run \S+ restore\b|[Rr]estore again"),
}
"""How the simulated operator recognises the action that a blocked status suggests."""


class History:
    """One random history: a world, a script of events, and the checks at its end."""

    def __init__(
        self,
        seed: int,
        decide: Callable[[View], Plan] = planner.plan,
        script: list[str] | None = None,
        verbs: tuple[str, ...] = (),
        trace: bool = False,
        units: int = 0,
    ):
        self.random = r = random.Random(seed)
        policy = Policy(recover_quorum_loss=r.random() < 0.5, recover_total_loss=r.random() < 0.5)
        units = units or r.choice((1, 2, 3, 3, 3, 3, 5))
        self.decide = decide
        first = quick if decide is planner.plan else decide
        self.world = simulator.World(r, units, decide=first, policy=policy)
        self.world.strict = seed % 2 == 0
        if trace:
            self.world.trace = []
        self.script = script or [r.choice(verbs or VERBS) for _ in range(r.randrange(3, 14))]
        if "move" in (verbs or self.script):
            self.start_on_package(r.choice(("3.4.30-p", "3.5.16-p")))

    def run(self) -> int:
        """Play the history and return the number of hooks that ran.

        Raises:
            simulator.Violation: an invariant was violated.
        """
        world, r = self.world, self.random
        if r.random() < 0.6:
            self.settle(r.randrange(3, 10))
        for verb in self.script:
            getattr(self, f"op_{verb}")()
            world.check_one_cluster()
            self.interleave(r.randrange(1, 12))
        if world.generation is not None and world.generation.blocks_clients:
            self.decided()
        self.converge()
        return world.hook_count

    def interleave(self, count: int) -> None:
        """Advance random units' hooks by single steps; some hooks die on the way."""
        world, r = self.world, self.random
        for _ in range(count):
            names = list(world.machines)
            if not names:
                return
            name = r.choice(names)
            if r.random() < 0.06:
                world.crash(name)
            for _ in range(r.randrange(1, 6)):
                if not world.advance(name):
                    break
            world.now += r.random() * 3
            if r.random() < 0.5:
                world.tick()
        world.now += r.choice((1, 1, 5, 5, 20, 100))

    def settle(self, rounds: int) -> None:
        world = self.world
        for _ in range(rounds):
            for name in list(world.machines):
                world.full_hook(name)
            world.tick()
            world.now += 6

    def pick(self, *, live: bool = True) -> simulator.Machine | None:
        machines = [m for m in self.world.machines.values() if m.up or not live]
        return self.random.choice(machines) if machines else None

    # What Juju and its operator do.

    def op_add(self) -> None:
        if len(self.world.machines) < 5:
            self.world.log("OP add unit")
            self.world.add_unit()

    def op_remove(self) -> None:
        machine = self.pick()
        if machine:
            self.world.log(f"OP remove {machine.name}")
            self.world.remove_unit(machine.name)

    def op_force_remove(self) -> None:
        machine = self.pick(live=False)
        if machine and (not machine.up or self.random.random() < 0.2):
            self.world.log(f"OP force-remove {machine.name}")
            self.world.force_remove(machine.name)

    def op_abandon(self) -> None:
        """Force-remove units whose machines are unreachable but keep running."""
        for _ in range(self.random.randrange(1, 3)):
            machine = self.pick()
            if machine and len(self.world.machines) > 1:
                self.world.log(f"OP force-remove {machine.name}, which runs on")
                self.world.force_remove(machine.name)

    def op_come_back(self) -> None:
        """Reconnect the machine of a force-removed unit."""
        gone = [m for m in self.world.gone if m.up and m.current and m.cut]
        if gone:
            machine = self.random.choice(gone)
            machine.stays = self.random.random() < 0.7
            machine.cut = machine.mute = machine.paused = False
            self.fault(
                f"machine of {machine.name} comes back{', unaware of its removal' * machine.stays}"
            )
            if machine.enabled and not machine.running:
                self.world.run(machine)

    def op_leader(self) -> None:
        self.world.log("OP new Juju leader")
        self.world.elect()

    def op_restore(self) -> None:
        world = self.world
        initial_members = tuple(
            InitialMember(m.name, m.url)
            for m in world.machines.values()
            if m.alive and m.installed
        )
        led = world.leader in world.machines
        if world.proposal is None and world.generation and initial_members and led:
            world.log("OP restore")
            self.propose(initial_members)

    def propose(self, initial_members: tuple[InitialMember, ...]) -> None:
        world = self.world
        world.tokens += 1
        number = (world.generation.number if world.generation else 0) + 1
        # The action runs on the leader as its own hook, so any running hook has ended.
        world.crash(world.leader)
        world.proposal = Generation(
            number,
            f"t{world.tokens}",
            generation.Source.BACKUP,
            initial_members,
            world.restorable(),
            skip_backup=self.random.random() < 0.3,
        )

    def op_recover(self) -> None:
        """Run `recover` for the newest disk that the Juju leader knows of.

        The leader may be cut off from a majority that is still serving, because `recover` only
        checks whether the cluster responds to the leader.
        """
        world, leader = self.world, self.world.machines.get(self.world.leader)
        if leader is None or not leader.up or leader.mute or leader.paused:
            return
        if world.generation is None or world.proposal is not None:
            return
        if world.answer(leader, world.generation)[1] is not None:
            return
        disks = {
            bag.name: bag.disk.facts.index
            for bag in world.bags.values()
            if bag.disk.facts and bag.name in world.machines and world.machines[bag.name].alive
        }
        if leader.current is not None:
            disks[leader.name] = leader.current.index
        if disks:
            best = max(disks, key=lambda name: disks[name])
            world.log(f"OP recover {best}")
            world.crash(leader.name)  # the action is a hook of its own
            world.recover = best
            world.full_hook(leader.name)
            world.recover = None

    def op_stale(self) -> None:
        self.world.log("OP configuration changed")
        for machine in self.world.machines.values():
            machine.stale = True

    def op_rotate(self) -> None:
        """Start a CA rotation, as `rotate-ca` or an expiring CA does."""
        world, domain = self.world, self.random.choice(rotation_record.DOMAINS)
        if world.generation is None or world.leader not in world.machines:
            return
        world.log(f"OP rotate the {domain} authority")
        world.crash(world.leader)  # the action is a hook of its own
        world.rotated = True
        after = world.authorities[domain].rotated(domain, None, world.now)
        world.authorities = {**world.authorities, domain: after}

    def op_address(self) -> None:
        machine = self.pick()
        if machine and self.random.random() < 0.5:
            machine.url = machine.url.replace("https://m", "https://n")
            machine.stale = True
            self.world.log(f"OP address of {machine.name}")

    def op_release(self) -> None:
        """Attach another release, which may be faulty or too many versions ahead."""
        r, record = self.random, self.world.generation
        if record is not None and record.confirmed:
            self.attach(r.choice((0, 0, 1, 1, 2)), r.choice(("", "", "tried", "started", "soon")))

    def op_downgrade(self) -> None:
        """Attach the previous minor version, and start a downgrade if all checks pass."""
        world, record = self.world, self.world.generation
        machine = world.machines.get(world.leader)
        if record is None or not record.confirmed or machine is None:
            return
        if min(world.versions.get(record.token, (0, 0)), (3, 7)) < preflight.FIRST_DOWNGRADABLE:
            return
        if world.upgrade is not None and world.upgrade.phase.in_progress:
            return
        self.attach(-1, self.random.choice(("", "", "started", "soon")))
        for each in list(world.machines.values()):
            if each.up and not each.mute:
                world.full_hook(each.name)
        view = world.observe(machine, simulator.Hook(world, machine.name))
        if not any(gate.problem for gate in preflight.run_checks(view)):
            world.upgrade = rollout.new_record(view)
            world.log(f"OPERATOR downgrade {world.upgrade}")

    def start_on_package(self, package: str) -> None:
        """Make this a cluster that runs the distribution's package under a charm with releases."""
        for machine in self.world.machines.values():
            machine.ran = package
            machine.releases = Releases(package, package, packaged=True)
        self.op_refresh()

    def op_refresh(self) -> None:
        """Refresh to a charm with earlier or later patch releases, which may be faulty."""
        world, r = self.world, self.random
        bundled = (f"3.5.{r.randrange(33, 36)}-b", f"3.6.{r.randrange(14, 17)}-b")
        ran = {m.ran for m in world.machines.values()}
        if r.random() < 0.3 and (release := r.choice(bundled)) not in ran:
            world.faulty[release] = r.choice(("tried", "started", "soon"))
        world.log(f"OP refresh to {bundled} {world.faulty}")
        for machine in world.machines.values():
            here = machine.releases
            offered = bundled[-1] if here.offered in here.bundled else here.offered
            machine.releases = replace(here, bundled=bundled, offered=offered)

    def op_move(self) -> None:
        """Run `upgrade confirm=true`, and let the upgrade get to a random point of its route."""
        world = self.world
        self.settle(3)
        leader = world.machines.get(world.leader)
        if leader is None or not leader.up or leader.mute or leader.paused:
            return
        world.crash(leader.name)  # the action is a hook of its own
        view = world.observe(leader, simulator.Hook(world, leader.name))
        if rollout.describe_progress(view) or any(c.problem for c in preflight.run_checks(view)):
            return
        world.upgrade = record = rollout.new_record(view)
        world.log(f"OPERATOR upgrade {record}")
        for machine in world.machines.values():
            machine.releases = replace(
                machine.releases, offered=record.goal or record.to, packaged=False
            )
        self.settle(self.random.randrange(30))

    def check_route_finished(self) -> None:
        """Require that a route ends early only after a failure, or if its goal was replaced."""
        record = self.world.upgrade
        offered = {machine.releases.offered for machine in self.world.machines.values()}
        if (
            record
            and record.phase is UpgradePhase.FINISHED
            and not record.reason
            and record.goal in offered
        ):
            raise simulator.Violation(f"the upgrade stopped at {record.to}")

    def attach_good(self) -> None:
        """Attach a working release if any release was attached before."""
        if self.world.faulty:
            self.attach(0, "")

    def attach(self, minors: int, fault: str) -> None:
        """Stage on all machines a release this many minor versions above the running one."""
        world = self.world
        ran = [versions.minor_of(m.releases.active) for m in world.machines.values() if m.current]
        token = world.generation.token if world.generation else ""
        runs = max(world.versions.get(token, ()), min(ran, default=(3, 6)))
        number = len(world.faulty) + 1
        release = f"3.{runs[1] + minors}.{35 + number}-{number}"
        world.faulty[release] = fault
        world.policy = replace(world.policy, upgrades="minor")
        world.log(f"OP attach {release} {fault}")
        for machine in world.machines.values():
            active = machine.releases.active
            used = machine.current or machine.retained or machine.prepared
            fresh = not used and machine.name not in world.hooks
            if world.activates or fresh:
                active = release
            machine.releases = replace(
                machine.releases, active=active, offered=release, packaged=False
            )
            if machine.current is None and active == release:
                machine.may_run = release

    # Faults.

    def fault(self, text: str) -> None:
        self.world.epoch += 1
        self.world.log(f"FAULT {text}")

    def op_kill(self) -> None:
        machine = self.pick()
        if machine:
            self.fault(f"kill {machine.name}")
            self.kill(machine)

    def kill(self, machine: simulator.Machine) -> None:
        self.world.record_uptime(machine)
        machine.up = machine.running = machine.paused = machine.stands = False
        machine.since = {}
        machine.stop_serving()
        self.world.crash(machine.name)
        if self.world.leader == machine.name:
            self.world.elect()

    def op_revive(self) -> None:
        machine = next((m for m in self.world.machines.values() if not m.up), None)
        if machine:
            self.fault(f"revive {machine.name}")
            self.revive(machine)

    def revive(self, machine: simulator.Machine) -> None:
        machine.up = True
        if machine.enabled and machine.current is not None:
            self.world.run(machine)

    def op_reboot_all(self) -> None:
        if self.random.random() < 0.3:
            self.fault("reboot all")
            for machine in self.world.machines.values():
                if machine.up:
                    self.kill(machine)
            for machine in self.world.machines.values():
                self.revive(machine)

    def op_cut(self) -> None:
        machine = self.pick()
        if machine:
            self.fault(f"cut {machine.name}")
            machine.cut = True

    def op_split(self) -> None:
        """Partition the network in two. Juju reaches one side or both."""
        world, mute = self.world, self.random.random() < 0.5
        sides = {m.name: self.random.randrange(2) for m in world.machines.values()}
        away = ", ".join(name for name, side in sides.items() if side)
        self.fault(f"split: {away} on their own{', without Juju' * mute}")
        for machine in world.machines.values():
            machine.side = sides[machine.name]
            machine.mute = machine.mute or (mute and machine.side == 1)
        if world.leader in sides and world.machines[world.leader].mute:
            world.elect()

    def op_isolate(self) -> None:
        """Cut a machine off from the others and from Juju. It keeps running."""
        machine = self.pick()
        if machine:
            self.fault(f"isolate {machine.name}")
            machine.cut = machine.mute = True
            if self.world.leader == machine.name:
                self.world.elect()

    def op_silence(self) -> None:
        """Stop the Juju agent on a machine. etcd keeps running."""
        machine = self.pick()
        if machine:
            self.fault(f"no hooks on {machine.name}")
            machine.mute = True
            if self.world.leader == machine.name:
                self.world.elect()

    def op_pause(self) -> None:
        """Pause a machine, possibly in the middle of a hook."""
        machine = self.pick()
        if machine:
            self.fault(f"pause {machine.name}")
            machine.paused = True
            if self.world.leader == machine.name:
                self.world.elect()

    def op_stand(self) -> None:
        """Pause the leader's hook after it writes a record and before it ends."""
        world, leader = self.world, self.world.leader
        for _ in range(60):
            machine = world.machines.get(leader)
            if (
                machine is None
                or not machine.up
                or machine.paused
                or machine.mute
                or machine.stands
            ):
                return
            world.advance(leader)
            if leader in world.hooks and world.last[leader].writes:
                self.fault(f"the hook of {leader} stands still before its end")
                machine.stands = True
                world.elect()
                return

    def op_heal(self) -> None:
        self.fault("heal")
        for machine in self.world.machines.values():
            machine.cut = machine.mute = machine.paused = machine.stands = False
            machine.side = 0

    def op_wipe(self) -> None:
        """Destroy a machine's etcd data, but not the charm's local state.

        Losing the disk with the local state would also lose the Juju agent, and so the unit.
        """
        machine = self.pick(live=False)
        if machine is None:
            return
        self.fault(f"wipe {machine.name}")
        self.wipe(machine)

    def wipe(self, machine: simulator.Machine) -> None:
        machine.lost = machine.current or machine.lost
        machine.current, machine.prepared, machine.retained = None, {}, {}
        machine.broken, machine.corrupt, machine.diverged = "", False, False
        machine.finished = 0
        machine.running, machine.failed = False, machine.running

    def op_back_up(self) -> None:
        """Take a backup now. Its verification may not have run yet."""
        world, record = self.world, self.world.generation
        machine = self.pick()
        if machine and record and (found := world.answer(machine, record)[1]):
            world.log("OP backup")
            world.back_up(found[0].revision, record, verified=self.random.random() < 0.7)

    def op_lose_all(self) -> None:
        """Destroy the data on every machine, with automatic recovery on."""
        self.fault("wipe all")
        self.world.policy = replace(self.world.policy, recover_total_loss=True)
        for machine in self.world.machines.values():
            self.wipe(machine)
            machine.lost = None

    def op_lose_restored(self) -> None:
        """Restore, take the first backup of the restored cluster, and lose all data."""
        self.op_restore()
        self.settle(self.random.randrange(3, 8))
        self.op_back_up()
        self.op_lose_all()

    def op_break(self) -> None:
        machine = self.pick()
        if machine and machine.current is not None:
            self.fault(f"break {machine.name}")
            machine.broken, machine.running, machine.failed = "corrupt", False, True

    def op_etcdutl(self) -> None:
        """Stop etcd, replace its data with `etcdutl snapshot restore`, and try to start it."""
        if machine := self.pick():
            self.replace_by_hand(machine)

    def op_etcdutl_all(self) -> None:
        for machine in self.world.machines.values():
            if machine.up:
                self.replace_by_hand(machine)

    def replace_by_hand(self, machine: simulator.Machine) -> None:
        old = machine.current
        if old is None or old.foreign:
            return
        self.fault(f"etcdutl on {machine.name}")
        new = simulator.Data(old.token, -1, 0, (), old.content)
        new.name, new.number, new.blocks_clients = old.name, old.number, old.blocks_clients
        new.foreign, new.base = True, old.base
        machine.lost, machine.current = old, new
        machine.broken, machine.running, machine.failed = "corrupt", False, True

    def op_alarm(self) -> None:
        machine = self.pick()
        if machine and machine.running and machine.current is not None:
            if any(m.corrupt for m in self.world.machines.values()):
                return
            named = self.random.random() < 0.5
            self.fault(f"corrupt alarm on {machine.name}{'' if named else ', unnamed'}")
            machine.corrupt = True
            alarms = self.world.alarms.setdefault(machine.current.token, set())
            alarms.add(machine.current.member if named else 0)

    def op_hang(self) -> None:
        machine = self.pick()
        if machine and machine.running and len(machine.hung_restarts) < 3:
            self.fault(f"hang {machine.name}")
            machine.hung = self.world.member_faults = True

    def op_diverge(self) -> None:
        """Give one member wrong data, where a majority exists to outvote it."""
        machine, machines = self.pick(), self.world.machines.values()
        if machine is None or not machine.running or machine.current is None:
            return
        voters = sum(not record.learner for record in machine.current.members)
        if voters >= 3 and not any(m.diverged for m in machines):
            self.fault(f"diverge {machine.name}")
            machine.diverged = self.world.member_faults = True

    def op_disk_return(self) -> None:
        machine = self.pick()
        if machine and machine.lost is not None and machine.current is None:
            self.fault(f"disk of {machine.name} returns")
            machine.current, machine.lost = machine.lost, None
            machine.current.returned = True

    def op_attach(self) -> None:
        """Give the storage of a removed unit to a new unit."""
        world = self.world
        old = next((m for m in world.gone if m.current and not (m.up and m.running)), None)
        if old is None or len(world.machines) >= 5:
            return
        new = world.add_unit()
        self.fault(f"storage of {old.name} to {new.name}")
        new.current, old.current = old.current, None

    def op_clock(self) -> None:
        machine = self.pick()
        if machine:
            machine.skew = self.random.choice((-5000.0, -60.0, 60.0, 5000.0))

    def op_unable(self) -> None:
        machine = self.pick()
        if machine:
            machine.unable = True

    def op_slow(self) -> None:
        machine = self.pick()
        if machine:
            machine.slow = self.random.choice((30, 300, 1200))

    def op_wait(self) -> None:
        self.world.now += self.random.choice((60, 400, 1000))

    # Final checks.

    def decided(self) -> None:
        """Check that a new generation is confirmed or rolled back even while the faults last.

        This is required if machines that reach each other and Juju hold a quorum of either
        generation. The exception is when no machine has data to roll back to: the units may then
        wait for an unreachable unit, but their status must name it.
        """
        world = self.world
        world.log("FAULTS LAST")
        for machine in world.machines.values():
            machine.stands = False  # no hook pauses forever
        world.elect()  # Juju's lease goes to a machine that it reaches
        for _ in range(LASTING):
            world.tick()
            for name in list(world.machines):
                world.full_hook(name)
            world.now += 20
            record = world.generation
            undecided = record is not None and not record.confirmed and record.blocks_clients
            if not undecided or world.proposal is not None:
                return
        together = [
            m
            for m in world.machines.values()
            if m.connected and not m.mute and m.alive and m.installed and not m.broken
        ]
        if not world.has(record.detail.previous_token, ()) and self.names_silent(together):
            return
        for token in (record.token, record.detail.previous_token):
            for side in (0, 1):
                near = [m for m in together if m.side == side]
                there = [m.current for m in near if m.current and m.current.token == token]
                there += [
                    m.prepared[token] for m in near if token in m.prepared and m.may_begin(record)
                ]
                if token and world.could_serve(there):
                    raise simulator.Violation(
                        "the generation was neither confirmed nor rolled back"
                    )

    def names_silent(self, together: list[simulator.Machine]) -> bool:
        """Return whether these machines have no data, and are blocked naming an absent unit."""
        world = self.world
        away = [m.name for m in world.machines.values() if m.mute or m.paused or not m.up]
        said = [planner.plan(world.last[m.name].view) for m in together]
        return not any(m.current for m in together) and all(
            plan.status == "blocked" and any(name in plan.message for name in away)
            for plan in said
        )

    def converge(self) -> None:
        """End all faults and require a healthy cluster. The operator follows the statuses."""
        world = self.world
        self.fault("no more faults")
        world.flaky = False
        world.decide = self.decide
        self.attach_good()
        for machine in world.gone:
            machine.cut = machine.stays = machine.paused = False
        for machine in (*world.machines.values(), *world.gone):
            machine.side = 0
        world.fence()
        for machine in world.machines.values():
            machine.cut = machine.unable = machine.mute = machine.paused = machine.stands = False
            if not machine.up:
                self.revive(machine)
        for machine in world.machines.values():
            if machine.slow > 30:
                machine.slow = 30
        if not self.heals():
            said = (f"{name}: {plan.message}" for name, plan in world.ended.items())
            raise simulator.Violation(f"did not converge: {'; '.join(said)}")
        self.check_route_finished()

    def heals(self) -> bool:
        """Run hooks until the cluster is healthy. Idle units poll less often, as real ones do."""
        world, pause = self.world, 0
        for round_ in range(ROUNDS):
            if round_ and round_ % 15 == 0:
                self.obey()
            seconds = 5 if round_ < 30 else 40
            if pause:
                world.now, pause = world.now + seconds, pause - 1
                continue
            before = world.acts, dict(world.bags)
            world.tick()
            for name in list(world.machines):
                world.full_hook(name)
            if world.leader not in world.machines:
                world.elect()
            world.now += seconds
            if self.healthy():
                return True
            if before == (world.acts, world.bags):
                pause = int(planner.SLOW // seconds)
        return False

    def obey(self) -> None:
        """Act as an operator who runs the commands that blocked statuses suggest."""
        world = self.world
        for machine in list(world.machines.values()):
            plan = world.ended.get(machine.name)
            if not machine.alive and plan is not None and plan.steps:
                world.log(f"OPERATOR force-remove {machine.name}")
                world.force_remove(machine.name)
            elif plan is not None and plan.state is planner.State.HUNG:
                world.log(f"OPERATOR kill etcd on {machine.name}")
                world.run(machine)
        said = [plan.message for plan in world.ended.values()]
        said += [
            bag.progress.failure.reason for bag in world.bags.values() if bag.progress.failure
        ]
        if any("Attach a release" in message for message in said):
            self.attach(0, "")
        blocked = [p.message for p in world.ended.values() if p.status == "blocked"]
        commands = {verb for verb, advice in ADVICE.items() if any(map(advice.search, blocked))}
        token = world.generation.token if world.generation else None
        holders = [
            m
            for m in world.machines.values()
            if m.current
            and m.alive
            and (m.broken != "corrupt" or m.current.foreign)
            and not m.corrupt
            and (token is None or m.current.token == token)
        ]
        if "recover" in commands and holders:
            best = max(holders, key=lambda m: m.current.index if m.current else 0)
            world.log(f"OPERATOR recover {best.name}")
            world.recover = best.name
        elif commands:
            world.log("OPERATOR restore")
            self.op_restore()

    def healthy(self) -> bool:
        world = self.world
        if any(not m.alive for m in world.machines.values()):
            return False
        if world.proposal is not None and world.machines:
            return False
        if world.machines and world.generation and world.alarms.get(world.generation.token):
            return False
        if (
            world.machines
            and world.generation
            and world.generation.token in world.downgrade_targets
        ):
            return False
        if world.machines and simulator.rotations(world.authorities):
            return False
        if any(m.current and m.current.blocks_clients for m in world.machines.values()):
            return False
        for name in world.machines:
            plan = world.ended.get(name)
            if plan is None or plan.state is not planner.State.HEALTHY or plan.steps:
                return False
        return True


def quick(view: View) -> Plan:
    """Return the plan without a status message, which only the end of a history needs."""
    return Plan(planner.decide(view), planner.State.DEGRADED, "", planner.timer_keys(view))


VERBS = sorted(
    {name[3:] for name in dir(History) if name.startswith("op_")}
    - {"release", "downgrade", "hang", "diverge", "back_up", "lose_all", "lose_restored"}
    - {"move", "refresh", "etcdutl", "etcdutl_all"}
)
"""The default events of a history: the names of the `op_` methods."""
UPGRADES = (
    *("release", "release", "downgrade", "kill", "revive", "reboot_all", "wait", "wait"),
    *("leader", "heal", "stale", "isolate", "add", "wipe", "remove"),
    *("restore", "force_remove", "pause", "break"),
)
"""Events for histories in which etcd releases are attached."""
ROUTES = ("move", "move", "move", "move", "refresh", *UPGRADES[3:])
"""Events for histories in which a cluster moves from the package through the bundled releases."""
MEMBER_FAULTS = (
    *("hang", "hang", "hang", "diverge", "stale", "kill", "revive", "leader", "heal"),
    *("add", "remove", "wait", "silence", "cut", "rotate"),
)
"""Events for histories in which members hang or diverge."""
TOTAL_LOSS = (
    *("lose_restored", "lose_all", "back_up", "back_up", "restore", "recover", "wait", "wait"),
    *("force_remove", "add", "leader", "silence", "heal"),
)
"""Events for histories in which all data is lost after restores, recoveries and backups."""
BY_HAND = (
    *("etcdutl", "etcdutl", "etcdutl_all", "abandon", "force_remove", "kill", "revive", "stale"),
    *("restore", "recover", "add", "remove", "leader", "wait", "wait", "reboot_all"),
)
"""Events for histories in which an operator replaces data with etcd's own tools."""


def play(
    seed: int,
    decide: Callable[[View], Plan] = planner.plan,
    verbs: tuple[str, ...] = (),
) -> str:
    """Play one history. Return the violation, or "" if there is none."""
    history = History(seed, decide, verbs=verbs)
    try:
        history.run()
    except simulator.Violation as violation:
        return str(violation)
    return ""


def verbs_of(seed: int) -> tuple[str, ...]:
    """Return the default events for a seed. Some histories focus on one kind of event."""
    if seed % 20 == 2:
        return TOTAL_LOSS
    if seed % 20 == 13:
        return BY_HAND
    if seed % 20 == 3:
        return ROUTES
    if seed % 20 == 1:
        return MEMBER_FAULTS
    return UPGRADES if seed % 5 == 0 else ()


def _history(seed: int, verbs: tuple[str, ...], trace: bool = False) -> History:
    """Return the history of a seed. Of every twenty, four mix the modes."""
    # They import this module.
    from simulation.membership import defrags, late_hooks, mixed, pauses, reboots, takeover

    if verbs == ("mixed",) or (not verbs and seed % 20 in (7, 8, 9, 11)):
        return mixed.History(seed, trace=trace)
    if verbs == ("defrags",) or (not verbs and seed % 20 == 12):
        return defrags.History(seed, trace=trace)
    if verbs == ("reboots",) or (not verbs and seed % 20 == 14):
        return reboots.History(seed, trace=trace)
    if verbs == ("late_hooks",) or (not verbs and seed % 20 == 16):
        return late_hooks.History(seed, trace=trace)
    if verbs == ("pauses",) or (not verbs and seed % 20 == 6):
        return pauses.History(seed, trace=trace)
    if verbs == ("takeover",) or (not verbs and seed % 20 == 4):
        return takeover.History(seed, trace=trace)
    return History(seed, verbs=verbs or verbs_of(seed), trace=trace)


def _play_batch(verbs: tuple[str, ...], seeds: range) -> batches.Broken:
    broken = []
    for seed in seeds:
        try:
            _history(seed, verbs).run()
        except simulator.Violation as violation:
            broken.append((seed, str(violation)))
        except Exception as error:
            broken.append((seed, f"{type(error).__name__}: {error}"))
    return broken


def main() -> int:
    """Play many histories and print the violations."""
    parser = batches.build_parser(__doc__)
    named = "`mixed`, `takeover`, `pauses`, `defrags`, `reboots`, `late_hooks`"
    events = f"{named}, or some of these: {', '.join(VERBS)}"
    parser.add_argument("--verbs", default="", help=events)
    options = parser.parse_args()
    verbs = tuple(filter(None, options.verbs.split(",")))
    if options.show is not None:
        history = _history(options.show, verbs, trace=True)
        try:
            history.run()
        except simulator.Violation as violation:
            history.world.log(f"VIOLATION {violation}")
        print("\n".join(history.world.trace or ()))
        return 0
    return batches.play("membership", functools.partial(_play_batch, verbs), options)


if __name__ == "__main__":
    sys.exit(main())
