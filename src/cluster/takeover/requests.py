"""Whether the operator may start, finish or cancel a takeover, and the record that results.

Each `*_obstacle` function returns why the request cannot be granted now, or "".
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.analysis import queries, wording
from cluster.model.generation import Generation, Source, TakeoverPhase
from cluster.takeover import rules

if TYPE_CHECKING:
    from cluster.model.generation import Takeover
    from cluster.model.view import View

_NO_TAKEOVER = "No takeover is in progress. Check the application's name"
_NO_QUORUM = "The cluster has no quorum. See `juju status`"


def start_obstacle(view: View) -> str:
    """Return why this application cannot take over any cluster now, or ""."""
    if any(queries.token_of(view, unit) for unit in view.units):
        return (
            "This application already has a cluster, or data of one. Deploy a new application "
            "with the option take-over"
        )
    if not view.policy.take_over:
        return (
            "The option take-over is empty. Run "
            f"`juju config {view.application} take-over=URL` with a client URL of the old cluster"
        )
    return ""


def unit_problems(view: View) -> dict[str, str]:
    """Map each unit that is not ready to join to the reason."""
    found: dict[str, str] = {}
    for unit in view.units:
        if not unit.alive:
            found[unit.name] = "It is being removed. Wait until it is gone"
        elif unit.takeover is None or not rules.has_reported(view.generation, unit):
            found[unit.name] = "It has not checked the old cluster yet. See `juju status`"
        elif unit.takeover.reason:
            found[unit.name] = unit.takeover.reason
    return found


def started(view: View, takeover: Takeover) -> Generation:
    """Return the generation of a new takeover.

    It has no initial members, so every unit joins as a learner. It is confirmed from the start,
    because the cluster already serves clients and cannot be rolled back.
    """
    number = queries.next_number(view)
    return Generation(
        number, view.fresh_token, Source.TAKEOVER, (), confirmed=True, takeover=takeover
    )


def finish_obstacle(view: View) -> str:
    """Return why the old members cannot be removed now, or ""."""
    phase = queries.takeover_phase(view)
    if phase in (TakeoverPhase.REMOVING, TakeoverPhase.SWITCHING):
        return "The takeover is already being finished. See `juju status`"
    if phase is not TakeoverPhase.JOINING:
        return (
            "The takeover is being cancelled"
            if phase is TakeoverPhase.CANCELLING
            else _NO_TAKEOVER
        )
    if view.etcd.members is None:
        return _NO_QUORUM
    late = [
        unit.name
        for unit in view.units
        if not unit.alive
        or (member := queries.member_of(view, unit)) is None
        or not queries.is_caught_up(view, member)
    ]
    if late:
        return (
            f"Every unit must run a healthy voter, but {wording.join_names(late)} "
            f"{'does' if len(late) == 1 else 'do'} not. See `juju status`"
        )
    return ""


def tolerance_warning(application: str, old_voters: int, units: int) -> str:
    """Return a warning if the units tolerate fewer failures than the old members did, or ""."""
    before, after = (max(count - queries.quorum(count), 0) for count in (old_voters, units))
    if after >= before:
        return ""
    return (
        f"Fault tolerance drops: the {old_voters} old members can lose {before}, but this "
        f"application alone can lose {after or 'no member'}. To keep it, run "
        f"`juju add-unit {application} -n {2 * before + 1 - units}`"
    )


def cancel_obstacle(view: View) -> str:
    """Return why the takeover cannot be cancelled, or "". A cancellation needs no quorum."""
    phase = queries.takeover_phase(view)
    if phase in (TakeoverPhase.REMOVING, TakeoverPhase.SWITCHING):
        return "The takeover cannot be cancelled once old members are being removed"
    if phase is TakeoverPhase.CANCELLING:
        return "The takeover is already being cancelled. See `juju status`"
    return "" if phase is TakeoverPhase.JOINING else _NO_TAKEOVER
