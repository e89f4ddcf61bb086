"""The cluster monitor: which changes trigger a hook, how soon and how often."""

from __future__ import annotations

import types

import pytest

import errors
from backup import keeper_files
from cluster.model.view import Member
from keeper import monitor
from keeper.monitor import ClusterMonitor, Reachability
from support import keeper_config


class World:
    """A cluster, a clock, and a monitor that polls at the intervals it asks for."""

    def __init__(self, monkeypatch, *, leads: bool = False) -> None:
        self.lead(leads)
        self.now = 1000.0
        self.silent: tuple[str, ...] = ()
        self.reported: tuple[str, ...] = ()
        self.answers = True
        self.triggered: list[float] = []
        monkeypatch.setattr(monitor, "probe_members", self.see)
        self.watch = ClusterMonitor(self.trigger_hook, lambda: self.now)

    def lead(self, leads: bool) -> None:
        self.inputs = keeper_config.inputs(keeper_config.build(is_leader=leads))

    def see(self, _: keeper_files.Config) -> Reachability:
        if not self.answers:
            raise errors.UnreachableError("no member responds")
        names = {f"etcd-{number}": f"etcd-{number}" not in self.silent for number in range(3)}
        return Reachability(names, self.silent, 3, sum(names.values()), self.reported)

    def trigger_hook(self) -> None:
        self.triggered.append(self.now)

    def run(self, seconds: float) -> None:
        until = self.now + seconds
        while self.now < until:
            self.now += self.watch.poll(self.inputs)


@pytest.fixture
def world(monkeypatch) -> World:
    return World(monkeypatch)


@pytest.mark.slow
def test_healthy_cluster_triggers_no_hook(world):
    world.run(86400)
    assert world.triggered == []


def test_dead_machine_triggers_hook_within_ten_seconds(world):
    world.run(60)
    died = world.now
    world.silent = ("etcd-1",)
    world.run(20)
    assert len(world.triggered) == 1
    assert world.triggered[0] - died <= 10


def test_returning_machine_triggers_another_hook(world):
    world.silent = ("etcd-1",)
    world.run(60)
    world.silent = ()
    back = world.now
    world.run(60)
    assert len(world.triggered) == 2
    assert world.triggered[1] - back <= 10


def test_restart_triggers_no_hook(world):
    world.run(60)
    world.silent = ("etcd-1",)
    world.watch.poll(world.inputs)
    world.silent = ()
    world.run(60)
    assert world.triggered == []


def test_hooks_for_flapping_member_back_off(world):
    for _ in range(180):
        world.silent = () if world.silent else ("etcd-1",)
        world.run(20)
    gaps = [
        after - before for before, after in zip(world.triggered, world.triggered[1:], strict=False)
    ]
    assert all(gap >= 15 for gap in gaps)
    assert len(world.triggered) < 40  # for 180 changes within an hour


def test_leader_rechecks_within_a_minute(monkeypatch):
    world = World(monkeypatch, leads=True)
    world.silent = ("etcd-1",)
    world.run(600)
    gaps = [
        after - before for before, after in zip(world.triggered, world.triggered[1:], strict=False)
    ]
    assert len(gaps) >= 10
    assert all(30 < gap < 50 for gap in gaps)


@pytest.mark.slow
def test_leader_stops_rechecking_after_one_hour(monkeypatch):
    world = World(monkeypatch, leads=True)
    world.silent = ("etcd-1",)
    world.run(86400)
    assert world.triggered[-1] - world.triggered[0] <= 3600
    assert len(world.triggered) <= 91
    known = len(world.triggered)
    world.silent = ("etcd-1", "etcd-2")
    world.run(600)
    assert len(world.triggered) > known + 10


def test_new_leader_continues_rechecks(world):
    world.silent = ("etcd-1",)
    world.run(60)
    assert len(world.triggered) == 1
    world.lead(True)
    world.run(60)
    assert len(world.triggered) >= 2


def test_returning_member_triggers_hook_during_rechecks(monkeypatch):
    world = World(monkeypatch, leads=True)
    world.silent = ("etcd-1",)
    world.run(600)
    world.silent = ()
    back, known = world.now, len(world.triggered)
    world.run(300)
    assert len(world.triggered) == known + 1
    assert world.triggered[-1] - back <= 10


def test_old_reachability_result_expires(world):
    world.run(10)
    assert world.watch.reachability is not None
    world.answers = False
    world.run(60)
    assert world.watch.reachability is None
    assert world.triggered == []


@pytest.mark.parametrize(
    ("voters", "answering", "margin"),
    [(1, 1, 0), (2, 2, 0), (2, 1, -1), (3, 3, 1), (3, 2, 0), (3, 1, -1), (5, 5, 2), (5, 3, 0)],
)
def test_quorum_margin_counts_spare_voters(voters, answering, margin):
    assert Reachability({}, (), voters, answering).quorum_margin == margin


@pytest.mark.parametrize("hidden", [False, True])
def test_learner_and_hidden_member_are_not_reported_as_missing(hidden):
    """Otherwise an alert would send the operator to a healthy machine."""
    members = tuple(
        Member(number, f"etcd-{number}", (), (f"https://{number}:2379",), learner=number > 3)
        for number in (1, 2, 3, 4)
    )
    status = types.SimpleNamespace(member_id=1, errors=(), leader=1)
    online = types.SimpleNamespace(
        endpoints=("https://1:2379",),
        status=lambda _: status,
        is_defragmenting=lambda member: hidden and member.id == 3,
        members=lambda **_: types.SimpleNamespace(members=members),
        statuses=lambda *_: (types.SimpleNamespace(status=types.SimpleNamespace(member_id=2)),),
    )
    seen = monitor.probe_members(online)
    assert seen.responds == {"etcd-1": True, "etcd-2": True, "etcd-3": hidden}
    assert seen.quorum_margin == int(hidden) and "etcd-3" in seen.unreachable
