"""Random histories of a takeover, in which the old members run on machines outside Juju.

The old machines are listed in `World.gone`, so they take part in raft but run no hooks. The
simulator identifies a cluster by its token, so every takeover of a history uses `TOKEN`.
"""

# ruff: noqa: N802 - each `do_` method is named after its step class

from __future__ import annotations

import contextlib
import functools
import itertools
import random
import types
import zlib
from typing import Any

from cluster import plan as planner
from cluster.analysis import identity, queries
from cluster.model import mode, steps, versions
from cluster.model.generation import Generation, Source, Takeover, TakeoverPhase
from cluster.model.role_record import RoleRecord
from cluster.model.unit_record import Failure
from cluster.model.view import Disk, Etcd, Policy, Releases, View
from cluster.modes import table
from cluster.plan import Plan, State
from cluster.takeover import preconditions, rules
from cluster.takeover.preconditions import Joiner, OldCluster
from hook.certificates import old_ca
from simulation.membership import check, simulator
from simulation.membership.simulator import Data, Hook, Machine, Record, Refused, Violation
from simulation.membership.twin import Twin
from support.any_record import replace
from support.unit_records import change_unit

TOKEN = "t0"
OLD_CA, OWN_CA = "old", "own"
BUNDLED = ("3.5.37-b", "3.6.18-b")
_SURVEYED = Generation(0, TOKEN, Source.TAKEOVER, (), confirmed=True)
_ROOMY = 1 << 40  # bytes
_MAX_STEPS = 2000
_NEED_THE_REAL_CLUSTER = (
    steps.SetAside | steps.AddLearner | steps.Join | steps.RemoveMember | steps.Commit
)
_NEXT_PHASES = {
    TakeoverPhase.JOINING: (TakeoverPhase.SWITCHING,),
    TakeoverPhase.REMOVING: (TakeoverPhase.SWITCHING,),
    TakeoverPhase.SWITCHING: (None,),
    TakeoverPhase.CANCELLING: (TakeoverPhase.CANCELLED, TakeoverPhase.SWITCHING),
}
"""The changes of phase that need no request from the operator."""


def phase_of(record: Generation | None) -> TakeoverPhase | None:
    return record.takeover.phase if record and record.takeover else None


@functools.lru_cache
def _peer_cas(record: Generation | None) -> tuple[frozenset[str], frozenset[str]]:
    """Return the peer CAs that a unit trusts and presents, as the charm chooses them."""
    peers = types.SimpleNamespace(generation=lambda: record, old_cas=lambda: (b"old", b"old"))
    settings = types.SimpleNamespace(take_over=True)
    node: Any = types.SimpleNamespace(peers=peers, settings=settings, options={}, external_ca=True)
    options = {"wanted": mode.Stage.BEFORE_TAKEOVER, "paused": False}
    node.mode = mode.derive(RoleRecord(), record, None, None, reported=(), **options)
    found = old_ca.read(node, node)
    presented = OLD_CA if "peer" in found.presented else OWN_CA
    trusted = {OWN_CA, OLD_CA if found.peer_ca else presented}
    return frozenset(trusted), frozenset({presented})


class World(simulator.World):
    """An application with the option `take-over`, and the cluster that it takes over.

    Attributes:
        minor: the old members' minor version.
        old: the machines of the old members that are still in the member list.
        members: the committed member list.
        twin: another cluster with the same ID, if one runs.
        misled: the units whose last observation was of the twin.
    """

    def __init__(self, chance: random.Random, units: int, old: int, minor: str, **values: Any):
        super().__init__(chance, units, rotated=True, **values)
        self.minor = minor
        self.members = tuple(
            Record(n + 1, f"old{n}", f"https://old{n}:2380", False, True) for n in range(old)
        )
        self.old = [self._old_machine(record) for record in self.members]
        self.gone += self.old
        self.first = self.old[0]
        self.twin: Twin | None = None
        self.misled: set[str] = set()
        self.versions[TOKEN] = versions.minor_of(minor)

    def add_unit(self) -> Machine:
        machine = super().add_unit()
        if not machine.releases.bundled:
            machine.ran = BUNDLED[-1]
            machine.releases = Releases(machine.ran, machine.ran, bundled=BUNDLED)
        return machine

    def _old_machine(self, record: Record) -> Machine:
        machine = Machine(record.name, record.url, enabled=True, running=True, stays=True)
        machine.current = Data(TOKEN, record.id, 100, self.members, 0)
        machine.ran = f"{self.minor}.12-old"
        machine.releases = Releases(machine.ran, machine.ran)
        machine.trusts = machine.trusted_cas = machine.presented_cas = frozenset({OLD_CA})
        return machine

    @property
    def phase(self) -> TakeoverPhase | None:
        return phase_of(self.generation)

    @property
    def is_ordinary(self) -> bool:
        """Whether the takeover has come so far that the usual rules and actions apply."""
        return self.generation is not None and self.phase in (None, TakeoverPhase.SWITCHING)

    # etcd

    def commit(self, of: Machine, token: str, members: tuple[Record, ...] | None = None) -> None:
        super().commit(of, token, members)
        if members is None or token != TOKEN:
            return
        self.members = members
        for machine in [m for m in self.old if all(r.url != m.url for r in members)]:
            machine.up = machine.running = False
            self.old.remove(machine)

    def tick(self) -> None:
        """Also let the old cluster's clients write."""
        for machine in self.old:
            with contextlib.suppress(Refused):
                self.commit(machine, TOKEN)
                break
        super().tick()

    def fence(self) -> None:
        for machine in self.old:
            machine.stays = True  # It has no keeper.
        super().fence()

    def status(self, machine: Machine, generation: Generation | None) -> Etcd:
        """Keep one raft leader for as long as it is connected. It starts as an old member."""
        if self.old and (found := self.quorum(machine, TOKEN)):
            present = [m.current.member for m in found[1] if m.current]
            if self.led.get(TOKEN) not in present:
                self.led[TOKEN] = self.chance.choice(present)
        cancelled = (
            phase_of(generation) is TakeoverPhase.CANCELLED
        )  # The unit knows no endpoints then.
        return super().status(machine, None if cancelled else generation)

    def serves(self) -> bool:
        """Return whether the members have quorum anywhere."""
        return any(self.quorum(m, TOKEN) for m in (*self.old, *self.machines.values()))

    def can_serve(self, without: Machine | None = None) -> bool:
        """Return whether the members would have quorum if all machines with a disk came back."""
        machines = (m for m in (*self.old, *self.machines.values()) if m is not without)
        intact = {m.current.member for m in machines if m.current and not m.broken}
        voters = {r.id for r in self.members if not r.learner}
        return len(voters & intact) >= queries.quorum(len(voters))

    def retire(self, machine: Machine) -> None:
        """Remove an old member as `etcdctl member remove` would, if etcd accepts that."""
        member = next(r.id for r in self.members if r.url == machine.url)
        for client in (*self.old, *self.machines.values()):
            found = self.quorum(client, TOKEN)
            rest = [m for m in found[1] if m is not machine] if found else []
            if len(rest) >= queries.quorum(sum(not r.learner for r in self.members) - 1):
                self.log(f"OP {machine.name} leaves by itself")
                self.epoch += 1
                self.commit(client, TOKEN, tuple(r for r in self.members if r.id != member))
                return

    # The charm

    def client(self, machine: Machine, generation: Generation | None) -> Etcd:
        """Try the twin as `CheckedClient` does, unless the local member has quorum."""
        etcd, twin = super().client(machine, generation), self.twin
        self.misled.discard(machine.name)
        if twin is None or generation is None or not generation.has_old_members:
            return etcd
        if twin.host.url not in generation.takeover.endpoints or not twin.is_reachable(machine):
            return etcd
        if any(m.id == etcd.local_id and not m.learner for m in etcd.members or ()):
            return etcd
        data = machine.current
        own = identity.DataIds(data.member, twin.cluster_id) if data else None
        others = [bag for bag in self.bags.values() if bag.name != machine.name]
        known = identity.known_identity(generation, others, own)
        known = known.with_index(data.index if data else 0)
        if identity.describe_mismatch(known, twin.cluster_id, twin.index, known.members):
            return etcd
        self.misled.add(machine.name)
        return twin.respond(etcd)

    def keep_certificates(self, machine: Machine, hook: Hook) -> None:
        machine.authorities = hook.authorities
        machine.trusts, machine.presented_cas = _peer_cas(hook.generation)
        super().keep_certificates(machine, hook)

    def tell(
        self, machine: Machine, hook: Hook, etcd: Etcd, disk: Disk, releases: Releases
    ) -> None:
        """Add the report of `hook.reconcile.takeover.build_report`."""
        super().tell(machine, hook, etcd, disk, releases)
        record, phase = hook.generation, phase_of(hook.generation)
        waiting = self.policy.take_over and (record is None or phase is TakeoverPhase.CANCELLED)
        if waiting or phase:
            joins = phase in (TakeoverPhase.JOINING, TakeoverPhase.REMOVING) and disk.token is None
            examines = (waiting or joins) and not hook.dying
            problem = self.examine(machine, hook, releases)[1] if examines else ""
            report = Failure(rules.report_key(record), problem)
            hook.me = change_unit(hook.me, takeover=report)

    def examine(
        self, machine: Machine, hook: Hook, releases: Releases
    ) -> tuple[OldCluster | None, str]:
        """Return the old cluster as this unit sees it, and the first failed precondition."""
        etcd = self.status(machine, _SURVEYED)
        if etcd.members is None:
            return None, "The old cluster does not serve requests"
        others = [bag for name, bag in hook.bags.items() if name in hook.names]
        units = [hook.me, *(bag for bag in others if bag.name != machine.name)]
        joining = hook.generation is not None and hook.generation.has_old_members
        members = tuple(
            m for m in etcd.members if not joining or queries.is_old_member(m, "etcd", units)
        )
        errors = {m.id: "connection refused" for m in members if m.client_urls and not m.version}
        old = OldCluster(etcd.cluster_id or 0, members, etcd.leader or 0, client_errors=errors)
        available = (
            *releases.bundled,
            *(unit.installed.release for unit in units if unit.installed.release),
        )
        unit = Joiner("etcd", replace(releases, bundled=available), _ROOMY, _ROOMY)
        checks = preconditions.check_all(old, unit)
        return old, next((each.message for each in checks if not each.ok), "")

    def request(self, action: str) -> None:
        """Run an action of `commands.roles.take_over` on the Juju leader, with `confirm=true`."""
        machine = self.machines.get(self.leader)
        if machine is None or not machine.up or machine.mute or machine.paused:
            return
        if not machine.installed or machine.stands:
            return
        self.crash(machine.name)  # The action is a hook of its own.
        hook = Hook(self, machine.name)
        hook.me, hook.dying = self.bags.get(machine.name, hook.me), not machine.alive
        self.keep_certificates(machine, hook)
        view = self.observe(machine, hook)
        record = getattr(self, f"_{action}")(machine, hook, view)
        self.log(f"OP {action}: {phase_of(record) or 'refused'}")
        if record is not None:
            self.generation = record
            self.recorded.add(record.token)
            self.record_confirmed(record)

    def _start(self, machine: Machine, hook: Hook, view: View) -> Generation | None:
        if table.describe_refusal("take-over", view.mode, "etcd"):
            return None
        if rules.start_obstacle(view) or rules.unit_problems(view).keys() - {view.me}:
            return None
        old, problem = self.examine(machine, hook, view.releases)
        if old is None or problem:
            return None
        record = Takeover(
            TakeoverPhase.JOINING, old.cluster_id, versions.dotted(old.minors[0]), ()
        )
        record = rules.with_old_members(record, old.members)
        return rules.started(replace(view, fresh_token=TOKEN), record)

    def _finish(self, machine: Machine, hook: Hook, view: View) -> Generation | None:
        if view.generation is None or rules.finish_obstacle(view):
            return None
        return rules.with_phase(view.generation, TakeoverPhase.REMOVING)

    def _cancel(self, machine: Machine, hook: Hook, view: View) -> Generation | None:
        if view.generation is None or rules.cancel_obstacle(view):
            return None
        return rules.with_phase(view.generation, TakeoverPhase.CANCELLING)

    # Invariants

    def check_trust(self) -> None:
        """Check that all running members trust each other, until a recovery replaces them."""
        if self.generation is None or self.generation.token != TOKEN:
            return
        running = [m for m in (*self.old, *self.machines.values()) if m.running and m.current]
        for a, b in itertools.combinations(running, 2):
            if not self.talk(a, b):
                raise Violation(f"{a.name} and {b.name} do not trust each other's certificates")

    def step(self, machine: Machine, hook: Hook, step: steps.Step) -> None:
        """Check that no step at all costs quorum, or starts another cluster, among old members."""
        if self.acts > _MAX_STEPS:
            raise Violation(f"{machine.name} repeats {step!r} without end")
        if machine.name in self.misled and isinstance(step, _NEED_THE_REAL_CLUSTER):
            raise Violation(f"{machine.name}: {type(step).__name__} because of the twin")
        if not self.old or isinstance(step, steps.ScheduleReconcile):
            super().step(machine, hook, step)
            return
        commits = isinstance(step, steps.Commit) and step.generation.source is not Source.TAKEOVER
        if commits or isinstance(step, steps.Propose | steps.Bootstrap | steps.Prepare):
            raise Violation(f"{machine.name} starts a cluster while old members exist")
        before = self.serves(), self.can_serve()
        super().step(machine, hook, step)
        lost = (before[0] and not self.serves()) or (before[1] and not self.can_serve())
        if lost and hook.epoch == self.epoch:
            raise Violation(f"{machine.name}: {step!r} cost the quorum")

    def check_removal(self, machine: Machine, hook: Hook, record: Record) -> None:
        if any(m.url == record.url for m in self.old):
            if self.phase is not TakeoverPhase.REMOVING:
                raise Violation(f"{record.name} is removed although nobody asked to finish")
            if self.led.get(TOKEN) == record.id:
                raise Violation(f"{record.name} is removed while it is the raft leader")
        elif phase_of(hook.generation) is not TakeoverPhase.CANCELLING:
            super().check_removal(machine, hook, record)

    def do_MoveLeader(self, machine: Machine, hook: Hook, step: steps.MoveLeader) -> None:
        old = [m.id for m in queries.old_members(hook.view)]
        if hook.view.etcd.leader in old and (len(old) > 1 or self.phase is TakeoverPhase.JOINING):
            raise Violation("the old raft leader hands over before it is the last to be removed")
        super().do_MoveLeader(machine, hook, step)

    def check_joiner(self, machine: Machine, hook: Hook) -> None:
        if self.old and versions.minor_of(machine.releases.active) != self.versions[TOKEN]:
            raise Violation(f"{machine.name} joins with {machine.releases.active}")
        super().check_joiner(machine, hook)

    def note(self, machine: Machine, hook: Hook, plan: Plan, now: float) -> None:
        """Also check that a departing unit leaves no member behind among the old members."""
        super().note(machine, hook, plan, now)
        if not (self.old and hook.leaves and not plan.steps):
            return
        if any(r.url == machine.url for r in self.members):
            raise Violation(f"{machine.name} left, but its member stays in the old cluster")
        seen = {m.peer_urls[0] for m in hook.view.etcd.members or ()}
        if len(hook.names) == 1 and (left := seen & self.added_urls()):
            raise Violation(f"the last unit left, but {min(left)} stays in the old cluster")

    def added_urls(self) -> set[str]:
        """Return the peer URLs of the members that units have added."""
        return {r.url for r in self.members} - {m.url for m in self.old}

    def check_leaver(self, leaver: Machine) -> None:
        if not self.old:
            super().check_leaver(leaver)

    def check_onward(self, hook: Hook) -> None:
        """Check a change of phase, and that a cancellation ends with only the old members."""
        new, old = hook.writes.get("generation"), self.generation
        if not isinstance(new, Generation) or old is None or new.number != old.number:
            super().check_onward(hook)
            return
        before, after = phase_of(old), phase_of(new)
        if before is None:
            super().check_onward(hook)
        elif after not in (before, *_NEXT_PHASES.get(before, ())):
            raise Violation(f"the takeover goes from {before} to {after}")
        elif after is TakeoverPhase.SWITCHING and self.old:
            raise Violation("the takeover finishes while old members exist")
        elif after is TakeoverPhase.CANCELLED:
            self.check_cancelled()

    def check_cancelled(self) -> None:
        if left := self.added_urls():
            raise Violation(f"the takeover is cancelled, but {min(left)} is still a member")
        if kept := [m.name for m in self.machines.values() if m.current]:
            raise Violation(f"the takeover is cancelled, but {kept[0]} can still start its member")


class History(check.History):
    """One random history of a takeover. A history that ends side by side is then concluded."""

    world: World

    def __init__(self, seed: int, script: list[str] | None = None, trace: bool = False):
        self.random = r = random.Random(seed)
        self.decide, self.removed = planner.plan, False
        recovers = {
            "recover_quorum_loss": r.random() < 0.5,
            "recover_total_loss": r.random() < 0.5,
        }
        self.world = World(
            r,
            units=r.randrange(1, 4),
            old=r.choice((1, 3, 3, 5)),
            minor=r.choice(("3.4", "3.5", "3.6")),
            decide=check.quick,
            policy=Policy(take_over=True, **recovers),
            strict=r.random() < 0.5,
            trace=[] if trace else None,
        )
        before, after = r.choices(FAULTS, k=r.randrange(2)), r.choices(VERBS, k=r.randrange(2, 12))
        self.script = script or [*before, "start", *after]
        self.world.log(f"{len(self.world.old)} old members of {self.world.minor}: {self.script}")

    def run(self) -> int:
        super().run()
        if self.world.phase is TakeoverPhase.JOINING and self.world.machines:
            getattr(self, f"op_{self.random.choice(ENDINGS)}")()
            self.interleave(12)
            self.converge()
        return self.world.hook_count

    # What the operator does.

    def op_start(self) -> None:
        world = self.world
        if world.generation is None or world.phase is TakeoverPhase.CANCELLED:
            world.policy = replace(world.policy, take_over=True)
            if world.minor == "3.4":
                self.offer("3.4.37-r")
            self.settle(2)
        world.request("start")

    def op_finish(self) -> None:
        self.settle_while(TakeoverPhase.JOINING, self.random.choice((0, 6, 6)))
        self.world.request("finish")

    def op_cancel(self) -> None:
        self.world.request("cancel")

    def op_start_again(self) -> None:
        self.op_cancel()
        self.settle_while(TakeoverPhase.CANCELLING, 6)
        self.op_start()

    def op_progress(self) -> None:
        self.settle(self.random.randrange(1, 5))

    def settle_while(self, phase: TakeoverPhase, rounds: int) -> None:
        for _ in range(rounds):
            self.settle(1 if self.world.phase is phase else 0)

    def op_remove_application(self) -> None:
        self.world.log("OP remove the application")
        self.removed = True
        for name in self.world.machines:
            self.world.remove_unit(name)

    def op_add(self) -> None:
        if not self.removed:
            super().op_add()

    def op_unset(self) -> None:
        if self.world.generation is not None:
            self.world.log("OP reset take-over")
            self.world.policy = replace(self.world.policy, take_over=False)

    def op_other_release(self) -> None:
        self.offer(BUNDLED[-1] if self.world.minor == "3.4" else "3.6.19-r")

    def offer(self, release: str) -> None:
        self.world.log(f"OP attach {release}")
        for machine in self.world.machines.values():
            machine.releases = replace(machine.releases, offered=release)

    def op_old_leaves(self) -> None:
        if self.world.old:
            self.world.retire(self.random.choice(self.world.old))

    def op_all_old_leave(self) -> None:
        for machine in list(self.world.old):
            self.world.retire(machine)

    # Faults.

    def op_old_down(self) -> None:
        """Stop an old member. If the cluster can spare it, it may also lose its disk."""
        if not self.world.old:
            return
        machine = self.random.choice(self.world.old)
        self.fault(f"kill {machine.name}")
        machine.up = machine.running = False
        if self.random.random() < 0.2 and self.world.can_serve(without=machine):
            self.fault(f"break {machine.name}")
            machine.broken = "corrupt"

    def op_twin(self) -> None:
        """Start the first old member with an empty disk, with or without removing it first."""
        world, host = self.world, self.world.first
        if world.twin or world.generation is None or host.current is None:
            return
        self.fault(f"{host.name} loses its disk, and starts a twin")
        host.up, host.running, host.broken = False, False, "corrupt"
        if host in world.old and self.random.random() < 0.5:
            world.retire(host)
        world.twin = Twin(host, host.current.member, zlib.crc32(TOKEN.encode()))

    def op_lose(self) -> None:
        """Lose a unit's machine for good, and force-remove the unit a little later."""
        machine = self.pick()
        if machine and self.world.can_serve(without=machine):
            self.fault(f"lose {machine.name}")
            self.kill(machine)
            self.interleave(self.random.randrange(6))
            self.world.log(f"OP force-remove {machine.name}")
            self.world.force_remove(machine.name)

    def op_split(self) -> None:
        for machine in self.world.old:
            machine.side = self.random.randrange(2)
        super().op_split()

    def op_heal(self) -> None:
        super().op_heal()
        self.revive_old()

    def revive_old(self) -> None:
        for machine in self.world.old:
            machine.side = 0
            if not machine.up and not machine.broken:
                self.revive(machine)

    # Final checks.

    def converge(self) -> None:
        self.revive_old()
        super().converge()

    def obey(self) -> None:
        """Follow the statuses. Never force-remove a unit that could still leave by itself."""
        world = self.world
        if world.is_ordinary:
            super().obey()
            return
        advised = any("etcdctl member remove" in plan.message for plan in world.ended.values())
        if advised or world.phase is not TakeoverPhase.REMOVING:
            for machine in [m for m in world.old if m.broken]:
                world.retire(machine)
        for name, plan in list(world.ended.items()):
            if "juju attach-resource" in plan.message:
                self.offer("3.4.37-r")
            if "Let it finish, or remove it" in plan.message or "member-remove" in plan.message:
                unnamed = {record.url for record in world.members if not record.name}
                for machine in [m for m in world.gone if m.url in unnamed]:
                    world.retire(machine)
            if f"`juju remove-unit {name}`" in plan.message:
                world.log(f"OPERATOR replace {name}")
                world.remove_unit(name)
                self.op_add()
        if world.generation is None:
            world.request("start")

    def healthy(self) -> bool:
        """Return whether the takeover is finished, cancelled, or serving side by side."""
        world = self.world
        if world.is_ordinary or not world.machines:
            return super().healthy() and (world.phase is None or not world.machines)
        plans = [world.ended.get(name) for name in world.machines]
        states = {plan and plan.state for plan in plans}
        if not world.can_serve():
            # Too many disks are lost. Nothing may be repaired, and the units must say so.
            return states <= {State.TAKEOVER_BLOCKED, State.LEAVING, State.TAKEOVER}
        if not all(m.alive for m in world.machines.values()):
            return False
        if world.phase is TakeoverPhase.CANCELLED:
            world.check_cancelled()
            return states == {State.TAKEOVER_BLOCKED}
        paired = len(world.members) == 2  # A restart would pause the old cluster.
        restarted = paired or not any(m.stale and m.running for m in world.machines.values())
        complete = world.added_urls() == {m.url for m in world.machines.values()}
        serving = states == {State.TAKEOVER_SERVING} and world.phase is TakeoverPhase.JOINING
        known = set(world.generation.takeover.endpoints) if serving else set()
        return serving and restarted and complete and known == {m.url for m in world.old}


FAULTS = (
    *("kill", "revive", "cut", "split", "isolate", "silence", "pause", "stand", "heal", "heal"),
    *("leader", "wipe", "break", "lose", "old_down", "old_down", "old_leaves", "slow", "wait"),
    *("add", "add", "remove", "stale", "stale", "reboot_all", "force_remove", "come_back"),
    "twin",
)
ENDINGS = ("finish", "finish", "cancel", "remove_application", "all_old_leave")
VERBS = (
    *FAULTS,
    *ENDINGS,
    *("finish", "finish", "start", "start_again", "unset", "other_release"),
    *["progress"] * 8,
)


def play(seed: int, events: str = "") -> str:
    """Play one history, of these events or of random ones. Return the violation, or ""."""
    try:
        History(seed, script=events.split()).run()
    except Violation as violation:
        return str(violation)
    return ""
