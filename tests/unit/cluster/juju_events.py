"""Run a simulated cluster's hooks only when Juju would run them."""

from __future__ import annotations

from typing import Any

from cluster.model import steps
from simulation.membership import simulator

RETRY = 5.0
"""Seconds until a hook with a failed step runs again."""


class Events:
    """Runs hooks only when Juju would: after a change of databags or units, or when scheduled."""

    def __init__(self, world: simulator.World):
        self.world = world
        self.seen: dict[str, Any] = {}
        self.wakes: dict[str, float] = {}
        world.flaky = False

    def picture(self, name: str) -> Any:
        world = self.world
        others = tuple((n, b) for n, b in sorted(world.bags.items()) if n != name)
        units = tuple((m.name, m.alive) for m in world.machines.values())
        records = world.generation, world.proposal, world.restart_lock, world.upgrade
        return others, units, records, world.authorities, world.leader

    def run(self, seconds: float, settle: bool = True) -> float:
        """Run hooks until none is due or the time is up. Return the simulated seconds used."""
        world, begin = self.world, self.world.now
        while world.now - begin < seconds:
            self.wakes = {n: at for n, at in self.wakes.items() if n in world.machines}
            owed = [n for n in world.machines if n in world.hooks or self.owed(n)]
            if not owed and not self.wakes:
                return world.now - begin
            for name in owed:
                if name not in world.machines:
                    continue
                self.seen[name] = self.picture(name)
                self.wakes.pop(name, None)
                if self.ends(name):
                    self.note(name)
            world.tick()
            world.now += 1
        if not settle:
            return seconds
        raise AssertionError({n: p.message for n, p in world.ended.items()})

    def ends(self, name: str) -> bool:
        """Run a unit's hook. Return False if it is still waiting, so that others can run."""
        began = self.world.now
        while self.world.advance(name):
            if self.world.now > began:
                return False
        return True

    def owed(self, name: str) -> bool:
        due = self.wakes.get(name, float("inf")) <= self.world.now
        return due or self.seen.get(name) != self.picture(name)

    def note(self, name: str) -> None:
        plan = self.world.ended.get(name)
        for step in plan.steps if plan else ():
            if isinstance(step, steps.ScheduleReconcile):
                self.wakes[name] = self.world.now + step.seconds
        machine = self.world.machines.get(name)
        failed = machine is not None and not machine.alive  # Juju runs such a hook again
        if (failed or (plan and plan.steps)) and name not in self.wakes:
            self.wakes[name] = self.world.now + RETRY
