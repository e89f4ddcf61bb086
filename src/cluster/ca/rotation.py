"""Rules of a rotation: an authority of the cluster's own takes over, and no member loses another.

A member believes what it read at its start, and shows what is on its disk. So each stage waits
until every unit has told that the one before is done there: one that is down, or yet to come, is
waited for, and meanwhile everybody believes everybody. The restarts are ordinary turns.
"""

from __future__ import annotations

import datetime
from typing import TYPE_CHECKING

from cluster.analysis import queries, wording
from cluster.model import rotation_record, steps
from cluster.model.rotation_record import Rotation
from cluster.model.view import Unit, View

if TYPE_CHECKING:
    Steps = tuple[steps.Step, ...]

Stage = rotation_record.Stage
FOLLOWS = 30.0
"""Seconds that related applications have at least to read what a stage brought them."""
AHEAD = 60.0
"""Seconds that clocks which are right differ by, at most."""
SOON = 60.0
"""Seconds for which a wake-up is asked for: what is further away waits for Juju's next tick."""


def under_way(view: View) -> bool:
    """Whether members restart for an authority, or are about to: no time for other rounds."""
    return any(record.stage is not Stage.LEARN for record in view.rotations)


def in_order(view: View, units: list[Unit]) -> list[Unit]:
    """Units in the order of their turns: followers before the raft leader, which hands over."""
    if not under_way(view):
        return units
    return sorted(units, key=lambda unit: unit.member_id == view.etcd.leader)


# Rules of Juju's leader.


def begin(view: View) -> Steps | None:
    """Replace an authority long before it ends."""
    for domain in view.ending:
        if all(record.domain != domain for record in view.rotations) and is_calm(view):
            return (steps.Rotate(domain),)
    return None


def advance(view: View) -> Steps | None:
    """Go on to the next stage once every unit has told that this one is done there.

    A stage that has yet to begin, as an earlier leader's clock was ahead, begins again.
    """
    for record in view.rotations if view.rotations and is_calm(view) else ():
        if record.since > view.now + AHEAD:
            return (steps.Rotate(record.domain, record.stage, again=True),)
        if not late(view, record) and view.now >= _lasts_until(view, record):
            return (steps.Rotate(record.domain, record.stage),)
    return None


def is_calm(view: View) -> bool:
    """Whether a quorum answers, every member has its unit, and no restore or upgrade goes on."""
    generation, members = view.generation, view.etcd.members
    return (
        generation is not None
        and generation.confirmed
        and view.proposal is None
        and not (view.upgrade is not None and view.upgrade.phase.open)
        and members is not None
        and all(queries.unit_of(view, member) is not None for member in members)
    )


def awaited(view: View) -> bool:
    """Juju's leader: whether a stage ends soon by its time alone, of which no event tells."""
    return view.leader and any(
        not late(view, record) and _lasts_until(view, record) < view.now + SOON
        for record in view.rotations
    )


def late(view: View, record: Rotation) -> list[str]:
    """Units that have yet to tell that the stage is done there, those that leave included."""
    return [unit.name for unit in view.units if not _is_done(unit, record)]


def _is_done(unit: Unit, record: Rotation) -> bool:
    match record.stage:
        case Stage.TRUST:
            return record.new in unit.believes
        case Stage.LEARN:
            return True
        case Stage.SHOW:
            return record.new in unit.shows and record.old not in unit.shows
        case Stage.FORGET:
            return record.new in unit.believes and record.old not in unit.believes


def _lasts_until(view: View, record: Rotation) -> float:
    """How long a stage lasts although all units are done with it, Unix seconds."""
    if record.domain == rotation_record.PEER or record.stage not in (Stage.LEARN, Stage.SHOW):
        return record.since
    least = record.since + FOLLOWS
    if record.stage is Stage.SHOW or view.overlap.is_over(record.since, view.now):
        return least
    return max(least, record.since + view.overlap.lasts)


# What people are told.


def doing(view: View) -> list[str]:
    """What a healthy status adds for each rotation."""
    return [f"replacing the {r.domain} authority: {_stage(view, r)}" for r in view.rotations]


def _stage(view: View, record: Rotation) -> str:
    if record.stage is Stage.LEARN:
        until = _lasts_until(view, record)
        if until <= record.since + FOLLOWS:
            return "related applications get new certificates"
        at = datetime.datetime.fromtimestamp(until, datetime.timezone.utc)
        until_then = f"clients have until {at:%Y-%m-%d %H:%M} UTC to get new certificates"
        return f"{until_then}; {wording.run(view, 'finish-rotation')} ends that"
    total = len(view.units)
    done = total - len(late(view, record))
    words = {
        Stage.TRUST: "believe the new one",
        Stage.SHOW: "show certificates of the new one",
        Stage.FORGET: "believe the new one alone",
    }
    return f"{done} of {total} units {words[record.stage]}"
