"""The availability zones of the members, and whether quorum would survive the loss of one."""

from __future__ import annotations

import collections
from collections.abc import Sequence

from cluster.analysis import queries
from cluster.model import generation
from cluster.model.unit_record import Unit
from cluster.model.view import Member


def by_member(members: Sequence[Member], units: Sequence[Unit]) -> dict[int, str]:
    """Return the zone of each member by its ID. Members whose zone is unknown are left out."""
    by_id = {unit.member_id: unit for unit in units}
    by_name = {unit.name: unit for unit in units}  # a stopped member's unit publishes no ID
    found = {
        m.id: by_id.get(m.id) or (by_name.get(generation.unit_name(m.name)) if m.name else None)
        for m in members
    }
    return {member_id: unit.zone for member_id, unit in found.items() if unit and unit.zone}


def warning(members: Sequence[Member], units: Sequence[Unit]) -> str:
    """Return a warning if the voters span several zones, but losing one zone would cost quorum.

    A cluster in a single zone gets no warning, because the operator does not expect it to survive
    the loss of that zone. There is also no warning if any voter's zone is unknown.
    """
    voters = [member for member in members if not member.learner]
    counts = collections.Counter(by_member(voters, units).values())
    if len(counts) < 2 or counts.total() < len(voters):
        return ""
    quorum = queries.quorum(len(voters))
    needed = sorted(zone for zone, count in counts.items() if len(voters) - count < quorum)
    if not needed:
        return ""
    advice = "Use a third zone" if len(counts) == 2 else "Spread the units evenly over the zones"
    share = f"{counts[needed[0]]} of {len(voters)} voters"
    return f"an outage of zone {' or '.join(needed)} would stop {share} and cost quorum. {advice}"
