"""Rules for the restart lock, which makes voters restart or reboot one at a time.

The raft leader goes last, so that leadership moves only once. While it moves, raft drops the
writes that reach the old leader, and one that a follower has forwarded fails only at its timeout.
"""

from __future__ import annotations

from cluster.analysis import queries, reboots, routing
from cluster.model import steps
from cluster.model.steps import Steps
from cluster.model.unit_record import Unit
from cluster.model.view import Member, Service, View
from cluster.rules import local_member, stalls
from cluster.upgrade import preflight, rollout

REPORT_WAIT = 15.0
"""Seconds that the raft leader's restart waits for the other units to report the same change."""
_REPORT_TIMER = "raft-leader-stale"


def grant_lock(view: View) -> Steps | None:
    """Leader: grant the restart lock to the next unit whose restart would not cost quorum.

    The lock must be free, or its holder must have timed out. The Juju leader decides because the
    units cannot agree on an order themselves: each sees the others' databags only after a delay.
    """
    if len(view.etcd.members or ()) < 2:
        return None
    number = view.restart_lock.number
    holder = view.unit(view.restart_lock.unit)
    waiting = [u for u in queries.alive_units(view) if wants_lock(view, u)]
    waiting = rollout.restart_order(view, queries.raft_leader_last(view, waiting))
    unused = queries.lock_holder(view) is not None
    if not waiting and not unused:
        return None
    member = queries.member_of(view, holder) if holder is not None else None
    hung = [u for u in waiting if stalls.needs_restart(view, u)]
    able = holder in waiting and member is not None and member.healthy and not hung
    bound = view.policy.learner_deadline if able else view.policy.quorum_wait
    if unused and view.elapsed(queries.lock_timer_key(view)) <= bound:
        return None
    if queries.any_unit_leaving(view):
        waiting = [u for u in waiting if u in hung or _moved_out_of_reach(view, u)]
    cut_off = [u for u in queries.alive_units(view) if u.etcd.cut_off]
    # A hung member goes first: every other change waits for it to be healthy.
    for candidate in sorted(waiting, key=lambda u: u not in hung):
        if candidate not in hung and any(u is not candidate for u in cut_off):
            # A member that cannot dial its peers depends on the connections that they have
            # opened to it. It would lose those connections if another member restarted.
            continue
        if candidate not in hung and not _is_ready_for_lock(view, candidate):
            continue
        member = queries.member_of(view, candidate)
        if unused and candidate is holder and len(waiting) > 1:
            continue
        may_restart = stalls.can_spare if candidate in hung else queries.may_restart
        if member is not None and may_restart(view, member):
            return (steps.Grant(candidate.name, number + 1),)
    return (steps.Grant("", number + 1),) if unused and holder not in waiting else None


def _is_ready_for_lock(view: View, unit: Unit) -> bool:
    """Return whether the unit could use the lock now, as far as its reason for wanting it goes."""
    if not needs_restart(view, unit):
        # A second grant would reset the timer that shows how long the machine has been away.
        return reboots.is_due(view, unit) and reboots.find_absent(view) is None
    if _is_stale_raft_leader(view, unit) and view.elapsed(_REPORT_TIMER) < REPORT_WAIT:
        return False
    return rollout.may_get_lock(view, unit)


def _is_stale_raft_leader(view: View, unit: Unit) -> bool:
    """Return whether the unit leads raft, and must restart for a change that others may share."""
    member = queries.member_of(view, unit)
    if member is None or member.id != view.etcd.leader or queries.has_moved(member, unit):
        return False
    return queries.needs_config_restart(view, unit)


def timer_keys(view: View) -> tuple[str, ...]:
    """Return the keys of the restart lock's timers that should be running."""
    held = (queries.lock_timer_key(view),) if queries.lock_holder(view) else ()
    waits = view.leader and any(
        u.etcd.stale and _is_stale_raft_leader(view, u) for u in view.units
    )
    return (*held, _REPORT_TIMER) if waits else held


def _moved_out_of_reach(view: View, unit: Unit) -> bool:
    """Return whether the unit's member is unreachable because its address has changed.

    Such a unit may restart even during a removal, because the leaving unit may need it for quorum.
    """
    member = queries.member_of(view, unit)
    if member is None or (member.healthy and unit.name != view.me):
        return False
    return queries.has_moved(member, unit)


def wants_lock(view: View, unit: Unit) -> bool:
    """Return whether the unit must restart its etcd or reboot, which needs the restart lock."""
    return needs_restart(view, unit) or reboots.is_next(view, unit)


def needs_restart(view: View, unit: Unit) -> bool:
    """Return whether the unit's etcd must restart."""
    return (
        queries.needs_config_restart(view, unit)
        or rollout.needs_restart(view, unit)
        or rollout.needs_new_member(view, unit)
        or stalls.needs_restart(view, unit)
    )


def needs_polling(view: View) -> bool:
    """Return whether the Juju leader must poll because a unit wants the restart lock.

    Juju sends no event when the lock's holder times out.
    """
    return view.leader and any(wants_lock(view, u) for u in queries.alive_units(view))


def restart(view: View) -> Steps | None:
    """Restart this unit's etcd if that is needed and safe. Register a changed peer URL first."""
    if view.disk.token is None or view.disk.broken or not view.ready:
        return None
    own = queries.own_unit(view)
    member = queries.own_member(view)
    if member is None:
        return _restart_without_quorum(view)
    moved = queries.has_moved(member, own) and not member.learner
    if queries.holds_lock(view) and not moved and queries.any_unit_leaving(view):
        return (steps.ReleaseLock(),)  # Avoid a deadlock with the leaving unit; retry later.
    release = rollout.due_release(view)
    if not (moved or view.etcd.stale or release):
        return (
            (steps.ReleaseLock(),)
            if queries.holds_lock(view) and _should_release_lock(view)
            else None
        )
    if moved and own.peer_url and _is_isolated_by_move(view, member):
        return (steps.UpdateMember(member.id, own.peer_url),)
    if not member.learner and not queries.holds_lock(view) and len(view.etcd.members or ()) > 1:
        return None
    if not queries.may_restart(view, member) or (not moved and queries.any_unit_leaving(view)):
        return None
    update = (steps.UpdateMember(member.id, own.peer_url),) if moved and own.peer_url else ()
    return _prepare_to_stop(view, member) or (*update, steps.Restart(release))


def reboot(view: View) -> Steps | None:
    """Reboot this unit's machine, if the operator has asked for that and every member is ready.

    A pending restart comes first, because only a restart takes back options that etcd rejects.
    """
    own, member = queries.own_unit(view), queries.own_member(view)
    if member is None or not view.ready or not reboots.is_due(view, own):
        return None
    if needs_restart(view, own) or queries.any_unit_leaving(view):
        return None
    if not queries.holds_lock(view) and len(view.etcd.members or ()) > 1:
        return None
    return _prepare_to_stop(view, member) or (steps.StopKeeper(), steps.Reboot())


def replace_marked_member(view: View) -> Steps | None:
    """Remove this unit's member if an upgrade requires that; see `cluster.upgrade.preflight`.

    The unit then rejoins as a learner. The restart lock makes marked members go one at a time.
    """
    member = queries.own_member(view)
    if member is None or not queries.holds_lock(view) or not preflight.all_healthy(view):
        return None
    if not rollout.needs_new_member(view, queries.own_unit(view)):
        return None
    return _prepare_to_stop(view, member) or (
        steps.RemoveMember(member.id),
        steps.Stop(),
        steps.SetAside("the upgrade from etcd 3.4 had marked its member as removed"),
        steps.ReleaseLock(),
    )


def _prepare_to_stop(view: View, member: Member) -> Steps:
    """Return the steps that must come before this unit's member stops, or () if none are left.

    They take seconds, so the other members' health is checked again after them.
    """
    if transfer := local_member.transfer_leadership(view, member):
        return transfer
    seconds = _drain_time_left(view, member)
    return (steps.ScheduleReconcile(seconds, within=seconds),) if seconds else ()


def _drain_time_left(view: View, member: Member) -> float:
    """Return the seconds to wait before a restart, for the load balancer to stop using the member.

    Return 0 if no wait is needed. The Juju leader takes the member off the load balancer's list in
    the same hook that grants this unit the restart lock. The wait has a fixed length, so a load
    balancer that is slow or down cannot delay the restart further.
    """
    if not (view.balanced and queries.holds_lock(view) and queries.counts_for_quorum(member)):
        return 0.0
    return max(routing.DRAIN_DELAY - view.elapsed(queries.lock_timer_key(view)), 0.0)


def _should_release_lock(view: View) -> bool:
    """Return whether this unit does not need the lock, or has waited too long to use it."""
    own = queries.own_unit(view)
    if reboots.has_asked_juju(view, own):
        return False  # The machine may still go down at any time.
    late = view.elapsed(queries.lock_timer_key(view)) > view.policy.quorum_wait
    return late or not wants_lock(view, own)


def _is_isolated_by_move(view: View, member: Member) -> bool:
    """Return whether this unit's etcd runs at its new address but has no contact with the cluster.

    This happens when the raft leader's address has changed too: each member dials the other's old
    address. The restart lock is granted only when the other members are healthy, so this unit may
    never get it. The caller therefore registers the new peer URL without the lock. That is safe,
    because this member takes no part in the cluster yet.
    """
    etcd = view.etcd
    running = etcd.service is Service.RUNNING and not etcd.stale
    return running and etcd.local_id is None and not member.healthy


def _restart_without_quorum(view: View) -> Steps | None:
    """Apply a pending restart without the lock, because etcd has no leader and serves no one."""
    if view.etcd.members is not None or view.etcd.leader is not None or not view.etcd.stale:
        return None
    if view.etcd.service is not Service.RUNNING:
        return None
    if not queries.quorum_timed_out(view):
        return None
    return (steps.Restart(), steps.ScheduleReconcile(10.0))
