"""Histories written as text, with one event on each line.

A history that has found a bug is kept in `histories/`, where it is readable and does not depend on
random seeds. Its header names the seeded bug that it exposes.
"""

from __future__ import annotations

import pathlib
from typing import TYPE_CHECKING

from cluster import plan
from cluster.model.view import Policy, View
from cluster.plan import Plan
from simulation.membership import check, simulator

if TYPE_CHECKING:
    from collections.abc import Callable

FOLDER = pathlib.Path(__file__).parent / "histories"
MAX_ADVANCES = 80
"""How often `step` advances a hook before it gives up."""


class DocumentError(Exception):
    """The file is not a valid history, or an event in it cannot happen."""


class Document:
    """A written history. Each line is `VERB ARGUMENT...`, and `#` starts a comment.

    Attributes:
        lines: the verb and arguments of each line.
        exposes: the name of the seeded bug that makes this history fail.
    """

    def __init__(self, text: str):
        self.lines = [line.partition("#")[0].split() for line in text.splitlines()]
        heads = [line for line in text.splitlines() if line.startswith("# exposes: ")]
        if len(heads) != 1:
            raise DocumentError("no single line `# exposes: BUG` in its head")
        self.exposes = heads[0].partition(": ")[2]

    @classmethod
    def read(cls, path: pathlib.Path) -> Document:
        """Read a history from a file."""
        return cls(path.read_text())

    def play(self, decide: Callable[[View], Plan] = plan.plan) -> list[str]:
        """Play the history and return its trace.

        Raises:
            simulator.Violation: an invariant was violated.
            DocumentError: the file is not valid.
        """
        player = _Player(decide)
        for number, line in enumerate(self.lines, 1):
            if not line:
                continue
            verb, *arguments = line
            act = getattr(player, f"do_{verb.replace('-', '_')}", None)
            if act is None:
                raise DocumentError(f"line {number}: nothing is called {verb}")
            try:
                act(*arguments)
                player.world.check_one_cluster()
            except (DocumentError, KeyError, TypeError, ValueError) as error:
                raise DocumentError(f"line {number}, {' '.join(line)}: {error}") from error
        return player.world.trace or []


class _Player:
    def __init__(self, decide: Callable[[View], Plan]):
        self.decide = decide
        self.do_units("3")

    @property
    def world(self) -> simulator.World:
        return self.history.world

    def machine(self, unit: str) -> simulator.Machine:
        return self.world.machines[unit]

    # Setting up the simulation, and advancing time.

    def do_units(self, count: str) -> None:
        """Start a new world with this many units."""
        self.history = check.History(0, self.decide, script=["wait"], trace=True, units=int(count))
        self.world.policy, self.world.flaky = Policy(), False

    def do_allow(self, option: str) -> None:
        """Turn on recover-quorum-loss or recover-total-loss."""
        values = {option.replace("-", "_"): True}
        self.world.policy = Policy(**values)  # type: ignore[arg-type]

    def do_wait(self, seconds: str) -> None:
        self.world.now += float(seconds)
        self.world.tick()

    # Hooks.

    def do_hooks(self, rounds: str = "1") -> None:
        """Run this many rounds of one hook on every unit, six seconds apart."""
        self.history.settle(int(rounds))

    def do_hook(self, *units: str) -> None:
        """Run each unit's hook to its end, and let etcd advance after each."""
        for unit in units:
            self.world.full_hook(unit)
            self.world.tick()

    def do_go_on(self, *units: str) -> None:
        """Run each unit's hook to its end, without letting etcd advance."""
        for unit in units:
            self.world.full_hook(unit)

    def do_step(self, unit: str, name: str) -> None:
        """Run the unit's hook until it has executed this step."""
        trace = self.world.trace
        assert trace is not None
        for _ in range(MAX_ADVANCES):
            seen = len(trace)
            going = self.world.advance(unit)
            if any(f" {unit} {name}(" in line for line in trace[seen:]):
                return
            if not going:
                self.world.now += 1
        raise DocumentError(f"{unit} does not come to {name}: {trace[-6:]}")

    def do_looks(self, unit: str) -> None:
        """Start a hook and stop after its first observation."""
        self.world.advance(unit)
        self.world.advance(unit)

    def do_crash(self, unit: str) -> None:
        self.world.crash(unit)

    # Juju and its operator.

    def do_lead(self, unit: str) -> None:
        """Let the current leader's lease expire, and make this unit the Juju leader."""
        if self.world.leader != unit:
            self.machine(unit)
            self.world.now = max(self.world.now, self.world.leased)
            self.world.leader = unit
            self.world.log(f"OP {unit} leads")

    def do_add(self) -> None:
        self.world.add_unit()

    def do_remove(self, unit: str) -> None:
        self.world.remove_unit(unit)

    def do_force_remove(self, unit: str) -> None:
        self.world.force_remove(unit)

    def do_restore(self) -> None:
        self.history.op_restore()

    def do_configure(self) -> None:
        """Change an option that needs a restart of every member."""
        self.history.op_stale()

    def do_attach(self, minors: str, fault: str = "") -> None:
        """Attach a release this many minor versions ahead, with an optional fault."""
        self.history.attach(int(minors), fault)

    # Faults.

    def do_kill(self, *units: str) -> None:
        for unit in units:
            self.history.kill(self.machine(unit))

    def do_revive(self, *units: str) -> None:
        for unit in units:
            self.history.revive(self.machine(unit))

    def do_cut(self, *units: str) -> None:
        """Cut the units off from each other, but not from Juju."""
        for unit in units:
            self.machine(unit).cut = True

    def do_isolate(self, *units: str) -> None:
        """Cut the units off from each other and from Juju."""
        for unit in units:
            self.machine(unit).cut = self.machine(unit).mute = True

    def do_pause(self, *units: str) -> None:
        for unit in units:
            self.machine(unit).paused = True

    def do_stand(self, unit: str) -> None:
        """Pause the unit's hook while everything else continues."""
        self.machine(unit).stands = True

    def do_wipe(self, unit: str) -> None:
        machine = self.machine(unit)
        machine.current, machine.prepared, machine.retained = None, {}, {}
        machine.running, machine.failed = False, machine.running

    def do_come_back(self) -> None:
        """Reconnect the machines of force-removed units, which do not learn of their removal."""
        for machine in self.world.gone:
            machine.cut = machine.mute = machine.paused = False
            machine.stays = True

    def do_recover(self, unit: str) -> None:
        """Run the `recover` action for this unit's disk."""
        self.world.recover = unit
        self.do_hook(self.world.leader)
        self.world.recover = None

    def do_heal(self) -> None:
        self.history.op_heal()

    # Final checks.

    def do_converge(self) -> None:
        """End all faults and require a healthy cluster."""
        self.history.converge()

    def do_healthy(self) -> None:
        """Require that the cluster is already healthy, without an operator's help."""
        self.world.decide = self.decide
        self.do_hooks()
        if not self.history.healthy():
            raise simulator.Violation("not healthy")

    def do_expect(self, *words: str) -> None:
        """Require that some unit's last status contains these words."""
        plans_ = [f"{n}: {p.message}" for n, p in self.world.ended.items()]
        if not any(" ".join(words) in text for text in plans_):
            raise DocumentError(f"it is: {'; '.join(plans_)}")
