"""Random histories in which the operator asks for reboots.

Some machines do not return, some are busy with packages, and Juju ignores some reboots.
"""

# ruff: noqa: N802 - each `do_` method is named after its step class

from __future__ import annotations

import collections
from typing import TYPE_CHECKING

from cluster.analysis import queries, reboots
from cluster.model import steps
from cluster.model.advisory import Topic
from cluster.model.unit_record import Boot, RebootObstacle, Unit
from cluster.model.view import RebootRequest, View
from simulation.membership import check, pauses, simulator
from simulation.membership.simulator import Hook, Machine, Violation
from support.any_record import replace
from support.unit_records import change_unit

if TYPE_CHECKING:
    from collections.abc import Iterator

EVENTS = (
    *("reboot", "reboot", "reboot", "cancel", "toggle", "wait", "wait", "wait", "leader", "stale"),
    *("kill", "revive", "cut", "silence", "heal", "add", "remove", "force_remove", "hang"),
    *("release", "restore", "rotate", "ignore", "ignore", "obstacle", "obstacle", "finish"),
)
_OBSTACLES = (RebootObstacle.DPKG, RebootObstacle.BACKUP, RebootObstacle.CONTAINERS)


class World(simulator.World):
    """A world in which Juju reboots a machine some time after a hook that asked for it succeeds.

    Attributes:
        boots: how often each machine has gone down.
        asked: the machines that the operator's request covers, until they go down.
        closing: the machines that Juju is about to reboot. They run no more hooks.
        ignores: the machines for which Juju accepts a reboot, and does not carry it out.
        obstacles: what would make each machine's reboot harmful.
        attempts: the request for which each machine has called `juju-reboot` in this boot.
        moves: how often raft leadership was moved.
    """

    def __init__(self, *arguments, **options) -> None:
        super().__init__(*arguments, **options)
        self.request: RebootRequest | None = None
        self.boots = collections.Counter[str]()
        self.asked: set[str] = set()
        self.closing: set[str] = set()
        self.ignores: set[str] = set()
        self.obstacles: dict[str, RebootObstacle] = {}
        self.attempts: dict[str, str] = {}
        self.moves = 0
        self._requests: dict[str, RebootRequest | None] = {}  # as each unit's hook read it
        self._called: set[str] = set()  # the units whose running hook has called `juju-reboot`

    def advance(self, name: str) -> bool:
        return name not in self.closing and super().advance(name)

    def hook(self, machine: Machine) -> Iterator[None]:
        self._requests[machine.name] = self.request
        self._called.discard(machine.name)
        yield from super().hook(machine)

    def observe(self, machine: Machine, hook: Hook) -> View:
        request = self._requests.get(machine.name, self.request)
        hook.me = replace(hook.me, boot=self._observe_boot(machine.name, request))
        return replace(super().observe(machine, hook), reboot_request=request)

    def _observe_boot(self, name: str, request: RebootRequest | None) -> Boot:
        boot, obstacle = f"{name}-{self.boots[name]}", self.obstacles.get(name)
        if request and self.attempts.get(name) == request.id:
            return Boot(boot, obstacle=RebootObstacle.NOT_REBOOTED)
        if obstacle is RebootObstacle.BACKUP:
            return Boot(boot, needs_backup=True)
        reported = obstacle and (obstacle.is_lasting or (request and request.covers(name, boot)))
        return Boot(boot, obstacle=obstacle if reported else None)

    def flush(self, machine: Machine, hook: Hook) -> None:
        super().flush(machine, hook)
        if machine.name in self._called and machine.name not in self.ignores:
            self.closing.add(machine.name)

    def tick(self) -> None:
        """Also act as the timer that starts etcd on a machine that has stayed up."""
        for name in self.attempts.keys() & self.machines.keys() - self.closing - self.hooks.keys():
            if name in self._called and self.machines[name].current:
                self._called.discard(name)
                self.run(self.machines[name])
        super().tick()

    def do_RecordReboots(self, machine: Machine, hook: Hook, step: steps.RecordReboots) -> None:
        hook.writes["request"] = step.request
        self.asked |= set(self._requests[machine.name].unreported)

    def do_EndReboots(self, machine: Machine, hook: Hook, step: steps.EndReboots) -> None:
        hook.me = change_unit(hook.me, reboot_failure=step.failure)

    def do_MoveLeader(self, machine: Machine, hook: Hook, step: steps.MoveLeader) -> None:
        super().do_MoveLeader(machine, hook, step)
        self.moves += 1

    def do_StopKeeper(self, machine: Machine, hook: Hook, step: steps.StopKeeper) -> None:
        """Do nothing, because the keeper has no part in quorum."""

    def do_Reboot(self, machine: Machine, hook: Hook, step: steps.Reboot) -> None:
        if machine.name not in self.asked:
            raise Violation(f"{machine.name} reboots unasked")
        request = hook.view.reboot_request
        if self.attempts.get(machine.name) == request.id:
            raise Violation(f"{machine.name} stops etcd again for a reboot that did not happen")
        failures = [unit.progress.reboot_failure for unit in hook.view.units]
        if any(failure and failure.request == request.id for failure in failures):
            raise Violation(f"{machine.name} reboots after the round has ended")
        if hook.epoch == self.epoch and (obstacle := self.obstacles.get(machine.name)):
            raise Violation(f"{machine.name} reboots despite {obstacle.value}")
        if any(unit.boot.needs_backup for unit in hook.view.units):
            raise Violation(f"{machine.name} reboots while a backup is needed")
        if len(self.machines) > 1 and queries.is_raft_leader(hook.view, hook.me):
            raise Violation(f"{machine.name} reboots as the raft leader")
        for other in self.machines.values() if hook.epoch == self.epoch else ():
            if other.name in self.closing or (other.name in hook.names and not other.running):
                raise Violation(f"{machine.name} reboots while {other.name} is away")
        self.record_uptime(machine)
        machine.running = False
        self._called.add(machine.name)
        self.attempts[machine.name] = request.id
        hook.me = replace(hook.me, boot=self._observe_boot(machine.name, request))


class History(pauses.History):
    """A history of reboots among faults, pauses, scaling and other operations."""

    world: World
    events = EVENTS
    requests = 0

    def __init__(self, seed: int, trace: bool = False, units: int = 0):
        check.History.__init__(self, seed, verbs=self.events, trace=trace)
        plain, units = self.world, units or self.random.choice((1, 2, 3, 3, 3, 5, 5))
        self.world = World(
            self.random, units, decide=pauses.checked, policy=plain.policy, trace=plain.trace
        )
        self.begin()

    def begin(self) -> None:
        self.script.insert(0, "reboot")
        self.settle(6)

    def op_reboot(self) -> None:
        """Run `restart reboot=true`, without the action's checks, which can be outdated."""
        world = self.world
        if world.generation is None or world.leader not in world.machines:
            return
        world.log("OP reboot")
        world.crash(world.leader)  # The action is a hook of its own.
        bags = Hook(world, world.leader).bags
        units = [bags.get(name, Unit(name)) for name in world.machines]
        self.requests += 1
        world.request = RebootRequest.create(world.generation.number, units, f"r{self.requests}")
        world.asked |= set(world.machines)

    def op_cancel(self) -> None:
        self.world.request = None
        self.op_stale()

    def op_ignore(self) -> None:
        """Have Juju only restart the agent, on one machine or on all."""
        names = [name for name in self.world.machines if self.random.random() < 0.6]
        self.world.log(f"JUJU ignores reboots of {names}")
        self.world.ignores = set(names)

    def op_obstacle(self) -> None:
        if machine := self.pick():
            self.world.obstacles[machine.name] = obstacle = self.random.choice(_OBSTACLES)
            self.fault(f"{obstacle.value} on {machine.name}")

    def op_finish(self) -> None:
        self.world.log("OP no more obstacles")
        self.world.obstacles.clear()

    def kill(self, machine: simulator.Machine) -> None:
        world = self.world
        world.boots[machine.name] += 1
        world.asked.discard(machine.name)
        world.closing.discard(machine.name)
        world.attempts.pop(machine.name, None)
        super().kill(machine)

    def carry_out_reboots(self, *, returns: bool) -> None:
        """Shut down the machines that Juju has agreed to reboot."""
        for name in sorted(self.world.closing & self.world.machines.keys()):
            self.world.log(f"JUJU reboots {name}{'' if returns else ', which does not return'}")
            self.kill(self.world.machines[name])
            if returns:
                self.revive(self.world.machines[name])

    def interleave(self, count: int) -> None:
        for _ in range(3):
            super().interleave(count)
            if self.random.random() < 0.5:
                self.carry_out_reboots(returns=self.random.random() < 0.7)

    def converge(self) -> None:
        self.world.policy = replace(self.world.policy, paused=False)
        check.History.converge(self)
        for name in self.world.machines:
            view = self.world.last[name].view
            said = [each.topic for each in self.world.ended[name].advisories]
            if reboots.list_remaining(view) and not {Topic.RESTART, Topic.FAILED_REBOOT} & {*said}:
                raise Violation(f"the status of {name} hides that machines have not rebooted")

    def healthy(self) -> bool:
        rebooting = self.world.closing & self.world.machines.keys()
        self.carry_out_reboots(returns=True)
        if rebooting or not super().healthy():
            return False
        return not any(reboots.list_pending(self.world.last[n].view) for n in self.world.machines)
