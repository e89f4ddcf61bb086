"""The status of a unit from the moment that `take-over` is set until no old member is left."""

from __future__ import annotations

from cluster.analysis import queries, wording
from cluster.model.generation import TakeoverPhase
from cluster.model.view import View
from cluster.takeover import rules

BLOCKED, BUSY, SERVING = "takeover-blocked", "takeover", "takeover-serving"


def describe(view: View) -> tuple[str, str] | None:
    """Return a reason key and a message, or None if this unit is simply joining."""
    phase = queries.takeover_phase(view)
    if view.dying:
        why = _describe_withdrawal_wait(view)
        return "leaving", f"Cannot leave yet: {why}" if why else "Leaving the cluster"
    if phase in (None, TakeoverPhase.CANCELLED):
        return BLOCKED, _describe_waiting(view)
    if phase is TakeoverPhase.CANCELLING:
        why = _describe_withdrawal_wait(view) or _waiting_for(view)
        return BUSY, f"Cancelling the takeover: {why}"
    return _describe_own_member(view) or _describe_cluster(view)


def describe_switch(view: View) -> str:
    """Return the message for the move to the cluster's own peer CA."""
    return f"Finishing the takeover: {_waiting_for(view)}"


def _waiting_for(view: View) -> str:
    return f"waiting for {wording.join_names(rules.awaited_units(view) or ['the leader'])}"


def _describe_waiting(view: View) -> str:
    command = wording.action_command(view, "take-over")
    if queries.takeover_phase(view) is TakeoverPhase.CANCELLED:
        return f"The takeover was cancelled. Remove this application, or run {command} again"
    if problem := rules.join_problem(view):
        return f"Cannot take over: {problem}"
    return f"Ready to take over. Run {command}"


def _describe_withdrawal_wait(view: View) -> str:
    """Return why this unit's member must stay in the old cluster, or ""."""
    if not rules.may_have_member(view):
        return ""
    if view.etcd.members is None:
        return "the cluster has no quorum. Start its members, or fix the network"
    own = queries.own_member(view)
    if not queries.old_members(view):
        return ""
    blocked = rules.all_withdraw(view) and not rules.old_members_form_quorum(view)
    if own is None or not (blocked or not queries.may_remove(view, own)):
        return ""
    down = [m.name for m in queries.voters(view) if not queries.is_caught_up(view, m)]
    return (
        f"this member is needed for quorum. Bring back {', '.join(down) or 'the old members'}. "
        "If an old member is lost for good, remove it with `etcdctl member remove`"
    )


def _describe_own_member(view: View) -> tuple[str, str] | None:
    """Report what keeps this unit's member from serving, other than an ordinary join."""
    own = queries.own_member(view)
    has_data = queries.has_own_data(view)
    lost = own is not None and not has_data and queries.has_started(own)
    if lost or (has_data and view.disk.broken and own is not None):
        return BLOCKED, (
            f"This member's data is unusable ({view.disk.broken or 'it is missing'}), and nothing "
            f"is replaced during a takeover. Run `juju remove-unit {view.me}`"
        )
    if not has_data and (problem := rules.join_problem(view)):
        return BLOCKED, f"Cannot join: {problem}"
    if view.etcd.members is not None:
        return None
    if not queries.quorum_timed_out(view):
        return "degraded", "Waiting for quorum"
    return BLOCKED, (
        "No quorum during the takeover. Start the old members and the units' machines, or fix "
        "the network. If they are lost for good, use a backup in a new application"
    )


def _describe_cluster(view: View) -> tuple[str, str] | None:
    old = queries.old_members(view)
    own = queries.own_member(view)
    if not old:  # The leader is about to begin the next phase.
        return BUSY, "Finishing the takeover: waiting for the leader"
    names = ", ".join(map(wording.member_label, old))
    if queries.takeover_phase(view) is TakeoverPhase.REMOVING:
        if rules.units_form_quorum(view):
            return BUSY, f"Finishing the takeover: removing the old members {names}"
        return BLOCKED, (
            "Cannot remove the old members until most units run a healthy member. Start the "
            "units' machines, or remove the units that are lost"
        )
    if own is None or own.learner or not queries.has_own_data(view):
        return None
    if problems := _list_problems(view):
        return "degraded", "; ".join(problems)
    finish = wording.action_command(view, "finish-take-over")
    return SERVING, f"Serving alongside the old members {names}. Move the clients, then {finish}"


def _list_problems(view: View) -> list[str]:
    members = view.etcd.members or ()
    problems = [
        f"{wording.member_label(m)} is catching up as a learner"
        if m.learner
        else f"{wording.member_label(m)} is not responding"
        for m in members
        if m.learner or not m.healthy
    ]
    # A voter that died before it published its name looks like an old member.
    problems += [
        "if it is lost, run " + wording.action_command(view, f"member-remove member={m.id:x}")
        for m in queries.old_members(view)
        if not (m.name or m.healthy)
    ]
    problems += [f"{m.name} has different data from the majority" for m in members if m.diverged]
    problems += sorted({f"The cluster has a {alarm.kind} alarm" for alarm in view.etcd.alarms})
    units = queries.alive_units(view)
    if missing := [u.name for u in units if queries.member_of(view, u) is None]:
        verb = "has" if len(missing) == 1 else "have"
        problems.append(f"{wording.join_names(missing)} {verb} not joined yet")
    return problems
