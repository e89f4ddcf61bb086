"""Rules for rotating the cluster's own peer or client CA without breaking any connection.

etcd loads its trusted CAs only at start-up, but reads its own certificate from disk on each
handshake. A rotation therefore has these stages:

1. TRUST: a rolling restart makes every member trust both CAs.
2. MIGRATE_CLIENTS, for the client CA only: clients get certificates from the new CA, and have
   `authority-overlap` to install them. Members still present the old certificates. An
   `etcd-client` application in another model must also confirm that it has read the new CA.
3. PRESENT: members present certificates from the new CA. This needs no restart.
4. FORGET: a second rolling restart makes every member trust only the new CA.

A stage begins only when every unit has reported that it finished the previous stage. A unit that
is down or still being installed holds up the rotation. That is safe, because in every stage all
members trust all certificates in use.
"""

from __future__ import annotations

import math

from cluster.analysis import queries, wording
from cluster.model import rotation_record, steps
from cluster.model.mode import RESTORES, Operation, Role
from cluster.model.rotation_record import Rotation
from cluster.model.steps import Steps
from cluster.model.unit_record import TlsReport
from cluster.model.view import View

Stage = rotation_record.RotationStage
RELATION_DELAY = 30.0
"""The least time in seconds that related applications get to read a stage's changes."""
MAX_CLOCK_SKEW = 60.0
"""The largest difference in seconds between correctly set clocks."""
POLL_HORIZON = 60.0
"""The leader polls if a stage ends within this many seconds. Later ends wait for update-status."""


def needs_restarts(view: View) -> bool:
    """Return whether a rotation is restarting members or soon will. Upgrades must wait for it."""
    return view.mode.has(Operation.CA_ROTATION)


# Rules of the Juju leader.


def renew(view: View) -> Steps | None:
    """Renew a CA that is approaching its expiry. This keeps its key, so it has no stages.

    Waiting for a quorum also keeps a leader with a wrong clock from renewing early.
    """
    due = set(view.expiring_cas) - {record.domain for record in view.rotations}
    if due and (is_stable(view) or view.mode.role is Role.STANDBY):
        return (steps.RenewCAs(),)
    return None


def advance(view: View) -> Steps | None:
    """Move a CA rotation to its next stage once every unit has finished the current stage.

    The recorded start time of a stage can be in the future if an earlier Juju leader's clock was
    ahead. In that case, this rule resets the start time instead of advancing the stage.
    """
    for record in view.rotations if view.rotations and is_stable(view) else ():
        if record.since > view.now + MAX_CLOCK_SKEW:
            return (steps.Rotate(record.domain, record.stage, again=True),)
        if not pending_units(view, record) and view.now >= _earliest_end(view, record):
            return (steps.Rotate(record.domain, record.stage),)
    return None


def is_stable(view: View) -> bool:
    """Return whether there is quorum, every member has a unit, and no restore or upgrade runs."""
    generation = view.generation
    members = view.etcd.members
    return (
        generation is not None
        and not view.mode.has(Operation.BOOTSTRAP, Operation.UPGRADE, *RESTORES)
        and members is not None
        and all(queries.unit_of(view, member) is not None for member in members)
    )


def needs_polling(view: View) -> bool:
    """Return whether the Juju leader must poll so that it can advance a CA rotation on time.

    Polling is needed when all units have finished the current stage and the stage's minimum
    duration ends within `POLL_HORIZON`. Juju sends no event at that time.
    """
    return view.leader and any(
        not pending_units(view, record) and _earliest_end(view, record) < view.now + POLL_HORIZON
        for record in view.rotations
    )


def pending_units(view: View, record: Rotation) -> list[str]:
    """Return the units that have not finished the rotation's stage, including departing units."""
    return [unit.name for unit in view.units if not _is_done(unit.tls, record)]


def _is_done(tls: TlsReport, record: Rotation) -> bool:
    match record.stage:
        case Stage.TRUST:
            return record.new in tls.trusted_cas
        case Stage.MIGRATE_CLIENTS:
            return True
        case Stage.PRESENT:
            return record.new in tls.presented_cas and record.old not in tls.presented_cas
        case Stage.FORGET:
            return record.new in tls.trusted_cas and record.old not in tls.trusted_cas


def _earliest_end(view: View, record: Rotation) -> float:
    """Return the earliest Unix time at which the rotation's current stage may end."""
    if _awaits_applications(view, record):
        return math.inf
    return _deadline(view, record)


def _awaits_applications(view: View, record: Rotation) -> bool:
    return record.stage is Stage.MIGRATE_CLIENTS and view.overlap.awaits_confirmation(record.since)


def _deadline(view: View, record: Rotation) -> float:
    """Return the Unix time at which the minimum duration of the current stage has passed."""
    if record.domain == rotation_record.PEER or record.stage not in (
        Stage.MIGRATE_CLIENTS,
        Stage.PRESENT,
    ):
        return record.since
    least = record.since + RELATION_DELAY
    if record.stage is Stage.PRESENT or view.overlap.is_over(record.since, view.now):
        return least
    return max(least, record.since + view.overlap.lasts)


# Status messages.


def describe_progress(view: View) -> list[str]:
    """Return a note on each CA rotation in progress, to append to a healthy unit's status."""
    return [f"rotating the {r.domain} CA: {_describe_stage(view, r)}" for r in view.rotations]


def _describe_stage(view: View, record: Rotation) -> str:
    if record.stage is Stage.MIGRATE_CLIENTS:
        until = _deadline(view, record)
        finish = wording.action_command(view, "finish-rotation")
        if _awaits_applications(view, record):
            return rotation_record.describe_unconfirmed(
                view.overlap.unconfirmed, "the new CA", finish
            )
        if until <= record.since + RELATION_DELAY:
            return "issuing new certificates to related applications. Restart their clients now"
        return (
            f"clients need new certificates and a restart by {wording.format_time(until)}. "
            f"Once all clients are done, run {finish}"
        )
    total = len(view.units)
    done = total - len(pending_units(view, record))
    progress = {
        Stage.TRUST: "trust the new CA",
        Stage.PRESENT: "present new certificates",
        Stage.FORGET: "no longer trust the old CA",
    }
    return f"{done} of {total} units {progress[record.stage]}"
