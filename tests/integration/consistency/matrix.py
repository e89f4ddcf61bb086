"""Choose and run pairs: an action, and a fault that is injected at one of its steps."""

import dataclasses
import functools
import random
import time
from typing import TYPE_CHECKING

from integration.consistency import consumer

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from integration.consistency import lab as labs

UNITS = 3
DRAWN = 12
"""The default number of pairs to draw."""
FIXED_SEED = 1
FIXED = 15
"""The number of pairs in the fixed set."""
BEFORE = "before"
SETTLES = 420.0
"""Seconds to wait for the cluster to be healthy after the last fault."""


@dataclasses.dataclass(frozen=True)
class Action:
    """An operation that an operator performs.

    Attributes:
        name: its name in the results table.
        steps: the steps after which a hook can be paused, in order. Each has the unit that runs
            it: `leader`, `other`, or `new` for an added unit.
        do: starts the operation.
        units: the change in the number of units.
        fresh: whether it starts with an empty model. The traffic then starts afterwards.
        first: the setup that runs before the operation and the fault.
        over: waits until the operation has finished, if the units are healthy before that.
    """

    name: str
    steps: tuple[tuple[str, str], ...]
    do: Callable[[Round], None]
    units: int = 0
    fresh: bool = False
    first: Callable[[Round], None] = lambda it: None
    over: Callable[[Round], None] = lambda it: None


@dataclasses.dataclass(frozen=True)
class Fault:
    """A fault on one machine.

    Attributes:
        name: its name in the results table.
        do: injects the fault. `Lab.heal` ends it.
        seconds: the range from which its duration is drawn.
        units: the change in the number of units.
    """

    name: str
    do: Callable[[Round], None]
    seconds: tuple[int, int] = (10, 40)
    units: int = 0


@dataclasses.dataclass(frozen=True)
class Pair:
    """One run that combines an action and a fault.

    Attributes:
        action: the action's name.
        fault: the fault's name.
        moment: "before" the action, or "after" one of its steps.
        seed: determines the affected unit and the fault's duration.
    """

    action: str
    fault: str
    moment: str
    seed: int

    def __str__(self) -> str:
        """Return the description that is printed when the pair is drawn."""
        return f"{self.action} x {self.fault} x {self.moment} (seed {self.seed})"


class Round:
    """The state of a pair while it is played.

    Attributes:
        lab: the cluster.
        chance: the source of the pair's random choices.
        leader: the Juju leader at the start.
        hit: the unit whose machine gets the fault.
    """

    def __init__(self, lab: labs.Lab, pair: Pair) -> None:
        self.lab = lab
        self.chance = random.Random(pair.seed)
        self.leader = lab.cluster.leader()
        # The leader must be spared if it still has to accept the restore action.
        asked = pair.moment == BEFORE and pair.action.startswith("restore")
        self.hit = self.chance.choice(lab.others(self.leader) if asked else lab.units())
        self.snapshot: dict[str, str] = {}
        self.backup: dict[str, str] = {}
        self.known = set(lab.units())
        self.counts: dict[str, int] = {}

    @property
    def spared(self) -> str:
        """A unit that does not get the fault, and that is not the leader if possible."""
        left = [unit for unit in self.lab.units() if unit != self.hit]
        return next((unit for unit in left if unit != self.leader), left[0])


def _add_unit(it: Round) -> None:
    with it.lab.acting("add-unit"):
        it.lab.juju.add_unit("etcd")


def _remove_unit(it: Round) -> None:
    with it.lab.acting("remove-unit", it.spared):
        it.lab.juju.remove_unit(it.spared)


def _remove_by_force(it: Round) -> None:
    unit = it.hit
    with it.lab.acting("remove-unit --force", unit):
        it.lab.juju.cli("remove-unit", "--force", "--no-wait", "--no-prompt", unit)


def _take_snapshot(it: Round) -> None:
    it.snapshot = it.lab.run("snapshot", it.leader)["snapshot"]


def _restore_path(it: Round) -> None:
    it.lab.run("restore", lost=True, path=it.snapshot["path"])


def _take_backup(it: Round) -> None:
    it.backup = it.lab.run("create-backup")["backup"]


def _restore_backup(it: Round) -> None:
    it.lab.run("restore", lost=True, backup_id=it.backup["id"])


def _create_backup(it: Round) -> None:
    it.lab.run("create-backup", it.spared)


def _lose_majority(it: Round) -> None:
    gone = it.lab.others(it.leader)
    it.hit = it.leader
    it.lab.chaos("kill", *gone)
    it.lab.remove_by_force(*gone)
    words = "the survivor's status does not suggest recover"
    it.lab.expect(words, lambda: it.lab.cluster.says(it.leader, "recover", 5), 180)


def _recover(it: Round) -> None:
    it.lab.recover(it.leader)


def _peer_port(it: Round) -> None:
    port = it.chance.randrange(2390, 2990)
    with it.lab.acting("config", text=f"peer-port={port}"):
        it.lab.juju.config("etcd", {"peer-port": port})


def _snapshot(it: Round) -> None:
    it.lab.run("snapshot", it.spared)


def _config(it: Round) -> None:
    chosen = it.chance.choice([110, 120, 130, 140, 150])
    with it.lab.acting("config", text=f"heartbeat-interval={chosen}"):
        it.lab.juju.config("etcd", {"heartbeat-interval": chosen})


def _refresh(it: Round) -> None:
    with it.lab.acting("refresh"):
        it.lab.juju.cli("refresh", "etcd", "--path", str(it.lab.charm))


def _relate_consumer(it: Round) -> None:
    consumer.relate(it.lab)
    it.counts = consumer.counts(it.lab)


def _rotate(it: Round, domain: str) -> None:
    it.lab.run("rotate-ca", domain=domain, confirm=True)


def _await_peers(it: Round) -> None:
    words = f"the peer CA is not replaced within {SETTLES:g} s"
    it.lab.expect(words, lambda: not _says(it, "the peer CA"), SETTLES)
    consumer.check(it.lab, it.counts)


def _await_overlap(it: Round) -> None:
    """Wait until both client CAs are trusted. The traffic's old CA stays trusted for a day."""
    words = f"members do not trust the new client CA within {SETTLES:g} s"
    it.lab.expect(words, lambda: _says(it, "finish-rotation"), SETTLES)
    consumer.check(it.lab, it.counts)


def _says(it: Round, words: str) -> bool:
    return any(words in unit.workload_status.message for unit in it.lab.cluster.units().values())


def _kill(it: Round) -> None:
    it.lab.chaos("kill", it.hit, undo="start")


def _pause(it: Round) -> None:
    it.lab.chaos("pause", it.hit, undo="resume")


def _cut(it: Round) -> None:
    it.lab.chaos("cut", it.hit, undo="heal")


def _one_way(it: Round) -> None:
    to = ",".join(it.lab.machines(*it.lab.others(it.hit)))
    it.lab.chaos("mute", it.hit, undo="heal", to=to)


def _full(it: Round) -> None:
    it.lab.chaos("fill-disk", it.hit, undo="free-disk")


def _slow(it: Round) -> None:
    it.lab.chaos("slow-disk", it.hit, iops="8")
    it.lab.after(lambda: it.lab.chaos("slow-disk", it.hit, iops="0"))


def _clock(it: Round) -> None:
    it.lab.shift_clock(it.hit)


def _comes_back(it: Round) -> None:
    it.lab.chaos("kill", it.hit, undo="start")
    it.lab.remove_by_force(it.hit)


def _nothing(it: Round) -> None:
    it.lab.say(f"the hook of {it.hit} stays paused")


def _keeper(it: Round) -> None:
    with it.lab.acting("kill the keeper", it.hit):
        it.lab.cluster.shell(it.hit, "systemctl kill -s KILL etcd-keeper", ok=False)


def _etcd(it: Round) -> None:
    with it.lab.acting("kill etcd", it.hit):
        it.lab.cluster.shell(it.hit, "systemctl kill -s KILL etcd", ok=False)


_JOIN = (("new", "AddLearner"), ("new", "Join"))
_RESTORE = tuple(
    (("leader" if name == "Commit" else "other"), name)
    for name in ("Prepare", "Commit", "Stop", "SetAside", "Adopt", "Start")
)
_RECOVER = tuple(("leader", name) for name in ("Prepare", "Commit", "SetAside", "Adopt", "Start"))
_TURN = (("leader", "Grant"),)

ACTIONS = {
    action.name: action
    for action in (
        Action(
            "deploy", (("leader", "Commit"), ("other", "Bootstrap")), lambda _: None, fresh=True
        ),
        Action("add-unit", _JOIN, _add_unit, 1),
        Action("remove-unit", (), _remove_unit, -1),
        Action("remove-unit --force", (), _remove_by_force, -1),
        Action("restore path", _RESTORE, _restore_path, first=_take_snapshot),
        Action("restore backup", _RESTORE, _restore_backup, first=_take_backup),
        Action("recover", _RECOVER, _recover, 1 - UNITS, first=_lose_majority),
        Action("config", _TURN, _config),
        Action("peer-port", (("other", "UpdateMember"), *_TURN), _peer_port),
        Action("refresh", (), _refresh),
        Action(
            "rotate-ca peer",
            (("leader", "Rotate"), *_TURN),
            functools.partial(_rotate, domain="peer"),
            first=_relate_consumer,
            over=_await_peers,
        ),
        Action(
            "rotate-ca client",
            _TURN,
            functools.partial(_rotate, domain="client"),
            first=_relate_consumer,
            over=_await_overlap,
        ),
        Action("snapshot", (), _snapshot),
        Action("create-backup", (), _create_backup),
    )
}
"""All actions, by name."""
HELD = "hook held"
COMES_BACK = "removed machine comes back"
FAULTS = {
    fault.name: fault
    for fault in (
        Fault("kill", _kill),
        Fault("pause", _pause, (10, 90)),
        Fault("cut", _cut),
        Fault("one-way cut", _one_way),
        Fault("disk full", _full),
        Fault("slow disk", _slow),
        Fault("clock off by an hour", _clock),
        Fault(HELD, _nothing, (30, 60)),
        Fault(COMES_BACK, _comes_back, units=-1),
        Fault("keeper killed", _keeper),
        Fault("etcd killed", _etcd),
    )
}
_NOT_TOGETHER = {
    ("deploy", COMES_BACK),  # There is no cluster to come back to.
    ("deploy", "clock off by an hour"),  # The hooks are already running.
    ("recover", COMES_BACK),  # No unit would be left.
    ("remove-unit", COMES_BACK),  # The operator would remove two of three units, and lose quorum.
    ("remove-unit --force", COMES_BACK),
}
_BACKUPS = ("restore backup", "create-backup")


def everything() -> list[tuple[str, str, str]]:
    """Return every valid combination of action, fault and moment."""
    return [
        (action.name, fault, moment)
        for action in ACTIONS.values()
        for fault in FAULTS
        for moment in (BEFORE, *(f"after {step}" for _, step in action.steps))
        if (action.name, fault) not in _NOT_TOGETHER and (fault, moment) != (HELD, BEFORE)
    ]


def draw(
    seed: int, count: int = DRAWN, actions: Sequence[str] = (), faults: Sequence[str] = ()
) -> list[Pair]:
    """Draw distinct pairs, covering the actions and faults as evenly as possible.

    Args:
        seed: determines the pairs and the random choices within them.
        count: the maximum number of pairs.
        actions: the names of the actions to draw from. The default is all.
        faults: the names of the faults to draw from. The default is all.
    """
    chance = random.Random(seed)
    left = [
        one
        for one in everything()
        if one[0] in (actions or ACTIONS) and one[1] in (faults or FAULTS)
    ]
    chance.shuffle(left)
    used: dict[str, int] = {}
    drawn: list[Pair] = []
    while left and len(drawn) < count:
        best = min(left, key=lambda one: (used.get(one[0], 0), used.get(one[1], 0)))
        left.remove(best)
        for name in best[:2]:
            used[name] = used.get(name, 0) + 1
        drawn.append(Pair(*best, seed=chance.randrange(10_000)))
    return drawn


def fixed() -> list[Pair]:
    """Return the pairs that `make proof EXHAUSTIVE=1` runs."""
    return draw(FIXED_SEED, FIXED)


def deploy(lab: labs.Lab, pairs: list[Pair]) -> None:
    """Deploy the cluster that these pairs start with."""
    if ACTIONS[pairs[0].action].fresh:
        return
    if any(pair.action in _BACKUPS for pair in pairs):
        address = lab.serve_backups()
        lab.deploy(UNITS, backup_interval="0")
        lab.use_backups(address)
    else:
        lab.deploy(UNITS)


def play(lab: labs.Lab, pair: Pair) -> None:
    """Run the action, inject the fault at its moment, undo it, and wait until all is healthy."""
    action, fault = ACTIONS[pair.action], FAULTS[pair.fault]
    lab.missed_step = False
    if action.fresh:
        _play_bootstrap(lab, pair)
        return
    lab.begin()
    it = Round(lab, pair)
    if fault.name == COMES_BACK:
        lab.share_machine(*lab.units())
    action.first(it)
    lab.pass_time(4)
    count = len(lab.units()) + action.units + fault.units
    if pair.action == "recover":
        count = 1
    if pair.moment == BEFORE:
        fault.do(it)
        action.do(it)
    else:
        _in_the_middle(it, action, fault, pair.moment.removeprefix("after "))
    lab.pass_time(it.chance.randint(*fault.seconds))
    lab.heal()
    if lab.refused:  # Retry after the fault is over, as an operator would.
        action.do(it)
    lab.settle(count, SETTLES)
    action.over(it)
    lab.pass_time(3)


def _play_bootstrap(lab: labs.Lab, pair: Pair) -> None:
    """Inject a fault while the cluster bootstraps. The traffic starts afterwards."""
    action, fault = ACTIONS[pair.action], FAULTS[pair.fault]
    lab.say("deploy")
    lab.juju.deploy(lab.charm, "etcd", num_units=UNITS)
    lab.within(60, lambda: len(lab.units()) == UNITS, 0.3)
    lab.within(120, lambda: all(lab.charm_is_on(unit) for unit in lab.units()), 0.3)
    lab.learn()
    it = Round(lab, pair)
    if pair.moment != BEFORE:
        step = pair.moment.removeprefix("after ")
        whose = next(who for who, name in action.steps if name == step)
        it.hit = it.leader if whose == "leader" else lab.others(it.leader)[0]
        lab.hold(it.hit, pair.moment)
        _await_step(lab, it.hit, pair.moment)
    fault.do(it)
    if fault.name != HELD:
        lab.release_later(it.hit)
    lab.pass_time(it.chance.randint(*fault.seconds))
    lab.heal()
    if lab.settle(UNITS, SETTLES):
        lab.begin()
        lab.pass_time(10)


def _in_the_middle(it: Round, action: Action, fault: Fault, step: str) -> None:
    """Pause a hook after a step of the action, and inject the fault into its machine."""
    lab = it.lab
    whose = next(who for who, name in action.steps if name == step)
    boundary = f"after {step}"
    if whose == "new":
        action.do(it)
        unit = _hold_new_unit(it, boundary)
    else:
        unit = it.leader if whose == "leader" else lab.others(it.leader)[0]
        lab.hold(unit, boundary)
        action.do(it)
    if fault.name != COMES_BACK or whose != "new":
        it.hit = unit
    _await_step(lab, unit, boundary)
    fault.do(it)
    if fault.name != HELD and not lab.missed_step:
        lab.release_later(unit)


def _await_step(lab: labs.Lab, unit: str, boundary: str) -> None:
    """Wait until a hook of the unit has paused at the boundary, and record it if none does."""
    lab.missed_step = not lab.await_held(unit, boundary, 150)
    if lab.missed_step:
        lab.say(f"no hook of {unit} paused {boundary}: injecting the fault now")


def _hold_new_unit(it: Round, boundary: str) -> str:
    """Return the unit that the action adds, after ordering its hook to pause at `boundary`."""
    lab = it.lab
    lab.within(60, lambda: set(lab.units()) - it.known, 0.3)
    (unit,) = set(lab.units()) - it.known
    lab.within(120, lambda: lab.charm_is_on(unit), 0.3)
    lab.place(unit)
    lab.hold(unit, boundary)
    return unit


def ready_again(lab: labs.Lab, pair: Pair) -> bool:
    """Restore the number of units, and return whether the cluster can take another pair."""
    if ACTIONS[pair.action].fresh or FAULTS[pair.fault].name == COMES_BACK:
        return False
    have = lab.units()
    more = UNITS - len(have)
    began = time.monotonic()
    if more > 0:
        lab.juju.add_unit("etcd", num_units=more)
    elif more < 0:
        lab.juju.remove_unit(*have[more:])
    if not lab.healthy(UNITS, SETTLES):
        return False
    lab.say(f"{UNITS} units again after {time.monotonic() - began:.0f} s")
    return True
