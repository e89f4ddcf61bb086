"""Which members a load balancer uses, and when its address is published."""

from __future__ import annotations

from typing import Any

import pytest

from cluster import plan
from cluster.analysis import queries, routing
from cluster.analysis.routing import Backend, Pool
from cluster.model import steps
from cluster.model.generation import Generation, InitialMember, Source
from cluster.model.unit_record import RestartLock, Unit
from cluster.model.view import Disk, Etcd, Member, Service, View
from support.any_record import replace
from support.unit_records import change_unit

STABLE = ("https://etcd.example.com:2379",)
COVERS = frozenset({"etcd.example.com"})


def backend(number: int, port: int = 2379, alive: bool = True, **values: Any) -> Backend:
    address = f"10.0.0.{number}"
    unit = Unit(f"etcd/{number}", alive, f"https://{address}:2380", f"https://{address}:{port}")
    return Backend(change_unit(unit, token="one", started=True), address, **values)


def member(number: int, **values: Any) -> Member:
    urls = [(f"https://10.0.0.{number}:{port}",) for port in (2380, 2379)]
    return Member(100 + number, f"etcd-{number}", *urls, **{"healthy": True, **values})


BACKENDS = tuple(map(backend, range(3)))
MEMBERS = tuple(map(member, range(3)))


def pool(*numbers: int, port: int = 2379) -> Pool:
    return Pool(tuple(f"10.0.0.{number}" for number in numbers), port)


def choose(**values: Any) -> Pool:
    defaults = {"backends": BACKENDS, "members": MEMBERS, "lock": RestartLock()}
    return routing.choose_pool(
        **{**defaults, "published": (), "previous": pool(0, 1, 2), **values}
    )


@pytest.mark.parametrize(
    "fault", [{"healthy": False}, {"learner": True}, {"corrupt": True}, {"diverged": True}]
)
def test_pool_omits_member_that_cannot_serve(fault):
    assert choose(members=(*MEMBERS[:2], member(2, **fault))) == pool(0, 1)


def test_pool_omits_unit_without_member():
    assert choose(backends=(*BACKENDS, backend(3))) == pool(0, 1, 2)


def test_pool_omits_departing_unit():
    assert choose(backends=(*BACKENDS[:2], backend(2, alive=False))) == pool(0, 1)


def test_load_balancer_omits_member_holding_restart_lock():
    lock = RestartLock("etcd/2", 4)
    assert choose(lock=lock) == pool(0, 1)
    done = replace(BACKENDS[2], unit=change_unit(BACKENDS[2].unit, released_lock=4))
    assert choose(lock=lock, backends=(*BACKENDS[:2], done)) == pool(0, 1, 2)


def test_pool_omits_drained_member():
    asks = (backend(0, drains=frozenset({"etcd-2"})), *BACKENDS[1:])
    assert choose(backends=asks) == pool(0, 1)


def test_drain_request_of_dead_unit_is_ignored():
    asks = (backend(0, drains=frozenset({"etcd-2"})), *BACKENDS[1:])
    assert choose(backends=asks, members=(member(0, healthy=False), *MEMBERS[1:])) == pool(1, 2)


def test_last_member_is_never_drained():
    only = (backend(0, drains=frozenset({"etcd-0"})),)
    assert choose(backends=only, members=MEMBERS[:1], lock=RestartLock("etcd/0", 1)) == pool(0)


def test_previous_pool_is_used_without_quorum():
    assert choose(members=None, previous=pool(0, 2)) == pool(0, 2)
    assert choose(members=None, backends=BACKENDS[:2], previous=pool(0, 2)) == pool(0)
    assert choose(members=None, backends=BACKENDS[:2], previous=pool(2)) == pool(2)
    assert choose(members=None, previous=Pool()) == Pool()


def test_pool_omits_member_whose_certificate_lacks_the_published_address():
    named = (backend(0, covers=COVERS), backend(1, covers=COVERS), backend(2))
    assert choose(backends=named, published=STABLE) == pool(0, 1)


def test_pool_follows_a_port_change():
    first = (backend(0, 12379), *BACKENDS[1:])
    assert choose(backends=first) == pool(1, 2)
    assert choose(backends=first, lock=RestartLock("etcd/1", 1)) == pool(2)
    assert choose(backends=(backend(0, 12379), backend(1, 12379), backend(2))).port == 12379


def test_pool_is_stable_when_members_are_split_evenly_between_ports():
    mixed, previous = (backend(0, 12379), backend(1)), pool(0, 1)
    first = choose(backends=mixed, previous=previous)
    assert choose(backends=mixed, previous=first) == first


def test_address_is_published_only_when_every_certificate_covers_it():
    old = ("https://10.0.0.9:2379",)
    some = (backend(0, covers=COVERS), backend(1, covers=COVERS), backend(2))
    assert routing.choose_address(STABLE, old, some, MEMBERS) == (old, ("etcd/2",))
    every = [backend(number, covers=COVERS) for number in range(3)]
    assert routing.choose_address(STABLE, old, every, MEMBERS) == (STABLE, ())


def test_address_does_not_wait_for_dead_member():
    some = (backend(0, covers=COVERS), backend(1, covers=COVERS), backend(2))
    members = (*MEMBERS[:2], member(2, healthy=False))
    assert routing.choose_address(STABLE, (), some, members) == (STABLE, ())
    assert routing.choose_address(STABLE, (), some, None) == ((), ("etcd/2",))


def test_address_needs_at_least_one_certificate():
    assert routing.choose_address(STABLE, (), (), None) == ((), ())


def test_published_address_is_withdrawn_at_once_when_no_longer_wanted():
    assert routing.choose_address((), STABLE, BACKENDS, None) == ((), ())


def lock_holder(waited: float, *, balanced: bool = True, healthy: bool = True) -> View:
    """Return the view of a unit that must restart and has had the lock for `waited` seconds."""
    initial_members = tuple(InitialMember(b.unit.name, b.unit.peer_url or "") for b in BACKENDS)
    members = (*MEMBERS[:2], member(2, healthy=healthy))
    view = View(
        me="etcd/2",
        leader=False,
        now=1000.0,
        ready=True,
        dying=False,
        planned=3,
        units=tuple(each.unit for each in BACKENDS),
        generation=Generation(1, "one", Source.NEW, initial_members, confirmed=True),
        proposal=None,
        disk=Disk(token="one"),
        etcd=Etcd(Service.RUNNING, members, 7, leader=100, local_id=102, stale=True),
        fresh_token="fresh",
        restart_lock=RestartLock("etcd/2", 1),
        balanced=balanced,
    )
    return replace(view, timers=((queries.lock_timer_key(view), view.now - waited),))


def test_restart_waits_for_the_drain():
    planned = plan.plan(lock_holder(2.0))
    left = routing.DRAIN_DELAY - 2.0
    assert planned.steps == (steps.ScheduleReconcile(left, within=left),)
    assert queries.lock_timer_key(lock_holder(2.0)) in planned.timers


@pytest.mark.parametrize(
    "view",
    [
        lock_holder(routing.DRAIN_DELAY),
        lock_holder(0.0, balanced=False),
        lock_holder(0.0, healthy=False),
    ],
    ids=["waited", "no-load-balancer", "not-in-pool"],
)
def test_restart_proceeds_after_drain_delay_or_if_no_drain_is_needed(view):
    assert plan.plan(view).steps == (steps.Restart(),)
