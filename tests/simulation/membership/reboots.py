"""Random histories in which the operator asks for reboots, and some machines do not return."""

# ruff: noqa: N802 - each `do_` method is named after its step class

from __future__ import annotations

import collections
from typing import TYPE_CHECKING

from cluster.analysis import queries
from cluster.model import steps
from cluster.model.unit_record import Boot
from cluster.model.view import RebootRequest, View
from simulation.membership import check, pauses, simulator
from simulation.membership.simulator import Hook, Machine, Violation
from support.any_record import replace

if TYPE_CHECKING:
    from collections.abc import Iterator

_EVENTS = (
    *("reboot", "reboot", "reboot", "cancel", "toggle", "wait", "wait", "wait", "leader", "stale"),
    *("kill", "revive", "cut", "silence", "heal", "add", "remove", "force_remove", "hang"),
    *("release", "restore", "rotate"),
)


class World(simulator.World):
    """A world in which Juju reboots a machine some time after a hook that asked for it succeeds.

    Attributes:
        boots: how often each machine has gone down.
        asked: the machines that the operator's request covers, until they go down.
        closing: the machines that Juju is about to reboot. They run no more hooks.
        moves: how often raft leadership was moved.
    """

    def __init__(self, *arguments, **options) -> None:
        super().__init__(*arguments, **options)
        self.request: RebootRequest | None = None
        self.boots = collections.Counter[str]()
        self.asked: set[str] = set()
        self.closing: set[str] = set()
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
        hook.me = replace(hook.me, boot=Boot(f"{machine.name}-{self.boots[machine.name]}"))
        return replace(super().observe(machine, hook), reboot_request=self._requests[machine.name])

    def flush(self, machine: Machine, hook: Hook) -> None:
        super().flush(machine, hook)
        if machine.name in self._called:
            self.closing.add(machine.name)

    def do_MoveLeader(self, machine: Machine, hook: Hook, step: steps.MoveLeader) -> None:
        super().do_MoveLeader(machine, hook, step)
        self.moves += 1

    def do_StopKeeper(self, machine: Machine, hook: Hook, step: steps.StopKeeper) -> None:
        """Do nothing, because the keeper has no part in quorum."""

    def do_Reboot(self, machine: Machine, hook: Hook, step: steps.Reboot) -> None:
        if machine.name not in self.asked:
            raise Violation(f"{machine.name} reboots unasked")
        if len(self.machines) > 1 and queries.is_raft_leader(hook.view, hook.me):
            raise Violation(f"{machine.name} reboots as the raft leader")
        for other in self.machines.values() if hook.epoch == self.epoch else ():
            if other.name in self.closing or (other.name in hook.names and not other.running):
                raise Violation(f"{machine.name} reboots while {other.name} is away")
        self.record_uptime(machine)
        machine.running = False
        self._called.add(machine.name)


class History(pauses.History):
    """A history of reboots among faults, pauses, scaling and other operations."""

    world: World

    def __init__(self, seed: int, trace: bool = False, units: int = 0):
        check.History.__init__(self, seed, verbs=_EVENTS, trace=trace)
        plain, units = self.world, units or self.random.choice((1, 2, 3, 3, 3, 5, 5))
        self.world = World(
            self.random, units, decide=pauses.checked, policy=plain.policy, trace=plain.trace
        )
        self.script.insert(0, "reboot")
        self.settle(6)

    def op_reboot(self) -> None:
        """Run `restart reboot=true`, without the action's checks, which can be outdated."""
        world = self.world
        if world.generation is None or world.leader not in world.machines:
            return
        world.log("OP reboot")
        world.crash(world.leader)  # The action is a hook of its own.
        boots = tuple(bag.boot.id for bag in world.bags.values())
        world.request = RebootRequest(world.generation.number, tuple(world.machines), boots)
        world.asked |= set(world.machines)

    def op_cancel(self) -> None:
        self.world.request = None
        self.op_stale()

    def kill(self, machine: simulator.Machine) -> None:
        world = self.world
        world.boots[machine.name] += 1
        world.asked.discard(machine.name)
        world.closing.discard(machine.name)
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

    def healthy(self) -> bool:
        rebooting = self.world.closing & self.world.machines.keys()
        self.carry_out_reboots(returns=True)
        return not rebooting and super().healthy()
