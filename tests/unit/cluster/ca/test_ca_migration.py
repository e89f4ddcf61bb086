"""Random histories of migrations between external CAs.

Hooks run concurrently: each reads the databags when it starts, changes its disk, and publishes
when it ends, unless it dies first. Machines fail, return and join, the leader changes, and the
provider leaves, returns or changes its root. Applications read any unit's bundle within a minute.
"""

from __future__ import annotations

import dataclasses
import random

import pytest

from cluster.ca import migration
from cluster.ca.migration import Context, TrackedCA
from cluster.model import rotation_record
from support.any_record import replace
from support.marks import quick_first

OURS = "ours"
DAY = 86400.0
READS_WITHIN = 50
"""Seconds in which an application reads a change. The migration waits longer than this."""


@dataclasses.dataclass
class Unit:
    """A unit: its disk, its published databags, and the writes of its running hook."""

    presented: str | None = None
    disk: frozenset[str] = frozenset()
    writes: tuple[migration.PublishingUnit, dict[str, TrackedCA] | None] | None = None
    reported: migration.PublishingUnit | None = None
    bundle: frozenset[str] = frozenset()
    alive: bool = True
    kept: bool = True  # The unit has not been removed from Juju.


@dataclasses.dataclass
class Application:
    """A client that reconnects for each request and reads a random unit's databag."""

    trusted: frozenset[str] = frozenset()
    read: float = 0.0


class World:
    """The cluster, its external CA and its clients."""

    def __init__(self, units: int = 3, *, applications: int = 2, lasts: float = DAY) -> None:
        self.now = 1_000_000.0
        self.units = {f"etcd/{n}": Unit() for n in range(units)}
        self.tracked: dict[str, TrackedCA] = {}
        self.answers: dict[str, str] = {}  # the root CA of each unit's new certificate
        self.root: str | None = None
        self.leader = "etcd/0"
        self.applications = [Application() for _ in range(applications)]
        self.people: list[tuple[float, frozenset[str]]] = []
        self.overlap = rotation_record.Overlap(lasts)
        self.bootstrapped = False
        for _ in range(2):
            self.run_all_hooks()
        self.bootstrapped = True

    def provide(self, root: str | None) -> None:
        """Relate a CA that signs with this root, or remove the relation."""
        self.root = root
        if root is None:
            self.answers.clear()

    def context(self) -> Context:
        reported = tuple(u.reported for u in self.units.values() if u.reported and u.kept)
        made = tuple(at for at, _ in self.people)
        return Context(reported, bool(self.applications), made, self.overlap, self.now)

    def begin(self, name: str) -> None:
        """Run a unit's certificate logic, without publishing its writes yet."""
        unit = self.units[name]
        if not unit.alive or not unit.kept or unit.writes:
            return
        context, tracked, leads = self.context(), self.tracked, name == self.leader
        answer = self.answers.get(name) if self.root else None
        published = {root for reported in context.units for root in reported.presented}
        answered = set(self.answers.values()) if self.root else set[str]()
        if leads:
            needed = {root: root for root in sorted(published | answered)}
            tracked = migration.update_tracked(tracked, needed, context)
        above = None if unit.presented is None else {unit.presented} - {OURS}
        if answer is None:
            if self.root is None or unit.presented is None:
                unit.presented = OURS
        elif migration.may_present(
            answer, above, tracked, context.units, bootstrapped=self.bootstrapped
        ):
            unit.presented = answer
        elif unit.presented is None:
            unit.presented = OURS
        unit.disk = frozenset(
            {OURS, *tracked, *answered, *published, *filter(None, [unit.presented])}
        )
        reported = migration.PublishingUnit(
            name, unit.disk, frozenset(filter(None, [unit.presented])) - {OURS}
        )
        unit.writes = reported, tracked if leads else None

    def end(self, name: str) -> None:
        """Publish the hook's writes, unless it wrote as a leader that has been replaced."""
        unit = self.units[name]
        writes, unit.writes = unit.writes, None
        if writes is None or not unit.alive or (writes[1] is not None and name != self.leader):
            return
        unit.reported, unit.bundle = writes[0], writes[0].published
        if writes[1] is not None:
            self.tracked = writes[1]

    def hook(self, name: str) -> None:
        """Run a complete hook."""
        self.begin(name)
        self.end(name)

    def run_all_hooks(self) -> None:
        for name in list(self.units):
            self.hook(name)

    def read(self, chance: random.Random) -> None:
        """Let applications read a bundle, at least every `READS_WITHIN` seconds."""
        reported = [u.bundle for u in self.units.values() if u.bundle and u.kept]
        for each in self.applications if reported else ():
            if self.now - each.read >= READS_WITHIN or chance.random() < 0.3:
                each.trusted, each.read = chance.choice(reported), self.now

    def refused(self) -> list[str]:
        """Return a message for each client that cannot verify a member now."""
        presented = {u.presented for u in self.units.values() if u.alive and u.kept and u.reported}
        reported = [
            f"an application does not know {root}"
            for each in self.applications
            for root in presented
            if each.trusted and root not in each.trusted
        ]
        return reported + [
            f"someone with a bundle of {self.now - made:.0f} s does not know {root}"
            for made, trusted in self.people
            for root in presented
            if root not in trusted and self.now < made + self.overlap.lasts
        ]

    def pass_time(self, chance: random.Random, seconds: float, step: float = 20.0) -> None:
        """Let time pass with only hooks running, in random order."""
        until = self.now + seconds
        while self.now < until:
            self.now += step
            names = list(self.units)
            chance.shuffle(names)
            for name in names:
                self.hook(name)
                assert not self.refused(), self
            self.read(chance)

    def presented(self) -> set[str | None]:
        return {u.presented for u in self.units.values() if u.alive and u.kept}


def moves(world: World, chance: random.Random) -> None:
    """Apply one random event."""
    name = chance.choice(list(world.units))
    chance.choice([units_change, authority_changes, hooks_run, hooks_run])(world, name, chance)


def units_change(world: World, name: str, chance: random.Random) -> None:
    """Kill, revive, add, remove or elect a unit, or issue a client bundle from it."""
    living = [n for n, unit in world.units.items() if unit.alive and unit.kept]
    unit, kind = world.units[name], chance.randrange(6)
    spare = name in living and len(living) > 2
    if kind == 0 and spare:
        unit.alive, unit.writes = False, None
    elif kind == 1:
        unit.alive = True
    elif kind == 2 and len(world.units) < 7:
        world.units[f"etcd/{len(world.units)}"] = Unit()
    elif kind == 3 and spare and name != world.leader:
        unit.kept = False
    elif kind == 4:
        world.leader = chance.choice(living)
    elif kind == 5 and name in living and unit.disk:
        world.people.append((world.now, unit.disk))


def authority_changes(world: World, name: str, chance: random.Random) -> None:
    """Relate, remove or replace the CA, or have it issue certificates to some units."""
    kind = chance.randrange(3)
    if kind == 0:
        world.provide(chance.choice([None, "easyrsa", "vault", "vault-2"]))
    elif world.root:
        asked = [each for each in world.units if kind == 1 and chance.random() < 0.5]
        world.answers |= dict.fromkeys([name, *asked], world.root)


def hooks_run(world: World, name: str, chance: random.Random) -> None:
    """Start, finish or kill a hook."""
    kind = chance.randrange(5)
    if kind == 0:
        world.units[name].writes = None
    elif kind < 3:
        world.begin(name)
    else:
        world.end(name)


def play(seeds: range) -> None:
    """Play these histories. Each must end with all members using the last CA."""
    for seed in seeds:
        chance = random.Random(seed)
        world = World(chance.randint(1, 5), applications=chance.randint(0, 3))
        world.read(chance)
        for _ in range(chance.randint(5, 60)):
            world.now += chance.choice([0.1, 1, 5, 20])
            moves(world, chance)
            world.read(chance)
            refused = world.refused()
            assert not refused, (seed, refused)
        # Machines come back or are removed, and the CA issues a certificate to every unit.
        for unit in world.units.values():
            unit.kept, unit.writes = unit.kept and unit.alive, None
        living = [name for name, unit in world.units.items() if unit.kept]
        world.leader = world.leader if world.leader in living else living[0]
        if world.root:
            world.answers = dict.fromkeys(world.units, world.root)
        world.pass_time(chance, 400)
        if not world.people:
            assert world.presented() == {world.root or OURS}, seed
        world.pass_time(chance, 2 * DAY + 7200, step=3600)
        assert world.presented() == {world.root or OURS}, seed
        assert set(world.tracked) == {world.root} - {None}, seed


@pytest.mark.parametrize("block", quick_first(range(12)))
def test_clients_can_verify_members_in_every_history(block: int):
    play(range(block * 200, block * 200 + 200))


TRUSTED_AT = migration._trusted_at


def ignore_applications(since: int, context: migration.Context) -> float:
    return TRUSTED_AT(since, replace(context, applications=False))


@pytest.mark.parametrize(
    ("rule", "bug"),
    [
        (migration.may_present, lambda *_, **__: True),
        (migration.unpublished_units, lambda *_: []),
        (migration._count_issued_before, lambda *_: 0),
        (TRUSTED_AT, ignore_applications),
    ],
)
def test_histories_detect_an_injected_rule_bug(monkeypatch: pytest.MonkeyPatch, rule, bug):
    monkeypatch.setattr(migration, rule.__name__, bug)
    with pytest.raises(AssertionError, match="does not know"):
        play(range(2000))


def test_migration_without_clients_is_quick():
    world = World(applications=0)
    world.provide("easyrsa")
    world.answers = dict.fromkeys(world.units, "easyrsa")
    world.run_all_hooks()
    assert world.presented() == {OURS}
    world.run_all_hooks()
    world.run_all_hooks()
    assert world.presented() == {"easyrsa"}


def related(world: World, root: str, seconds: float = 0.0) -> None:
    """Relate a CA that issues to every unit, then let this many seconds pass."""
    world.provide(root)
    world.answers = dict.fromkeys(world.units, root)
    world.pass_time(random.Random(1), seconds)


def test_finish_rotation_skips_the_overlap():
    world = World()
    world.people.append((world.now, frozenset({OURS})))
    related(world, "easyrsa", 3600)
    assert world.presented() == {OURS}
    reported = migration.describe_wait("easyrsa", world.tracked, world.context(), "etcd")
    assert "`juju run etcd/leader list-client-certificates`" in reported
    assert "`juju run etcd/leader finish-rotation`" in reported
    world.people.clear()  # The status has warned of these clients.
    world.overlap = rotation_record.Overlap(DAY, ended=world.now)
    world.pass_time(random.Random(2), 40)
    assert world.presented() == {"easyrsa"}


def test_finish_rotation_skips_dead_unit():
    world = World()
    world.units["etcd/2"].alive = False
    related(world, "easyrsa", 200)
    reported = migration.describe_wait("easyrsa", world.tracked, world.context(), "etcd")
    assert "etcd/2" in reported and "finish-rotation" not in reported
    world.overlap = rotation_record.Overlap(DAY, ended=world.now)
    world.pass_time(random.Random(1), 200)
    assert world.presented() == {OURS}, "the unit may only be slow"
    reported = migration.describe_wait("easyrsa", world.tracked, world.context(), "etcd")
    assert "`juju run etcd/leader finish-rotation`" in reported
    world.overlap = rotation_record.Overlap(DAY, ended=world.now)
    # The operator accepts that an application may still read the dead unit's databag.
    world.applications.clear()
    world.pass_time(random.Random(1), 40)
    assert world.presented() == {"easyrsa"}


def test_switching_back_to_previous_ca_within_overlap_is_immediate():
    world = World()
    related(world, "easyrsa", 200)
    world.provide(None)
    world.pass_time(random.Random(1), 60)
    assert world.presented() == {OURS}
    assert world.tracked["easyrsa"].unused_since
    related(world, "easyrsa", 20)
    assert world.presented() == {"easyrsa"}


def test_future_timestamp_is_reset_to_current_time():
    tracked = {"vault": TrackedCA("vault", first_seen=9000, published_at=9000)}
    unit = migration.PublishingUnit("etcd/0", published=frozenset({"vault"}))
    context = Context((unit,), True, (), rotation_record.Overlap(), 1000.0)
    tracked = migration.update_tracked(tracked, {"vault": "vault"}, context)
    assert tracked["vault"].published_at == 1000
    assert migration.next_change_in(tracked, context) == migration.RELATION_DELAY + 1


@pytest.mark.parametrize(("ended", "trusted"), [(0.0, False), (2 * DAY, True)])
def test_unconfirmed_client_holds_migration_until_operator_ends_it(ended, trusted):
    state = Context((), True, (), rotation_record.Overlap(0.0, ended, unconfirmed=(7,)), 3 * DAY)
    known = migration.update_tracked({"new": TrackedCA("PEM", 1, 2)}, {"new": "PEM"}, state)
    assert migration.may_present("new", ("old",), known, (), bootstrapped=True) is trusted
    assert migration.next_change_in(known, state) is None
    assert ("etcd-client:7" in migration.describe_wait("new", known, state, "x")) is not trusted
