"""An upgrade to 3.6 first replaces the members that a database marks as removed."""

from __future__ import annotations

import pytest

from cluster.model import steps
from cluster.model.unit_record import RestartLock
from cluster.model.upgrade_record import Upgrade, UpgradePhase
from cluster.model.view import Policy, Releases, View
from commands.members import upgrade as actions
from relations.peer import schema
from simulation.membership import simulator
from support.any_record import replace
from support.unit_records import make_unit
from unit.cluster import views
from unit.cluster.juju_events import Events
from unit.cluster.upgrade.route_views import V35, V36, cluster


class MarkedWorld(simulator.World):
    """A cluster in which the database of one member, `holder`, marks members as removed."""

    holder = 0
    marked: tuple[int, ...] = ()

    def releases(self, machine: simulator.Machine) -> Releases:
        holds = machine.current is not None and machine.current.member == self.holder
        marks = self.marked if holds else ()
        return replace(super().releases(machine), marked_removed=marks)

    def member_ids(self) -> list[int]:
        return [m.current.member for m in self.machines.values() if m.current]

    def step(self, machine: simulator.Machine, hook: simulator.Hook, step: steps.Step) -> None:
        if isinstance(step, steps.RemoveMember):
            members = self.change(machine)[1].members
            assert sum(not member.learner for member in members) == len(self.machines)
        if isinstance(step, steps.Restart) and step.release:
            assert not set(self.marked) & set(self.member_ids())
        super().step(machine, hook, step)


@pytest.mark.parametrize(("units", "holder"), [(2, 0), (3, 0), (3, 2), (5, 1)])
def test_marked_members_are_replaced_one_at_a_time(units: int, holder: int):
    world = MarkedWorld(7, units, policy=Policy(upgrades="minor"))
    for machine in world.machines.values():
        machine.ran, machine.releases = V35, Releases(V35, V35)
    Events(world).run(120)
    before = world.member_ids()
    world.holder = before.pop(holder)
    world.marked = tuple(before)
    for machine in world.machines.values():
        machine.releases = Releases(V35, V36)
    Events(world).run(900)
    assert world.upgrade is not None
    assert (world.upgrade.phase, world.upgrade.reason) == (UpgradePhase.FINISHED, "")
    assert {machine.ran for machine in world.machines.values()} == {V36}
    assert world.holder in world.member_ids()
    assert len(world.member_ids()) == units


def marked(**changes: object) -> View:
    """Return the view of etcd/1, which is marked on etcd/2 and has the lock in an upgrade."""
    view = views.changed(cluster(V35, V36), 2, marked_removed=(101,))
    values = {
        "me": "etcd/1",
        "leader": False,
        "etcd": replace(view.etcd, local_id=101),
        "upgrade": Upgrade(1, V35, V36, generation=1),
        "restart_lock": RestartLock("etcd/1", 1),
    }
    return replace(view, **values | changes)


@pytest.mark.parametrize(
    "changes",
    [
        {"upgrade": None},
        {"upgrade": Upgrade(1, V35, "3.5.99-r", generation=1)},
        {"upgrade": Upgrade(1, V35, V36, generation=1, paused=True)},
        {"policy": Policy(paused=True)},
        {"restart_lock": RestartLock()},
        {"etcd": views.etcd(1, 0, 1, views.member(2, healthy=False))},
    ],
)
def test_marked_member_stays_unless_all_is_ready(changes: dict[str, object]):
    assert "RemoveMember" in views.do(marked())
    assert "RemoveMember" not in views.do(marked(**changes))


def test_check_names_the_member_and_passes():
    result = actions.pre_upgrade_check(marked(upgrade=None, restart_lock=RestartLock()))
    assert "etcd-1 leave and join again" in result.text
    assert "run" in result.results


def test_check_fails_if_the_only_member_is_marked():
    view = views.changed(cluster(V35, V36), 0, marked_removed=(100,))
    alone = replace(view.etcd, members=(view.etcd.members or ())[:1])
    result = actions.pre_upgrade_check(replace(view, units=view.units[:1], etcd=alone))
    assert "juju add-unit etcd" in result.text
    assert "run" not in result.results


def test_databag_keeps_large_member_ids():
    unit = make_unit("etcd/0", marked_removed=((1 << 64) - 1,))
    assert schema.decode_unit(unit.name, {"unit": schema.encode_unit(unit)}) == unit
