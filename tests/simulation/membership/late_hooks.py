"""Random histories in which Juju runs relation hooks late, so that databags stay old.

A busy agent serves another unit's databag from its cache until it has run the relation hook for
that unit. Meanwhile it runs actions and scheduled hooks, which see etcd as it is now. Juju 4 also
deletes units without their departure hooks. These histories include the events of `reboots`.

In addition to the other invariants, the status and the actions must agree. While a unit's status
says `Healthy`:

- An action that must wait names the unit that it waits for, or the status shows the operation.
- `restart reboot=true` records its request if it only has to wait for hooks.
"""

from __future__ import annotations

import re

from cluster import plan as planner
from cluster.analysis import conflicts, queries
from cluster.model.actions import ACTIONS
from cluster.model.advisory import Topic
from cluster.model.mode import Operation
from cluster.model.unit_record import Unit
from cluster.model.view import View
from cluster.modes import table
from cluster.plan import Plan, State
from cluster.status import reboot_messages
from cluster.upgrade import preflight
from simulation.membership import check, reboots
from simulation.membership.simulator import Violation

_NAMES_UNIT = re.compile(r"waits for (etcd/\d|the Juju leader)")
_SHOWN_AS = {Operation.CA_ROTATION: Topic.ROTATION, Operation.RESTART: Topic.RESTART}


class History(reboots.History):
    """A history in which some units, usually the Juju leader, do not see the others' changes."""

    events = (
        *("lag", "lag", "lag", "lag", "deliver", "deliver", "progress", "progress", "progress"),
        *("add", "add", "stale", "vanish", "wipe", *reboots.EVENTS),
    )

    def begin(self) -> None:
        """Let the Juju leader fall behind at any point of the deployment."""
        self.settle(self.random.randrange(4))
        self.op_lag()
        self.settle(4)

    def op_lag(self) -> None:
        world, machine = self.world, self.pick()
        late = world.leader if machine is None or self.random.random() < 0.7 else machine.name
        world.log(f"JUJU delays the relation hooks of {late}")
        others = (name for name in world.machines if name != late)
        world.cached.setdefault(late, {name: world.bags.get(name, Unit(name)) for name in others})

    def op_deliver(self) -> None:
        self.world.log("JUJU runs the late hooks")
        self.world.cached.clear()

    def op_vanish(self) -> None:
        """Delete a unit and its machine without any hook."""
        if (machine := self.pick()) and len(self.world.machines) > 2:
            self.fault(f"{machine.name} is deleted without its hooks")
            self.kill(machine)
            self.world.force_remove(machine.name)

    def op_progress(self) -> None:
        self.settle(self.random.randrange(1, 5))

    def kill(self, machine) -> None:
        self.world.cached.pop(machine.name, None)  # The cache is in the agent's memory.
        super().kill(machine)

    def settle(self, rounds: int) -> None:
        for _ in range(rounds):
            super().settle(1)
            self.check_statuses()

    def interleave(self, count: int) -> None:
        super().interleave(count)
        self.check_statuses()

    def check_statuses(self) -> None:
        for name in self.world.machines:
            if view := getattr(self.world.last.get(name), "view", None):
                check_agreement(view, planner.plan(view))

    def decided(self) -> None:
        self.op_deliver()  # No hook is late forever.
        check.History.decided(self)

    def converge(self) -> None:
        self.op_deliver()
        super().converge()


def check_agreement(view: View, plan: Plan) -> None:
    """Raise `Violation` if an action sends the operator to a status that says `Healthy`."""
    mode = view.mode
    if plan.state is not State.HEALTHY or mode.paused:
        return
    shown = {each.topic for each in plan.advisories}
    hidden = [each for each in mode.operations if _SHOWN_AS.get(each) not in shown]
    for action in ACTIONS if hidden else ():
        refusal = table.describe_refusal(action, mode, view.application)
        waits = next(iter(conflicts.list_obstacles(action, mode)), None) in hidden
        if waits and "Try again" in refusal and not _NAMES_UNIT.search(refusal):
            raise Violation(f"{action} names no unit under Healthy: {refusal}")
    problem = preflight.conflicting_change(view)
    if problem and not _NAMES_UNIT.search(problem) and not shown & {*_SHOWN_AS.values()}:
        raise Violation(f"the check before an upgrade names no unit under Healthy: {problem}")

    members = view.etcd.members or ()
    refusal = reboot_messages.describe_refusal(view.application, mode, view.units, members)
    lasting = any(u.boot.obstacle and u.boot.obstacle.is_lasting for u in view.units)
    if refusal and not lasting and not queries.any_unit_leaving(view):
        raise Violation(f"a reboot that only has to wait for hooks is refused: {refusal}")
