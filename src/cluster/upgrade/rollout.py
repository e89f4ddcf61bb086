"""Rules of upgrades: a staged release takes over in each unit's turn, and goes again if it fails.

Nothing restarts before every gate is open. The next unit has its turn when all members are well,
with the version that their units have, and restarts when they have been so for a while. A unit
that does not come up takes its old release back by itself, on the same data; then the others do,
the last one first.
"""

from __future__ import annotations

import dataclasses
import math
from typing import TYPE_CHECKING

from cluster.analysis import queries, wording
from cluster.model import steps, upgrade_record, versions
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import Service, Unit, View
from cluster.upgrade import preflight

if TYPE_CHECKING:
    Steps = tuple[steps.Step, ...]

Phase = upgrade_record.Phase
STAYS = 10.0
"""Seconds that all members are well before another one switches."""
COMES_UP = 60.0
"""Seconds that a member has to come up with a new release, beside reading its database."""
TRIED = 1800.0
"""Seconds that units have to try a release, before the upgrade is given up; see `_tries`."""
_REPLACED = "the cluster was replaced"
_PASSES = 8  # how often a unit reads or writes its database to try a release on a copy


def record_of(view: View) -> Upgrade | None:
    """How far the last upgrade is: at its end where the cluster that it was about was replaced."""
    record, generation = view.upgrade, view.generation
    if record is None or not record.phase.open:
        return record
    if generation is not None and generation.number == record.generation:
        return record
    return dataclasses.replace(record, phase=Phase.FAILED, reason=record.reason or _REPLACED)


def _was_tried(record: Upgrade | None, release: str) -> bool:
    """Whether a release had its upgrade: one that a restore cut short says nothing of it."""
    return record is not None and record.to == release and record.reason != _REPLACED


# What each unit is to run.


def target(view: View, unit: Unit) -> str:
    """The release that `unit` is to switch to, "" where it stays with what it runs."""
    record = record_of(view)
    if record is None or not unit.release or _refused(record, unit):
        return ""
    if record.phase is Phase.ROLLING and unit.fit == record.number and unit.release != record.to:
        return "" if _is_past(record, unit) else record.to
    if record.phase is Phase.RETURNING and unit.release == record.to:
        return unit.before
    return ""


def _is_past(record: Upgrade, unit: Unit) -> bool:
    """Whether a later patch has taken over on `unit` from the release of the upgrade."""
    return unit.staged != record.to == unit.before and versions.patches(unit.release, record.to)


def _may_return(view: View) -> bool:
    """Whether what ran before still starts on this unit's data.

    Where the cluster's version is not known, it may be the one of the release that runs.
    """
    own = queries.me(view)
    data = versions.minor_of(view.releases.data or own.release)
    return bool(own.before) and data <= versions.minor_of(own.before)


def wants_turn(view: View, unit: Unit) -> bool:
    """Whether the voter of `unit` has to restart with another release, and may.

    Nobody keeps a turn while the upgrade is paused: who joins or leaves waits for its end.
    """
    record = record_of(view)
    if record is None or record.paused:
        return False
    member = queries.member_of(view, unit)
    voter = member is not None and not member.learner
    return voter and queries.committed(view, unit) and bool(target(view, unit))


def due(view: View) -> str:
    """The release that this unit switches to at its restart now, "" for none.

    A restart for options is one for options alone: its turn was given while not all was well.
    """
    record = record_of(view)
    if record is None or not record.phase.open or record.paused:
        return ""
    own = queries.me(view)
    if view.etcd.stale or queries.wants_turn(view, own) or not preflight.all_well(view):
        return ""
    if _has_begun(view, record) and not _settled(view):
        return ""
    if record.phase is Phase.ROLLING and _is_raised(view, record):
        return ""
    if record.phase is Phase.RETURNING and not _may_return(view):
        return ""
    return target(view, own)


def may_have_turn(view: View, unit: Unit) -> bool:
    """Leader: whether `unit` may restart, as far as releases are concerned."""
    return queries.wants_turn(view, unit) or preflight.all_well(view)


def _has_begun(view: View, record: Upgrade) -> bool:
    """Whether a member has restarted for the upgrade: what it does then is seen with time."""
    return record.phase is Phase.RETURNING or any(u.release == record.to for u in view.units)


def in_order(view: View, units: list[Unit]) -> list[Unit]:
    """Followers before the raft leader; on the way back, who switched last before the others.

    An address and options come first: until then not all may be well, by the others' word.
    """
    record, lead = record_of(view), view.etcd.leader
    if record is None or not record.phase.open:
        return units
    units = sorted(units, key=lambda u: lead is not None and u.member_id == lead)
    if record.phase is Phase.RETURNING:
        units = sorted(units, key=lambda u: -u.turn_done)
    return sorted(units, key=lambda u: not queries.wants_turn(view, u))


def _settled(view: View) -> bool:
    """All is well, and has been for a while since the last restart."""
    return preflight.all_well(view) and view.waited(well_key(view)) >= STAYS


def settles_in(view: View) -> float:
    """Seconds until the next unit may restart, infinite where no time alone brings that."""
    record = record_of(view)
    if record is None or not record.phase.open or not preflight.all_well(view):
        return math.inf
    left = STAYS - view.waited(well_key(view))
    return left if left > 0 else math.inf


def well_key(view: View) -> str:
    """The clock that runs while all is well between two restarts."""
    record = record_of(view)
    if record is None:
        return ""
    done = sum(unit.release == record.to for unit in view.units)
    return f"upgrade:{record.number}:{max(unit.turn_done for unit in view.units)}:{done}"


def down_key(record: Upgrade) -> str:
    """The clock of a member that does not come up with a new release."""
    return f"upgrade-down:{record.number}"


def tried_key(record: Upgrade) -> str:
    """The clock of what comes before the first restart."""
    return f"upgrade-{record.phase.value}:{record.number}"


def clocks(view: View) -> tuple[str, ...]:
    """Keys of what holds now and has a bound, see `plan.Plan.clocks`."""
    record = record_of(view)
    if record is None or not record.phase.open:
        return ()
    keys = [well_key(view)] if preflight.all_well(view) else []
    if record.phase in (Phase.CHECKING, Phase.LOWERING):
        keys += [] if record.paused else [tried_key(record)]
    elif view.etcd.local_id is None and queries.me(view).release == record.to:
        keys.append(down_key(record))
    return tuple(keys)


def awaited(view: View) -> bool:
    """Whether something is due in an upgrade that no event announces: a bound, or this turn."""
    record = record_of(view)
    return record is not None and record.phase.open and (view.leader or view.turn.unit == view.me)


def asked(view: View) -> Upgrade:
    """The record of an upgrade to what all units have staged."""
    number = view.upgrade.number + 1 if view.upgrade else 1
    generation = view.generation.number if view.generation else 0
    return Upgrade(number, preflight.lowest(view), preflight.offered(view), generation=generation)


# Rules of Juju's leader.


def begin(view: View) -> Steps | None:
    """Begin what the operator lets go by itself: never what has failed before, and never down."""
    record, release = record_of(view), preflight.offered(view)
    if not release or (record is not None and record.phase.open) or _was_tried(record, release):
        return None
    to, runs = (versions.parse(each) or (0, 0, 0) for each in (release, preflight.lowest(view)))
    allowed = {"patch": to[:2] == runs[:2], "minor": True}.get(view.policy.upgrades, False)
    if not allowed or to < runs or any(gate.problem for gate in preflight.of(view)):
        return None
    return (steps.RecordUpgrade(asked(view)),)


def advance(view: View) -> Steps | None:
    """Bring the record on to the next phase once all units have told what it takes."""
    record = record_of(view)
    if record != view.upgrade and record is not None:
        return (steps.RecordUpgrade(record),)
    if record is None or not record.phase.open:
        return None
    phase, reason = _next(view, record)
    if phase is record.phase:
        return None
    paused = record.paused and phase is not Phase.RETURNING  # what fails does not stay
    after = dataclasses.replace(record, phase=phase, reason=reason, paused=paused)
    return (steps.RecordUpgrade(after),)


def lower(view: View) -> Steps | None:
    """Have every store written as the release reads it, before anybody starts that.

    Not while a member is away: its store would be missing, and this unit may have to mend that.
    Nor while the next phase waits for anything else, which this would come before each time.
    """
    record = record_of(view)
    if record is None or record.phase is not Phase.LOWERING or record.paused:
        return None
    if not preflight.all_well(view) or preflight.busy(view, newcomers=False):
        return None
    return (steps.Lower(f"{versions.dotted(versions.minor_of(record.to))}.0"),)


def cancel(view: View) -> Steps | None:
    """End a downgrade in etcd that no record wants: it failed, or came with restored data.

    A snapshot carries it, and etcd ends it by itself only when all members have gone down.
    """
    if not any(member.downgrading for member in view.etcd.members or ()) or _goes_down(view):
        return None
    return (steps.CancelLower(),)


def _goes_down(view: View) -> bool:
    """Whether the record wants a downgrade to be enabled in etcd."""
    record = record_of(view)
    if record is None or not record.phase.open:
        return False
    return record.down and record.phase is not Phase.CHECKING


def admits_nobody(view: View) -> bool:
    """Whether a downgrade is enabled: a new member of either version ends as incompatible then."""
    return _goes_down(view) or any(member.downgrading for member in view.etcd.members or ())


def _next(view: View, record: Upgrade) -> tuple[Phase, str]:
    units = preflight.units_of(view)
    refused = [(u.name, u.unfit.reason) for u in units if u.unfit and _refused(record, u)]
    refusal = ": ".join(refused[0]) if refused else ""
    if record.phase in (Phase.CHECKING, Phase.LOWERING):
        return (Phase.FAILED, refusal) if refusal else _prepared(view, record, units)
    why = refusal or record.reason  # the unit that failed may be gone
    if why and versions.minor_of(view.releases.data) > versions.minor_of(record.before):
        return Phase.FINISHED, why  # the cluster's version has moved: no member can go back
    if record.phase is Phase.ROLLING:
        if refusal:
            return Phase.RETURNING, refusal
        if preflight.all_well(view) and _is_raised(view, record):
            return Phase.RETURNING, "etcd writes its data for the newer release again"
        left = any(target(view, u) or _may_follow(record, u) for u in units)
        # One that has just joined runs the release of before, and tells so later.
        if _settled(view) and not left and len(units) >= len(view.etcd.members or ()):
            return Phase.FINISHED, ""
    elif _settled(view) and not any(target(view, u) for u in units):
        return Phase.FAILED, record.reason
    return record.phase, record.reason


def _prepared(view: View, record: Upgrade, units: list[Unit]) -> tuple[Phase, str]:
    """What comes after a phase in which nobody restarts."""
    if any(record.to not in (u.staged, u.release) for u in units):
        return Phase.FAILED, "another release was attached meanwhile"
    checks = record.phase is Phase.CHECKING
    well = preflight.all_well(view) and not preflight.busy(view, newcomers=checks)
    late = [u.name for u in units if u.fit != record.number and u.release != record.to]
    if checks and well and not late:
        return (Phase.LOWERING if record.down else Phase.ROLLING), ""
    if not checks and well and _is_lowered(view, record):
        return Phase.ROLLING, ""
    if view.waited(tried_key(record)) <= _tries(view):
        return record.phase, ""
    return Phase.FAILED, f"{', '.join(late) or 'the cluster'} was not ready in time"


def _tries(view: View) -> float:
    """Seconds that units have to try a release, by this one's database."""
    return TRIED + _PASSES * view.releases.size / queries.READ


def _is_lowered(view: View, record: Upgrade) -> bool:
    """Whether every member's store can be read by the release."""
    stores = [member.storage_version for member in view.etcd.members or ()]
    to = versions.minor_of(record.to)
    return all(store and versions.minor_of(store) <= to for store in stores)


def _is_raised(view: View, record: Upgrade) -> bool:
    """Whether a store is written anew for the release that a way down leads from.

    As where the only member went down, failed there, and went back: to etcd, all were down.
    """
    stores = [versions.minor_of(m.storage_version) for m in view.etcd.members or ()]
    return record.down and max(stores, default=(0, 0)) > versions.minor_of(record.to)


def _may_follow(record: Upgrade, unit: Unit) -> bool:
    """Whether a unit that joined meanwhile has yet to try the release."""
    return unit.staged == record.to and unit.fit != record.number


def _refused(record: Upgrade, unit: Unit) -> bool:
    return unit.unfit is not None and unit.unfit.of == str(record.number)


# Rules of each unit.


def try_(view: View) -> Steps | None:
    """Try the release on a copy of this unit's data."""
    record = record_of(view)
    if record is None or record.phase not in (Phase.CHECKING, Phase.ROLLING):
        return None
    own = queries.me(view)
    if not _may_follow(record, own) or _refused(record, own) or view.etcd.local_id is None:
        return None
    return (steps.Rehearse(record),)


def go_back(view: View) -> Steps | None:
    """Take the old release back on the same data, where the new one does not come up.

    Also once all go back: turns come while all are well, and this one is not before it has.
    """
    record = record_of(view)
    if record is None or record.phase not in (Phase.ROLLING, Phase.RETURNING):
        return None
    own = queries.me(view)
    if own.release != record.to or not _may_return(view):
        return None
    if view.etcd.service is Service.FAILED:
        reason = view.etcd.failure or view.disk.broken or "etcd ends at its start"
    elif _is_awaited(view) and view.waited(down_key(record)) > (bound := _comes_up(view)):
        reason = f"etcd was not ready within {bound:.0f} s"
    else:
        return None
    return (steps.SwitchBack(record.number, own.before, reason),)


def _comes_up(view: View) -> float:
    """Seconds that this unit's member has to come up with a new release, and to be led."""
    return max(COMES_UP, view.policy.answer_wait) + view.releases.size / queries.READ


def _is_awaited(view: View) -> bool:
    """Whether it is for this member to come up: the others answer, or cannot without it."""
    running = view.etcd.service is Service.RUNNING and view.etcd.local_id is None
    return running and (view.etcd.members is not None or len(queries.me(view).voters) <= 2)


# What people are told.


def doing(view: View) -> str:
    """What an upgrade that goes on is at, "" for none."""
    record = record_of(view)
    if record is None or not record.phase.open:
        return ""
    units, to = preflight.units_of(view), upgrade_record.shown(record.to)
    goes_on = ", paused until resume-upgrade" if record.paused else ""
    if record.phase is Phase.CHECKING:
        done = sum(u.fit == record.number for u in units)
        return f"trying etcd {to} on copies of the data: {done} of {len(units)} units have"
    if record.phase is Phase.LOWERING:
        return f"writing the data so that etcd {to} reads it"
    if record.phase is Phase.ROLLING:
        done = sum(u.release == record.to for u in units)
        moving = "taking etcd down" if record.down else "upgrading etcd"
        return f"{moving} to {to}: {done} of {len(units)} units run it{goes_on}"
    return f"going back to etcd {upgrade_record.shown(record.before)}{goes_on}: {record.reason}"


def notes(view: View) -> list[str]:
    """What a healthy status adds: a release that waits, and why the last upgrade failed."""
    record, release = record_of(view), preflight.offered(view)
    tried = _was_tried(record, release)
    left = record is not None and any(unit.release == record.to for unit in view.units)
    if record is not None and tried and record.phase is Phase.FAILED and not left:
        return [f"etcd {upgrade_record.shown(record.to)} was taken back: {record.reason}"]
    if record is not None and tried and record.reason:
        return [
            f"etcd {upgrade_record.shown(record.to)} runs, but not everywhere: {record.reason}"
        ]
    if release and not (record is not None and record.to == release and record.phase.open):
        command = wording.run(view, asked(view).verb)
        return [f"etcd {upgrade_record.shown(release)} is staged: {command} says what it takes"]
    return []
