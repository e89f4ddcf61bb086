"""Random histories in which the keepers defragment members, between the steps of hooks."""

from __future__ import annotations

from cluster.analysis import absence, queries
from cluster.maintenance import blocking
from cluster.model import steps
from cluster.model.generation import Generation
from cluster.model.view import Etcd
from hook.reconcile import driver
from simulation.membership import check, simulator
from simulation.membership.simulator import Hook, Machine, Refused, Violation
from support.any_record import replace

_EVENTS = (
    *("stale", "stale", "remove", "add", "release", "kill", "revive", "cut", "heal"),
    *("leader", "rotate", "wait"),
)


class World(simulator.World):
    """A world with large databases. The keeper of `away` holds the stop lock.

    The keepers ignore the charm's holds here, because a hold can reach them too late.
    """

    away: Machine | None = None
    restarting = False

    def advance_keeper(self, machine: Machine) -> None:
        """Take the next step of the defragmentation, or else start one on this machine."""
        if self.away is None:
            self._begin(machine)
        elif self.restarting:
            self.restarting = False
            if self.away.up and self.away.enabled and not self.away.running:
                self.run(self.away)
        else:
            self.log(f"KEEPER {self.away.name} has finished")
            self.away = None

    def _begin(self, machine: Machine) -> None:
        etcd, data = self.client(machine, self.generation), machine.current
        members = etcd.members or ()
        own = next((m for m in members if m.id == etcd.local_id and m.healthy), None)
        if own is None or data is None or data.blocks_clients:
            return
        if absence.may_be_away(members, own, absence.Absence.DEFRAG):
            self.log(f"KEEPER {machine.name} restarts to defragment")
            self.away, self.restarting, machine.running = machine, True, False
            if not self.quorum(machine, data.token):
                raise Violation(f"the defragmentation of {machine.name} cost the quorum")

    def service(self, machine: Machine):
        starting = machine is self.away and self.restarting and machine.enabled
        return simulator.RUNNING if starting else super().service(machine)

    def answer(self, machine: Machine, generation: Generation | None):
        responding, found = super().answer(machine, generation)
        responding = [each for each in responding if each is not self.away]
        return responding, found if responding else None

    def client(self, machine: Machine, generation: Generation | None) -> Etcd:
        etcd = super().client(machine, generation)
        away = self.away and self.away.current and self.away.current.member
        members = etcd.members and tuple(
            replace(m, size=2 * blocking.SMALL_DATABASE, defragmenting=m.id == away)
            for m in etcd.members
        )
        return replace(etcd, members=members)

    def step(self, machine: Machine, hook: Hook, step: steps.Step) -> None:
        own = queries.own_member(hook.view)
        takes_member = isinstance(step, steps.Restart | steps.RemoveMember)
        if takes_member and not self.away and self.chance.random() < 0.2 and self.flaky:
            self._begin(self.chance.choice(list(self.machines.values())))  # at the worst time
        if self.away and own and driver._needs_stop_lock(step, hook.view, own):
            raise Refused("a keeper holds the stop lock")
        known = any(member.defragmenting for member in hook.view.etcd.members or ())
        if known and own and not own.learner and isinstance(step, steps.Restart):
            raise Violation(f"{machine.name} restarts during a defragmentation")
        super().step(machine, hook, step)


class History(check.History):
    """A history of restarts, upgrades, scaling and faults, with frequent defragmentations."""

    world: World

    def __init__(self, seed: int, trace: bool = False):
        super().__init__(seed, verbs=_EVENTS, trace=trace)
        plain, units = self.world, self.random.choice((2, 3, 3, 3, 5))
        self.world = World(
            self.random, units, decide=plain.decide, policy=plain.policy, trace=plain.trace
        )
        self.settle(5)

    def interleave(self, count: int) -> None:
        world = self.world
        for _ in range(4 * count):
            if machine := self.pick():
                if self.random.random() < 0.25:
                    world.advance_keeper(machine)
                else:
                    world.advance(machine.name)
        super().interleave(count)

    def converge(self) -> None:
        while self.world.away:
            self.world.advance_keeper(self.world.away)
        super().converge()
