"""The cluster converges on Juju events and scheduled reconciles alone, without `update-status`."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING, Any

import pytest

from cluster import plan
from cluster.model import generation, rotation_record
from cluster.model.generation import Generation, InitialMember
from cluster.model.view import Policy
from simulation.membership import simulator
from support.any_record import replace
from support.marks import quick_first
from unit.cluster.juju_events import Events

if TYPE_CHECKING:
    from collections.abc import Callable


def settled(world: simulator.World) -> set[tuple[plan.State, str]]:
    return {(p.state, p.message) for n, p in world.ended.items() if n in world.machines}


def healthy(count: int) -> set[tuple[plan.State, str]]:
    return {(plan.State.HEALTHY, f"Healthy with {count} known peers")}


def started(units: int, **policy: Any) -> tuple[simulator.World, Events]:
    world = simulator.World(7, units, policy=Policy(**policy))
    events = Events(world)
    events.run(120)
    return world, events


@pytest.mark.parametrize("units", [1, 2, 3, 5, 7, 9])
def test_units_bootstrap_together(units: int) -> None:
    world = simulator.World(7, units)
    seconds = Events(world).run(120)
    assert settled(world) == healthy(units)
    assert seconds <= 15
    assert world.generation is not None
    assert len(world.generation.initial_members) == units


def test_scale_up_needs_few_hooks() -> None:
    world, events = started(1)
    before = world.hook_count
    for _ in range(8):
        world.add_unit()
    assert events.run(600) <= 240
    assert settled(world) == healthy(9)
    # Juju announces each join to every unit, which costs N events on each of N units.
    assert world.hook_count - before <= 9 * 9 * 6


@pytest.mark.parametrize("leaving", [(2,), (0, 1), (0, 1, 2, 3)])
def test_scale_down_removes_members(leaving: tuple[int, ...]) -> None:
    world, events = started(5)
    for number in leaving:
        world.remove_unit(f"etcd/{number}")
    events.run(300)
    assert settled(world) == healthy(5 - len(leaving))


@pytest.mark.parametrize("strict", [False, True])
def test_replacement_units_join_before_old_units_are_removed(strict: bool) -> None:
    world, events = started(3)
    world.strict = strict
    world.machines["etcd/0"].up = world.machines["etcd/0"].running = False
    for _ in range(2):
        world.add_unit()
    for name in ("etcd/1", "etcd/2"):
        world.remove_unit(name)
    events.run(300, settle=False)
    if strict:
        assert {"etcd/1", "etcd/2"} <= set(world.machines)
        assert "etcd-0" in world.ended["etcd/1"].message
        world.force_remove("etcd/0")
        events.run(300)
    assert set(world.machines) - {"etcd/0"} == {"etcd/3", "etcd/4"}
    assert world.generation is not None
    assert world.quorum(world.machines["etcd/3"], world.generation.token)


def test_removed_member_stays_while_needed_for_quorum() -> None:
    world, events = started(3)
    down = world.machines["etcd/0"]
    down.up = down.running = False
    world.remove_unit("etcd/1")
    events.run(600, settle=False)
    assert "etcd-0" in world.ended["etcd/1"].message
    assert world.generation is not None
    assert world.quorum(world.machines["etcd/2"], world.generation.token)
    down.up = True
    world.run(down)
    events.run(300)
    assert set(world.machines) == {"etcd/0", "etcd/2"}


@pytest.mark.parametrize("strict", [False, True])
def test_dead_machine_is_replaced(strict: bool) -> None:
    world, events = started(3)
    world.strict = strict
    world.machines["etcd/1"].up = world.machines["etcd/1"].running = False
    world.force_remove("etcd/1")
    world.add_unit()
    events.run(300)
    assert settled(world) == healthy(3)


@pytest.mark.parametrize("strict", [False, True])
def test_status_names_missing_replacement_unit(strict: bool) -> None:
    world, events = started(3)
    world.strict = strict
    world.machines["etcd/1"].up = world.machines["etcd/1"].running = False
    world.force_remove("etcd/1")
    never = world.add_unit()
    never.up = False
    world.elect()
    other = world.add_unit()
    events.run(600, settle=False)
    messages = [p.message for n, p in world.ended.items() if n not in (never.name, other.name)]
    assert len(messages) == 2
    for message in messages:
        assert f"`juju show-status-log {never.name}`" in message
    world.force_remove(never.name)
    assert events.run(300) <= 60
    assert settled(world) == healthy(3)


def test_leaving_leader_removes_stuck_learner() -> None:
    """No other unit would remove the unstarted learner, and etcd allows only one."""
    world, events = started(1)
    died = world.add_unit()
    world.remove_unit("etcd/0")
    voter = world.machines["etcd/0"].current
    assert voter is not None
    while len(voter.members) < 2:
        world.advance(died.name)
    died.up = False
    world.force_remove(died.name)
    world.add_unit()
    assert events.run(1500) <= 1200
    assert set(world.machines) == {"etcd/2"}
    assert settled(world) == healthy(1)


def test_option_change_restarts_all() -> None:
    world, events = started(5)
    for machine in world.machines.values():
        machine.stale = True
        events.seen.pop(machine.name)
    events.run(300)
    assert settled(world) == healthy(5)
    assert not any(m.stale for m in world.machines.values())


@pytest.mark.parametrize("silent", [False, True])
def test_restart_lock_and_unit_removal_do_not_deadlock(silent: bool) -> None:
    """The leaving unit waits for the lock, and the holder does not restart while a unit leaves."""
    world, events = started(3)
    machine = world.machines["etcd/1"]
    machine.stale = True
    for name in ("etcd/1", "etcd/0"):
        world.full_hook(name)
    assert world.restart_lock.unit == "etcd/1" and world.leader == "etcd/0"
    machine.mute = silent
    world.remove_unit("etcd/2")
    events.run(1500 if silent else 60, settle=False)
    assert set(world.machines) == {"etcd/0", "etcd/1"}
    assert machine.stale is silent


def grant_lock_to(world: simulator.World, name: str) -> None:
    """Change the configuration, and stop when the unit has the lock but has not seen that."""
    for machine in world.machines.values():
        machine.stale = True
        world.full_hook(machine.name)
    while world.restart_lock.unit != name:
        for other in set(world.machines) - {name}:
            world.full_hook(other)
        world.tick()
        world.now += 1


def test_restart_and_removal_both_finish() -> None:
    world, events = started(4)
    grant_lock_to(world, "etcd/2")
    world.remove_unit("etcd/3")
    events.run(300)
    assert settled(world) == healthy(3)
    assert not any(m.stale for m in world.machines.values())


def test_dead_lock_holder_does_not_block_join() -> None:
    world, events = started(3)
    world.strict = False
    grant_lock_to(world, "etcd/2")
    dead = world.machines["etcd/2"]
    dead.up = dead.running = False
    world.add_unit()
    events.run(300, settle=False)
    data = world.machines["etcd/3"].current
    assert data is not None
    assert [r.learner for r in data.members] == [False] * 4


def options(world: simulator.World) -> None:
    for machine in world.machines.values():
        machine.stale = machine.running


def release(world: simulator.World) -> None:
    for machine in world.machines.values():
        machine.releases = replace(machine.releases, offered="3.6.19-b")


def authority(world: simulator.World) -> None:
    if world.upgrade is None and world.proposal is None:  # otherwise rotate-ca is refused
        world.crash(world.leader)
        world.rotated = True
        peer = world.authorities[rotation_record.PEER].rotated(
            rotation_record.PEER, None, world.now
        )
        world.authorities = {**world.authorities, rotation_record.PEER: peer}


def restore(world: simulator.World) -> None:
    world.crash(world.leader)
    initial_members = [InitialMember(m.name, m.url) for m in world.machines.values() if m.alive]
    world.proposal = Generation(
        2, "restored", generation.Source.BACKUP, tuple(initial_members), world.restorable()
    )


def removal(world: simulator.World) -> None:
    world.remove_unit(world.leader)


def addition(world: simulator.World) -> None:
    world.add_unit()


CHANGES = (options, release, authority, restore, removal, addition)


@pytest.mark.parametrize(
    ("first", "second"), quick_first(list(itertools.permutations(CHANGES, 2)), 5)
)
def test_overlapping_changes_both_finish(
    first: Callable[[simulator.World], None], second: Callable[[simulator.World], None]
) -> None:
    for seconds in (0, 2, 6):
        world, events = started(4)
        first(world)
        events.seen.clear()
        events.run(seconds, settle=False)
        second(world)
        events.seen.clear()
        assert events.run(1200) <= 300
        assert all(machine.alive and not machine.stale for machine in world.machines.values())
        assert {state for state, _ in settled(world)} == {plan.State.HEALTHY}


def breaks(world: simulator.World, name: str) -> None:
    machine = world.machines[name]
    machine.broken, machine.running, machine.failed = "corrupt", False, True


def is_replaced(world: simulator.World, name: str) -> None:
    world.machines[name].up = world.machines[name].running = False
    world.force_remove(name)
    world.add_unit()


@pytest.mark.parametrize("fault", [breaks, is_replaced])
def test_upgrade_and_rejoin_do_not_deadlock(
    fault: Callable[[simulator.World, str], None],
) -> None:
    """The unit with the restart lock waits for a healthy cluster, so the other must rejoin."""
    world, events = started(5)
    world.strict = False
    for machine in world.machines.values():
        machine.releases = replace(machine.releases, offered="3.6.19-b")
    while not world.restart_lock.unit:
        for name in ("etcd/1", "etcd/2", "etcd/3", "etcd/4", "etcd/0"):
            world.full_hook(name)
        world.now += 1
    assert (world.leader, world.restart_lock.unit) == ("etcd/0", "etcd/1")
    fault(world, "etcd/4")
    assert events.run(900) <= 300
    assert settled(world) == healthy(5)
    assert {machine.ran for machine in world.machines.values()} == {"3.6.19-b"}


@pytest.mark.parametrize("fault", [breaks, is_replaced])
def test_idle_lock_holder_does_not_block_rejoin(
    fault: Callable[[simulator.World, str], None],
) -> None:
    world, events = started(5)
    world.strict = False
    grant_lock_to(world, "etcd/2")
    world.machines["etcd/2"].mute = True
    fault(world, "etcd/4")
    events.run(300, settle=False)
    assert not any(machine.broken for machine in world.machines.values())
    data = world.machines["etcd/1"].current
    assert data is not None
    assert [r.learner for r in data.members] == [False] * 5


@pytest.mark.parametrize("unable", [None, "etcd/2"])
def test_restore_is_all_or_nothing(unable: str | None) -> None:
    world, events = started(3)
    old = world.generation
    assert old is not None
    if unable:
        world.machines[unable].unable = True
    initial_members = tuple(InitialMember(m.name, m.url) for m in world.machines.values())
    world.proposal = Generation(
        old.number + 1, "restored", generation.Source.BACKUP, initial_members, world.restorable()
    )
    events.run(300)
    assert settled(world) == healthy(3)
    tokens = {m.current.token for m in world.machines.values() if m.current}
    assert tokens == {old.token if unable else "restored"}


@pytest.mark.parametrize("running", [True, False])
def test_restore_with_dead_unit_ends_within_minutes(running: bool) -> None:
    world, events = started(3)
    old = world.generation
    assert old is not None
    initial_members = tuple(InitialMember(m.name, m.url) for m in world.machines.values())
    if not running:
        for machine in world.machines.values():
            machine.current, machine.running, machine.enabled = None, False, False
        events.run(30, settle=False)
    world.proposal = Generation(
        old.number + 1, "restored", generation.Source.BACKUP, initial_members, world.restorable()
    )
    dead = world.machines["etcd/2"]
    dead.up = dead.running = False
    world.elect()
    events.run(600, settle=False)
    assert world.proposal is None and world.generation is not None
    assert world.generation.source is (
        generation.Source.NEW if running else generation.Source.BACKUP
    )
    assert len(world.peers(world.machines["etcd/0"], world.generation.token)) == 2


@pytest.mark.parametrize("seconds", range(5))
@pytest.mark.parametrize("leaving", [(1,), (1, 2), (0, 1)])
def test_units_can_leave_during_restore(leaving: tuple[int, ...], seconds: int) -> None:
    units = max(2, len(leaving) + 1)
    world, events = started(units)
    initial_members = tuple(InitialMember(m.name, m.url) for m in world.machines.values())
    world.proposal = Generation(
        2, "restored", generation.Source.BACKUP, initial_members, world.restorable()
    )
    events.run(seconds, settle=False)
    for number in leaving:
        world.remove_unit(f"etcd/{number}")
    events.run(900)
    assert settled(world) == healthy(units - len(leaving))


def test_survivor_recovers_automatically() -> None:
    world, events = started(3, recover_quorum_loss=True)
    for name in ("etcd/0", "etcd/2"):
        world.machines[name].up = world.machines[name].running = False
        world.force_remove(name)
    world.add_unit()
    events.run(300)
    assert settled(world) == healthy(2)
    assert world.generation is not None
    assert world.generation.source is generation.Source.SURVIVOR


@pytest.mark.parametrize("added", [0, 2])
def test_outdated_survivor_recovers_from_the_backup(added: int) -> None:
    world, events = started(3, recover_quorum_loss=True)
    stored = world.machines["etcd/1"].current.revision + 10
    world.back_up(stored, world.generation)
    for name in ("etcd/0", "etcd/2"):
        world.machines[name].up = world.machines[name].running = False
        world.force_remove(name)
    for _ in range(added):
        world.add_unit()
    events.run(300)
    assert settled(world) == healthy(1 + added)
    assert world.generation.source is generation.Source.BACKUP
    assert world.generation.detail.revision == stored


@pytest.mark.parametrize("ahead", [False, True])
def test_leaving_unit_keeps_newer_data(ahead: bool) -> None:
    """The recovery waits for the departing unit, because its etcd may still serve the old data."""
    world, events = started(5, recover_quorum_loss=True)
    newest = world.machines["etcd/4"].current
    assert newest is not None
    for name in ("etcd/1", "etcd/2", "etcd/3"):
        world.machines[name].up = world.machines[name].running = False
        world.force_remove(name)
    world.remove_unit("etcd/4")
    newest.index += ahead
    if ahead:
        events.run(600, settle=False)
        assert set(world.machines) == {"etcd/0", "etcd/4"}
        assert "`juju run etcd/leader recover`" in world.ended["etcd/4"].message
        world.recover = "etcd/0"
    events.run(900)
    assert settled(world) == healthy(1)
    assert world.generation is not None
    assert world.generation.source is generation.Source.SURVIVOR


def test_total_loss_restores_backup() -> None:
    world, events = started(3, recover_total_loss=True)
    for machine in world.machines.values():
        machine.current, machine.prepared, machine.retained = None, {}, {}
        machine.running, machine.failed = False, True
        events.seen.pop(machine.name)
    events.run(300)
    assert settled(world) == healthy(3)
    assert world.generation is not None
    assert world.generation.source is generation.Source.BACKUP


def test_full_disk_limits_backup_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    world, events = started(3, recover_total_loss=True)
    for machine in world.machines.values():
        machine.current, machine.prepared, machine.retained = None, {}, {}
        machine.running, machine.failed = False, True
        events.seen.pop(machine.name)
    tried: list[str] = []

    def refuse(_: simulator.World, machine: simulator.Machine, *__: object) -> None:
        tried.append(machine.name)
        raise simulator.Refused("no space left")

    monkeypatch.setattr(simulator.World, "do_Prepare", refuse)
    events.run(300, settle=False)
    assert len(tried) <= 3
    monkeypatch.undo()
    events.run(600)
    assert settled(world) == healthy(3)
