"""Rules for a rolling upgrade or downgrade of etcd, and for its automatic rollback.

An upgrade starts only if all checks in `preflight` pass. Every unit first dry-runs the release on
a copy of its data. For a downgrade, etcd then converts its data for the older version. After that
the units switch one at a time under the restart lock, with the raft leader last. Each unit waits
until all members have been healthy for `SETTLE_TIME` and run the version that their units report.

If the new release fails on a unit, that unit returns to its previous release on the same data
without waiting for the lock. The other units then roll back, in reverse order.

A route through several releases is a series of such upgrades. Each but the last names the route's
end as its `goal`, and is followed at once by the next. A failure ends the series.
"""

from __future__ import annotations

import math

from msgspec import structs

from cluster.analysis import queries, wording
from cluster.model import steps, upgrade_record, versions
from cluster.model.advisory import Advisory, Topic
from cluster.model.steps import Steps
from cluster.model.unit_record import InstalledReport, RolloutReport, Unit
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import Service, View
from cluster.upgrade import preflight

Phase = upgrade_record.UpgradePhase
SETTLE_TIME = 10.0
"""Seconds for which all members must be healthy before the next one switches."""
START_TIMEOUT = 60.0
"""Seconds that a member has to start with a new release, plus the time to read its database."""
DRY_RUN_TIMEOUT = 1800.0
"""Seconds that units have for the dry run before the upgrade fails; see `_preparation_timeout`."""
_REPLACED = "the cluster was replaced"  # stored in the record and compared: do not reword
_AUTOMATIC_FROM = "3.4.45"
"""etcd recommends this last patch of 3.4. A minor upgrade from an earlier one is manual."""
_PASSES = 8  # how many times a dry run reads or writes the database


def current_record(view: View) -> Upgrade | None:
    """Return the last upgrade's record, marked as failed if a restore interrupted it."""
    record = view.upgrade
    if record is None or not record.phase.in_progress or record.is_running_on(view.generation):
        return record
    return structs.replace(record, phase=Phase.FAILED, reason=record.reason or _REPLACED)


def running_record(view: View) -> Upgrade | None:
    """Return the record of the upgrade in progress, or None if there is none."""
    return view.upgrade if view.upgrade and view.upgrade.is_running_on(view.generation) else None


def _was_tried(record: Upgrade | None, release: str) -> bool:
    """Return whether the last upgrade was to this release and was not interrupted by a restore."""
    return record is not None and record.to == release and record.reason != _REPLACED


# Which release each unit should run.


def target_release(view: View, unit: Unit) -> str:
    """Return the release that the unit should switch to, or "" if it keeps its current one."""
    record = current_record(view)
    if record is None or not unit.installed.release or _failed_on(record, unit.rollout):
        return ""
    if (
        record.phase is Phase.ROLLING
        and unit.rollout.checked_upgrade == record.number
        and unit.installed.release != record.to
    ):
        return "" if _runs_later_patch(record, unit.installed) else record.to
    if record.phase is Phase.RETURNING and unit.installed.release == record.to:
        return unit.installed.previous_release
    return ""


def _runs_later_patch(record: Upgrade, installed: InstalledReport) -> bool:
    """Return whether the unit has already moved from the target release to a later patch."""
    return installed.staged != record.to == installed.previous_release and versions.is_later_patch(
        installed.release, record.to
    )


def _can_roll_back(view: View) -> bool:
    """Return whether the previous release can still read this unit's data.

    If the cluster version is unknown, assume that it is the version of the running release.
    """
    own = queries.own_unit(view)
    data = versions.minor_of(view.releases.data or own.installed.release)
    return bool(own.installed.previous_release) and data <= versions.minor_of(
        own.installed.previous_release
    )


def needs_restart(view: View, unit: Unit) -> bool:
    """Return whether the unit's voter must restart with another release.

    This is false while the upgrade is paused. Otherwise the unit would hold the restart lock for
    the whole pause, which would block units that join or leave.
    """
    record = current_record(view)
    if record is None or record.paused:
        return False
    member = queries.member_of(view, unit)
    voter = member is not None and not member.learner
    return voter and queries.has_committed_data(view, unit) and bool(target_release(view, unit))


def needs_new_member(view: View, unit: Unit) -> bool:
    """Return whether the unit should now replace its member; see `preflight.marked_members`.

    This is false until every unit has a member, including the unit that was replaced last.
    """
    record = current_record(view)
    if record is None or record.phase is not Phase.CHECKING or record.paused:
        return False
    return (
        queries.member_of(view, unit) in preflight.marked_members(view, record.to)
        and len(queries.voters(view)) >= max(len(view.units), 2)
        and unit.progress.joins < view.policy.join_limit
        and not preflight.conflicting_change(view)
    )


def due_release(view: View) -> str:
    """Return the etcd release that this unit should switch to if it restarts now, or "" for none.

    A restart that applies new options never switches the release. The unit may have been granted
    the restart lock for those options while the cluster was unhealthy, and an upgrade needs a
    healthy cluster.
    """
    record = running_record(view)
    if record is None or record.paused:
        return ""
    own = queries.own_unit(view)
    if (
        view.etcd.stale
        or queries.needs_config_restart(view, own)
        or not preflight.all_healthy(view)
    ):
        return ""
    if _has_begun(view, record) and not _settled(view):
        return ""
    if record.phase is Phase.ROLLING and _is_storage_upgraded_again(view, record):
        return ""
    if record.phase is Phase.RETURNING and not _can_roll_back(view):
        return ""
    return target_release(view, own)


def may_get_lock(view: View, unit: Unit) -> bool:
    """Return whether the unit may get the restart lock. An upgrade needs all members healthy."""
    return queries.needs_config_restart(view, unit) or preflight.all_healthy(view)


def _has_begun(view: View, record: Upgrade) -> bool:
    """Return whether any member has already restarted for the upgrade."""
    return record.phase is Phase.RETURNING or any(
        u.installed.release == record.to for u in view.units
    )


def restart_order(view: View, units: list[Unit]) -> list[Unit]:
    """Sort units into the order in which they restart during an upgrade.

    In a rollback, the unit that was upgraded last restarts first. Units with a new address or new
    options precede all others, because the cluster may be unhealthy until they have restarted.
    The given order decides the rest.
    """
    record = running_record(view)
    if record is None:
        return units
    if record.phase is Phase.RETURNING:
        units = sorted(units, key=lambda u: -u.progress.released_lock)
    return sorted(units, key=lambda u: not queries.needs_config_restart(view, u))


def _settled(view: View) -> bool:
    """Return whether all members have been healthy for `SETTLE_TIME` since the last restart."""
    return preflight.all_healthy(view) and view.elapsed(healthy_timer_key(view)) >= SETTLE_TIME


def settles_in(view: View) -> float:
    """Return the seconds left in the pause between two members' restarts during an upgrade.

    Return infinity if no such pause is running.
    """
    record = running_record(view)
    if record is None or not preflight.all_healthy(view):
        return math.inf
    left = SETTLE_TIME - view.elapsed(healthy_timer_key(view))
    return left if left > 0 else math.inf


def healthy_timer_key(view: View) -> str:
    """Return the key of the timer that runs while all members are healthy between two restarts."""
    record = current_record(view)
    if record is None:
        return ""
    done = sum(unit.installed.release == record.to for unit in view.units)
    # Juju may deliver the next lock before the report of the unit that has just restarted.
    # A new lock shows that the one before it is over.
    released = max(view.restart_lock.number - 1, *(u.progress.released_lock for u in view.units))
    return f"upgrade:{record.number}:{released}:{done}"


def start_timer_key(record: Upgrade) -> str:
    """Return the key of the timer that limits how long etcd takes to start on the new release."""
    return f"upgrade-down:{record.number}"


def preparation_timer_key(record: Upgrade) -> str:
    """Return the key of the timer that limits an upgrade's dry run or a downgrade's conversion.

    These are the phases CHECKING and DOWNGRADING_STORAGE, which come before the first restart.
    """
    return f"upgrade-{record.phase.value}:{record.number}"


def timer_keys(view: View) -> tuple[str, ...]:
    """Return the keys of the upgrade's timers that should be running; see `Plan.timers`."""
    record = running_record(view)
    if record is None:
        return ()
    keys = [healthy_timer_key(view)] if preflight.all_healthy(view) else []
    if record.phase in (Phase.CHECKING, Phase.DOWNGRADING_STORAGE):
        keys += [] if record.paused else [preparation_timer_key(record)]
    elif view.etcd.local_id is None and queries.own_unit(view).installed.release == record.to:
        keys.append(start_timer_key(record))
    return tuple(keys)


def needs_polling(view: View) -> bool:
    """Return whether this unit must poll because an upgrade is in progress.

    Only the Juju leader and the unit that holds the restart lock poll.
    """
    return running_record(view) is not None and (view.leader or view.restart_lock.unit == view.me)


def new_record(view: View) -> Upgrade:
    """Return the record for an upgrade to the first release of the route."""
    number = view.upgrade.number + 1 if view.upgrade else 1
    generation = view.generation.number if view.generation else 0
    to, *later = preflight.route(view) or ("",)
    goal = later[-1] if later else ""
    return Upgrade(number, preflight.lowest_release(view), to, generation=generation, goal=goal)


# Rules of the Juju leader.


def begin(view: View) -> Steps | None:
    """Start an upgrade to the next release, if `upgrade-policy` allows it.

    Retries and downgrades are manual. So is the move to a bundled release, unless one is staged.
    """
    record = current_record(view)
    staged = preflight.staged_release(view)
    if not staged or running_record(view):
        return None
    new = new_record(view)
    if _was_tried(record, new.to) or (new.goal and staged not in view.releases.bundled):
        return None
    patch = versions.minor_of(new.to) == versions.minor_of(new.previous)
    minor = patch or not versions.is_later(_AUTOMATIC_FROM, new.previous)
    allowed = {"patch": patch, "minor": minor}.get(view.policy.upgrades)
    if not allowed or versions.is_later(new.previous, new.to):
        return None
    if any(gate.problem for gate in preflight.run_checks(view)):
        return None
    return (steps.RecordUpgrade(structs.replace(new, goal="")),)


def advance(view: View) -> Steps | None:
    """Move the upgrade to its next phase once the units' reports allow it."""
    record = current_record(view)
    if record != view.upgrade and record is not None:
        return (steps.RecordUpgrade(record),)
    if record is None or not record.phase.in_progress:
        return None
    phase, reason = _next_phase(view, record)
    if phase is record.phase:
        return None
    paused = record.paused and phase is not Phase.RETURNING  # A rollback ends the pause.
    after = structs.replace(record, phase=phase, reason=reason, paused=paused)
    if phase is Phase.FINISHED and not reason and record.goal in preflight.route(view)[-1:]:
        if versions.minor_of(view.releases.data) < versions.minor_of(record.to):
            return None  # The next minor version cannot start until the cluster version has risen.
        after = structs.replace(new_record(view), paused=paused)
    return (steps.RecordUpgrade(after),)


def enable_downgrade(view: View) -> Steps | None:
    """Have etcd convert every member's data for the older release, before any unit switches.

    The rule waits until all members are healthy, because a missing member's data would not be
    converted. It also waits until other changes to the cluster have finished. The
    `EnableDowngrade` step ends the hook, so planning it too early would keep later rules from
    repairing a member or finishing such a change.
    """
    record = current_record(view)
    if record is None or record.phase is not Phase.DOWNGRADING_STORAGE or record.paused:
        return None
    if not preflight.all_healthy(view) or preflight.conflicting_change(view, newcomers=False):
        return None
    return (steps.EnableDowngrade(f"{versions.dotted(versions.minor_of(record.to))}.0"),)


def cancel_downgrade(view: View) -> Steps | None:
    """Turn off etcd's downgrade mode, if a failed downgrade or restored data has left it on.

    Snapshots carry the downgrade state, and etcd clears it only when all members have downgraded.
    """
    if not any(member.downgrading for member in view.etcd.members or ()) or _wants_downgrade_mode(
        view
    ):
        return None
    return (steps.CancelDowngrade(),)


def _wants_downgrade_mode(view: View) -> bool:
    """Return whether the upgrade record requires etcd's downgrade mode."""
    record = running_record(view)
    return record is not None and record.is_downgrade and record.phase is not Phase.CHECKING


def blocks_joining(view: View) -> bool:
    """Return whether etcd's downgrade mode is on, which makes any new member exit at start-up."""
    return _wants_downgrade_mode(view) or any(
        member.downgrading for member in view.etcd.members or ()
    )


def _next_phase(view: View, record: Upgrade) -> tuple[Phase, str]:
    units = preflight.upgrade_units(view)
    failures = [
        (u.name, u.rollout.upgrade_failure.reason)
        for u in units
        if u.rollout.upgrade_failure and _failed_on(record, u.rollout)
    ]
    failure = ": ".join(failures[0]) if failures else ""
    if record.phase in (Phase.CHECKING, Phase.DOWNGRADING_STORAGE):
        return (Phase.FAILED, failure) if failure else _next_after_preparation(view, record, units)
    why = failure or record.reason  # the unit that failed may be gone
    if why and versions.minor_of(view.releases.data) > versions.minor_of(record.previous):
        return Phase.FINISHED, why  # The cluster version has risen, so no member can roll back.
    if record.phase is Phase.ROLLING:
        if failure:
            return Phase.RETURNING, failure
        if preflight.all_healthy(view) and _is_storage_upgraded_again(view, record):
            return Phase.RETURNING, "etcd has converted its data back to the newer format"
        left = any(target_release(view, u) or _needs_dry_run(record, u) for u in units)
        # A member that has just joined runs the previous release, but its unit reports that later.
        if _settled(view) and not left and len(units) >= len(view.etcd.members or ()):
            return Phase.FINISHED, ""
    elif _settled(view) and not any(target_release(view, u) for u in units):
        return Phase.FAILED, record.reason
    return record.phase, record.reason


def _next_after_preparation(view: View, record: Upgrade, units: list[Unit]) -> tuple[Phase, str]:
    """Return the phase after the dry run or data conversion, and the reason for any failure."""
    if any(
        record.to not in (u.installed.staged, u.installed.release, *u.installed.bundled)
        for u in units
    ):
        return Phase.FAILED, "another release was attached meanwhile"
    checks = record.phase is Phase.CHECKING
    healthy = preflight.all_healthy(view) and not preflight.conflicting_change(
        view, newcomers=checks
    )
    late = [
        u.name
        for u in units
        if u.rollout.checked_upgrade != record.number and u.installed.release != record.to
    ]
    late = [member.name for member in preflight.marked_members(view, record.to)] or late
    if checks and healthy and not late:
        return (Phase.DOWNGRADING_STORAGE if record.is_downgrade else Phase.ROLLING), ""
    if not checks and healthy and _is_storage_downgraded(view, record):
        return Phase.ROLLING, ""
    if view.elapsed(preparation_timer_key(record)) <= _preparation_timeout(view):
        return record.phase, ""
    return Phase.FAILED, f"timed out waiting for {', '.join(late) or 'the cluster'}"


def _preparation_timeout(view: View) -> float:
    """Return the seconds that units have for the dry run, scaled by this unit's database size."""
    return DRY_RUN_TIMEOUT + _PASSES * view.releases.size / queries.DISK_READ_RATE


def _is_storage_downgraded(view: View, record: Upgrade) -> bool:
    """Return whether the target release can read every member's data."""
    stores = [member.storage_version for member in view.etcd.members or ()]
    to = versions.minor_of(record.to)
    return all(store and versions.minor_of(store) <= to for store in stores)


def _is_storage_upgraded_again(view: View, record: Upgrade) -> bool:
    """Return whether, during a downgrade, a member's data is back in the newer format.

    This happens in a cluster of one. etcd ends its downgrade mode as soon as that member runs the
    older release. If the member then fails and rolls back, etcd upgrades the data again.
    """
    stores = [versions.minor_of(m.storage_version) for m in view.etcd.members or ()]
    return record.is_downgrade and max(stores, default=(0, 0)) > versions.minor_of(record.to)


def _needs_dry_run(record: Upgrade, unit: Unit) -> bool:
    """Return whether the unit could switch to the release, but has not passed its dry run yet."""
    available = (
        record.to in (unit.installed.staged, *unit.installed.bundled)
        and unit.installed.release != record.to
    )
    return available and unit.rollout.checked_upgrade != record.number


def _failed_on(record: Upgrade, rollout: RolloutReport) -> bool:
    return rollout.upgrade_failure is not None and rollout.upgrade_failure.of == str(record.number)


# Rules of each unit.


def dry_run(view: View) -> Steps | None:
    """Dry-run the release on a copy of this unit's data."""
    record = current_record(view)
    if record is None or record.phase not in (Phase.CHECKING, Phase.ROLLING):
        return None
    own = queries.own_unit(view)
    if (
        not _needs_dry_run(record, own)
        or _failed_on(record, own.rollout)
        or view.etcd.local_id is None
    ):
        return None
    return None if preflight.marked_members(view, record.to) else (steps.DryRun(record),)


def switch_back(view: View) -> Steps | None:
    """Return to the previous etcd release on the same data if the new release does not start.

    The unit does not wait for the restart lock, even while the other units are rolling back. The
    lock is granted only when all members are healthy, and this member stays unhealthy until it has
    switched back.
    """
    record = current_record(view)
    if record is None or record.phase not in (Phase.ROLLING, Phase.RETURNING):
        return None
    own = queries.own_unit(view)
    if own.installed.release != record.to or not _can_roll_back(view):
        return None
    if view.etcd.service is Service.FAILED:
        reason = view.etcd.failure or view.disk.broken or "etcd exits at start-up"
    elif _is_not_up(view) and view.elapsed(start_timer_key(record)) > (
        bound := _start_timeout(view)
    ):
        reason = f"etcd was not ready within {bound:.0f} s"
    else:
        return None
    return (steps.SwitchBack(record.number, own.installed.previous_release, reason),)


def _start_timeout(view: View) -> float:
    """Return the seconds that this member has to start with a new release and find a leader."""
    return (
        max(START_TIMEOUT, view.policy.quorum_wait) + view.releases.size / queries.DISK_READ_RATE
    )


def _is_not_up(view: View) -> bool:
    """Return whether the local etcd runs but does not respond, and is itself the likely cause.

    The local etcd is the likely cause if the other members have quorum. It is also assumed to be
    the cause if there are at most two voters, because they cannot have quorum without this member.
    """
    running = view.etcd.service is Service.RUNNING and view.etcd.local_id is None
    return running and (
        view.etcd.members is not None or len(queries.own_unit(view).cluster.voters) <= 2
    )


# Status messages.


def describe_progress(view: View) -> str:
    """Return the status message of an upgrade in progress, or "" if there is none."""
    record = running_record(view)
    if record is None:
        return ""
    units = preflight.upgrade_units(view)
    to = upgrade_record.version_of(record.to)
    to += f" (then {upgrade_record.version_of(record.goal)})" if record.goal else ""
    paused = ", paused until you run resume-upgrade" if record.paused else ""
    if record.phase is Phase.CHECKING:
        if marked := [m.name for m in preflight.marked_members(view, record.to)]:
            return f"Replacing {wording.join_names(marked)}, which etcd {to} would reject{paused}"
        done = sum(u.rollout.checked_upgrade == record.number for u in units)
        return f"Testing etcd {to} on copies of the data: {done} of {len(units)} units done"
    if record.phase is Phase.DOWNGRADING_STORAGE:
        return f"Converting the data for etcd {to}"
    if record.phase is Phase.ROLLING:
        done = sum(u.installed.release == record.to for u in units)
        verb = "Downgrading" if record.is_downgrade else "Upgrading"
        return f"{verb} etcd to {to}: {done} of {len(units)} units done{paused}"
    previous = upgrade_record.version_of(record.previous)
    return f"Rolling back to etcd {previous}{paused}: {record.reason}"


def list_advisories(view: View) -> list[Advisory]:
    """Return why the last upgrade failed, or that another release is available."""
    record = current_record(view)
    if record is not None and record.is_downgrade and record.reason:
        view = structs.replace(view, downgrade=True)
    route = preflight.route(view)
    if not route:
        return []
    tried = _was_tried(record, route[0])
    left = record is not None and any(unit.installed.release == record.to for unit in view.units)
    if record is not None and tried and (record.phase is Phase.FAILED or record.reason):
        undone = record.phase is Phase.FAILED and not left
        outcome = "was rolled back" if undone else "runs on only some units"
        retry = wording.action_command(view, new_record(view).action)
        return [
            Advisory(
                Topic.FAILED_UPGRADE,
                f"etcd {upgrade_record.version_of(record.to)} {outcome}: {record.reason}",
                f"Fix the cause. To preview another attempt, run {retry}",
            )
        ]
    version = upgrade_record.version_of(route[-1])
    if not preflight.staged_release(view):
        if versions.minor_of(preflight.lowest_release(view)) >= versions.DEFAULT_MINOR:
            return []  # Staying on it needs no attention.
        command = wording.action_command(view, "upgrade")
        message = f"to move to the charm's etcd {version}, run {command}"
    else:
        command = wording.action_command(view, new_record(view).action)
        message = f"etcd {version} is available but not in use yet. For details, run {command}"
    return [Advisory(Topic.NEW_RELEASE, message)]
