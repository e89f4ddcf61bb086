"""Build the views that the planner's tests start from, and name the steps that it plans."""

from __future__ import annotations

from typing import Any

from cluster import plan as planner
from cluster.model import generation as generation_model
from cluster.model import steps
from cluster.model.generation import Generation, InitialMember
from cluster.model.unit_record import Unit
from cluster.model.view import Disk, Etcd, Member, Service, View
from support.any_record import replace
from support.unit_records import change_unit, make_unit

RUNNING, STOPPED = Service.RUNNING, Service.STOPPED


def url(number: int) -> str:
    return f"https://198.18.0.{number}:2380"


def initial_members(*numbers: int) -> tuple[InitialMember, ...]:
    return tuple(InitialMember(f"etcd/{n}", url(n)) for n in numbers)


def record(*numbers: int, **values: Any) -> Generation:
    base = Generation(
        1, "one", generation_model.Source.NEW, initial_members(*numbers), confirmed=True
    )
    return replace(base, **values)


def unit(number: int, **values: Any) -> Unit:
    base = make_unit(
        f"etcd/{number}",
        peer_url=url(number),
        client_url=url(number),
        token="one",
        started=True,
        last_started=1,
    )
    return change_unit(base, **values)


def member(number: int, **values: Any) -> Member:
    base = Member(100 + number, f"etcd-{number}", (url(number),), (url(number),), False, True, 50)
    return replace(base, **values)


def emptied(number: int, **values: Any) -> Unit:
    """Return a unit that has lost its data and reaches no quorum."""
    base = unit(number, token=None, started=False, known_token="one", no_quorum=True)
    return change_unit(base, **values)


def blank(number: int) -> Member:
    """Return a learner that was added but has never started."""
    return Member(100 + number, "", (url(number),), (), True)


def view(me: int = 0, **values: Any) -> View:
    """Return a healthy cluster of three, as seen by one of its units."""
    base = View(
        me=f"etcd/{me}",
        leader=me == 0,
        now=10_000.0,
        ready=True,
        dying=False,
        planned=3,
        units=tuple(unit(n) for n in range(3)),
        generation=record(0, 1, 2),
        proposal=None,
        disk=Disk(token="one"),
        etcd=etcd(me, 0, 1, 2),
        fresh_token="fresh",
    )
    return replace(base, **values)


def etcd(me: int, *members: int | Member, **values: Any) -> Etcd:
    """Return etcd's state. A member given as a number is a healthy voter."""
    listed = tuple(member(m) if isinstance(m, int) else m for m in members)
    base = Etcd(RUNNING, listed, 7, listed[0].id if listed else None, 100 + me)
    return replace(base, **values)


def silent(service: Service = RUNNING, **values: Any) -> Etcd:
    """Return etcd's state when no quorum responds."""
    return Etcd(service, **values)


def do(v: View) -> list[str]:
    """Return the names of the planned steps, except for scheduled reconciles."""
    return [
        type(x).__name__
        for x in planner.plan(v).steps
        if not isinstance(x, steps.ScheduleReconcile)
    ]


def changed(v: View, number: int, **values: Any) -> View:
    units = tuple(change_unit(u, **values) if u.name == f"etcd/{number}" else u for u in v.units)
    return replace(v, units=units)


def fresh(me: int = 0, **values: Any) -> View:
    """Return a view of three new units with no generation and no data."""
    units = tuple(unit(n, token=None, started=False, last_started=0) for n in range(3))
    base = view(me, units=units, generation=None, disk=Disk(), etcd=Etcd(STOPPED))
    return replace(base, **values)


def joiner(*members: int | Member, **values: Any) -> View:
    """Return the view of a new fourth unit that has not started etcd."""
    units = (*(unit(n) for n in range(3)), unit(3, token=None, started=False, last_started=0))
    base = view(
        3,
        leader=False,
        units=units,
        disk=Disk(),
        etcd=etcd(3, *(members or (0, 1, 2)), service=STOPPED, local_id=None),
    )
    return replace(base, **values)
