"""The only rules that apply while Juju's generation record is older than the units' disks.

The other records have gone back too, including the list of units. So the charm repairs nothing
until the operator has checked them and has run `recover`.
"""

from __future__ import annotations

from collections.abc import Sequence

from cluster.analysis import data_gate, queries, revision_bump
from cluster.model import steps
from cluster.model.generation import Generation, InitialMember, Rollback, Source
from cluster.model.steps import Steps
from cluster.model.unit_record import Unit
from cluster.model.view import Service, View


def build_record(outdated: Generation | None, units: Sequence[Unit]) -> Generation:
    """Return the record that names the newest data that has served clients.

    Like a rollback, it has a new number and an existing token. Members on that data keep running,
    and a unit that has moved the data aside puts it back.
    """
    reports = data_gate.units_ahead(outdated, units)
    candidates = [(each.token, each.number) for each in reports.values()]
    if outdated is not None:
        candidates.append(outdated.last_served)
    token, number = max(candidates, key=lambda each: (bool(each[0]), each[1]))
    holders = find_holders(token, units)
    revisions = [each.first_revision for each in reports.values()]
    return Generation(
        max(each.latest for each in reports.values()) + 1,
        token,
        Source.PREVIOUS,
        tuple(InitialMember(u.name, u.peer_url) for u in holders if u.peer_url),
        Rollback(
            number=number, first_revision=max(revision_bump.highest_known(outdated), *revisions)
        ),
        confirmed=True,
    )


def find_holders(token: str, units: Sequence[Unit]) -> list[Unit]:
    """Return the units that report having the data with this token."""
    return [u for u in units if token in (u.disk.token, u.cluster.ahead and u.cluster.ahead.token)]


def follow_disks(view: View) -> Steps | None:
    """Leader: withdraw any restore. Commit `build_record` once the operator runs `recover`."""
    if not view.leader:
        return None
    record = build_record(view.generation, view.units)
    planned: list[steps.Step] = []
    if view.proposal is not None:
        finished = view.proposal.token == record.token
        planned.append(steps.Propose(None, "" if finished else "Juju's records were out of date"))
    if view.recover is not None:
        planned.append(steps.Commit(record))
    return tuple(planned)


def delay_departure(view: View) -> Steps | None:
    """Keep a departing unit, whose member cannot be removed yet, unless all units are leaving."""
    if view.generation is None and view.etcd.service is not Service.RUNNING:
        return None  # Juju may hide the peer relation's data from a unit that has already left.
    needed = view.dying and view.disk.token is not None and queries.alive_units(view)
    return (steps.ScheduleReconcile(1.0),) if needed else None


RULES = (follow_disks, delay_departure)
