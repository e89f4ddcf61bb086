"""Build views of a cluster in each phase of a takeover."""

from __future__ import annotations

from typing import Any

from cluster.model.generation import Source, Takeover, TakeoverPhase
from cluster.model.unit_record import Failure
from cluster.model.view import Member, Policy, View
from cluster.takeover import rules
from support.any_record import replace
from unit.cluster.views import changed, etcd, fresh, member, record, unit, view

JOINING, REMOVING, SWITCHING, CANCELLING, CANCELLED = TakeoverPhase
TAKEOVER = Takeover(JOINING, 7, "3.5", ("https://old:2379",))


def old(number: int, **values: Any) -> Member:
    return member(10 + number, name=f"old{number}", **values)


def during(phase: TakeoverPhase, *members: int | Member, me: int = 0, **values: Any) -> View:
    """Return two units that have seen the phase. By default they serve alongside `old0`."""
    seen = etcd(me, *members or (old(0), 0, 1))
    listed = [m for m in seen.members if m.name.startswith("old")]
    takeover = rules.with_old_members(replace(TAKEOVER, phase=phase), listed)
    generation = record(source=Source.TAKEOVER, takeover=takeover)
    report = Failure(rules.report_key(generation), "")
    units = tuple(unit(n, takeover=report) for n in range(2))
    base = view(me, generation=generation, units=units, etcd=seen)
    return replace(base, **{"policy": Policy(take_over=True), **values})


def awaiting_takeover(problem: str = "") -> View:
    """Return new units with the option `take-over`. The first one may report a problem."""
    base = fresh(policy=Policy(take_over=True))
    for number in range(3):
        base = changed(base, number, takeover=Failure("0", "" if number else problem))
    return base
